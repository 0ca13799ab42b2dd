//! Eviction planner: selects the next pod to evict and explains why the other candidates wait. Does no I/O;
//! callers pass in the current time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_wire::heartbeat::{CallsFor, Heartbeat, State, Trouble, reason};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt;

use super::history::{AwaitedReplacement, EvictionHistory};
use super::poison::InDoubtDelivery;
use crate::kubernetes::pods;
use crate::model::spec::{Class, Engine};
use crate::remediation::detector::suspect::{AgentView, Liveness, View};

/// Why a pod must be replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// User-facing explanation.
    pub why: String,
    /// The pod has no sidecar.
    pub bare: bool,
    /// The in-doubt delivery that caused this, if any.
    pub doubt: Option<InDoubtDelivery>,
    /// The agent's lag, if that is the cause.
    pub lag: Option<Duration>,
}

/// A pod that may be evicted now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// Pod name.
    pub pod: String,
    /// Pod UID, so that a later pod with the same name is never evicted.
    pub uid: String,
    /// UID of the pod's controller.
    pub owner: String,
    /// Kind and name of the pod's controller.
    pub owned_by: String,
    /// Agent class.
    pub class: String,
    /// Reason for the eviction.
    pub cause: Cause,
}

/// A pod whose eviction is pending or blocked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingEviction {
    /// Pod name.
    pub pod: String,
    /// Pod UID.
    pub uid: String,
    /// Reason for the eviction.
    pub cause: Cause,
    /// What blocks the eviction, or `None` if this pod is next.
    pub hindrance: Option<String>,
}

/// The eviction plan for an engine's pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The pod to evict now. The caller plans again after each eviction.
    pub next: Option<Eviction>,
    /// All pods that need eviction.
    pub outstanding: Vec<PendingEviction>,
    /// Time until the earliest backoff ends.
    pub again: Option<Duration>,
    /// Agents halted at a poison command, by pod UID. They are no longer evicted.
    pub poisoned: BTreeMap<String, Trouble>,
}

/// Agents that request eviction, by pod UID. Only live agents count, because a silent agent's last heartbeat
/// may be stale.
pub(crate) fn eviction_requests(view: &View) -> BTreeMap<String, Cause> {
    let live = view.agents.iter().filter(|(_, agent)| agent.liveness == Liveness::Live);
    live.filter_map(|(uid, agent)| Some((uid.clone(), cause(agent)?))).collect()
}

/// Agents halted on a log that has been replaced, by pod UID. Their replacement pods start from the new log.
pub(crate) fn on_replaced_log(view: &View, log: Option<&str>) -> BTreeMap<String, Cause> {
    let halted = view.agents.iter().filter_map(|(uid, agent)| Some((uid, agent.heartbeat.as_ref()?)));
    let is_on_replaced_log = |heartbeat: &Heartbeat| {
        // An agent halted at a version change stops reading, so it never reports the end of the log.
        let reasons = ["LogReplaced", reason::VERSION_BEHIND];
        let replaced = heartbeat.troubles.iter().any(|trouble| reasons.contains(&trouble.reason.as_str()));
        let current_log = heartbeat.incarnation.as_ref().map(|incarnation| incarnation.0.as_str());
        let differs = current_log.zip(log).is_some_and(|(current, log)| current != log);
        heartbeat.state == State::Halted && replaced && differs
    };
    let halted = halted.filter(|(_, heartbeat)| is_on_replaced_log(heartbeat));
    let why = "the agent's log was replaced, so it must be rebuilt from the new log";
    halted
        .map(|(uid, _)| (uid.clone(), Cause { why: why.to_owned(), bare: false, doubt: None, lag: None }))
        .collect()
}

fn cause(agent: &AgentView) -> Option<Cause> {
    let heartbeat = agent.heartbeat.as_ref()?;
    match heartbeat.calls_for? {
        CallsFor::ContainerRestart => None,
        CallsFor::Eviction => {
            let trouble = heartbeat.troubles.first();
            let why = trouble.map_or_else(
                || "the application's state is unknown".to_owned(),
                |trouble| format!("{}: {}", trouble.reason, trouble.message),
            );
            Some(Cause { why, bare: false, doubt: InDoubtDelivery::of(agent), lag: None })
        }
    }
}

