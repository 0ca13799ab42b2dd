//! `decree snapshot`: asks one agent of each class for a snapshot, and waits until it is stored.

use anyhow::{Context, Result, bail, ensure};
use decree_wire::heartbeat::reason;
use decree_wire::snapshot::SnapshotReport;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use crate::client::agents::{self, Agent};
use crate::client::cluster::Cluster;
use crate::client::sidecar::status::Status;
use crate::commands::approval::Wait;
use crate::util::object_name;
use crate::util::output::Output;

/// Take a snapshot now
///
/// It takes a snapshot of each class, and waits until that is stored. The snapshot includes every command
/// committed so far, and counts toward `snapshots.keep`. See docs/how-to/snapshots.md.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The DecisionEngine's name
    #[arg(value_parser = object_name::name)]
    engine: String,
    /// Only this agent class
    #[arg(long)]
    class: Option<String>,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    output: Output,
}

#[derive(Deserialize)]
struct Accepted {
    position: u64,
}

pub(super) async fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let engine = cluster.engine(&options.engine).await?;
    let name = &options.engine;
    ensure!(
        engine.spec.snapshots.is_some(),
        "snapshots are off for engine {name}. Set spec.snapshots first."
    );
    let mut classes: Vec<_> = engine.spec.agents.iter().map(|agent| &agent.class).collect();
    classes.retain(|class| options.class.as_ref().is_none_or(|wanted| wanted == *class));
    ensure!(
        !classes.is_empty(),
        "engine {name} has no class {}",
        options.class.as_deref().unwrap_or_default()
    );
    let agents = agents::list(cluster, &engine).await?;
    agents::furthest(agents.iter())?;
    for class in classes {
        let taken = take(cluster, &agents, class, &options.wait).await;
        let SnapshotReport { position, bytes, .. } = taken.with_context(|| format!("class {class}"))?;
        let result = json!({"engine": name, "class": class, "position": position, "bytes": bytes});
        options.output.print(&result, |_| {
            format!("Class {class} has a snapshot at position {position} ({bytes} bytes).")
        });
    }
    Ok(())
}

async fn take(cluster: &Cluster, agents: &[Agent], class: &str, wait: &Wait) -> Result<SnapshotReport> {
    let is_member =
        |agent: &&Agent| agent.status.as_ref().is_ok_and(|status| status.class.as_deref() == Some(class));
    let (agent, before) = agents::furthest(agents.iter().filter(is_member))?;
    ensure!(before.is_active(), "no pod of the active revision responds. Try again after the handover.");
    let mut connection = agents::connect(cluster, &agent.pod, &agent.status).await?;
    let accepted = connection.json(Method::POST, "/v1/snapshots").await;
    let Accepted { position } = accepted.with_context(|| format!("pod {}", agent.name))?;
    let failures = |status: &Status| status.snapshots.as_ref().map(|snapshots| snapshots.failed);
    let stored = async || {
        let status = connection.status().await?;
        let has_failed = failures(&status) > failures(before);
        let blocking = status.troubles.iter().find(|trouble| {
            trouble.reason == reason::SNAPSHOT_STORE_UNAVAILABLE
                || (has_failed && trouble.reason == reason::SNAPSHOT_FAILED)
        });
        match (status.newest_snapshot().filter(|newest| newest.position.0 >= position), blocking) {
            (None, Some(trouble)) => bail!("pod {}: {}", agent.name, trouble.message),
            (newest, _) => Ok(newest),
        }
    };
    wait.until(&format!("pod {} to store a snapshot", agent.name), stored).await
}
