//! One program under test, with its sidecar and its temporary directory.

use std::cell::{Cell, OnceCell};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_crds::engine::rollout::Strategy;
use decree_operator::model::reasons::{self, Trait};
use decree_wire::document::backtest::LiveCalls;
use decree_wire::entropy::EntropyKey;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::client::sidecar::status::Status;
use crate::dev::agent::Agent;
use crate::dev::configuration::{Configuration, Launch};
use crate::dev::import::Export;
use crate::dev::options::Options;
use crate::dev::ports::Ports;
use crate::dev::program::Program;
use crate::dev::spec::LocalSpec;
use crate::dev::state::StateDir;
use crate::dev::supervisor::Supervisor;
use crate::dev::{generator, hook, runtime};

/// The log's identity. Seeds derive from it, so both programs need the same one.
const LOG_ID: &str = "replay";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a problem must last. After a crash, it lets the sidecar write the last outcome.
const PROBLEM_DELAY: Duration = Duration::from_secs(2);
/// Limit on unpacking the export and restoring its snapshot.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(1800);

/// The settings that the program and the baseline share.
pub(super) struct Backtest<'a> {
    pub(super) export: &'a Export,
    pub(super) key: EntropyKey,
    pub(super) max_calls: u64,
    /// The command whose whole response the sidecar writes.
    pub(super) whole_outcome: Option<Position>,
}

/// The settings in which the program and the baseline differ.
pub(super) struct Variant {
    pub(super) name: &'static str,
    pub(super) program: Program,
    /// Whether the sidecar reorders commands to check their keys.
    pub(super) reorders: bool,
}

#[derive(Debug)]
pub(super) struct Subject {
    /// Named `program` or `baseline`.
    pub(super) agent: Agent,
    pub(super) launch: Launch,
    /// Where the sidecar writes the outcomes.
    pub(super) outcome_file: PathBuf,
    /// The last position that the replica has processed.
    pub(super) position: Cell<Option<u64>>,
    /// Outcomes after this position came after a timeout, and do not count.
    pub(super) cutoff: Cell<u64>,
    /// Set with `--upstream`.
    live_calls: Option<LiveCalls>,
    /// Why the program has ended.
    exit: OnceCell<String>,
    _directory: TempDir,
}

impl Subject {
    /// Creates the state directory and the sidecar's configuration. Sets that directory in `options`.
    pub(super) fn prepare(
        Variant { name, program, reorders }: Variant,
        backtest: &Backtest<'_>,
        options: &mut Options,
        spec: &mut LocalSpec,
        ports: &mut Ports,
    ) -> Result<Self> {
        program.ensure_exists()?;
        let directory = tempfile::Builder::new()
            .prefix("decree-")
            .tempdir()
            .context("cannot create a temporary directory")?;
        // The outcomes are as sensitive as the log, and only the state directory is private.
        options.state_dir = directory.path().join("state");
        let outcome_file = options.state_dir.join("outcomes.jsonl");
        let mut state = StateDir::open(options, spec, Some(&backtest.export.summary), ports)?;
        state.saved.id = LOG_ID.into();
        spec.rename(&state.saved.id, &state.saved.engine, &state.saved.class);
        generator::inherit(&mut spec.engine, &state, Some(&backtest.export.summary));
        spec.set_default_strategy(Strategy::Replay);
        let mut agents = Agent::create_all(&state, directory.path(), ports)?;
        for agent in &mut agents {
            agent.name = name.into();
            agent.reorders.set(reorders);
        }
        let mut configuration = Configuration::render(spec, &state.saved, &agents, &[])?;
        let live_calls = (!options.fields.upstream.is_empty()).then(|| LiveCalls {
            upstreams: options.fields.upstream.iter().map(|flag| flag.name.clone()).collect(),
            limit: backtest.max_calls,
            counter: options.state_dir.join("calls"),
        });
        configuration.set_backtest(&outcome_file, &backtest.key, live_calls.clone(), backtest.whole_outcome);
        configuration.install(&agents)?;
        let (agent, mut launch) = agents.pop().zip(configuration.launches.pop()).context("no class runs")?;
        launch.program = program;
        // The environment alone could otherwise name a collector.
        launch.environment.push(("OTEL_SDK_DISABLED".into(), "true".into()));
        Ok(Self {
            agent,
            launch,
            outcome_file,
            position: Cell::new(None),
            cutoff: Cell::new(u64::MAX),
            live_calls,
            exit: OnceCell::new(),
            _directory: directory,
        })
    }

    /// The number of live calls, or `None` if none are allowed.
    pub(super) fn calls_made(&self) -> Option<u64> {
        self.live_calls.as_ref().map(|live| calls_requested(live).min(live.limit))
    }

