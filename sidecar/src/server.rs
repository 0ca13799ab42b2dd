//! The HTTP listeners: the local [`api`], the replicating [`proxy`] and the [`admin`] endpoints, with the limits and error mapping that they share.

pub mod admin;
pub mod api;
pub mod body;
mod enrich;
pub(crate) mod file_budget;
mod header_names;
mod hop_by_hop;
pub mod listener;
mod prefer;
pub mod problem;
pub mod proxy;
pub mod response;
