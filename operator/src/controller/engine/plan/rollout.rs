//! Decides which revision of each class should be active and whose state it gets, and reports what hinders that. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::level::LogCapability;
use decree_wire::pod::port;
use decree_wire::rollout::{Role, Rollout, StateSharing};
use k8s_openapi::api::core::v1::Pod;

use super::{level, resync};
use crate::admission::inject::pre_stop::{DRAINED, has_drain_hook};
use crate::controller::engine::observed::{Fetched, agents};
use crate::kubernetes::pods;
use crate::kubernetes::workloads::Workloads;
use crate::model::conditions::Alert;
use crate::model::sidecar_config::options;
use crate::model::spec::{Class, Engine};
use crate::remediation::rollout::{has_other_results, is_poisoned};

mod forwarder;

const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The configuration of each class that uses handovers, and the warnings about them.
#[derive(Debug, Default)]
pub(crate) struct RolloutPlan {
    pub(crate) classes: BTreeMap<String, Rollout>,
    /// The class that has a request for a resync, and its configuration with that request.
    pub(crate) resync: Option<(String, StateSharing)>,
    pub(crate) alerts: Vec<Alert>,
    /// A resync waits until the status shows the log's new level.
    awaits_level: bool,
}

/// The agents of the classes for which `is_selected` holds.
pub(crate) fn pods_of<'a>(
    engine: &Engine,
    fetched: &'a Fetched,
    is_selected: impl Fn(&Class) -> bool,
) -> Vec<&'a Pod> {
    let injected = agents(&fetched.pods).filter(|pod| pods::is_injected(pod));
    injected.filter(|pod| pods::class(pod, engine).is_some_and(&is_selected)).collect()
}

/// The pods whose workloads this round needs: those that hand over, and those of a class with a pod that waits or differs.
pub(crate) fn workload_pods<'a>(engine: &Engine, fetched: &'a Fetched) -> Vec<&'a Pod> {
    pods_of(engine, fetched, |class| {
        class.hands_over
            || fetched
                .view
                .agents
                .values()
                .any(|agent| agent.class == class.name && (!agent.is_active() || has_other_results(agent)))
    })
}

/// When to read the workloads again. The undo or fix of a stuck rollout may change no pod, and then triggers no reconcile.
pub(crate) fn recheck(fetched: &Fetched, plan: Option<&RolloutPlan>) -> Option<Duration> {
    let is_stuck = fetched
        .view
        .agents
        .values()
        .any(|agent| !agent.is_active() || is_poisoned(agent) || has_other_results(agent));
    (is_stuck || plan.is_some_and(|plan| plan.awaits_level)).then_some(RECHECK_INTERVAL)
}

/// A revision stays wanted until another one is known, so the loss of its only pod does not hand the class back.
pub(crate) fn plan(engine: &Engine, fetched: &Fetched, workloads: &Workloads) -> RolloutPlan {
    let mut plan = RolloutPlan::default();
    let now = u64::try_from(fetched.now.as_millisecond()).unwrap_or(0);
    let level = level::recorded(&fetched.object);
    for agent in &fetched.object.spec.agents {
        if agent.handover().is_none() && !(agent.hands_over() && LogCapability::CodeHashes.is_in(level)) {
            continue;
        }
        let (class, mut rollout) = options::rollout(agent);
        let class_pods = pods_of(engine, fetched, |other| other.name == class);
        let found = match agent.rollout.as_ref().and_then(|spec| spec.revision.clone()) {
            Some(pinned) => Ok(Some(pinned)),
            None => workloads.updated_pod(&class_pods).map(|pod| pod.and_then(pods::revision)),
        };
        (rollout.generation, rollout.wanted) = previous(fetched, &class);
        // By default, a class needs no wanted revision until a pod has other code.
        if !agent.follows_code() || has_standby(fetched, &class) {
            plan.alerts.extend(revision_unknown(&class, found.as_ref().err(), &class_pods));
        }
        if let Some(new) = found.ok().flatten().filter(|found| Some(found) != rollout.wanted.as_ref()) {
            // The log remembers generations even if the Secret and the status are lost.
            rollout.generation = now.max(rollout.generation.saturating_add(1));
            rollout.wanted = Some(new);
        }
        rollout.stores_origin = LogCapability::StoredOrigins.is_in(level);
        rollout.forwarder = forwarder::choose(&rollout, &class_pods, &fetched.view, workloads, now);
        plan.alerts.extend(failure(fetched, &class, &rollout));
        if !agent.follows_code() {
            plan.alerts.extend(pre_stop_missing(&class_pods));
        }
        plan.classes.insert(class, rollout);
    }
    match resync::pending(engine, fetched) {
        Ok(None) => {}
        Ok(Some(pending)) if let Some(refusal) = resync::release_refusal(fetched, workloads, &pending) => {
            plan.alerts.push(refusal);
        }
        Ok(Some(_)) if !LogCapability::ConfirmedResyncs.is_in(level) => plan.awaits_level = true,
        Ok(Some(pending)) => {
            plan.alerts.extend(resync::failure(engine, fetched, &pending));
            let agent = fetched.object.spec.agents.iter().find(|agent| agent.class == pending.class);
            plan.resync = agent.map(|agent| options::state_sharing(agent, Some(pending.request)));
        }
        Err(refusal) => plan.alerts.push(refusal),
    }
    plan
}

