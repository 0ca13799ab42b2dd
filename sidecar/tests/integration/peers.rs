//! Tests the peer transport: call results, error classification and mutual TLS authentication.
mod calls;
mod issuance;
mod listener;
mod proposals;
mod proxy;
mod refusals;
mod renewal;
mod stored_certificates;
mod streams;
