//! Reads the state of a running `decree dev` from its state directory and its sidecars.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use decree_crds::DecisionEngine;
use decree_crds::engine::status::Digests;
use decree_operator::model::subscriptions;
use decree_wire::file_state;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::EngineName;
use decree_wire::subscription::SubscriptionReport;
use futures::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};

use super::agent::{Address, Agent, compare_digests};
use super::engine::{DIVERGED, Engine, Snapshot};
use crate::client::sidecar::Connection;
use crate::client::troubles;
use crate::render::diagnosis::Diagnosis;
use crate::render::finding::{Finding, details, remedy};
use crate::util::input::read_json;
use crate::util::output::resync_command;

mod advice;

/// A part of `decree.json`.
#[derive(Deserialize)]
struct Saved {
    id: String,
    engine: String,
    skipped: BTreeSet<u64>,
}

/// An entry of `agents.json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    name: String,
    class: String,
    api: SocketAddr,
    health: SocketAddr,
    diverged_at: Option<u64>,
    state_diverged_at: Option<u64>,
    state_difference: Option<String>,
}

fn saved(root: &Path) -> Result<Saved> {
    read_json(&root.join("decree.json"))?.with_context(|| {
        format!(
            "{} is not a state directory of decree dev. Name an engine, or pass --state-dir or --export.",
            root.display()
        )
    })
}

pub(super) fn name(root: &Path) -> Result<EngineName> {
    saved(root).map(|saved| EngineName { namespace: saved.id, name: saved.engine })
}

pub(super) async fn engine(root: &Path, name: &EngineName) -> Result<Engine> {
    let saved = saved(root)?;
    let shown = root.display();
    ensure!(saved.id == name.namespace && saved.engine == name.name, "there is no engine {name} in {shown}");
    let listed: Vec<Listed> = read_json(&root.join("agents.json"))?.with_context(|| {
        format!(
            "decree dev is not running in {shown}. Start it, or run `decree export --state-dir {shown} --since \
             earliest -o FILE` and pass --export FILE."
        )
    })?;
    let agents = join_all(listed.iter().map(|listed| query(root, listed, name))).await;
    let classes: BTreeSet<_> = listed.iter().map(|agent| agent.class.as_str()).collect();

    let mut findings: Vec<_> =
        classes.iter().filter_map(|class| divergence(root, class, &listed, &agents)).collect();
    let is_equal =
        |class: &&str| compare_digests(agents.iter().filter(|agent| agent.is_in(class))) == Digests::Equal;
    let digests = match (findings.is_empty(), classes.iter().any(is_equal)) {
        (false, _) => Digests::Diverged,
        (true, true) => Digests::Equal,
        (true, false) => Digests::Unknown,
    };

    // An agent that still replays knows only an earlier state.
    let statuses = agents.iter().flat_map(|agent| &agent.status);
    let current =
        statuses.filter(|status| status.is_active() && (status.ready || status.blocked_at().is_some()));
    let reports: Vec<_> = current.flat_map(|status| &status.subscriptions).collect();
    let names: BTreeSet<_> = reports.iter().map(|report| &report.name).collect();
    let newest = names.into_iter().filter_map(|name| subscriptions::newest(name, &reports));
    let progress = newest.map(subscriptions::progress).collect();
    let conditions = subscription_problems(root, &reports)?;
    let reason = subscriptions::CONDITION;
    findings.extend(
        conditions.iter().map(|condition| Finding::warning(reason, &condition.message, remedy(reason))),
    );
    findings.extend(agent_findings(&agents));
    let mut diagnosis = Diagnosis::from(findings);
    let reported: Vec<_> = agents.iter().map(|agent| (agent.name.as_str(), &agent.status)).collect();
    troubles::add(&mut diagnosis, &reported, digests);
    for finding in diagnosis.findings.iter_mut().chain(&mut diagnosis.notes) {
        if finding.fix == Some(remedy(finding.reason())) {
            finding.fix = Some(advice::remedy(finding.reason()));
        }
    }
    Ok(Engine {
        name: name.clone(),
        backend: "Raft",
        digests,
        snapshots: classes.iter().filter_map(|class| Snapshot::newest(class, &agents)).collect(),
        agents,
        leader: None,
        subscriptions: progress,
        read_only: false,
        conditions,
        diagnosis,
        skipped: saved.skipped,
        export: None,
    })
}

async fn query(root: &Path, listed: &Listed, engine: &EngineName) -> Agent {
    let status = async {
        let status = Connection::to(listed.api).await.context("its sidecar is not running")?.status().await?;
        // A `decree dev` that was killed leaves agents.json behind, and another may have its ports by now.
        ensure!(status.engine == Some(engine.to_string()), "its sidecar has not started");
        Ok(status)
    };
    let status = status.await.map_err(|error: anyhow::Error| format!("{error:#}"));
    Agent {
        name: listed.name.clone(),
        class: Some(listed.class.clone()),
        ready: status.as_ref().is_ok_and(|status| status.ready),
        status,
        address: Address::Local {
            api: listed.api,
            health: listed.health,
            config_dir: root.join(&listed.name).join("config"),
        },
    }
}

