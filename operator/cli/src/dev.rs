//! `decree dev`: runs copies of an application on this machine, each beside a real sidecar.
//!
//! ```text
//!   client ─▶ front ─▶ sidecar ─▶ application     one agent; `supervisor` restarts both processes
//!                         ▲
//!      monitor, compare ──┘                       report readiness, problems and differing responses
//! ```
//!
//! Each class has its own front and comparison. The sidecars of all classes form one Raft group. `replay` uses the same
//! parts for `decree replay`. `handover` replaces the agents with a new revision, and `resync` repairs them. `code` keeps
//! edited code from replaying the log.

use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use decree_crds::engine::agents::Agent as AgentSpec;
use futures::future::join_all;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::client::source::Source;
use crate::render::secrets::Secrets;
use crate::ui;
use crate::util::signals::{Reloads, signaled_with};

mod agent;
mod build_context;
mod certificates;
pub(crate) mod child;
mod class;
mod class_flags;
mod code;
mod compare;
mod configuration;
mod console;
mod correction;
mod defaults;
pub(crate) mod deployed;
mod direct_calls;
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
mod refusals;
mod relay;
mod reloads;
pub(crate) mod replay;
pub(crate) mod resync;
mod router;
mod runtime;
mod services;
mod sessions;
mod settings;
mod setup;
mod spec;
mod state;
mod subscriptions;
mod supervisor;
mod upstream;
mod upstream_flags;
mod writable;

use agent::Agent;
use class::Class;
use code::Code;
use configuration::Configuration;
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
    class_flags::Scope::new(options.run.len(), !options.replicate.is_empty(), options.class.clone())
        .install();
    if !chosen.is_empty() {
        let flags = correction::join(&chosen).unwrap_or_default();
        console::announce(&format!("using {flags}; to choose for yourself, pass --replicate or --no-hook"));
    }
    let result = Box::pin(run_with(options, &line)).await;
    console::repeat_findings();
    if let Some(corrected) = line.corrected() {
        console::announce(&format!("To follow the advice above, run:\n  {corrected}"));
    }
    result
}

async fn run_with(mut options: Options, line: &CommandLine) -> Result<()> {
    let export = options.from.as_deref().map(|path| Export::open(path, &mut |_| {})).transpose()?;
    let mut spec = LocalSpec::of(&options, export.as_ref(), |_| {})?;
    let listeners = setup::listen(&mut spec, &options).await?;
    let hands_over = spec.engine.spec.agents.iter().any(AgentSpec::hands_over);
    let mut session = Session {
        line,
        export,
        spec,
        listeners,
        page: ui::Server::bind(0).await?,
        signaled: Box::pin(signaled_with(!hands_over)?),
    };
    loop {
        let next = Box::pin(session.run(&options)).await?;
        options.forget_one_time_flags();
        match next {
            Next::Exit => return Ok(()),
            Next::Restart => {}
            Next::Reset => options.reset = true,
        }
    }
}

/// Completes at the first signal that ends the program.
type Signaled = Pin<Box<dyn Future<Output = ()>>>;

/// What stays the same if the copies start again with edited code.
struct Session<'a> {
    line: &'a CommandLine,
    export: Option<Export>,
    spec: LocalSpec,
    listeners: Vec<TcpListener>,
    page: ui::Server,
    signaled: Signaled,
}

/// What follows a run.
enum Next {
    Exit,
    Restart,
    /// Another run, on a new log.
    Reset,
}

