//! `decree skip`: shows the poison command, asks, and has the operator skip it.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_crds::{DecisionEngine, labels};
use kube::ResourceExt;
use serde_json::json;
use tokio::time::timeout;

use super::patch::annotate;
use crate::client::agents::{self, Agent};
use crate::client::cluster::{Cluster, engine_conditions, message};
use crate::client::sidecar::entry::Entry;
use crate::commands::approval::{Confirmation, Wait};
use crate::util::object_name;
use crate::util::output::Output;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Skip the poison command at which agents have halted
///
/// It shows what is affected, and asks for confirmation, because this cannot be undone. It then makes the
/// request with an annotation that Flux preserves, and waits for its effect. A timeout does not withdraw the
/// request. See docs/guarantees.md#skipping-a-command.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The DecisionEngine's name
    #[arg(value_parser = object_name::name)]
    engine: String,
    /// The command's position [default: where the agents are blocked]
    position: Option<u64>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    output: Output,
}

pub(super) async fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let engine = cluster.engine(&options.engine).await?;
    let position = match options.position.filter(|position| is_skipped(&engine, *position)) {
        Some(position) => position,
        None => Box::pin(skip(cluster, &engine, options)).await?,
    };
    let result = json!({"engine": options.engine, "skipped": position});
    options.output.print(&result, |_| format!("Skipped position {position}. The agents continue after it."));
    Ok(())
}

/// Whether the engine's status lists the position as skipped.
fn is_skipped(engine: &DecisionEngine, position: u64) -> bool {
    let mut skipped = engine.status.iter().flat_map(|status| &status.skipped);
    skipped.any(|place| u64::try_from(place.position) == Ok(position))
}

async fn skip(cluster: &Cluster, engine: &DecisionEngine, options: &Options) -> Result<u64> {
    let agents = agents::list(cluster, engine).await?;
    let entry = poison_command(cluster, engine, &agents, options.position).await?;
    let position = entry.position;
    let name = &options.engine;
    let consequence = format!(
        "The command at position {position} of engine {}/{name}:\n  {}\n  ID {:?}, logged at {}\n\n\
         No agent of any class will ever apply it, and a client that retries it gets 422. This cannot be undone.",
        cluster.namespace,
        entry.masked()?.describe(),
        entry.id.unwrap_or_default(),
        entry.time,
    );
    options.confirmation.prompt(&consequence, "Skip it?")?;
    let value = position.to_string();
    // A refusal of another position stays in the status until the operator has seen the new one.
    let is_new = engine.annotations().get(labels::SKIP) != Some(&value);
    let stale = if is_new { message(engine_conditions(engine), "SkipRefused") } else { None };
    annotate(cluster, engine, labels::SKIP, &value).await?;
    let decided = async || {
        let engine = cluster.engine(name).await?;
        match message(engine_conditions(&engine), "SkipRefused") {
            _ if is_skipped(&engine, position) => Ok(Some(position)),
            Some(refusal) if Some(refusal) != stale => {
                if !is_premature(cluster, &engine, position).await? {
                    // The agents may have continued because the operator proceeded meanwhile.
                    let current = cluster.engine(name).await?;
                    let is_refused = message(engine_conditions(&current), "SkipRefused") == Some(refusal);
                    ensure!(!is_refused || is_skipped(&current, position), "{refusal}");
                }
                Ok(None)
            }
            _ => Ok(None),
        }
    };
    options.wait.until("every agent to confirm that it has not applied the command", decided).await
}

/// Whether the operator refuses only because no heartbeat has reported the halt yet. It proceeds when one does.
async fn is_premature(cluster: &Cluster, engine: &DecisionEngine, position: u64) -> Result<bool> {
    let refused = engine.status.as_ref().and_then(|status| status.refused_skip.as_ref());
    if !refused.is_some_and(|refused| refused.not_blocked) {
        return Ok(false);
    }
    let agents = agents::list(cluster, engine).await?;
    let mut statuses = agents.iter().filter_map(|agent| agent.status.as_ref().ok());
    Ok(statuses.any(|status| status.blocked_at() == Some(position)))
}

/// Finds the command, and fails where the operator would refuse to skip it.
async fn poison_command(
    cluster: &Cluster,
    engine: &DecisionEngine,
    agents: &[Agent],
    named: Option<u64>,
) -> Result<Entry> {
    let (source, _) = agents::furthest(agents.iter())?;
    let statuses =
        || agents.iter().filter_map(|agent| Some((agent.name.as_str(), agent.status.as_ref().ok()?)));
    let blocked = statuses().filter_map(|(_, status)| status.blocked_at()).min();
    // Only the operator knows about a command that crashes successive pods.
    let reported = engine.status.as_ref().and_then(|status| u64::try_from(status.halted_at?).ok());
    let halted_at =
        blocked.or(reported).context("no agent has halted at a command, so there is nothing to skip")?;
    let from = named.unwrap_or(halted_at);
    let mut entries =
        agents::connect(cluster, &source.pod, &source.status).await?.entries(Some(from)).await?;
    let entry = timeout(READ_TIMEOUT, entries.next()).await.ok().transpose()?;
    let entry = entry.filter(|entry| entry.id.is_some() && entry.position == from);
    let entry = entry.with_context(|| format!("there is no command at position {from}"))?;
    // Another class may have passed the command without receiving it, which the operator finds out.
    let halted: Vec<_> = statuses()
        .filter(|(_, status)| status.blocked_at() == Some(from))
        .map(|(_, status)| &status.class)
        .collect();
    let mut receivers = statuses().filter(|(_, status)| from != halted_at || halted.contains(&&status.class));
    if let Some((name, _)) = receivers.find(|(_, status)| status.has_finished(from)) {
        bail!("pod {name} is already past position {from}, so the command cannot be skipped");
    }
    Ok(entry)
}