    /// The program's failure, if it has asked for too many live calls.
    pub(super) fn exceeded_calls(&self) -> Option<String> {
        let live = self.live_calls.as_ref().filter(|live| calls_requested(live) > live.limit)?;
        Some(format!("needs more calls than --max-calls {}", live.limit))
    }

    /// Runs both processes until `stop` is canceled. Cancels it if one of them cannot start.
    pub(super) async fn supervise(&self, options: &Options, stop: &CancellationToken) -> Result<()> {
        let _stop_all = stop.clone().drop_guard();
        let supervisor = Supervisor::new(&self.agent, &self.launch, options);
        supervisor.without_restarts(&self.exit).run(stop).await
    }

    /// Imports the export, and waits until the program has received all of it. If it fails at a command instead,
    /// returns what it did, such as "exited with status 1".
    pub(super) async fn replay(&self, export: &Export, command_timeout: Duration) -> Result<Option<String>> {
        export.upload(self.agent.api, &self.agent.config_dir()).await?;
        let mut advanced = Instant::now();
        let mut problem_since = None;
        let mut has_delivered = false;
        let mut order_bytes = None;
        loop {
            sleep(POLL_INTERVAL).await;
            let status = async { self.agent.connect().await?.status().await };
            let status = status.await.unwrap_or_default();
            let position = status.position().max(self.position.get());
            let previous = self.position.replace(position);
            let has_outcomes = self.outcome_file.exists();
            if position != previous || has_outcomes != has_delivered {
                advanced = Instant::now();
                has_delivered = has_outcomes;
            }
            // The position does not advance while later commands go first.
            let bytes = self.agent.order_file().and_then(|file| Some(file.metadata().ok()?.len()));
            if bytes > order_bytes {
                advanced = Instant::now();
                order_bytes = bytes;
            }
            if let Some(failure) = self.exceeded_calls() {
                ensure!(
                    self.outcome_file.exists(),
                    "before the first command, the {} {failure}",
                    self.agent.name
                );
                return Ok(Some(failure));
            }
            // The log's own first entries follow the imported ones.
            if position >= Some(export.summary.first_position.0) && !self.agent.is_starting.get() {
                return Ok(None);
            }
            let setup_problem =
                troubles(&status).find(|trouble| reasons::has(&trouble.reason, Trait::StopsBacktest));
            let has_problem =
                setup_problem.is_some() || self.exit.get().is_some() || status.halted().is_some();
            if !has_problem {
                problem_since = None;
            } else if problem_since.is_none() {
                problem_since = Some(Instant::now());
            }
            let is_delivering = has_delivered && !self.agent.is_starting.get();
            let timeout = if is_delivering { command_timeout } else { RESTORE_TIMEOUT };
            if problem_since.is_none_or(|since| since.elapsed() < PROBLEM_DELAY)
                && advanced.elapsed() < timeout
            {
                continue;
            }
            let name = &self.agent.name;
            let failure = match (self.exit.get(), setup_problem, status.halted()) {
                (Some(exit), ..) => exit.clone(),
                (None, Some(trouble), _) => {
                    bail!("the {name} cannot replay: {}", self.explain(trouble).await)
                }
                (None, None, Some(replica)) => format!("halted{}", cause(replica.trouble.as_ref())),
                (None, None, None) => {
                    self.cutoff.set(position.unwrap_or_default());
                    format!("made no progress for {timeout:?}{}", cause(troubles(&status).next()))
                }
            };
            if !has_delivered {
                bail!("before the first command, the {name} {failure}");
            }
            return Ok(Some(failure));
        }
    }

    async fn explain(&self, Trouble { reason: name, message }: &Trouble) -> String {
        if name != reason::HOOK_NOT_LOADED {
            return format!("{name}: {message}");
        }
        let running = runtime::detect(std::slice::from_ref(&self.agent)).await;
        match self.launch.hook {
            Some(_) => hook::explain(message, self.launch.hook, running),
            None => format!(
                "the history has commands that were applied with the hook. Pass {}.",
                running.map_or("--deterministic python, node or java".into(), hook::flag)
            ),
        }
    }
}

fn calls_requested(live: &LiveCalls) -> u64 {
    live.counter.metadata().map_or(0, |counter| counter.len())
}

fn troubles(status: &Status) -> impl Iterator<Item = &Trouble> {
    status.troubles.iter().chain(&status.unready)
}

/// The first sentence of a message, in parentheses. The rest is advice for a cluster.
fn cause(trouble: Option<&Trouble>) -> String {
    let sentence = trouble.and_then(|trouble| trouble.message.split(". ").next());
    sentence.map(|sentence| format!(" ({})", sentence.trim_end_matches('.'))).unwrap_or_default()
}
