//! The `decree-operator` command line.

use anyhow::Context;
use clap::{Parser, Subcommand};
use decree_operator::resources::crds;
use decree_operator::runtime::{self, uninstall};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::EnvFilter;

/// The Decree Kubernetes operator.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the operator.
    Run(Box<runtime::Config>),
    /// Print the CustomResourceDefinitions as YAML.
    Crds,
    /// Remove the operator's finalizers, so that namespaces can be deleted without it. Topics, Secrets and
    /// agents are kept.
    Uninstall(Box<uninstall::Config>),
}

fn main() -> anyhow::Result<()> {
    match Arguments::parse().command {
        Command::Crds => print_crds(),
        Command::Run(config) => start(|stop| runtime::run(*config, stop), "the operator failed"),
        Command::Uninstall(config) => start(|_| uninstall::uninstall(*config), "uninstall failed"),
    }
}

#[allow(clippy::print_stdout)] // Printing is this command's purpose.
fn print_crds() -> anyhow::Result<()> {
    print!("{}", crds::yaml().context("cannot serialize the CustomResourceDefinitions")?);
    Ok(())
}

fn start<E, F>(work: impl FnOnce(CancellationToken) -> F, failure_context: &'static str) -> anyhow::Result<()>
where
    E: std::error::Error + Send + Sync + 'static,
    F: Future<Output = Result<(), E>>,
{
    decree_kafka::prepare_heap();
    decree_kafka::share_heap();
    let filter = EnvFilter::builder().with_default_directive(tracing::Level::INFO.into()).from_env_lossy();
    let filter = filter.add_directive(decree_pulsar::LOG_DIRECTIVE.parse()?);
    tracing_subscriber::fmt().json().flatten_event(true).with_span_list(false).with_env_filter(filter).init();
    // Two dependencies use the process-wide rustls provider, so choose it explicitly.
    let installed = decree_tls::provider().as_ref().clone().install_default();
    anyhow::ensure!(installed.is_ok(), "a TLS provider was installed before ring");
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    runtime.block_on(async {
        let stop = CancellationToken::new();
        let mut terminate = signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("cannot install the SIGINT handler")?;
        let running = work(stop.clone());
        tokio::pin!(running);
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            result = &mut running => return result.context(failure_context),
        }
        tracing::info!("stopping");
        stop.cancel();
        running.await.context(failure_context)
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_command_line_definition_is_valid() {
        super::Arguments::command().debug_assert();
    }
}