/// Filters out terminating pods of classes that are `complete` without them.
///
/// On a node that has lost power, a pod stays terminating until an administrator intervenes. It must not
/// count as unavailable once it has been replaced.
pub(crate) fn without_replaced(engine: &Engine, all_pods: &[Arc<Pod>], complete: &[&str]) -> Vec<Arc<Pod>> {
    let replaced = |pod: &Pod| {
        let class = pods::class(pod, engine).map(|class| class.name.as_str());
        pods::is_terminating(pod) && class.is_some_and(|class| complete.contains(&class))
    };
    all_pods.iter().filter(|pod| !replaced(pod)).cloned().collect()
}

/// Plans the next eviction. `causes` is keyed by pod UID.
pub fn decide(
    engine: &Engine,
    all_pods: &[Arc<Pod>],
    causes: &BTreeMap<String, Cause>,
    history: &EvictionHistory,
    now: Instant,
) -> Decision {
    let mut decision = Decision::default();
    for class in &engine.classes {
        let of_class = all_pods.iter().map(AsRef::as_ref).filter(|pod| {
            !pods::is_terminal(pod)
                && pods::class(pod, engine).is_some_and(|pod_class| pod_class.name == class.name)
        });
        let of_class: Vec<&Pod> = of_class.collect();
        decide_class(engine, class, &of_class, causes, history, now, &mut decision);
    }
    decision
}

fn decide_class(
    engine: &Engine,
    class: &Class,
    all_pods: &[&Pod],
    causes: &BTreeMap<String, Cause>,
    history: &EvictionHistory,
    now: Instant,
    decision: &mut Decision,
) {
    let cause_of = |pod: &Pod| if pods::is_terminating(pod) { None } else { causes.get(&uid(pod)) };
    let is_leaving = |pod: &Pod| pods::is_terminating(pod) || history.was_evicted(&uid(pod), now);
    // An uninjected pod was never an agent, so it does not count as unavailable.
    let is_unavailable = |pod: &&&Pod| {
        is_leaving(pod) || (cause_of(pod).is_none() && pods::is_injected(pod) && !pods::is_ready(pod))
    };
    let unavailable: Vec<&str> =
        all_pods.iter().filter(is_unavailable).filter_map(|pod| pod.metadata.name.as_deref()).collect();
    let unreplaced: Vec<&AwaitedReplacement> = history.missing(&class.name, all_pods).collect();
    let at_limit = (unavailable.len() + unreplaced.len() >= engine.max_unavailable)
        .then(|| limit_message(engine, class, &unavailable, &unreplaced));
    let mut candidates: Vec<&Pod> =
        all_pods.iter().copied().filter(|pod| cause_of(pod).is_some() && !is_leaving(pod)).collect();
    // Evict agents first, because uninjected pods do not hold up the log. Lagging agents may still be
    // serving, so they come after the others.
    candidates
        .sort_by_key(|pod| (cause_of(pod).map(|cause| (cause.bare, cause.lag.is_some())), pod.name_any()));
    for pod in candidates {
        let Some(cause) = cause_of(pod).cloned() else { continue };
        let uid = uid(pod);
        let name = pod.name_any();
        let blocker = match check_blockers(pod, &uid, &cause, history, now) {
            Err(Blocker { why, retry_after }) => {
                decision.again = [decision.again, retry_after].into_iter().flatten().min();
                Some(why)
            }
            Ok(controller) => match &at_limit {
                Some(at_limit) => Some(at_limit.clone()),
                None if decision.next.is_some() => Some("waiting for another eviction to finish".to_owned()),
                None => {
                    let pod = name.clone();
                    let uid = uid.clone();
                    let cause = cause.clone();
                    let owner = controller.uid.clone();
                    let owned_by = format!("{} {}", controller.kind, controller.name);
                    let class = class.name.clone();
                    decision.next = Some(Eviction { pod, uid, owner, owned_by, class, cause });
                    None
                }
            },
        };
        decision.outstanding.push(PendingEviction { pod: name, uid, cause, hindrance: blocker });
    }
}

