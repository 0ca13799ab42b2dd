//! `decree dev`: runs copies of an application on this machine, each beside a real sidecar.
//!
//! ```text
//!   client ─▶ front ─▶ sidecar ─▶ application     one agent; `supervisor` restarts both processes
//!                         ▲
//!      monitor, compare ──┘                       report readiness, problems and differing responses
//! ```

use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::join_all;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

mod agent;
mod certificates;
pub(crate) mod child;
mod compare;
mod configuration;
mod console;
mod credentials;
mod front;
mod hook;
mod monitor;
mod options;
mod overrides;
mod ports;
mod process;
mod runtime;
mod settings;
mod spec;
mod state;
mod supervisor;

use agent::Agent;
use configuration::Configuration;
pub(crate) use options::Options;
use ports::Ports;
use spec::LocalSpec;
use state::StateDir;
use supervisor::Supervisor;

/// Runs until a signal arrives or an agent fails to start. No child process survives it.
pub(crate) async fn run(options: Options) -> Result<()> {
    let spec = LocalSpec::of(&options)?;
    options.ensure_program_exists()?;
    let listener = front::listen(&options.listen).await?;
    let mut ports = Ports::default();
    let state = StateDir::open(&options, &spec, &mut ports)?;
    // The path of a Unix socket is limited to 108 bytes, which the state directory may exceed.
    let sockets = tempfile::Builder::new()
        .prefix("decree-")
        .tempdir()
        .context("cannot create a temporary directory")?;
    let agents = Agent::create_all(&state, sockets.path(), &mut ports)?;
    let configuration = Configuration::render(&spec, &state.saved, &agents)?;
    configuration.install(&agents)?;

    spec.notices.iter().chain(&configuration.notice).for_each(|notice| console::announce(notice));
    let verb = if state.is_new { "keeping the log in" } else { "resuming from" };
    console::announce(&format!("starting {} agents, {verb} {}", agents.len(), options.state_dir.display()));
    let (stop, (report, statuses)) = (CancellationToken::new(), watch::channel(vec![None; agents.len()]));
    let signaled = signaled()?;
    let start_timeout = Duration::from_secs(options.start_timeout);
    let supervise = async |agent| {
        let supervisor = Supervisor::new(agent, &options, &configuration.launch, start_timeout);
        // One failed agent stops the others.
        let _stop_all = stop.clone().drop_guard();
        supervisor.run(&stop).await
    };
    let (address, replicates) = (listener.local_addr()?, configuration.launch.apply_path.is_none());
    let (reads, queue) = compare::reads::queue();
    let (reads, compared) =
        (options.compare_reads.then_some(reads), (&configuration.class, configuration.launch.hook));
    let serve = async {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = signaled => {
                console::announce("stopping");
                monitor::wait_for_history(&agents).await;
            }
            () = monitor::run(&agents, &state, &configuration, address, report) => {}
            () = compare::run(&agents, compared, queue, statuses.clone()) => {}
            () = front::serve(listener, &agents, replicates, reads, statuses.clone()) => {}
        }
        stop.cancel();
    };
    let (results, ()) = tokio::join!(Box::pin(join_all(agents.iter().map(supervise))), Box::pin(serve));
    results.into_iter().collect()
}

/// Installs the handlers now, and completes at the first signal that should end the program.
fn signaled() -> Result<impl Future<Output = ()>> {
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()];
    let mut signals = kinds.into_iter().map(signal).collect::<Result<Vec<_>, _>>()?;
    Ok(async move {
        futures::future::select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    })
}
