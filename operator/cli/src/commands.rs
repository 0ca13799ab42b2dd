//! Parses the command line and runs a subcommand. Each has a module here, except `dev` and `replay`.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{CommandFactory, Parser, Subcommand};

mod approval;
mod cancel;
#[cfg(not(decree_quickstart))]
mod cluster;
mod completion;
mod erase;
mod events;
mod explain;
#[cfg(not(decree_quickstart))]
mod export;
#[cfg(not(decree_quickstart))]
mod init;
mod inspect;
mod log;
mod reason;
#[cfg(test)]
#[cfg(not(decree_quickstart))]
mod reference;
mod resync;
mod status;
mod ui;
#[cfg(not(decree_quickstart))]
mod validate;

use crate::client::source;
use crate::dev;
use crate::util::output;

/// Runs an application replicated on this machine, and inspects Decree engines on Kubernetes
///
/// With `-o json`, a command prints one JSON object per line. Prompts and errors go to standard error. Control
/// characters in users' text and programs' output are escaped, and programs' color codes are dropped.
///
/// An input file can be a pipe, `-` for standard input, or a gzip file. A command that must read such input
/// twice copies it to `$TMPDIR`.
///
/// The commands that use a cluster reach its pods through port forwards, which network policies do not affect.
/// For the permissions that they need, see docs/reference/cli-usage.md#permissions.
#[derive(Debug, Parser)]
#[command(name = "decree", version, verbatim_doc_comment)]
#[command(after_help = "Exit status: 0 on success, 1 on an error or a failed check, 2 on invalid arguments.")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten, next_help_heading = "Cluster options")]
    target: source::Target,
}

// The doc comment of each `Options` is the help of its subcommand, and its section of `docs/reference/cli.md`.
#[derive(Debug, Subcommand)]
enum Command {
    Dev(Box<dev::Options>),
    Replay(Box<dev::replay::Options>),
    #[cfg(not(decree_quickstart))]
    Init(Box<init::Options>),
    #[cfg(not(decree_quickstart))]
    Validate(validate::Options),
    Status(status::Options),
    Reason(reason::Options),
    Log(Box<log::Options>),
    Explain(Box<explain::Options>),
    Cancel(Box<cancel::Options>),
    Erase(Box<erase::Options>),
    Events(Box<events::Options>),
    Resync(Box<resync::Options>),
    Ui(ui::Options),
    #[cfg(not(decree_quickstart))]
    #[command(flatten)]
    Cluster(cluster::Command),
    #[cfg(not(decree_quickstart))]
    Export(Box<export::Options>),
    Inspect(inspect::Options),
    #[cfg(not(decree_quickstart))]
    Import(cluster::import::Options),
    /// Print a shell completion script
    Completion {
        shell: clap_complete::Shell,
    },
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
        Command::Reason(options) => reason::run(&options).map(|()| ExitCode::SUCCESS),
        Command::Log(options) => block_on(log::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS),
        Command::Ui(options) => block_on(ui::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS),
        Command::Cancel(options) => {
            block_on(cancel::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS)
        }
        Command::Erase(options) => {
            block_on(erase::run(&arguments.target, &options)).map(|()| ExitCode::SUCCESS)
        }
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
    let _ = decree_tls::provider().as_ref().clone().install_default();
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
