//! The replicating proxy of a sidecar process, in front of a real HTTP server.

mod allocations;
mod credentials;
mod event_streams;
mod exceptions;
mod fixture;
mod jwt;
mod last_write;
mod streaming;
mod unmatched;
