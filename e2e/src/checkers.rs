//! Oracles that decide whether observed results are correct.

pub mod fold;
pub mod linearizable;
