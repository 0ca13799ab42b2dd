//! Parses the command line and runs a subcommand. Each has a module here, except `dev` and `replay`.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{CommandFactory, Parser, Subcommand};

mod approval;
#[cfg(not(decree_quickstart))]
mod cluster;
mod completion;
mod events;
mod explain;
#[cfg(not(decree_quickstart))]
mod export;
#[cfg(not(decree_quickstart))]
mod init;
mod inspect;
mod log;
mod resync;
mod status;
mod ui;
#[cfg(not(decree_quickstart))]
mod validate;

use crate::client::source;
use crate::dev;
use crate::util::output;

/// Runs an application replicated on this machine, and inspects Decree engines on Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "decree", version)]
#[command(after_help = "Exit status: 0 on success, 1 on an error or a failed check, 2 on invalid arguments.")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten, next_help_heading = "Cluster options")]
    target: source::Target,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run copies of an application on this machine and keep them in sync
    Dev(Box<dev::Options>),
    /// Deliver an export's history to a program, and report which outcomes differ
    Replay(Box<dev::replay::Options>),
    /// Write a Kustomize directory that runs a Deployment as a production engine
    #[cfg(not(decree_quickstart))]
    Init(Box<init::Options>),
    /// Check manifests without a cluster
    #[cfg(not(decree_quickstart))]
    Validate(validate::Options),
    /// Show each agent's role, position, lag and digest
    Status(status::Options),
    /// Print the commands in an engine's log
    Log(Box<log::Options>),
    /// Show one command's request, calls, outcomes and events
    Explain(Box<explain::Options>),
    /// List the subscriptions' waiting and refused events, and skip or resend them
    Events(Box<events::Options>),
    /// Repair a diverged class by giving every pod the state of one
    Resync(Box<resync::Options>),
    /// Serve a read-only web page with the engines and their commands
    Ui(ui::Options),
    #[cfg(not(decree_quickstart))]
    #[command(flatten)]
    Cluster(cluster::Command),
    /// Write an engine's history, or an application's existing data, to a file
    #[cfg(not(decree_quickstart))]
    Export(Box<export::Options>),
    /// Verify an export and show what it holds
    Inspect(inspect::Options),
    /// Start a new engine from an export
    #[cfg(not(decree_quickstart))]
    Import(cluster::import::Options),
    /// Print a shell completion script
    Completion { shell: clap_complete::Shell },
    /// Started by `decree dev`
    #[command(subcommand, hide = true, name = dev::child::SUBCOMMAND)]
    Child(dev::child::Command),
    #[cfg(decree_quickstart)]
    #[command(external_subcommand)]
    Other(Vec<String>),
}

pub(crate) fn main() -> ExitCode {
    let program = std::env::args_os().next().unwrap_or_default();
    if Path::new(&program).ends_with(completion::KUBECTL_PROGRAM) {
        completion::complete_for_kubectl(Arguments::command());
        return ExitCode::SUCCESS;
    }
    run(Arguments::parse()).unwrap_or_else(|error| {
        output::note(&format!("error: {error:#}"));
        ExitCode::FAILURE
    })
}

fn run(arguments: Arguments) -> Result<ExitCode> {
    match arguments.command {
        Command::Dev(options) => block_on(dev::run(*options)).map(|()| ExitCode::SUCCESS),
        Command::Replay(options) => block_on(async { Ok(dev::replay::run(*options).await) }),
        #[cfg(not(decree_quickstart))]
        Command::Validate(options) => validate::run(&options),
        #[cfg(not(decree_quickstart))]
        Command::Init(options) => {
            init::run(arguments.target.namespace(), &options).map(|()| ExitCode::SUCCESS)
        }
        Command::Status(options) => {
            block_on(status::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS)
        }
        Command::Log(options) => block_on(log::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS),
        Command::Ui(options) => block_on(ui::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS),
        Command::Events(options) => {
            block_on(events::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS)
        }
        Command::Resync(options) => {
            block_on(resync::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS)
        }
        Command::Explain(options) => {
            block_on(explain::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS)
        }
        #[cfg(not(decree_quickstart))]
        Command::Cluster(command) => block_on(cluster::run(&arguments.target, command)),
        #[cfg(not(decree_quickstart))]
        Command::Export(options) => {
            block_on(export::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS)
        }
        Command::Inspect(options) => inspect::run(&options).map(|()| ExitCode::SUCCESS),
        #[cfg(not(decree_quickstart))]
        Command::Import(options) => {
            block_on(cluster::import::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS)
        }
        Command::Completion { shell } => {
            completion::print_script(shell, Arguments::command());
            Ok(ExitCode::SUCCESS)
        }
        Command::Child(command) => dev::child::run(command),
        #[cfg(decree_quickstart)]
        Command::Other(words) => {
            anyhow::bail!(decree_sidecar::left_out(&format!("`decree {}`", words.join(" "))))
        }
    }
}

/// Runs `work` on the main thread, which `decree dev` relies on: its children end with the thread that started
/// them.
fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    // This fails only if a provider is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the async runtime")?.block_on(work)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        super::Arguments::command().debug_assert();
    }
}
