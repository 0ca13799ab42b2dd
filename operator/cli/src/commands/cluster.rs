//! The subcommands that work on a Kubernetes cluster.
//!
//! They reach sidecars through port forwards to the local API, so Kubernetes RBAC decides who may use them.

use std::process::ExitCode;

use anyhow::Result;

mod check;
pub(crate) mod import;
pub(super) mod patch;
mod recover;
mod skip;
mod snapshot;

use crate::client::cluster::{Cluster, Target};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Check(check::Options),
    Skip(skip::Options),
    Recover(recover::Options),
    Snapshot(snapshot::Options),
}

pub(crate) async fn run(target: &Target, command: Command) -> Result<ExitCode> {
    let cluster = Cluster::connect(target).await?;
    match command {
        Command::Check(options) => return Box::pin(check::run(&cluster, &options)).await,
        Command::Skip(options) => Box::pin(skip::run(&cluster, &options)).await,
        Command::Recover(options) => Box::pin(recover::run(&cluster, &options)).await,
        Command::Snapshot(options) => Box::pin(snapshot::run(&cluster, &options)).await,
    }
    .map(|()| ExitCode::SUCCESS)
}