/// Whether a pod of the class waits for a handover from another revision.
fn has_standby(fetched: &Fetched, class: &str) -> bool {
    let agents = fetched.view.agents.values().filter(|agent| agent.class == class);
    agents.filter_map(|agent| agent.rollout()).any(|report| {
        let is_other = report.active.revision.as_ref().is_some_and(|active| *active != report.revision);
        report.role == Role::Standby && is_other
    })
}

/// The last generation and its revision. The write of either the Secret or the status may have failed.
fn previous(fetched: &Fetched, class: &str) -> (u64, Option<String>) {
    let stored = fetched.stored_document().and_then(|mut stored| stored.rollouts.remove(class));
    let recorded = fetched
        .object
        .status
        .iter()
        .flat_map(|status| &status.rollouts)
        .find(|rollout| rollout.class == class);
    let recorded =
        recorded.map(|rollout| (u64::try_from(rollout.generation).unwrap_or(0), rollout.wanted.clone()));
    stored.map(|rollout| (rollout.generation, rollout.wanted)).max(recorded).unwrap_or_default()
}

fn revision_unknown(class: &str, cause: Option<&String>, class_pods: &[&Pod]) -> Option<Alert> {
    let message = match cause {
        Some(cause) => format!(
            "The wanted revision of class {class} is unknown, because {cause}. Give its pod templates the annotation \
             decree.dev/revision, and set spec.agents[{class}].rollout.revision to the one that should be active."
        ),
        None => format!(
            "These pods have no revision: {}. Recreate them, with the annotation decree.dev/revision unless a \
             Deployment or StatefulSet owns them.",
            names(class_pods, |pod| pods::revision(pod).is_none())?
        ),
    };
    Some(Alert { reason: "RevisionUnknown", message })
}

fn failure(fetched: &Fetched, class: &str, rollout: &Rollout) -> Option<Alert> {
    // The only agent may have failed to load its first snapshot, and then names no log.
    let reports =
        fetched.view.agents.values().filter(|agent| agent.class == class).filter_map(|agent| agent.rollout());
    let failure = reports.max_by_key(|report| report.changed)?.failure.as_ref()?;
    (rollout.wanted.as_ref() == Some(&failure.revision)).then(|| Alert {
        reason: "HandoverFailed",
        message: format!(
            "The handover of class {class} to revision {} was aborted: {}. Fix or undo the rollout, or wait for the \
             next attempt.",
            failure.revision, failure.why
        ),
    })
}

fn pre_stop_missing(class_pods: &[&Pod]) -> Option<Alert> {
    let lacks_hook = |pod: &Pod| !has_drain_hook(pod);
    let message = format!(
        "The application in {} may exit before its final snapshot. If it has its own preStop hook, make that request \
         http://localhost:{}{DRAINED}. Otherwise the next rollout adds the hook.",
        names(class_pods, lacks_hook)?,
        port::HEALTH
    );
    Some(Alert { reason: "PreStopMissing", message })
}

