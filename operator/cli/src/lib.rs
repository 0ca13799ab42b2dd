//! The `decree` command, which also works as `kubectl decree`.
//!
//! | Module | Role |
//! | --- | --- |
//! | `util` | Arguments, input files, the terminal and signals |
//! | `render` | Findings and the four questions, the differences between responses, and HTML |
//! | `manifest` | Reads and validates manifests, and runs the production checks |
//! | `client` | Reads from sidecars, clusters and exports |
//! | `ui` | The web page |
//! | `dev` | `decree dev` and `decree replay`, which run agents on this machine |
//! | `commands` | The command line and the other subcommands |
//!
//! Each module uses only those listed before it.

// The quickstart leaves out the subcommands that need kube, and with them some callers of the shared modules.
#![cfg_attr(decree_quickstart, allow(dead_code))]

// See `decree_crds::without_kube`.
#[cfg(decree_quickstart)]
extern crate decree_crds as k8s_openapi;
#[cfg(decree_quickstart)]
extern crate decree_crds as kube;

use std::process::ExitCode;

mod client;
mod commands;
mod dev;
mod manifest;
mod render;
mod ui;
mod util;

/// The entry point of the `decree` binary, and not a stable API. Call it on the main thread.
#[doc(hidden)]
pub fn main() -> ExitCode {
    commands::main()
}
