//! Raft RPCs between members, carried over the mutual TLS connections of [`peers`](super::peers).

pub mod addresses;
pub mod handler;
pub mod http;
pub mod network;
pub mod piggyback;
pub(crate) mod prefix;
pub mod rpc;
