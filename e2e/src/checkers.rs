//! Oracles that decide whether observed results are correct.

pub mod cloud_events;
pub mod fold;
pub mod fresh;
pub mod linearizable;
