//! `decree dev`: runs copies of an application on this machine, each beside a real sidecar.
//!
//! ```text
//!   client ─▶ front ─▶ sidecar ─▶ application     one agent; `supervisor` restarts both processes
//!                         ▲
//!      monitor, compare ──┘                       report readiness, problems and differing responses
//! ```
//!
//! Each class has its own front and comparison. The sidecars of all classes form one Raft group. `replay` uses the same
//! parts for `decree replay`. `handover` replaces the agents with a new revision, and `resync` repairs them.

use std::future::pending;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::join_all;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::client::source::Source;
use crate::manifest::portable;
use crate::ui;
use crate::util::signals::{Reloads, signaled_with};

mod agent;
mod certificates;
pub(crate) mod child;
mod class;
mod compare;
mod configuration;
mod console;
mod correction;
mod credentials;
mod defaults;
pub(crate) mod deployed;
mod exit_check;
mod filtered;
mod front;
mod generator;
mod handover;
mod hook;
mod implied;
mod import;
mod keyless;
pub(crate) mod last_run;
mod monitor;
pub(crate) mod options;
mod overrides;
mod ports;
mod process;
mod process_checks;
mod program;
mod progress;
mod recent_reads;
mod relay;
pub(crate) mod replay;
pub(crate) mod resync;
mod router;
mod runtime;
mod services;
mod sessions;
mod settings;
mod spec;
mod state;
mod subscriptions;
mod supervisor;
mod upstream;
mod upstream_flags;

use agent::Agent;
use class::Class;
use configuration::{Configuration, Launch};
use correction::CommandLine;
use handover::Rollouts;
use import::Export;
pub(crate) use options::Options;
use ports::Ports;
use process_checks::ProcessChecks;
use spec::LocalSpec;
use state::StateDir;
use supervisor::Supervisor;
use upstream::LocalUpstream;

/// Runs until a signal arrives or a program fails to start. No child process survives it.
pub(crate) async fn run(mut options: Options) -> Result<()> {
    let chosen = defaults::choose(&mut options);
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let line = CommandLine::new(words, options.command.len(), &chosen);
    let has_manifest = !options.filename.is_empty();
    if !chosen.is_empty() {
        let flags = correction::join(&chosen).unwrap_or_default();
        console::announce(&format!("using {flags}; to choose for yourself, pass --replicate"));
    }
    let result = Box::pin(run_with(options, &line)).await;
    if let Some(corrected) = line.corrected(has_manifest) {
        console::announce(&format!("To follow the advice above, run:\n  {corrected}"));
    }
    result
}

