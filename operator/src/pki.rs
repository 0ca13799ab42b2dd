//! Certificates. The operator runs two CAs: one for its [`webhook`] and one for the sidecars' [`peers`] connections.

pub mod ca;
pub mod ca_store;
pub mod peers;
pub mod profile;
pub mod rotation;
pub mod secret;
pub mod webhook;
