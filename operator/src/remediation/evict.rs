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
#[must_use]
pub fn eviction_requests(view: &View) -> BTreeMap<String, Cause> {
    let live = view.agents.iter().filter(|(_, agent)| agent.liveness == Liveness::Live);
    live.filter_map(|(uid, agent)| Some((uid.clone(), cause(agent)?))).collect()
}

/// Agents halted on a log that has been replaced, by pod UID. Their replacement pods start from the new log.
#[must_use]
pub fn on_replaced_log(view: &View, log: Option<&str>) -> BTreeMap<String, Cause> {
    let halted = view.agents.iter().filter_map(|(uid, agent)| Some((uid, agent.heartbeat.as_ref()?)));
    let elsewhere = |heartbeat: &Heartbeat| {
        // An agent halted at a version change stops reading, so it never reports the end of the log.
        let reasons = ["LogReplaced", reason::VERSION_BEHIND];
        let replaced = heartbeat.troubles.iter().any(|trouble| reasons.contains(&trouble.reason.as_str()));
        let follows = heartbeat.incarnation.as_ref().map(|incarnation| incarnation.0.as_str());
        heartbeat.state == State::Halted && replaced && follows.is_some() && log.is_some() && follows != log
    };
    let halted = halted.filter(|(_, heartbeat)| elsewhere(heartbeat));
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
#[must_use]
pub fn present(engine: &Engine, all: &[Arc<Pod>], complete: &[&str]) -> Vec<Arc<Pod>> {
    let replaced = |pod: &Pod| {
        let class = pods::class(pod, engine).map(|class| class.name.as_str());
        pods::is_terminating(pod) && class.is_some_and(|class| complete.contains(&class))
    };
    all.iter().filter(|pod| !replaced(pod)).cloned().collect()
}

/// Plans the next eviction. `causes` is keyed by pod UID.
#[must_use]
pub fn decide(
    engine: &Engine,
    all: &[Arc<Pod>],
    causes: &BTreeMap<String, Cause>,
    memory: &EvictionHistory,
    now: Instant,
) -> Decision {
    let mut decision = Decision::default();
    for class in &engine.classes {
        let of_class = all.iter().map(AsRef::as_ref).filter(|pod| {
            !pods::is_terminal(pod) && pods::class(pod, engine).is_some_and(|of| of.name == class.name)
        });
        let of_class: Vec<&Pod> = of_class.collect();
        decide_class(engine, class, &of_class, causes, memory, now, &mut decision);
    }
    decision
}

fn decide_class(
    engine: &Engine,
    class: &Class,
    all: &[&Pod],
    causes: &BTreeMap<String, Cause>,
    memory: &EvictionHistory,
    now: Instant,
    decision: &mut Decision,
) {
    let calls = |pod: &Pod| causes.get(&uid(pod)).filter(|_| !pods::is_terminating(pod));
    let going = |pod: &Pod| pods::is_terminating(pod) || memory.was_evicted(&uid(pod), now);
    // An uninjected pod was never an agent, so it does not count as unavailable.
    let missed =
        |pod: &&&Pod| going(pod) || (calls(pod).is_none() && pods::is_injected(pod) && !pods::is_ready(pod));
    let missed: Vec<&str> =
        all.iter().filter(missed).filter_map(|pod| pod.metadata.name.as_deref()).collect();
    let gone: Vec<&AwaitedReplacement> = memory.missing(&class.name, all).collect();
    let full =
        (missed.len() + gone.len() >= engine.max_unavailable).then(|| full(engine, class, &missed, &gone));
    let mut calling: Vec<&Pod> =
        all.iter().copied().filter(|pod| calls(pod).is_some() && !going(pod)).collect();
    // Evict agents first, because uninjected pods do not hold up the log. Lagging agents may still be
    // serving, so they come after the others.
    calling.sort_by_key(|pod| (calls(pod).map(|cause| (cause.bare, cause.lag.is_some())), pod.name_any()));
    for pod in calling {
        let Some(cause) = calls(pod).cloned() else { continue };
        let (uid, name) = (uid(pod), pod.name_any());
        let hindrance = match hindrance(pod, &uid, memory, now) {
            Err(Blocker { why, again }) => {
                decision.again = [decision.again, again].into_iter().flatten().min();
                Some(why)
            }
            Ok(of) => match &full {
                Some(full) => Some(full.clone()),
                None if decision.next.is_some() => Some("waiting for another eviction to finish".to_owned()),
                None => {
                    let (pod, uid, cause) = (name.clone(), uid.clone(), cause.clone());
                    let (owner, owned_by) = (of.uid.clone(), format!("{} {}", of.kind, of.name));
                    let class = class.name.clone();
                    decision.next = Some(Eviction { pod, uid, owner, owned_by, class, cause });
                    None
                }
            },
        };
        decision.outstanding.push(PendingEviction { pod: name, uid, cause, hindrance });
    }
}

/// Explains why a class is at its `maxUnavailable` limit, and what to check if an evicted pod was not
/// replaced.
fn full(engine: &Engine, class: &Class, missed: &[&str], gone: &[&AwaitedReplacement]) -> String {
    let mut why = format!(
        "waiting for more agents of class {} to become ready \
         (spec.failureDetection.restart.maxUnavailable is {})",
        class.name, engine.max_unavailable
    );
    if !missed.is_empty() {
        why += &format!(". Unavailable pods: {}", pods::named(missed.iter().copied()));
    }
    if !gone.is_empty() {
        let owners: BTreeSet<String> = gone.iter().map(|gone| gone.owner.replace(' ', "/")).collect();
        why += &format!(
            ". Pod {} was evicted and has not been replaced. Check for a quota or webhook error with \
             `kubectl -n {} describe {}`",
            pods::named(gone.iter().map(|gone| gone.pod.as_str())),
            engine.name.namespace,
            Vec::from_iter(owners).join(" ")
        );
    }
    why
}

struct Blocker {
    why: String,
    again: Option<Duration>,
}

/// Returns the pod's owner, or whatever blocks the eviction of this particular pod.
fn hindrance<'a>(
    pod: &'a Pod,
    uid: &str,
    memory: &EvictionHistory,
    now: Instant,
) -> Result<&'a OwnerReference, Blocker> {
    let Some(owner) = pods::owner(pod) else {
        let why = "no controller owns the pod, so you must delete and re-create it yourself";
        return Err(Blocker { why: why.to_owned(), again: None });
    };
    if let Some((Some(left), why)) = memory.refusal(uid, now) {
        return Err(Blocker { why: why.to_owned(), again: Some(left) });
    }
    if let Some(left) = memory.left(&owner.uid, now) {
        let why = format!("backing off after a recent eviction from {} {}", owner.kind, owner.name);
        return Err(Blocker { why, again: Some(left) });
    }
    Ok(owner)
}