async fn run_with(options: Options, line: &CommandLine) -> Result<()> {
    let export = options.from.as_deref().map(|path| Export::open(path, &mut |_| {})).transpose()?;
    let mut spec = LocalSpec::of(&options, export.as_ref(), |_| {})?;
    let mut listeners = Vec::new();
    for class in &spec.classes {
        class.program.ensure_exists()?;
        listeners.push(front::listen(&class.listen).await?);
    }
    let addresses = listeners.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    services::resolve(&mut spec, &addresses, &options);
    for flag in &options.run_upstream {
        flag.value.ensure_exists()?;
    }
    let mut ports = Ports::default();
    let mut state =
        StateDir::open(&options, &spec, export.as_ref().map(|export| &export.summary), &mut ports)?;
    process_checks::ensure_resumable(&state, &options.allow_shared)?;
    last_run::save(&options.state_dir, &line.flags)?;
    spec.notices.extend(state.start_run(&options.skip)?);
    spec.rename(&state.saved.id, &state.saved.engine, &state.saved.class);
    generator::inherit(&mut spec.engine.spec, &state, export.as_ref().map(|export| &export.summary));
    state.save_spec(&portable::spec(&spec.engine))?;
    spec.compare_files(state.saved.has_web_defaults() || options.state_in_dir);
    let hook_warnings = hook::warnings(&spec);
    spec.notices.extend(hook_warnings);
    if state.saved.has_web_defaults() {
        spec.default_to_read_your_writes();
    }
    subscriptions::pause(&mut spec, &state.saved);
    // The path of a Unix socket is limited to 108 bytes, which the state directory may exceed.
    let sockets = tempfile::Builder::new()
        .prefix("decree-")
        .tempdir()
        .context("cannot create a temporary directory")?;
    let agents = Agent::create_all(&state, sockets.path(), &mut ports)?;
    let upstreams =
        options.run_upstream.iter().map(|flag| LocalUpstream::new(&flag.name, &flag.value, &mut ports));
    let upstreams = upstreams.collect::<Result<Vec<_>>>()?;
    let mut configuration = Configuration::render(&spec, &state.saved, &agents, &upstreams)?;
    if state.saved.import.is_none() {
        configuration.await_first_copies(&spec.engine.spec);
    }
    if options.check_replay {
        configuration.retain_history();
    }
    if !options.no_reorder {
        let launches = configuration.launches.iter();
        spec.notices.extend(launches.filter_map(|launch| enable_reordering(launch, &agents)));
    }
    configuration.install(&agents)?;
    let hands_over = configuration.launches.iter().any(|launch| launch.rollout.is_some());
    let revision = hands_over.then(|| state.next_revision()).transpose()?;
    let mut classes = Vec::new();
    for (launch, listener) in configuration.launches.iter().zip(&listeners) {
        let class = Class::new(launch, &agents, listener.local_addr()?);
        if launch.rollout.is_some()
            && let Some(revision) = revision
        {
            handover::prepare(&class, &configuration, revision)?;
        }
        classes.push(class);
    }

    console::align(
        agents.iter().map(|agent| &agent.name).chain(upstreams.iter().map(|upstream| &upstream.name)),
    );
    for notice in spec.notices.iter().chain(&configuration.notice) {
        console::announce(notice);
    }
    let verb = if state.is_new { "keeping the log in" } else { "resuming from" };
    console::announce(&format!("starting {} agents, {verb} {}", agents.len(), options.state_dir.display()));
    let page = ui::Server::bind(0).await?;
    console::announce(&format!("web page at {}", page.url()));
    let stop = CancellationToken::new();
    let signaled = signaled_with(!hands_over)?;
    let reloads = hands_over.then(Reloads::listen).transpose()?;
    if let Some(revision) = revision {
        let pid = std::process::id();
        console::announce(&format!(
            "this is revision {revision}; to hand over to edited code, run: kill -HUP {pid}"
        ));
    }
    let start_timeout = Duration::from_secs(options.start_timeout);
    let rollouts =
        Rollouts { classes: &classes, configuration: &configuration, state: &state, start_timeout };
    let reload = async {
        let Some((reloads, terminal_closed)) = reloads else { return pending::<()>().await };
        tokio::select! {
            () = terminal_closed => {}
            () = Box::pin(rollouts.run(reloads)) => {}
        }
    };
    let fronts =
        classes.iter().zip(listeners).map(|(class, listener)| serve(class, listener, &options, hands_over));
    let reports = classes.iter().map(|class| subscriptions::report(class, &spec.engine));
    let checks = ProcessChecks::new(&classes, &upstreams, &state, &options.allow_shared);
    let start = async {
        if let Some(export) = &export
            && state.is_importing()
            && let Some(agent) = agents.first()
        {
            console::announce(&format!("importing {}", export.file.name));
            export.upload(agent.api, &agent.config_dir()).await?;
            state.finish_import()?;
        }
        monitor::run(&classes, &upstreams, &state, configuration.settings(), &checks).await;
        anyhow::Ok(())
    };
    let serve_until_signal = async {
        tokio::select! {
            biased;
            () = signaled => console::announce("stopping"),
            () = reload => {}
            _ = join_all(fronts) => {}
            _ = join_all(reports) => {}
            () = checks.run() => {}
            () = resync::run(&options.state_dir, &classes, &spec.engine.spec, &configuration) => {}
        }
        monitor::wait_for_history(&agents).await;
        subscriptions::drain(&classes, &spec.engine).await;
        checks.finish().await;
        let checked = if options.check_replay {
            check_replay(&classes, &configuration, start_timeout, signaled_with(!hands_over)?).await
        } else {
            Ok(())
        };
        let canceled = signaled_with(!hands_over)?;
        tokio::select! {
            () = handover::save_final_snapshots(&classes) => {}
            () = canceled => {}
        }
        if !options.check_replay {
            classes.iter().for_each(exit_check::request_at_stop);
        }
        checked
    };
    let observe = async {
        let _stop_all = stop.clone().drop_guard();
        let result = tokio::select! {
            biased;
            () = stop.cancelled() => Ok(()),
            result = Box::pin(serve_until_signal) => result,
            result = Box::pin(start) => result,
            () = Box::pin(ui::serve(&page, Source::dev(&options.state_dir))) => Ok(()),
        };
        Box::pin(monitor::save_last_progress(&agents, &state)).await;
        result
    };
    let (supervised, observed) =
        tokio::join!(Box::pin(supervise(&classes, &upstreams, &options, &stop)), Box::pin(observe));
    supervised.and(observed)
}

