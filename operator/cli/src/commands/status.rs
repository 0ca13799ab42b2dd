//! `decree status`: the engine's summary, and each agent's state as its sidecar reports it now.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use decree_crds::engine::status::Digests;
use decree_crds::engine::subscriptions::SubscriptionStatus;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::pacing::Paced;
use decree_wire::resync::Resynced;
use decree_wire::rollout::RolloutReport;
use jiff::Timestamp;
use serde::Serialize;
use tokio::time::sleep;

use crate::client::source::{self, Agent, Engine, Snapshot, Source, Target};
use crate::commands::inspect;
use crate::render::diagnosis::Diagnosis;
use crate::util::object_name;
use crate::util::output::{self, Output, table};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);
const DIGEST_LENGTH: usize = 12;
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Show an engine's health, and each agent's role, position, lag and digest
///
/// After the first line, it answers four questions and lists the findings with their fixes, worst first. See
/// docs/reference/cli-usage.md#the-four-questions.
///
/// `LAG` counts the unprocessed entries, and gives the age of the oldest. Under load, the agents are at
/// different positions, so their digests differ even if they agree. Rely on the first line, where the operator
/// has compared them at equal positions.
///
/// `Restorable from` is the time from which `decree export --until` accepts every moment. It is `unknown` while
/// a class cannot list its snapshots, or has no usable one. An export can still be refused if commands precede
/// the log's first settings, or if the snapshot of the last handover or resync is lost. The error then says
/// what to do.
///
/// Further lines cover a leader that is no agent, erasure, paced intervals, imports, read-only mode, subscriptions, handovers and resyncs. With
/// handovers, the column `REVISION` (`rollout` in JSON) marks each agent as `Active`, `Standby`, `Incoming` or
/// `Retired`.
///
/// An export has no agents, so with `--export` this command prints what `decree inspect` does.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The DecisionEngine's name [default: the `decree dev` in this directory]
    #[arg(value_parser = object_name::name, conflicts_with_all = source::LOCAL)]
    engine: Option<String>,
    #[command(flatten)]
    source: source::Options,
    /// Print the status again whenever it changes
    ///
    /// It polls every two seconds.
    #[arg(short, long, conflicts_with = "export")]
    watch: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    namespace: String,
    engine: String,
    backend: &'static str,
    digests: Digests,
    agents: Vec<AgentReport>,
    /// The pod of the group's leader, if that is a dedicated voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    snapshots: Vec<Snapshot>,
    /// The intervals that pacing has lengthened, by class.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    paced: BTreeMap<String, Paced>,
    /// The earliest time that every agent can export. `None` if none has reported a limit.
    restorable_from: Option<Timestamp>,
    /// No agent of some class knows that time.
    #[serde(skip)]
    is_restorable_unknown: bool,
    /// Nothing that was deleted before this time is still stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    erased_before: Option<Timestamp>,
    read_only: bool,
    subscriptions: Vec<SubscriptionStatus>,
    /// The engine's conditions that explain why it refuses writes or does not send events.
    conditions: Vec<Trouble>,
    /// The four answers and the findings. Empty with JSON, so that `--watch` prints no line twice.
    #[serde(skip)]
    health: String,
}

#[derive(PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct AgentReport {
    pod: String,
    class: Option<String>,
    ready: bool,
    role: Option<String>,
    state: Option<String>,
    position: Option<u64>,
    lag: Option<u64>,
    lag_ms: Option<u64>,
    digest: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rollout: Option<RolloutReport>,
    troubles: Vec<Trouble>,
}

pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let (source, name) = Source::select(&options.source, target, options.engine.as_deref()).await?;
    if let Some(export) = source.export() {
        options.output.print(export.summary(), inspect::describe);
        return Ok(());
    }
    let mut shown = None;
    loop {
        match source.engine(&name).await.map(|engine| report(engine, options.output)) {
            Ok(report) if shown.as_ref() == Some(&report) => {}
            Ok(report) => {
                let separator = match (options.watch, std::io::stdout().is_terminal()) {
                    (true, true) => CLEAR_SCREEN,
                    (true, false) if shown.is_some() => "\n",
                    _ => "",
                };
                let is_read = if options.output.is_json() {
                    options.output.print(&report, describe)
                } else {
                    output::styled(&format!("{separator}{}", output::escape(describe(&report).trim_end())))
                };
                if !is_read || !options.watch {
                    return Ok(());
                }
                shown = Some(report);
            }
            Err(error) if shown.is_some() => output::note(&format!("warning: {error:#}")),
            Err(error) => return Err(error),
        }
        sleep(WATCH_INTERVAL).await;
    }
}