fn uid(pod: &Pod) -> String {
    pod.uid().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubernetes::pods::example;
    use crate::model::spec::example as engine;

    fn causes(names: &[&str]) -> BTreeMap<String, Cause> {
        let cause = Cause { why: "InDoubt: x".into(), bare: false, doubt: None, lag: None };
        names.iter().map(|name| (format!("uid-{name}"), cause.clone())).collect()
    }

    fn pods_(pods: Vec<Pod>) -> Vec<Arc<Pod>> {
        pods.into_iter().map(Arc::new).collect()
    }

    fn waits(decision: &Decision) -> Vec<(&str, &str)> {
        let waits = decision.outstanding.iter();
        waits.map(|out| (out.pod.as_str(), out.hindrance.as_deref().unwrap_or("its turn"))).collect()
    }

    #[test]
    fn who_stands_in_a_log_that_was_given_up_is_built_anew() {
        let halted = |reason: &str, follows: &str| {
            let heartbeat = json!({
                "level": 2, "pod": "a", "uid": "a", "class": "opa", "sequence": 0, "version": 1, "state": "Halted",
                "ready": false, "incarnation": follows, "troubles": [{"reason": reason, "message": "…"}],
            });
            let heartbeat = Some(serde_json::from_value(heartbeat).unwrap());
            let (pod, class, liveness) = ("a".into(), "opa".into(), Liveness::Live);
            let agent = AgentView { pod, class, liveness, heartbeat, lasting: vec![] };
            let view = View { agents: [("a".to_owned(), agent)].into(), ..View::default() };
            !on_replaced_log(&view, Some("new")).is_empty()
        };
        assert!(halted("LogReplaced", "old") && halted(reason::VERSION_BEHIND, "old"));
        assert!(!halted(reason::VERSION_BEHIND, "new") && !halted("Poisoned", "old"));
    }

    #[test]
    fn one_at_a_time_and_the_next_when_its_successor_is_ready() {
        let (engine, now, mut memory) = (engine(), Instant::now(), EvictionHistory::default());
        let calling = pods_(vec![example("a", false), example("b", false), example("c", true)]);
        let first = decide(&engine, &calling, &causes(&["a", "b"]), &memory, now);
        assert_eq!(first.next.as_ref().unwrap().pod, "a");
        assert_eq!(waits(&first)[1].1, "waiting for another eviction to finish");

        // The watch has not seen the eviction yet. It must not be repeated.
        memory.evicted("uid-a", "owner", now);
        let stale = decide(&engine, &calling, &causes(&["a", "b"]), &memory, now);
        assert_eq!(stale.next, None);
        assert_eq!(stale.outstanding.len(), 1, "what is going no longer waits");

        // The backoff has ended, but the replacement is not ready.
        let later = now + Duration::from_secs(60);
        let replaced = pods_(vec![example("d", false), example("b", false), example("c", true)]);
        let starting = decide(&engine, &replaced, &causes(&["b"]), &memory, later);
        assert_eq!(starting.next, None);
        assert!(waits(&starting)[0].1.contains("Unavailable pods: d"), "{starting:?}");
        let replaced = pods_(vec![example("d", true), example("b", false), example("c", true)]);
        let soon = decide(&engine, &replaced, &causes(&["b"]), &memory, now + Duration::from_secs(1));
        assert_eq!(soon.again, Some(Duration::from_secs(9)));
        assert_eq!(soon.next, None, "the back-off of the owner is not over");
        let second = decide(&engine, &replaced, &causes(&["b"]), &memory, later);
        assert_eq!(second.next.unwrap().pod, "b");
    }

    #[test]
    fn a_budget_of_two_lets_one_go_beside_one_that_is_away() {
        let mut engine = engine();
        let pods = pods_(vec![example("a", false), example("b", false)]);
        let now = Instant::now();
        assert_eq!(decide(&engine, &pods, &causes(&["a"]), &EvictionHistory::default(), now).next, None);
        engine.max_unavailable = 2;
        assert!(decide(&engine, &pods, &causes(&["a"]), &EvictionHistory::default(), now).next.is_some());
    }

    #[test]
    fn nobody_goes_while_nobody_comes_in_the_place_of_who_went() {
        let (engine, now, mut memory) = (engine(), Instant::now(), EvictionHistory::default());
        let before = pods_(vec![example("a", false), example("b", false), example("c", false)]);
        let first = decide(&engine, &before, &causes(&["a", "b", "c"]), &memory, now).next.unwrap();
        memory.evicted(&first.uid, &first.owner, now);
        let there = before.iter().filter_map(|pod| pod.uid()).collect();
        let (pod, owner, class) = (first.pod, first.owned_by, first.class);
        memory.awaits(&first.uid, AwaitedReplacement { pod, owner, class, there });
        let mut look = |all: Vec<Pod>, calling: &[&str], after: u64| {
            let (all, now) = (pods_(all), now + Duration::from_secs(after));
            memory.look(&all, now);
            memory.settle(&engine, &all);
            decide(&engine, &all, &causes(calling), &memory, now)
        };

        let without = look(vec![example("b", false), example("c", false)], &["b", "c"], 7200);
        assert_eq!(without.next, None, "however long it takes");
        let why = without.outstanding[0].hindrance.clone().unwrap();
        assert!(why.contains("Pod a was evicted"), "{why}");
        assert!(why.contains("`kubectl -n shop describe ReplicaSet/opa`"), "{why}");
        let mut bare = example("d", true);
        bare.spec.as_mut().unwrap().init_containers = None;
        assert_eq!(look(vec![bare, example("b", false)], &["b"], 7200).next, None, "it is no agent");

        // A StatefulSet reuses the pod name.
        let mut again = example("a", false);
        again.metadata.uid = Some("uid-a2".into());
        let building = look(vec![again.clone(), example("b", false)], &["b"], 7200);
        assert_eq!(building.next, None, "it is not ready");
        let calling = look(vec![again.clone(), example("b", false)], &["b", "a2"], 7200);
        assert_eq!(calling.next.unwrap().uid, "uid-a2", "one that calls anew was made");
        again.status = example("a", true).status;
        assert_eq!(look(vec![again, example("b", false)], &["b"], 7200).next.unwrap().pod, "b");
    }

    #[test]
    fn nobody_is_waited_for_who_was_scaled_away() {
        let (engine, now, mut memory) = (engine(), Instant::now(), EvictionHistory::default());
        let before = pods_(vec![example("a", false), example("b", false)]);
        let awaited = AwaitedReplacement {
            pod: "a".into(),
            owner: "ReplicaSet opa".into(),
            class: "opa".into(),
            there: before.iter().filter_map(|pod| pod.uid()).collect(),
        };
        memory.awaits("uid-a", awaited);
        let next =
            |memory: &EvictionHistory| decide(&engine, &before[1..], &causes(&["b"]), memory, now).next;
        memory.complete("opa", &before);
        assert_eq!(next(&memory), None, "the evicted one was counted among them");
        let mut others = example("b", false);
        others.metadata.owner_references.as_mut().unwrap()[0].name = "another".into();
        memory.complete("opa", &pods_(vec![others]));
        assert_eq!(next(&memory), None, "nobody counts what its controller wants");
        memory.complete("opa", &before[1..]);
        assert_eq!(next(&memory).unwrap().pod, "b");
    }

    #[test]
    fn a_pod_without_an_owner_is_reported_and_stays() {
        let mut lone = example("a", false);
        lone.metadata.owner_references = None;
        let pods = pods_(vec![lone]);
        let decision = decide(&engine(), &pods, &causes(&["a"]), &EvictionHistory::default(), Instant::now());
        assert_eq!(decision.next, None);
        assert!(waits(&decision)[0].1.contains("no controller owns the pod"));
    }

    #[test]
    fn what_is_ending_or_has_ended_is_not_touched() {
        let mut failed = example("a", false);
        failed.status.as_mut().unwrap().phase = Some("Failed".into());
        let mut ending = example("b", false);
        ending.metadata.deletion_timestamp = Some(serde_json::from_str("\"2026-01-01T00:00:00Z\"").unwrap());
        let gone = causes(&["a", "b"]);
        let decision = decide(
            &engine(),
            &pods_(vec![failed, ending.clone()]),
            &gone,
            &EvictionHistory::default(),
            Instant::now(),
        );
        assert_eq!(decision, Decision::default());
        // A terminating pod counts as unavailable until it has been replaced.
        let pods = pods_(vec![ending, example("c", false)]);
        let next = |complete: &[&str]| {
            let present = present(&engine(), &pods, complete);
            decide(&engine(), &present, &causes(&["c"]), &EvictionHistory::default(), Instant::now()).next
        };
        assert_eq!(next(&[]), None);
        assert_eq!(next(&["opa"]).unwrap().pod, "c");
    }

    #[test]
    fn what_a_budget_refused_is_tried_again_later() {
        let (now, mut memory) = (Instant::now(), EvictionHistory::default());
        memory.refused("uid-a", "a PodDisruptionBudget does not allow it".into(), now);
        let pods = pods_(vec![example("a", false)]);
        let refused = decide(&engine(), &pods, &causes(&["a"]), &memory, now);
        assert_eq!(waits(&refused), [("a", "a PodDisruptionBudget does not allow it")]);
        assert_eq!(refused.again, Some(Duration::from_secs(10)));
        let later = now + Duration::from_secs(10);
        assert!(decide(&engine(), &pods, &causes(&["a"]), &memory, later).next.is_some());
    }

    #[test]
    fn pods_without_a_sidecar_come_last_and_do_not_count() {
        let mut bare = example("a", true);
        bare.spec.as_mut().unwrap().init_containers = None;
        let pods = pods_(vec![bare, example("b", false)]);
        let mut both = causes(&["a", "b"]);
        both.get_mut("uid-a").unwrap().bare = true;
        let decision = decide(&engine(), &pods, &both, &EvictionHistory::default(), Instant::now());
        assert_eq!(decision.next.unwrap().pod, "b");
        let alone = decide(&engine(), &pods, &causes(&["b"]), &EvictionHistory::default(), Instant::now());
        assert_eq!(alone.next.unwrap().pod, "b", "a bare one does not use the budget up");
    }
}