/// Makes the last copy of a class with keys reorder them, and returns a notice about that.
fn enable_reordering(launch: &Launch, agents: &[Agent]) -> Option<String> {
    let last = agents.iter().rfind(|agent| agent.class == launch.class)?;
    last.reorders.set(launch.has_keys() && launch.copies > 1);
    last.reorders.get().then(|| {
        format!("{} delays and reorders commands to check their keys; --no-reorder turns that off", last.name)
    })
}

/// Checks one class at a time, so that the group keeps its quorum.
async fn check_replay(
    classes: &[Class<'_>],
    configuration: &Configuration,
    start_timeout: Duration,
    canceled: impl Future<Output = ()>,
) -> Result<()> {
    let check = async {
        for class in classes {
            compare::replayed::check(class, configuration, start_timeout).await?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        result = Box::pin(check) => result.context("the replay check failed"),
        () = canceled => bail!("the replay check was canceled"),
    }
}

/// Serves the clients of a class, and compares its copies. Runs until dropped.
async fn serve(class: &Class<'_>, listener: TcpListener, options: &Options, hands_over: bool) {
    let Class { launch, agents, statuses, .. } = class;
    let (reads, queue) = compare::reads::queue();
    let replicates = launch.apply_path.is_none();
    let reads = (options.compare_reads && replicates && launch.copies > 1).then_some(reads);
    let takes_snapshots = options.check_replay && launch.has_snapshot_source;
    let take_snapshots = async {
        if takes_snapshots {
            compare::replayed::snapshots::take_during_run(class).await;
        }
    };
    tokio::join!(
        Box::pin(take_snapshots),
        Box::pin(compare::run(agents, launch, queue, statuses.subscribe())),
        front::serve(listener, class, reads, hands_over || takes_snapshots || launch.compares_files),
    );
}

/// Keeps all processes running until `stop` is canceled. One that fails to start stops the others.
///
/// The upstreams start before the agents and stop after them, so that neither puts a connection error into the log.
async fn supervise(
    classes: &[Class<'_>],
    upstreams: &[LocalUpstream],
    options: &Options,
    stop: &CancellationToken,
) -> Result<()> {
    let start_timeout = Duration::from_secs(options.start_timeout);
    let agents_stopped = CancellationToken::new();
    let start = async |upstream: &LocalUpstream| {
        upstream.start(start_timeout, stop).await.inspect_err(|_| stop.cancel())
    };
    let started = join_all(upstreams.iter().map(start)).await;
    let keep_upstream = async |(upstream, process): (&LocalUpstream, Result<_>)| {
        let _stop_all = stop.clone().drop_guard();
        upstream.keep(process?, &agents_stopped).await
    };
    let keep_agent = async |(agent, class): (&Agent, &Class<'_>)| {
        let _stop_all = stop.clone().drop_guard();
        let addresses = class.agents.iter().map(|agent| agent.proxy).chain([class.front]).collect();
        let supervisor = Supervisor::new(agent, class.launch, start_timeout, options.verbose);
        supervisor.with_class_addresses(addresses).run(stop).await
    };
    let keep_agents = async {
        let _stopped = agents_stopped.clone().drop_guard();
        let agents = classes.iter().flat_map(|class| class.agents.iter().map(move |agent| (agent, class)));
        join_all(agents.map(keep_agent)).await
    };
    let (upstreams, agents) =
        tokio::join!(join_all(upstreams.iter().zip(started).map(keep_upstream)), keep_agents);
    upstreams.into_iter().chain(agents).collect()
}