fn names(class_pods: &[&Pod], is_listed: impl Fn(&Pod) -> bool) -> Option<String> {
    let listed =
        class_pods.iter().filter(|pod| is_listed(pod)).filter_map(|pod| pod.metadata.name.as_deref());
    let names = pods::format_names(listed);
    (!names.is_empty()).then_some(names)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::jiff::Timestamp;
    use serde_json::{from_value, json};

    use super::super::tests::fetched;
    use super::super::{Action, plan_with_rollouts};
    use super::*;
    use crate::kubernetes::workloads::fixtures::{deployment, pod, stateful_pod};
    use crate::model::spec::example;
    use crate::remediation::detector::suspect::{example_view, example_with_rollout};

    fn rolling_out() -> Fetched {
        let mut state = fetched(None);
        let agent =
            json!({"class": "opa", "app": {"port": 1}, "rollout": {"strategy": "Handover", "timeout": "5s"}});
        state.object.spec.agents = vec![from_value(agent).unwrap()];
        state.pods = vec![Arc::new(pod("a", "v1", true)), Arc::new(pod("b", "v2", false))];
        Fetched { now: Timestamp::from_second(1).unwrap(), ..state }
    }

    /// Stores the Secret. Returns its revision and generation, and whether the pods are told at once.
    fn reconcile(state: &mut Fetched, workloads: &Workloads) -> (String, u64, bool) {
        let actions = plan_with_rollouts(&example(), state, &plan(&example(), state, workloads)).actions;
        if let Some(Action::ApplySecret(secret)) = actions.first() {
            state.secret = Some(secret.as_ref().clone());
        }
        let stored = state.stored_document().unwrap().rollouts["opa"].clone();
        assert_eq!(stored.timeout_ms, 5000);
        (stored.wanted.unwrap(), stored.generation, actions.contains(&Action::Hurry))
    }

    fn warnings(state: &Fetched, workloads: &Workloads) -> Vec<&'static str> {
        plan(&example(), state, workloads).alerts.iter().map(|alert| alert.reason).collect()
    }

    #[test]
    fn each_change_of_the_wanted_revision_is_urgent_and_has_a_higher_generation() {
        let mut state = rolling_out();
        let forward = deployment(2, [1, 2]);
        let undone = deployment(3, [3, 2]);
        assert_eq!(reconcile(&mut state, &forward), ("v2".into(), 1000, true));
        state.pods.pop();
        assert_eq!(reconcile(&mut state, &forward), ("v2".into(), 1000, false));
        state.now = Timestamp::UNIX_EPOCH;
        assert_eq!(reconcile(&mut state, &undone), ("v1".into(), 1001, true));
        state.secret = None;
        state.now = Timestamp::from_second(2).unwrap();
        assert_eq!(reconcile(&mut state, &undone), ("v1".into(), 2000, true));
        state.object.status =
            from_value(json!({"rollouts": [{"class": "opa", "wanted": "v2", "generation": 3000}]})).unwrap();
        assert_eq!(reconcile(&mut state, &undone), ("v1".into(), 3001, true));
    }

    #[test]
    fn several_workloads_need_a_pinned_revision() {
        let mut state = rolling_out();
        let workloads = deployment(2, [1, 2]);
        state.pods.push(Arc::new(stateful_pod(0, "v3", false)));
        assert_eq!(warnings(&state, &workloads), ["RevisionUnknown"]);
        state.object.spec.agents[0].rollout.as_mut().unwrap().revision = Some("v3".into());
        assert!(warnings(&state, &workloads).is_empty());
        assert_eq!(reconcile(&mut state, &workloads).0, "v3");
        state.pods.push(Arc::new(pods::example("older", true)));
        assert_eq!(warnings(&state, &workloads), ["RevisionUnknown", "PreStopMissing"]);
    }

    #[test]
    fn a_failure_is_reported_while_its_revision_is_wanted() {
        let mut state = rolling_out();
        state.view = example_view([example_with_rollout("uid-a", json!({"failure": {"revision": "v2"}}))]);
        assert_eq!(warnings(&state, &deployment(2, [1, 2])), ["HandoverFailed"]);
        assert!(warnings(&state, &deployment(3, [3, 2])).is_empty());
    }
}
