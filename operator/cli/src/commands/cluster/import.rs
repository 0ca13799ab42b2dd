//! `decree import`: uploads an export to a new engine, and waits until the engine serves it.

mod generators;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_crds::{DecisionEngine, labels};
use decree_sidecar::backup::Summary;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use kube::ResourceExt;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::patch;
use crate::client::agents::{self, Agent};
use crate::client::cluster::{Cluster, Target, engine_conditions, refusal_code};
use crate::client::sidecar::status_code;
use crate::commands::inspect;
use crate::util::input::Input;
use crate::util::object_name;
use crate::util::output::{self, Output};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The operator's status updates conflict with a patch of the engine.
const PATCH_ATTEMPTS: u32 = 10;
/// An upload that fails after this long was interrupted, not refused. It restarts the timeout.
const INTERRUPTED_AFTER: Duration = Duration::from_secs(10);
const MAX_INTERRUPTIONS: u32 = 5;

/// Start a new engine from an export
///
/// The engine must have been created with `spec.import: {}`, and needs pods and the export's class names. See
/// docs/how-to/backup.md#create-a-new-engine. The command:
///
/// 1. Verifies the whole file, before it contacts the cluster.
/// 2. Sets `spec.import.firstPosition` if it is missing. That cannot be changed afterward.
/// 3. Uploads the file through a sidecar, and resumes if the connection breaks.
/// 4. Waits until each class that has pods has a ready agent. It fails if an agent halts or reports
///    `ImportFailed`.
///
/// `--timeout` limits how long steps 3 and 4 wait without progress. Repeating the command resumes an
/// interrupted import, and changes nothing after a complete one. The engine then refuses any other export.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The name of a new DecisionEngine that has spec.import
    #[arg(value_parser = object_name::name)]
    engine: String,
    /// The export, or - for standard input
    #[arg(short, long, value_name = "FILE")]
    filename: PathBuf,
    /// How long to wait without progress, for pods and for their readiness
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
    #[command(flatten)]
    output: Output,
}

impl Options {
    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_secs(self.timeout.into())
    }
}

pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let name = &options.engine;
    let file = Input::new(&options.filename)?;
    let summary = inspect::verify(file.path(), &file.name)?;
    for advice in inspect::restore_advice(&summary) {
        output::note(&advice);
    }
    let cluster = Cluster::connect(target).await?;
    let engine = Box::pin(prepare(&cluster, name, &summary)).await?;
    Box::pin(upload(&cluster, &engine, &file, options)).await.context("cannot import")?;
    output::note("The export is in the log. Waiting for the agents to apply it...");
    Box::pin(wait_until_ready(&cluster, &engine, options)).await?;
    options.output.print(&json!({"engine": name, "export": summary}), |_| {
        format!("Engine {}/{name} has imported {} and is ready.", cluster.namespace, file.name)
    });
    Ok(())
}

/// Checks that the engine can take the export, and makes sure that its own log starts after it, with its generators.
async fn prepare(cluster: &Cluster, name: &str, export: &Summary) -> Result<DecisionEngine> {
    let needed = export.first_position.0;
    let mut attempts = 0;
    loop {
        let engine = cluster.engine(name).await?;
        let Some(import) = &engine.spec.import else {
            bail!(
                "engine {name} has its own history, so it cannot import another. Create a new engine with:\n\n  \
                 spec:\n    import: {{}}"
            );
        };
        if let Some(object) = import.object() {
            let field = object.provider.field();
            bail!(
                "engine {name} imports the object in spec.import.{field}. Remove that field to upload a file instead."
            );
        }
        if let Some(conflict) =
            engine_conditions(&engine).iter().find(|condition| condition.reason == "ImportConflict")
        {
            bail!("engine {name} cannot import. {}", conflict.message);
        }
        let mut changes = serde_json::Map::new();
        if let Some(first) = import.first_position {
            ensure!(
                first.unsigned_abs() >= needed,
                "the export needs a spec.import.firstPosition of at least {needed}, but engine {name} has {first}. \
                 That cannot be changed, so create a new engine."
            );
        } else {
            // The sidecar checks this too. Once an import is complete, classes may be added.
            let classes: Vec<_> = engine.spec.agents.iter().map(|agent| agent.class.clone()).collect();
            export.check_classes(&classes)?;
            let accepted =
                engine.annotations().get(labels::ACCEPT_REPLAY).and_then(|value| value.trim().parse().ok());
            export.check_revisions(&classes, accepted.map(Position))?;
            changes.insert("import".into(), json!({"firstPosition": needed}));
        }
        let is_pending = import.first_position.is_none()
            || engine_conditions(&engine).iter().any(|condition| condition.reason == reason::IMPORT_PENDING);
        if is_pending && let Some(agents) = generators::changed_agents(cluster, &engine, export).await? {
            changes.insert("agents".into(), agents);
        }
        if changes.is_empty() {
            return Ok(engine);
        }
        let patch = json!({
            "metadata": {"resourceVersion": engine.resource_version()},
            "spec": changes,
        });
        attempts += 1;
        match patch::merge(cluster, &engine, patch).await {
            Ok(()) => return Ok(engine),
            Err(error) if refusal_code(&error) == Some(409) && attempts < PATCH_ATTEMPTS => {}
            Err(error) => return Err(error.context("cannot prepare the engine's spec for the import")),
        }
    }
}

