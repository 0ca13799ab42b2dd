//! What ships beside the programs: the monitoring objects, the Argo CD health checks, the release artifacts and the
//! manual.
//!
//! These tests need Helm, promtool, Lua 5.1, mdBook and lychee, but no cluster. `cargo verify` runs them with the local
//! tests.

mod alerts;
mod argocd;
mod artifacts;
mod chart;
mod manual;
mod metrics;
mod tools;
