//! Integration tests of the operator, in one binary to save link time. None of them needs a cluster.

#![allow(clippy::unwrap_used, clippy::panic)] // clippy does not treat test helpers as tests

mod charts;
mod golden;
mod injection;
mod markdown;
mod reference;
mod selection;
mod volume_check;
mod webhook;
