//! Selects the diverged agents to rebuild for `app.onDivergence: Rebuild`, and says how to clear a divergence. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use decree_crds::engine::agents::Agent;
use decree_crds::{DecisionEngine, labels};
use decree_wire::heartbeat::reason;
use decree_wire::position::EngineName;

use super::detector::digests::Agreement;
use super::detector::suspect::{AgentView, Liveness, View};
use super::evict::Cause;
use crate::model::conditions::{Alert, format_names};
use crate::model::resync;
use crate::model::spec::{Class, Engine};
use crate::model::validate::digest_generation;

/// The agents to evict because they differ from a majority of their class, by pod UID.
pub(crate) fn evictions(engine: &Engine, view: &View) -> BTreeMap<String, Cause> {
    // A majority that has itself lost state proves nothing, and the minority may hold the only correct copy.
    let has_sound_majority = |class: &str| {
        let mut majority = view.agents.iter().filter(|(uid, _)| !view.outvoted.contains(*uid));
        !majority.any(|(_, agent)| agent.class == class && reports(agent, &[reason::STATE_CHANGED]))
    };
    let is_rebuilt = |agent: &AgentView| {
        agent.liveness == Liveness::Live
            && !agent.has_history_mismatch()
            && engine.classes.iter().any(|class| class.name == agent.class && class.rebuilds_diverged)
            && has_sound_majority(&agent.class)
    };
    let why = "it has diverged from a majority of its class, and app.onDivergence is Rebuild";
    let selected = view.outvoted.iter().filter(|uid| view.agents.get(*uid).is_some_and(is_rebuilt));
    selected
        .map(|uid| (uid.clone(), Cause { why: why.into(), bare: false, doubt: None, lag: None }))
        .collect()
}

/// The command that clears the `Diverged` condition if there is one, and a warning about an invalid annotation.
pub(crate) fn advice(engine: &Engine, object: &DecisionEngine, view: &View) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let key = labels::RESET_DIGESTS;
    if digest_generation(object).is_none() {
        let message =
            format!("The annotation {key} is ignored. Set it to a whole number greater than its last value.");
        alerts.push(Alert { reason: "ResetRefused", message });
    }
    alerts.extend(engine.classes.iter().filter_map(|class| differing_processors(&class.name, view)));
    alerts.extend(engine.classes.iter().filter_map(|class| wrong_key(class, view)));
    alerts.extend(object.spec.agents.iter().filter_map(|agent| without_majority(&engine.name, agent, view)));
    let reasons = [reason::STATE_CHANGED, reason::NOT_DETERMINISTIC, reason::DISPUTED];
    if view.agreement.values().any(|agreement| matches!(agreement, Agreement::Diverged { .. }))
        || view.agents.values().any(|agent| reports(agent, &reasons))
    {
        let heartbeats = view.agents.values().filter_map(|agent| agent.heartbeat.as_ref());
        let generation = heartbeats.map(|heartbeat| heartbeat.comparison.generation).max().unwrap_or(0);
        let EngineName { namespace, name } = &engine.name;
        let next = generation.saturating_add(1);
        let message = format!(
            "Once the cause is fixed, clear this condition: `kubectl -n {namespace} annotate decisionengine {name} \
             --overwrite {key}={next}`."
        );
        alerts.push(Alert { reason: "Diverged", message });
    }
    alerts
}

/// Says how to repair a class in which no majority agrees.
fn without_majority(
    EngineName { namespace, name }: &EngineName,
    agent: &Agent,
    view: &View,
) -> Option<Alert> {
    let class = &agent.class;
    let is_diverged = matches!(view.agreement.get(class), Some(Agreement::Diverged { .. }));
    let has_majority =
        view.outvoted.iter().filter_map(|uid| view.agents.get(uid)).any(|other| other.class == *class);
    if !is_diverged || has_majority {
        return None;
    }
    let remedy = resync::obstacle(agent, false).unwrap_or_else(|| {
        format!("To keep one pod's state, run `decree resync {name} -n {namespace} --from POD`.")
    });
    Some(Alert { reason: "Diverged", message: format!("No majority of class {class} agrees. {remedy}") })
}

/// Names the processors of a class that differs between its agents, or from its own past, if they can be the cause.
fn differing_processors(class: &str, view: &View) -> Option<Alert> {
    let agents = || view.agents.values().filter(|agent| agent.class == class && agent.is_active());
    let mut processors: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for agent in agents() {
        let mut troubles = agent.heartbeat.iter().flat_map(|heartbeat| &heartbeat.troubles);
        if let Some(report) = troubles.find(|trouble| trouble.reason == reason::PROCESSOR) {
            processors.entry(&report.message).or_default().insert(&agent.pod);
        }
    }
    let can_be_cause = match view.agreement.get(class) {
        // If two pods with the same processor differ, the cause is another one.
        Some(Agreement::Diverged { groups, .. }) => processors.values().all(|pods| {
            groups.iter().filter(|(_, group)| group.iter().any(|pod| pods.contains(pod.as_str()))).count()
                <= 1
        }),
        _ => agents().any(|agent| reports(agent, &[reason::NOT_DETERMINISTIC])),
    };
    if processors.len() < 2 || !can_be_cause {
        return None;
    }
    let listed: Vec<String> =
        processors.into_iter().map(|(name, pods)| format!("{name} ({})", format_names(pods))).collect();
    let message = format!(
        "The pods of class {class} run on different processors: {}. That can change the last digits of a model's \
         scores. If those differ, keep the pods on one kind of node with node affinity, or run the model once through \
         enrich.",
        format_names(listed.iter().map(String::as_str))
    );
    Some(Alert { reason: "Diverged", message })
}

/// Suggests the likely cause if a class with keys differs between its agents, or from its own past.
fn wrong_key(class: &Class, view: &View) -> Option<Alert> {
    let name = &class.name;
    let concurrency = class.settings.extensions.concurrency.as_ref()?;
    let agents = || view.agents.values().filter(|agent| agent.class == *name);
    let reason = if matches!(view.agreement.get(name), Some(Agreement::Diverged { .. }))
        || agents().any(|agent| reports(agent, &[reason::NOT_DETERMINISTIC]))
    {
        "Diverged"
    } else if agents().any(|agent| agent.halted().is_some() && reports(agent, &[reason::HISTORY_MISMATCH])) {
        "AgentHalted"
    } else {
        return None;
    };
    let source = if concurrency.rules.is_empty() { "partitionkey" } else { "replicate.rules[].key" };
    let message = format!(
        "The key is probably wrong: check {source} in class {name}. Commands with different keys must share no \
         state, not even a counter."
    );
    Some(Alert { reason, message })
}

fn reports(agent: &AgentView, reasons: &[&str]) -> bool {
    let mut troubles = agent.heartbeat.iter().flat_map(|heartbeat| &heartbeat.troubles);
    agent.is_active() && troubles.any(|trouble| reasons.contains(&trouble.reason.as_str()))
}

#[cfg(test)]
mod tests;
