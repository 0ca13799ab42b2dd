//! Pod admission: the [`webhook`] server and behind it the sidecar injection ([`inject`]) and the pacing of rollouts.

pub mod inject;
mod pacing;
pub mod webhook;