impl Session<'_> {
    async fn run(&mut self, options: &Options) -> Result<Next> {
        let export = self.export.as_ref();
        let mut spec = self.spec.clone();
        let mut ports = Ports::default();
        let mut state = setup::open_state(&mut spec, options, export, &mut ports)?;
        let code = tokio::select! {
            biased;
            () = &mut self.signaled => return Ok(Next::Exit),
            code = Box::pin(Code::admit(&spec, options, &mut state)) => code?,
        };
        let Some(code) = code else { return Ok(Next::Reset) };
        setup::start_run(&mut spec, options, export, self.line, &mut state)?;
        // The path of a Unix socket is limited to 108 bytes, which the state directory may exceed.
        let sockets = tempfile::Builder::new()
            .prefix("decree-")
            .tempdir()
            .context("cannot create a temporary directory")?;
        let agents = Agent::create_all(&state, sockets.path(), &mut ports)?;
        let upstreams =
            options.run_upstream.iter().map(|flag| LocalUpstream::new(&flag.name, &flag.value, &mut ports));
        let upstreams = upstreams.collect::<Result<Vec<_>>>()?;
        let configuration = setup::configure(&mut spec, options, &state, &agents, &upstreams)?;
        for launch in &configuration.launches {
            front::reserve_files(launch);
        }
        let classes = setup::classes(&configuration, &code, &agents, &self.listeners)?;
        let run = Run {
            options,
            export,
            spec: &spec,
            state: &state,
            code: &code,
            configuration: &configuration,
            agents: &agents,
            classes: &classes,
            upstreams: &upstreams,
            page: &self.page,
        };
        for class in &code.classes {
            code.save(class, &state)?;
        }
        run.announce();
        let next = Box::pin(run.until_stopped(&mut self.listeners, &mut self.signaled)).await;
        let recorded = classes.iter().try_for_each(|class| {
            code.finish(class.code, class.agents, class.ready_at.get().is_some(), &state)
        });
        next.and_then(|next| recorded.map(|()| next))
    }
}

/// Everything that has been set up for one run.
struct Run<'a> {
    options: &'a Options,
    export: Option<&'a Export>,
    spec: &'a LocalSpec,
    state: &'a StateDir,
    code: &'a Code,
    configuration: &'a Configuration,
    agents: &'a [Agent],
    classes: &'a [Class<'a>],
    upstreams: &'a [LocalUpstream],
    page: &'a ui::Server,
}