/// Explains why a class is at its `maxUnavailable` limit, and what to check if an evicted pod was not
/// replaced.
fn limit_message(
    engine: &Engine,
    class: &Class,
    unavailable: &[&str],
    unreplaced: &[&AwaitedReplacement],
) -> String {
    let mut why = format!(
        "waiting for more agents of class {} to become ready \
         (spec.failureDetection.restart.maxUnavailable is {})",
        class.name, engine.max_unavailable
    );
    if !unavailable.is_empty() {
        why += &format!(". Unavailable pods: {}", pods::format_names(unavailable.iter().copied()));
    }
    if !unreplaced.is_empty() {
        let owners: BTreeSet<String> =
            unreplaced.iter().map(|unreplaced| unreplaced.owner.replace(' ', "/")).collect();
        why += &format!(
            ". Pod {} was evicted and has not been replaced. Check for a quota or webhook error with \
             `kubectl -n {} describe {}`",
            pods::format_names(unreplaced.iter().map(|unreplaced| unreplaced.pod.as_str())),
            engine.name.namespace,
            Vec::from_iter(owners).join(" ")
        );
    }
    why
}

struct Blocker {
    why: String,
    retry_after: Option<Duration>,
}

/// Returns the pod's owner, or whatever blocks the eviction of this particular pod.
fn check_blockers<'a>(
    pod: &'a Pod,
    uid: &str,
    cause: &Cause,
    history: &EvictionHistory,
    now: Instant,
) -> Result<&'a OwnerReference, Blocker> {
    let Some(owner) = pods::owner(pod) else {
        let why = "no controller owns the pod, so you must delete and re-create it yourself";
        return Err(Blocker { why: why.to_owned(), retry_after: None });
    };
    if cause.lag.is_some()
        && let Some(why) = history.slow_pods.reason_to_spare(uid, &owner.uid)
    {
        return Err(Blocker { why, retry_after: None });
    }
    if let Some((Some(remaining), why)) = history.refusal(uid, now) {
        return Err(Blocker { why: why.to_owned(), retry_after: Some(remaining) });
    }
    if let Some(remaining) = history.remaining_backoff(&owner.uid, now) {
        let why = format!("backing off after a recent eviction from {} {}", owner.kind, owner.name);
        return Err(Blocker { why, retry_after: Some(remaining) });
    }
    Ok(owner)
}