fn divergence(root: &Path, class: &str, listed: &[Listed], agents: &[Agent]) -> Option<Finding> {
    let members = || agents.iter().filter(|agent| agent.is_in(class));
    let active = members().flat_map(|agent| &agent.status).filter(|status| status.is_active());
    let replicas: Vec<_> = active.filter_map(|status| status.replica.as_ref()).collect();
    // A rebuild can end a divergence.
    let are_equal = replicas.len() > 1 && replicas.windows(2).all(|pair| pair[0].digest == pair[1].digest);
    let resyncs = members()
        .flat_map(|agent| &agent.status)
        .filter_map(|status| status.rollout.as_ref()?.resynced.as_ref());
    let repaired = resyncs.map(|resynced| resynced.position.0).max();
    let first = listed
        .iter()
        .filter(|agent| agent.class == class && !are_equal)
        .filter_map(|agent| agent.diverged_at)
        .filter(|position| Some(*position) > repaired)
        .min();
    let states = || replicas.iter().filter_map(|replica| replica.state_check.as_ref());
    let state =
        states().find(|one| states().any(|other| one.position == other.position && one.hash != other.hash));
    let what = match (first, state) {
        (Some(position), _) => format!("responded differently to the command at position {position}"),
        (None, Some(state)) => {
            let own = || listed.iter().filter(|agent| agent.class == class);
            let checks = own().filter_map(|agent| agent.state_diverged_at);
            let position =
                checks.filter(|position| Some(*position) > repaired).min().unwrap_or(state.position.0);
            if state.path == file_state::VOLUME {
                let same_position = states().filter(|other| other.position == state.position);
                let hashes: Vec<_> = same_position.map(|other| other.hash.as_str()).collect();
                let parts = file_state::describe(&file_state::differing_parts(&hashes));
                format!("hold different data ({parts}) at position {position}")
            } else {
                let place = own().find_map(|agent| agent.state_difference.as_ref());
                let place = place.map(|place| format!(", first in {place}")).unwrap_or_default();
                format!("hold different state (GET {}) at position {position}{place}", state.path)
            }
        }
        (None, None) if compare_digests(members()) == Digests::Diverged => "have different digests".into(),
        (None, None) => return None,
    };
    Some(Finding::failure(
        DIVERGED,
        format!("Agents of class {class} {what}. To keep one agent's state, run `{}`.", resync_command(root)),
        format!("Fix the cause that decree dev has printed. {}", details(DIVERGED)),
    ))
}

fn subscription_problems(root: &Path, reports: &[&SubscriptionReport]) -> Result<Vec<Trouble>> {
    let Some(spec) = read_json::<Value>(&root.join("spec.json"))? else { return Ok(Vec::new()) };
    let object: DecisionEngine =
        serde_json::from_value(json!({"metadata": {}, "spec": spec})).context("cannot read spec.json")?;
    let alerts = subscriptions::findings(&object, reports, jiff::Timestamp::now().as_millisecond());
    Ok(alerts
        .into_iter()
        .map(|alert| Trouble { reason: alert.reason.into(), message: alert.message })
        .collect())
}

/// Leaves out the agents that only wait for a handover.
fn agent_findings(agents: &[Agent]) -> Vec<Finding> {
    let active: Vec<_> =
        agents.iter().filter(|agent| agent.status.iter().all(|status| status.is_active())).collect();
    let mut findings = Vec::new();
    let mut reasons = BTreeSet::new();
    for (name, status) in active.iter().filter_map(|agent| Some((&agent.name, agent.status.as_ref().ok()?))) {
        for Trouble { reason, message } in status.troubles.iter().chain(&status.unready) {
            let message = format!("{name}: {message}");
            let fix = remedy(reason);
            findings.extend(reasons.insert(reason).then(|| match status.halted() {
                Some(_) => Finding::failure(reason, message, fix),
                None => Finding::warning(reason, message, fix),
            }));
        }
    }
    let ready = active.iter().filter(|agent| agent.ready).count();
    let summary = format!("{ready} of {} agents are ready.", active.len());
    let fix = "See the output of decree dev.";
    let has_ready = |agent: &&Agent| active.iter().any(|other| other.ready && other.class == agent.class);
    findings.push(match ready {
        _ if ready == 0 || !active.iter().all(has_ready) => Finding::failure("AgentsNotReady", summary, fix),
        _ if ready < active.len() => Finding::warning("AgentsNotReady", summary, fix),
        _ => Finding::ok(summary),
    });
    findings
}
