//! End-to-end tests, in one binary to save link time.
//!
//! They need a cluster, or in `applications` and `shipping` other programs, and are ignored by `cargo test`. `cargo verify` starts the
//! cluster and runs each top-level module as a step of its own, because tests from different modules would disturb each
//! other.

mod applications;
mod cluster;
mod guarantees;
mod installation;
mod serial;
mod shipping;