fn report(engine: Engine, output: Output) -> Report {
    Report {
        erased_before: engine.erased_before(0).ok().and_then(|time| Timestamp::from_millisecond(time).ok()),
        health: if output.is_json() { String::new() } else { describe_health(&engine.diagnosis) },
        namespace: engine.name.namespace,
        engine: engine.name.name,
        backend: engine.backend,
        digests: engine.digests,
        agents: engine.agents.iter().map(agent_report).collect(),
        leader: engine.leader.filter(|leader| engine.agents.iter().all(|agent| agent.name != *leader)),
        snapshots: engine.snapshots,
        paced: paced_classes(&engine.agents),
        restorable_from: (engine.agents.iter())
            .filter_map(|agent| agent.status.as_ref().ok()?.snapshots.as_ref()?.restorable_from?)
            .max()
            .and_then(|time| Timestamp::from_millisecond(time).ok()),
        is_restorable_unknown: is_restorable_unknown(&engine.agents),
        read_only: engine.read_only,
        subscriptions: engine.subscriptions,
        conditions: engine.conditions,
    }
}

/// Ends with an empty line.
fn describe_health(diagnosis: &Diagnosis) -> String {
    let parts = [diagnosis.describe_answers(), diagnosis.describe_problems()];
    parts.into_iter().filter(|part| !part.is_empty()).map(|part| part + "\n").collect()
}

/// Takes each class's intervals from its furthest agent.
fn paced_classes(agents: &[Agent]) -> BTreeMap<String, Paced> {
    let mut statuses: Vec<_> = agents.iter().filter_map(|agent| agent.status.as_ref().ok()).collect();
    statuses.retain(|status| status.is_active() && !status.paced.is_empty());
    statuses.sort_by_key(|status| status.rank());
    statuses.into_iter().filter_map(|status| Some((status.class.clone()?, status.paced))).collect()
}

fn is_restorable_unknown(agents: &[Agent]) -> bool {
    let knows =
        |agent: &Agent| Some(agent.status.as_ref().ok()?.snapshots.as_ref()?.restorable_from.is_some());
    let mut unsure = agents.iter().filter(|agent| knows(agent) == Some(false));
    unsure.any(|agent| !agents.iter().any(|peer| peer.class == agent.class && knows(peer) == Some(true)))
}

fn agent_report(agent: &Agent) -> AgentReport {
    let no_status = |why: &String| vec![Trouble { reason: "NoStatus".into(), message: why.clone() }];
    let mut status = agent.status.clone().unwrap_or_default();
    status.troubles.retain(|trouble| trouble.reason != reason::WRITES_STOPPED);
    let replica = status.replica.as_ref();
    AgentReport {
        pod: agent.name.clone(),
        class: status.class.clone(),
        ready: agent.ready,
        role: status.group.as_ref().map(|group| group.role.clone()),
        state: replica.map(|replica| replica.state.clone()),
        position: status.position(),
        lag: replica.and_then(|replica| replica.lag),
        lag_ms: replica.and_then(|replica| replica.lag_ms),
        digest: replica.and_then(|replica| Some(replica.digest.as_ref()?.hash.clone())),
        rollout: status.rollout.clone(),
        troubles: agent.status.as_ref().map_or_else(no_status, |_| status.troubles.clone()),
    }
}

fn describe(report: &Report) -> String {
    let Report { namespace, engine, backend, digests, agents, snapshots, .. } = report;
    let mode = if report.read_only { ", read-only" } else { "" };
    let ready = agents.iter().filter(|agent| agent.ready).count();
    let digests = format!("{digests:?}").to_lowercase();
    let mut text = format!(
        "Engine {namespace}/{engine} on {backend}: {ready}/{} agents ready, digests {digests}{mode}\n\n",
        agents.len()
    );
    text += &report.health;
    text += &agent_table(agents);
    text += "\n";
    if let Some(leader) = &report.leader {
        text += &format!("Leader: {leader}\n");
    }
    if snapshots.is_empty() {
        text += "Last snapshot: none\n";
    }
    for Snapshot { class, position, bytes, time } in snapshots {
        text += &format!("Last snapshot of {class}: position {position}, {bytes} bytes, taken at {time}\n");
    }
    if report.is_restorable_unknown {
        text += "Restorable from: unknown\n";
    } else if let Some(time) = report.restorable_from {
        text += &format!("Restorable from: {time}\n");
    } else if agents.iter().any(|agent| agent.position.is_some()) {
        text += "Restorable from: the log's start\n";
    }
    if let Some(time) = report.erased_before {
        text += &format!("Erased before: {time}\n");
    }
    for (class, paced) in &report.paced {
        if let Some(Trouble { message, .. }) = paced.report() {
            text += &format!("Pacing of {class}: {message}\n");
        }
    }
    text += &describe_rollouts(agents);
    for SubscriptionStatus { name, events, backlog, refused, .. } in &report.subscriptions {
        text += &format!("Subscription {name}: {events} events, {backlog} unsent, {refused} refused\n");
    }
    for Trouble { reason, message } in &report.conditions {
        text += &format!("{reason}: {message}\n");
    }
    for (pod, trouble) in
        agents.iter().flat_map(|agent| agent.troubles.iter().map(|trouble| (&agent.pod, trouble)))
    {
        text += &format!("{pod}: {}: {}\n", trouble.reason, trouble.message);
    }
    text
}