fn uid(pod: &Pod) -> String {
    pod.uid().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use decree_wire::position::Incarnation;

    use super::*;
    use crate::kubernetes::pods::example;
    use crate::model::spec::example as engine;
    use crate::remediation::detector::suspect;

    fn causes(names: &[&str]) -> BTreeMap<String, Cause> {
        let cause = Cause { why: "InDoubt: x".into(), bare: false, doubt: None, lag: None };
        names.iter().map(|name| (format!("uid-{name}"), cause.clone())).collect()
    }

    fn shared(pods: Vec<Pod>) -> Vec<Arc<Pod>> {
        pods.into_iter().map(Arc::new).collect()
    }

    fn blockers(decision: &Decision) -> Vec<(&str, &str)> {
        let blockers = decision.outstanding.iter();
        blockers
            .map(|pending| (pending.pod.as_str(), pending.hindrance.as_deref().unwrap_or("next")))
            .collect()
    }

    #[test]
    fn an_agent_halted_on_a_replaced_log_is_evicted() {
        let halted = |reason: &str, current_log: &str| {
            let troubles = vec![Trouble { reason: reason.into(), message: String::new() }];
            let incarnation = Some(Incarnation(current_log.into()));
            let view = suspect::example_view([Heartbeat {
                state: State::Halted,
                ready: false,
                incarnation,
                troubles,
                ..suspect::example("a")
            }]);
            !on_replaced_log(&view, Some("new")).is_empty()
        };
        assert!(halted("LogReplaced", "old") && halted(reason::VERSION_BEHIND, "old"));
        assert!(!halted(reason::VERSION_BEHIND, "new") && !halted("Poisoned", "old"));
    }

    #[test]
    fn the_next_eviction_waits_for_the_replacement_to_be_ready() {
        let engine = engine();
        let now = Instant::now();
        let mut history = EvictionHistory::default();
        let candidates = shared(vec![example("a", false), example("b", false), example("c", true)]);
        let first = decide(&engine, &candidates, &causes(&["a", "b"]), &history, now);
        assert_eq!(first.next.as_ref().unwrap().pod, "a");
        assert_eq!(blockers(&first)[1].1, "waiting for another eviction to finish");

        // The watch has not seen the eviction yet. It must not be repeated.
        history.record_eviction("uid-a", "owner", now);
        let stale = decide(&engine, &candidates, &causes(&["a", "b"]), &history, now);
        assert_eq!(stale.next, None);
        assert_eq!(stale.outstanding.len(), 1, "an evicted pod is no longer pending");

        // The backoff has ended, but the replacement is not ready.
        let later = now + Duration::from_secs(60);
        let replaced = shared(vec![example("d", false), example("b", false), example("c", true)]);
        let starting = decide(&engine, &replaced, &causes(&["b"]), &history, later);
        assert_eq!(starting.next, None);
        assert!(blockers(&starting)[0].1.contains("Unavailable pods: d"), "{starting:?}");
        let replaced = shared(vec![example("d", true), example("b", false), example("c", true)]);
        let soon = decide(&engine, &replaced, &causes(&["b"]), &history, now + Duration::from_secs(1));
        assert_eq!(soon.again, Some(Duration::from_secs(9)));
        assert_eq!(soon.next, None, "the owner's backoff has not ended");
        let second = decide(&engine, &replaced, &causes(&["b"]), &history, later);
        assert_eq!(second.next.unwrap().pod, "b");
    }

    #[test]
    fn max_unavailable_of_two_allows_an_eviction_beside_one_unready_pod() {
        let mut engine = engine();
        let pods = shared(vec![example("a", false), example("b", false)]);
        let now = Instant::now();
        assert_eq!(decide(&engine, &pods, &causes(&["a"]), &EvictionHistory::default(), now).next, None);
        engine.max_unavailable = 2;
        assert!(decide(&engine, &pods, &causes(&["a"]), &EvictionHistory::default(), now).next.is_some());
    }

    #[test]
    fn no_pod_is_evicted_until_the_previous_one_is_replaced() {
        let engine = engine();
        let now = Instant::now();
        let mut history = EvictionHistory::default();
        let before = shared(vec![example("a", false), example("b", false), example("c", false)]);
        let first = decide(&engine, &before, &causes(&["a", "b", "c"]), &history, now).next.unwrap();
        history.record_eviction(&first.uid, &first.owner, now);
        let existing = before.iter().filter_map(|pod| pod.uid()).collect();
        let pod = first.pod;
        let owner = first.owned_by;
        let class = first.class;
        history.await_replacement(&first.uid, AwaitedReplacement { pod, owner, class, there: existing });
        let mut reconcile = |all_pods: Vec<Pod>, candidates: &[&str], after: u64| {
            let all_pods = shared(all_pods);
            let now = now + Duration::from_secs(after);
            history.observe(&all_pods, now);
            history.match_replacements(&engine, &all_pods);
            decide(&engine, &all_pods, &causes(candidates), &history, now)
        };

        let without = reconcile(vec![example("b", false), example("c", false)], &["b", "c"], 7200);
        assert_eq!(without.next, None, "there is no timeout");
        let why = without.outstanding[0].hindrance.clone().unwrap();
        assert!(why.contains("Pod a was evicted"), "{why}");
        assert!(why.contains("`kubectl -n shop describe ReplicaSet/opa`"), "{why}");
        let mut uninjected = example("d", true);
        uninjected.spec.as_mut().unwrap().init_containers = None;
        assert_eq!(
            reconcile(vec![uninjected, example("b", false)], &["b"], 7200).next,
            None,
            "an uninjected pod is no replacement"
        );

        // A StatefulSet reuses the pod name.
        let mut recreated = example("a", false);
        recreated.metadata.uid = Some("uid-a2".into());
        let building = reconcile(vec![recreated.clone(), example("b", false)], &["b"], 7200);
        assert_eq!(building.next, None, "it is not ready");
        let candidates = reconcile(vec![recreated.clone(), example("b", false)], &["b", "a2"], 7200);
        assert_eq!(candidates.next.unwrap().uid, "uid-a2", "the replacement itself requests eviction");
        recreated.status = example("a", true).status;
        assert_eq!(reconcile(vec![recreated, example("b", false)], &["b"], 7200).next.unwrap().pod, "b");
    }

    #[test]
    fn no_replacement_is_awaited_after_a_scale_down() {
        let engine = engine();
        let now = Instant::now();
        let mut history = EvictionHistory::default();
        let before = shared(vec![example("a", false), example("b", false)]);
        let awaited = AwaitedReplacement {
            pod: "a".into(),
            owner: "ReplicaSet opa".into(),
            class: "opa".into(),
            there: before.iter().filter_map(|pod| pod.uid()).collect(),
        };
        history.await_replacement("uid-a", awaited);
        let next =
            |history: &EvictionHistory| decide(&engine, &before[1..], &causes(&["b"]), history, now).next;
        history.mark_complete("opa", &before);
        assert_eq!(next(&history), None, "the evicted pod may have been counted");
        let mut others = example("b", false);
        others.metadata.owner_references.as_mut().unwrap()[0].name = "another".into();
        history.mark_complete("opa", &shared(vec![others]));
        assert_eq!(next(&history), None, "its controller's replica count is unknown");
        history.mark_complete("opa", &before[1..]);
        assert_eq!(next(&history).unwrap().pod, "b");
    }

    #[test]
    fn a_pod_without_an_owner_is_reported_and_not_evicted() {
        let mut ownerless = example("a", false);
        ownerless.metadata.owner_references = None;
        let pods = shared(vec![ownerless]);
        let decision = decide(&engine(), &pods, &causes(&["a"]), &EvictionHistory::default(), Instant::now());
        assert_eq!(decision.next, None);
        assert!(blockers(&decision)[0].1.contains("no controller owns the pod"));
    }

    #[test]
    fn terminating_and_finished_pods_are_not_evicted() {
        let mut failed = example("a", false);
        failed.status.as_mut().unwrap().phase = Some("Failed".into());
        let mut terminating = example("b", false);
        terminating.metadata.deletion_timestamp =
            Some(serde_json::from_str("\"2026-01-01T00:00:00Z\"").unwrap());
        let requests = causes(&["a", "b"]);
        let decision = decide(
            &engine(),
            &shared(vec![failed, terminating.clone()]),
            &requests,
            &EvictionHistory::default(),
            Instant::now(),
        );
        assert_eq!(decision, Decision::default());
        // A terminating pod counts as unavailable until it has been replaced.
        let pods = shared(vec![terminating, example("c", false)]);
        let next = |complete: &[&str]| {
            let present = without_replaced(&engine(), &pods, complete);
            decide(&engine(), &present, &causes(&["c"]), &EvictionHistory::default(), Instant::now()).next
        };
        assert_eq!(next(&[]), None);
        assert_eq!(next(&["opa"]).unwrap().pod, "c");
    }

    #[test]
    fn a_refused_eviction_is_retried_after_a_backoff() {
        let now = Instant::now();
        let mut history = EvictionHistory::default();
        history.record_refusal("uid-a", "a PodDisruptionBudget does not allow it".into(), now);
        let pods = shared(vec![example("a", false)]);
        let refused = decide(&engine(), &pods, &causes(&["a"]), &history, now);
        assert_eq!(blockers(&refused), [("a", "a PodDisruptionBudget does not allow it")]);
        assert_eq!(refused.again, Some(Duration::from_secs(10)));
        let later = now + Duration::from_secs(10);
        assert!(decide(&engine(), &pods, &causes(&["a"]), &history, later).next.is_some());
    }

    #[test]
    fn uninjected_pods_are_evicted_last_and_do_not_count_as_unavailable() {
        let mut uninjected = example("a", true);
        uninjected.spec.as_mut().unwrap().init_containers = None;
        let pods = shared(vec![uninjected, example("b", false)]);
        let mut both = causes(&["a", "b"]);
        both.get_mut("uid-a").unwrap().bare = true;
        let decision = decide(&engine(), &pods, &both, &EvictionHistory::default(), Instant::now());
        assert_eq!(decision.next.unwrap().pod, "b");
        let alone = decide(&engine(), &pods, &causes(&["b"]), &EvictionHistory::default(), Instant::now());
        assert_eq!(alone.next.unwrap().pod, "b", "an uninjected pod does not count as unavailable");
    }
}
