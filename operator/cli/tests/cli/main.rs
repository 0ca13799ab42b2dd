//! Runs the `decree` binary as a user would. The cluster subcommands are tested in `e2e/`.

#![allow(clippy::unwrap_used, clippy::panic)] // in tests, a panic is a failure report

#[allow(dead_code)] // Some of it is only for the quickstart.
#[path = "../../examples/quickstart/session.rs"]
mod session;

mod completion;
mod dev;
mod dev_advice;
mod dev_browsers;
mod dev_classes;
mod dev_code;
mod dev_direct_calls;
mod dev_divergence;
mod dev_errors;
mod dev_handover;
mod dev_processes;
mod dev_replay;
mod dev_resync;
mod dev_seed;
mod dev_skip;
mod dev_subscriptions;
mod dev_web;
mod explain;
mod export;
mod export_bucket;
mod findings;
mod init;
mod keys;
mod local_api;
mod openapi;
mod processes;
mod proxy;
mod replay;
mod replay_calls;
mod support;
mod ui;
mod validate;
mod wait;
