//! Raft RPCs between members, carried over the mutual TLS connections of [`peers`](super::peers).

pub mod addresses;
mod catch_up;
mod channel;
mod endpoint;
pub mod handler;
pub mod http;
pub(crate) mod network;
pub mod piggyback;
mod pipeline;
pub(crate) mod prefix;
pub(crate) mod refusals;
pub(crate) mod reversion;
pub mod rpc;