/// Tries the agents in turn until one has put the whole export into the log. Each attempt resumes the earlier ones.
async fn upload(cluster: &Cluster, engine: &DecisionEngine, file: &Input, options: &Options) -> Result<()> {
    let mut deadline = options.deadline();
    let mut turn = 0;
    let mut interruptions = 0;
    let mut shown = String::new();
    loop {
        let started = Instant::now();
        let Err(error) = Box::pin(upload_once(cluster, engine, file, turn)).await else { return Ok(()) };
        let status = status_code(&error).or(refusal_code(&error));
        if status.is_some_and(|status| status < 500 && ![404, 408, 429].contains(&status)) {
            return Err(error);
        }
        if started.elapsed() >= INTERRUPTED_AFTER && interruptions < MAX_INTERRUPTIONS {
            deadline = options.deadline();
            interruptions += 1;
        }
        if Instant::now() >= deadline {
            return Err(error.context("timed out; repeat the command to resume"));
        }
        let cause = error.root_cause().to_string();
        if cause != shown {
            output::note(&format!("Waiting for a sidecar to accept the export: {cause}"));
        }
        shown = cause;
        turn += 1;
        sleep(POLL_INTERVAL).await;
    }
}

async fn upload_once(cluster: &Cluster, engine: &DecisionEngine, file: &Input, turn: usize) -> Result<()> {
    let agents = agents::list(cluster, engine).await?;
    let agent = match agents.iter().filter(|agent| agent.status.is_ok()).cycle().nth(turn) {
        Some(agent) => agent,
        // This says why no agent responds.
        None => agents::furthest(agents.iter())?.0,
    };
    let imported = agents::connect(cluster, &agent.pod, &agent.status).await?.import(file.path()).await;
    imported.map(drop).with_context(|| format!("pod {}", agent.name))
}

/// Waits for a ready agent in each class that has pods.
async fn wait_until_ready(cluster: &Cluster, engine: &DecisionEngine, options: &Options) -> Result<()> {
    let mut deadline = options.deadline();
    let mut furthest = None;
    loop {
        let mut agents = agents::list(cluster, engine).await?;
        agents.retain(|agent| {
            agents::is_injected(&agent.pod) && agent.pod.metadata.deletion_timestamp.is_none()
        });
        let ready: Vec<_> = agents
            .iter()
            .filter(|agent| agents::is_ready(&agent.pod))
            .map(|agent| class(engine, agent))
            .collect();
        let waiting: Vec<_> = agents.iter().filter(|agent| !ready.contains(&class(engine, agent))).collect();
        if waiting.is_empty() && !ready.is_empty() {
            return Ok(());
        }
        for agent in &waiting {
            let Ok(status) = &agent.status else { continue };
            let halt = status.halted().and_then(|replica| replica.trouble.as_ref());
            let failure = status.troubles.iter().find(|trouble| trouble.reason == reason::IMPORT_FAILED);
            if let Some(trouble) = halt.or(failure) {
                bail!("pod {} cannot apply the export: {}: {}", agent.name, trouble.reason, trouble.message);
            }
            if status.position() > furthest {
                deadline = options.deadline();
                furthest = status.position();
            }
        }
        ensure!(
            Instant::now() < deadline,
            "timed out waiting for a ready agent. The import continues; `decree check -n {}` shows what it waits for.",
            cluster.namespace
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// The pod's class. The label is optional if the engine has only one.
fn class<'a>(engine: &'a DecisionEngine, agent: &'a Agent) -> Option<&'a String> {
    agent.pod.labels().get(labels::CLASS).or(engine.spec.agents.first().map(|first| &first.class))
}
