//! Pod admission: the [`webhook`] server and behind it the sidecar injection ([`inject`]) and the pacing of rollouts.

// Only the controller uses some of its items.
#[cfg_attr(not(feature = "controller"), allow(dead_code))]
pub mod inject;
#[cfg(feature = "controller")]
mod pacing;
#[cfg(feature = "controller")]
pub mod webhook;