impl Run<'_> {
    /// The highest revision, if any class has handovers.
    fn revision(&self) -> Option<u64> {
        self.code.classes.iter().filter_map(|class| class.revision.get()).max()
    }

    fn hands_over(&self) -> bool {
        self.revision().is_some()
    }

    fn start_timeout(&self) -> Duration {
        Duration::from_secs(self.options.start_timeout)
    }

    fn announce(&self) {
        let upstreams = self.upstreams.iter().map(|upstream| &upstream.name);
        console::align(self.agents.iter().map(|agent| &agent.name).chain(upstreams));
        for notice in self.spec.notices.iter().chain(&self.configuration.notice) {
            console::announce(notice);
        }
        let verb = if self.state.is_new { "keeping the log in" } else { "resuming from" };
        let directory = self.options.state_dir.display();
        console::announce(&format!("starting {} agents, {verb} {directory}", self.agents.len()));
        console::announce(&format!("web page at {}", self.page.url()));
    }

    /// Starts the processes and observes them, until a signal arrives, one of them fails, or a copy would restart with
    /// edited code.
    async fn until_stopped(&self, listeners: &mut Vec<TcpListener>, signaled: &mut Signaled) -> Result<Next> {
        let Self { options, classes, upstreams, state, page, .. } = *self;
        let reloads = self.hands_over().then(Reloads::listen).transpose()?;
        if let Some(revision) = self.revision() {
            let pid = std::process::id();
            console::announce(&format!(
                "this is revision {revision}; to hand over to edited code, run: kill -HUP {pid}"
            ));
        }
        let stop = CancellationToken::new();
        let checks = ProcessChecks::new(classes, upstreams, state, options);
        let serve_until_signal = async {
            let next = tokio::select! {
                biased;
                () = &mut *signaled => {
                    console::announce("stopping");
                    Next::Exit
                }
                () = self.code.restart.cancelled() => Next::Restart,
                () = self.hand_over_at(reloads) => Next::Exit,
                () = Box::pin(self.serve_classes(listeners, &checks)) => Next::Exit,
            };
            // During a restart, new clients wait to be accepted.
            let is_restart = matches!(next, Next::Restart);
            if !is_restart {
                listeners.clear();
            }
            Box::pin(self.finish(&checks, options.check_replay && !is_restart)).await.map(|()| next)
        };
        let observe = async {
            let _stop_all = stop.clone().drop_guard();
            let result = tokio::select! {
                biased;
                () = stop.cancelled() => Ok(Next::Exit),
                result = Box::pin(serve_until_signal) => result,
                result = Box::pin(self.import_and_monitor(&checks)) => result.map(|()| Next::Exit),
                () = Box::pin(ui::serve(page, Source::dev(&options.state_dir), Secrets::default())) => Ok(Next::Exit),
            };
            Box::pin(monitor::save_last_progress(self.agents, state)).await;
            result
        };
        let (supervised, observed) =
            tokio::join!(Box::pin(supervise(classes, upstreams, options, &stop)), Box::pin(observe));
        supervised.and(observed)
    }

    async fn import_and_monitor(&self, checks: &ProcessChecks<'_>) -> Result<()> {
        if let Some(export) = self.export
            && self.state.is_importing()
            && let Some(agent) = self.agents.first()
        {
            console::announce(&format!("importing {}", export.file.name));
            export.upload(agent.api, &agent.config_dir()).await?;
            self.state.finish_import()?;
        }
        let Self { classes, upstreams, state, configuration, spec, .. } = *self;
        monitor::run(classes, upstreams, state, &spec.engine.spec, configuration.settings(), checks).await;
        Ok(())
    }

    /// Starts a handover at each reload, until the terminal closes.
    async fn hand_over_at(&self, reloads: Option<(Reloads, impl Future<Output = ()>)>) {
        let Some((reloads, terminal_closed)) = reloads else { return pending::<()>().await };
        let Self { classes, configuration, state, code, .. } = *self;
        let rollouts = Rollouts { classes, configuration, state, code, start_timeout: self.start_timeout() };
        tokio::select! {
            () = terminal_closed => {}
            () = Box::pin(rollouts.run(reloads)) => {}
        }
    }

    async fn serve_classes(&self, listeners: &[TcpListener], checks: &ProcessChecks<'_>) {
        let Self { options, classes, configuration, spec, .. } = *self;
        let fronts = classes.iter().zip(listeners);
        let fronts = fronts.map(|(class, listener)| serve(class, listener, options, self.hands_over()));
        let reports = classes.iter().map(|class| subscriptions::report(class, &spec.engine));
        tokio::select! {
            biased;
            _ = join_all(fronts) => {}
            _ = join_all(reports) => {}
            () = checks.run() => {}
            () = resync::run(&options.state_dir, classes, &spec.engine.spec, configuration) => {}
        }
    }

    /// The last checks and snapshots, while the agents still run. Another signal cuts them short.
    async fn finish(&self, checks: &ProcessChecks<'_>, checks_replay: bool) -> Result<()> {
        let Self { classes, configuration, code, .. } = *self;
        monitor::wait_for_history(self.agents).await;
        subscriptions::drain(classes, &self.spec.engine).await;
        monitor::report_last_calls(classes, &self.spec.engine.spec).await;
        checks.finish().await;
        let checked = if checks_replay {
            let canceled = signaled_with(!self.hands_over())?;
            check_replay(classes, configuration, code, self.start_timeout(), canceled).await
        } else {
            Ok(())
        };
        let canceled = signaled_with(!self.hands_over())?;
        tokio::select! {
            () = handover::save_final_snapshots(classes) => {}
            () = canceled => {}
        }
        if !checks_replay {
            classes.iter().for_each(exit_check::request_at_stop);
        }
        checked
    }
}

/// Checks one class at a time, so that the group keeps its quorum.
async fn check_replay(
    classes: &[Class<'_>],
    configuration: &Configuration,
    code: &Code,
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
        biased;
        () = code.restart.cancelled() => bail!("the replay check was canceled, because the code has changed"),
        result = Box::pin(check) => result.context("the replay check failed"),
        () = canceled => bail!("the replay check was canceled"),
    }
}

/// Serves the clients of a class, and compares its copies. Runs until dropped.
async fn serve(class: &Class<'_>, listener: &TcpListener, options: &Options, hands_over: bool) {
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
        let supervisor = Supervisor::new(agent, class.launch, options);
        supervisor.with_class_addresses(addresses).with_code(class.code).run(stop).await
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