/// The last column appears only if a class uses handovers.
fn agent_table(agents: &[AgentReport]) -> String {
    let heading = ["POD", "CLASS", "ROLE", "STATE", "READY", "POSITION", "LAG", "DIGEST", "REVISION"];
    let columns = heading.len() - usize::from(agents.iter().all(|agent| agent.rollout.is_none()));
    let rows = [heading.map(String::from)].into_iter().chain(agents.iter().map(row));
    table(&rows.map(|row| row[..columns].to_vec()).collect::<Vec<_>>())
}

/// Each class's active revision and handover, according to the agent that has read the most recent change.
fn describe_rollouts(agents: &[AgentReport]) -> String {
    let mut newest = BTreeMap::new();
    for (class, report) in agents.iter().filter_map(|agent| agent.class.as_ref().zip(agent.rollout.as_ref()))
    {
        let known = newest.entry(class).or_insert(report);
        if report.changed > known.changed {
            *known = report;
        }
    }
    let mut text = String::new();
    for (class, RolloutReport { active, step, incoming, failure, chosen, resynced, .. }) in newest {
        if let Some(revision) = &active.revision {
            let first = active.first;
            let number = active.number;
            text += &format!(
                "Active revision of {class}: {revision} since position {first} (activation {number})\n"
            );
        }
        if let Some(Resynced { request, position, .. }) = resynced {
            text += &format!("Last resync of {class}: from {} at position {position}\n", request.pod);
        }
        if let Some((step, pod)) = step.zip(chosen.as_ref()) {
            text += &format!("Resync of {class} from {pod}: {step:?}\n");
        }
        text += &match (step, incoming, failure) {
            (Some(step), Some(revision), _) => format!("Handover of {class} to {revision}: {step:?}\n"),
            (Some(_), None, _) if chosen.is_some() => String::new(),
            (Some(step), None, _) => format!("Final snapshot of {class}: {step:?}\n"),
            (None, _, Some(last)) => {
                format!("Last handover of {class} to {}: aborted: {}\n", last.revision, last.why)
            }
            (None, _, None) => String::new(),
        };
    }
    text
}

fn row(agent: &AgentReport) -> [String; 9] {
    let lag = agent.lag.map(|entries| match agent.lag_ms {
        Some(milliseconds) if entries > 0 => format!("{entries} ({:.1}s)", milliseconds as f64 / 1000.0),
        _ => entries.to_string(),
    });
    [
        Some(agent.pod.clone()),
        agent.class.clone(),
        agent.role.clone(),
        agent.state.clone(),
        Some(if agent.ready { "yes" } else { "no" }.into()),
        agent.position.map(|position| position.to_string()),
        lag,
        agent.digest.as_ref().map(|digest| digest.chars().take(DIGEST_LENGTH).collect()),
        agent.rollout.as_ref().map(|rollout| format!("{} ({:?})", rollout.revision, rollout.role)),
    ]
    .map(|cell| cell.unwrap_or_else(|| "-".into()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn agent(rollout: Value) -> AgentReport {
        agent_report(&Agent::with_status(json!({"class": "rules", "rollout": rollout})))
    }

    fn last_column(agents: &[AgentReport]) -> Vec<String> {
        agent_table(agents).lines().map(|line| line.rsplit("   ").next().unwrap().to_owned()).collect()
    }

    #[test]
    fn revisions_and_the_most_recent_step_are_shown_only_with_handovers() {
        let incoming = json!({
            "revision": "v2", "role": "Incoming", "changed": 12, "step": "Loading", "incoming": "v2",
            "active": {"revision": "v1", "first": 3},
        });
        let behind = json!({"revision": "v1", "changed": 9, "step": "Stopping", "incoming": "v2"});
        let agents = [behind, incoming, Value::Null].map(agent);
        assert_eq!(last_column(&agents), ["REVISION", "v1 (Active)", "v2 (Incoming)", "-"]);
        assert_eq!(
            describe_rollouts(&agents),
            "Active revision of rules: v1 since position 3 (activation 0)\nHandover of rules to v2: Loading\n"
        );
        assert_eq!(last_column(&agents[2..]), ["DIGEST", "-"]);
        assert_eq!(describe_rollouts(&agents[2..]), "");
    }

    #[test]
    fn only_a_paced_class_has_intervals_and_they_are_those_of_its_furthest_agent() {
        let agents = [
            json!({"class": "large", "replica": {"position": 9}, "paced": {"checkMs": 40_000}}),
            json!({"class": "large", "replica": {"position": 2}, "paced": {"checkMs": 20_000}}),
            json!({"class": "small"}),
        ];
        let paced = paced_classes(&agents.map(Agent::with_status));
        assert_eq!(json!(paced), json!({"large": {"checkMs": 40_000}}));
    }
}
