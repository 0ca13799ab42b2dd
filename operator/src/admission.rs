//! Pod admission: the [`webhook`] server and the sidecar injection ([`inject`]) behind it.

pub mod inject;
pub mod webhook;
