//! Remediation, which runs between the apply and status steps. It maintains disruption budgets and
//! NetworkPolicies, runs the evictions that [`crate::remediation`] selects, and deletes orphaned consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_crds::engine::status::AttemptsStatus;
use decree_crds::labels;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::runtime::reflector::Store;
use kube::{Resource, ResourceExt};

use super::evict::{self, evict_pod};
use super::observed::Fetched;
use super::plan::skip;
use crate::backend::kafka::consumer_groups;
use crate::backend::kafka::topics::{self, Topics};
use crate::backend::raft::disruption::{self, DisruptionAllowance};
use crate::controller::api;
use crate::controller::conditions::find_true;
use crate::controller::context::Context;
use crate::controller::events::EventType::Warning;
use crate::kubernetes::events::PendingEvent;
use crate::kubernetes::evictor;
use crate::kubernetes::pods;
use crate::kubernetes::workloads::Workloads;
use crate::model::conditions::{Alert, ENGINE_CONDITIONS, Problem};
use crate::model::spec::Engine;
use crate::remediation::evict::{
    Cause, Decision, Eviction, PendingEviction, eviction_requests, on_replaced_log, without_replaced,
};
use crate::remediation::history::AwaitedReplacement;
use crate::remediation::rollout::{Rollouts, inactive_agent};
use crate::remediation::{bypass, divergence, isolation, lag, outdated, protection, uninjected};
use crate::resources;

/// Requeue delay when the pod list read just before an eviction disagrees with the watch cache.
const STALE_CACHE_DELAY: Duration = Duration::from_secs(1);

/// The result of a remediation pass.
#[derive(Debug, Default)]
pub(crate) struct RemediationResult {
    /// Warnings to report as conditions.
    pub alerts: Vec<Alert>,
    /// Events for actions that were taken or blocked.
    pub notes: Vec<PendingEvent>,
    /// Writes that failed.
    pub problems: Vec<Problem>,
    /// The delay until the next remediation action is due.
    pub again: Option<Duration>,
    /// Agents that the operator considers halted by a poison command, by pod UID, with the cause. Their
    /// sidecars cannot tell, because the attempts span several pods.
    pub poisoned: BTreeMap<String, Trouble>,
    /// Delivery attempts counted across successive pods. `None` if remediation did not run.
    pub attempts: Option<Vec<AttemptsStatus>>,
}

/// Runs one remediation pass, which also considers the pods that block a rollout of `workloads`. It evicts at most one
/// pod, and the next pass starts from fresh state.
pub(super) async fn remediate(
    engine: &Engine,
    fetched: &Fetched,
    workloads: &Workloads,
    context: &Context,
) -> RemediationResult {
    let mut result = RemediationResult::default();
    let budgets = of_namespace(&context.stores.budgets, engine);
    protect(engine, fetched, &budgets, context, &mut result).await;
    let services = of_namespace(&context.stores.services, engine);
    let isolated = Box::pin(isolate(engine, fetched, context, &mut result)).await;
    result.alerts.extend(bypass::bypassed(engine, &fetched.pods, &services, &isolated));
    result.alerts.extend(bypass::blocked_scrapes(engine, &fetched.pods, &services, &isolated));
    result.alerts.extend(bypass::unresolved_port_name(&fetched.pods, &services));
    result.alerts.extend(divergence::advice(engine, &fetched.object, &fetched.view));
    result.alerts.extend(group_warnings(fetched));
    result.alerts.extend(outdated::sidecars(&fetched.view));
    result.alerts.extend(outdated::pods(&fetched.object, &fetched.pods, &context.installed));
    replace(engine, fetched, workloads, &budgets, context, &mut result).await;
    result.attempts = Some(
        context.engine_cache().with_eviction_history(&engine.name, |history| history.attempts.to_status()),
    );
    clean_consumer_groups(engine, fetched, context, &mut result).await;
    result
}

/// Copies the group's conditions that also matter to someone who only looks at the engine.
fn group_warnings(fetched: &Fetched) -> Vec<Alert> {
    let object = fetched.group.as_ref().and_then(|group| group.object.as_ref());
    let conditions = object.and_then(|object| object.status.as_ref()).map(|status| &status.conditions);
    let warning = |reason| Some(Alert { reason, message: find_true(conditions?, reason)?.message.clone() });
    ENGINE_CONDITIONS.into_iter().filter_map(warning).collect()
}

fn of_namespace<K>(store: &Store<K>, engine: &Engine) -> Vec<Arc<K>>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    let namespace = &engine.name.namespace;
    store.state_filter(|object| object.meta().namespace.as_ref() == Some(namespace))
}

async fn protect(
    engine: &Engine,
    fetched: &Fetched,
    budgets: &[Arc<PodDisruptionBudget>],
    context: &Context,
    result: &mut RemediationResult,
) {
    let guards = protection::plan(engine, &fetched.pods, budgets, disruption_allowance(fetched));
    let mut results = vec![];
    for budget in &guards.budgets {
        results.push(api::put(&engine.name, budget, context).await);
    }
    for (name, uid) in &guards.budgets_gone {
        results.push(api::delete::<PodDisruptionBudget>(&engine.name, name, uid, context).await);
    }
    let failed = results.into_iter().filter_map(Result::err);
    result.problems.extend(failed.map(|message| Problem::transient("ApplyFailed", message)));
    result.alerts.extend(guards.alerts);
}

/// Returns the classes whose application's port is closed.
async fn isolate(
    engine: &Engine,
    fetched: &Fetched,
    context: &Context,
    result: &mut RemediationResult,
) -> Vec<String> {
    let mut plugin_policy = None;
    if !fetched.pods.is_empty() && engine.classes.iter().any(|class| class.isolates_by_default) {
        match context.plugin_policies.find(&context.client, &engine.name.namespace).await {
            Ok(found) => plugin_policy = found,
            Err(message) => {
                result.problems.push(Problem::transient("ApplyFailed", message));
                return Vec::new();
            }
        }
    }
    let policies = of_namespace(&context.stores.policies, engine);
    let plan = isolation::plan(engine, &fetched.pods, &policies, plugin_policy.as_deref());
    let mut results = vec![];
    for policy in &plan.policies {
        results.push(api::put(&engine.name, policy, context).await);
    }
    for (name, uid) in &plan.gone {
        results.push(api::delete::<NetworkPolicy>(&engine.name, name, uid, context).await);
    }
    let failed = results.into_iter().filter_map(Result::err);
    result.problems.extend(failed.map(|message| Problem::transient("ApplyFailed", message)));
    result.alerts.extend(plan.alerts);
    plan.classes
}

/// How many members the engine's group can spare. `None` if the log does not depend on the agents.
fn disruption_allowance(fetched: &Fetched) -> Option<DisruptionAllowance> {
    let object = fetched.group.as_ref()?.object.as_deref();
    if object.is_some_and(disruption::has_only_dedicated_voters) {
        return None;
    }
    let terminating =
        fetched.pods.iter().filter(|pod| pods::is_terminating(pod)).map(|pod| pod.name_any()).collect();
    Some(DisruptionAllowance::of(object, fetched.object.spec.kafka.is_some(), &terminating))
}

/// The group state needed for an eviction. `None` if the log does not depend on the agents.
fn group<'a>(
    engine: &Engine,
    fetched: &Fetched,
    all: &'a [Arc<Pod>],
    budgets: &[Arc<PodDisruptionBudget>],
) -> Option<evict::Group<'a>> {
    let object = fetched.group.as_ref()?.object.as_ref()?;
    let mut budget = protection::budget_of_group(engine, disruption_allowance(fetched)?, all);
    let existing = budgets.iter().find(|existing| {
        existing.metadata.name == budget.metadata.name
            && resources::belongs_to(existing.meta(), &engine.name.name)
    });
    // Pin the UID, so that a budget that was removed in favor of the user's own is not recreated.
    let budget = existing.map(|existing| {
        budget.metadata.uid = existing.uid();
        budget
    });
    Some(evict::Group { pods: all, budget, election_timeout: object.spec.election_timeout.into() })
}

/// Evicts the next pod that needs replacing, if an eviction is allowed.
async fn replace(
    engine: &Engine,
    fetched: &Fetched,
    workloads: &Workloads,
    budgets: &[Arc<PodDisruptionBudget>],
    context: &Context,
    result: &mut RemediationResult,
) {
    let mut decision = decide_eviction(engine, fetched, workloads, &fetched.pods, budgets, context);
    if let Some(next) = decision.next.take() {
        let uid = next.uid.clone();
        let evicted = evict(engine, fetched, workloads, &next, context).await;
        match evicted {
            Ok(Some(event)) => result.notes.push(event),
            Ok(None) => result.again = Some(STALE_CACHE_DELAY),
            Err(error) => {
                let affected = decision.outstanding.iter_mut().filter(|pending| pending.uid == uid);
                for pending in affected {
                    pending.hindrance = Some(error.clone());
                }
                context.engine_cache().with_eviction_history(&engine.name, |history| {
                    history.record_refusal(&uid, error.clone(), Instant::now())
                });
                result.again = Some(Duration::from_secs(10));
            }
        }
    }
    let lagging = (!fetched.view.lagging.is_empty()).then_some(lag::RECHECK_INTERVAL);
    result.again = [result.again, decision.again, lagging].into_iter().flatten().min();
    let find_pod = |uid: &str| fetched.pods.iter().find(|pod| pod.uid().as_deref() == Some(uid));
    for pending in
        decision.outstanding.iter().filter(|pending| pending.hindrance.is_some() && !pending.cause.bare)
    {
        let Some(pod) = find_pod(&pending.uid) else { continue };
        result.notes.push(Warning.about(pod.as_ref(), "EvictionCalledFor", describe_eviction(pending)));
    }
    for (uid, trouble) in &decision.poisoned {
        let Some(pod) = find_pod(uid) else { continue };
        result.notes.push(Warning.about(pod.as_ref(), &trouble.reason, &trouble.message));
    }
    result.poisoned = decision.poisoned;
    result.alerts.extend(evictions(&decision.outstanding));
    result.alerts.extend(without_sidecar(&fetched.pods, &decision.outstanding));
}

fn decide_eviction(
    engine: &Engine,
    fetched: &Fetched,
    workloads: &Workloads,
    all: &[Arc<Pod>],
    budgets: &[Arc<PodDisruptionBudget>],
    context: &Context,
) -> Decision {
    let now = Instant::now();
    context.engine_cache().with_eviction_history(&engine.name, |history| {
        history.observe(all, now);
        history.match_replacements(engine, all);
        let complete = protection::complete_classes(engine, all, budgets);
        let present = without_replaced(engine, all, &complete);
        for class in &complete {
            history.mark_complete(class, &present);
        }
        let status = fetched.object.status.as_ref();
        let recorded = status.map(|status| status.attempts.as_slice()).unwrap_or_default();
        history.attempts.resume(recorded, all.iter().filter_map(|pod| pod.uid()), now);
        history.slow_pods.observe(lag::slow_agents(engine, &fetched.view), all, now);
        let mut causes = lag::evictions(engine, &fetched.view, is_backend_up(fetched));
        causes.extend(divergence::evictions(engine, &fetched.view));
        causes.extend(eviction_requests(&fetched.view));
        let mut poisoned = history.attempts.poisoned(engine, &fetched.view, now);
        // A skipped command cannot crash the replacement pod.
        poisoned.retain(|uid, _| !skip::in_doubt_is_skipped(fetched, uid));
        causes.retain(|uid, _| !poisoned.contains_key(uid));
        let topic = status.and_then(|status| Some(status.topic.as_ref()?.id.as_str()));
        let log = topic.or(status.and_then(|status| Some(status.log.as_ref()?.incarnation.as_str())));
        causes.extend(on_replaced_log(&fetched.view, log));
        for pod in uninjected::replaceable(all, history) {
            let cause = Cause { why: "it has no sidecar".to_owned(), bare: true, doubt: None, lag: None };
            causes.insert(pod.uid().unwrap_or_default(), cause);
        }
        let resync = fetched.object.annotations().get(labels::RESYNC).and_then(|text| text.parse().ok());
        let rollouts = Rollouts { pods: &present, view: &fetched.view, workloads, resync: resync.as_ref() };
        Decision { poisoned, ..rollouts.decide(engine, causes, history, now) }
    })
}

/// Whether the backend is known to work. While it does not, lag says nothing about an agent.
fn is_backend_up(fetched: &Fetched) -> bool {
    let ordering = match &fetched.group {
        None => matches!(fetched.topics, Some(Ok(_))),
        Some(group) => {
            group.leader.is_some()
                && group_warnings(fetched).iter().all(|warning| warning.reason != "QuorumLost")
                // With `Published` durability, agents also wait for Kafka.
                && !matches!(fetched.topics, Some(Err(_)))
        }
    };
    ordering && fetched.deaf.is_none()
}

/// Evicts the pod if a fresh pod list from the API server confirms the decision. Returns `None` if it does
/// not.
async fn evict(
    engine: &Engine,
    fetched: &Fetched,
    workloads: &Workloads,
    next: &Eviction,
    context: &Context,
) -> Result<Option<PendingEvent>, String> {
    let all = context.evictor.pods(&engine.name).await.map_err(|error| error.to_string())?;
    let budgets = of_namespace(&context.stores.budgets, engine);
    if decide_eviction(engine, fetched, workloads, &all, &budgets, context).next.as_ref() != Some(next) {
        return Ok(None);
    }
    let Some(pod) = all.iter().find(|pod| pod.uid().as_deref() == Some(&next.uid)) else { return Ok(None) };
    uninjected::would_be_injected(pod, &fetched.object, &context.installed)?;
    if next.cause.bare {
        let injects = context.evictor.check_injection().await;
        injects.map_err(|error| format!("eviction is deferred until sidecar injection works: {error}"))?;
    }
    let group = group(engine, fetched, &all, &budgets);
    let is_inactive = inactive_agent(&fetched.view, pod).is_some();
    let transferred_to = match evict_pod(engine, group.as_ref(), pod, is_inactive, context).await {
        Ok(transferred_to) => transferred_to,
        Err(evictor::Error::Gone) => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    tracing::info!(engine = %engine.name, pod = next.pod, why = next.cause.why, "evicted pod");
    let existing: BTreeSet<String> = all.iter().filter_map(|pod| pod.uid()).collect();
    context.engine_cache().with_eviction_history(&engine.name, |history| {
        match next.cause.lag {
            Some(_) => history.record_lag_eviction(&next.uid, &next.owner, Instant::now()),
            None => history.record_eviction(&next.uid, &next.owner, Instant::now()),
        }
        if let Some(delivery) = &next.cause.doubt {
            history.attempts.record_eviction(delivery, &next.uid, &existing, Instant::now());
        }
        if next.cause.bare {
            history.record_uninjected_eviction(&next.owner, existing);
        } else if !is_inactive {
            let pod = next.pod.clone();
            let owner = next.owned_by.clone();
            let class = next.class.clone();
            history.await_replacement(&next.uid, AwaitedReplacement { pod, owner, class, there: existing });
        }
    });
    let first =
        transferred_to.map_or_else(String::new, |to| format!(" after a leadership transfer to member {to}"));
    let (reason, detail) = match next.cause.lag {
        Some(lag) => ("RestartedForLag", format!(". It was {:.1}s behind the log.", lag.as_secs_f64())),
        None => ("Evicted", String::new()),
    };
    let cause = &next.cause.why;
    let message =
        format!("Pod evicted by Decree{first}, so that its controller recreates it. Cause: {cause}{detail}");
    Ok(Some(Warning.about(pod.as_ref(), reason, message)))
}

fn describe_eviction(pending: &PendingEviction) -> String {
    let obstacle = pending.hindrance.as_deref().unwrap_or("in progress");
    format!("Eviction required ({}): {obstacle}", pending.cause.why)
}

fn evictions(outstanding: &[PendingEviction]) -> Option<Alert> {
    const MAX_LISTED: usize = 5;
    let required: Vec<&PendingEviction> = outstanding.iter().filter(|pending| !pending.cause.bare).collect();
    let listed = required
        .iter()
        .take(MAX_LISTED)
        .map(|pending| format!("{}: {}", pending.pod, describe_eviction(pending)));
    let more = required.len().saturating_sub(MAX_LISTED);
    let more = if more == 0 { String::new() } else { format!("; and {more} more") };
    (!required.is_empty()).then(|| Alert {
        reason: "EvictionCalledFor",
        message: format!("{}{more}", listed.collect::<Vec<_>>().join("; ")),
    })
}

fn without_sidecar(all: &[Arc<Pod>], outstanding: &[PendingEviction]) -> Option<Alert> {
    let names: Vec<String> = uninjected::without_sidecar(all).map(|pod| pod.name_any()).collect();
    let obstacles: BTreeSet<String> = outstanding
        .iter()
        .filter(|pending| pending.cause.bare)
        .filter_map(|pending| Some(format!("{}: {}", pending.pod, pending.hindrance.as_ref()?)))
        .collect();
    let obstacles: Vec<&str> = obstacles.iter().take(3).map(String::as_str).collect();
    let obstacles = match obstacles.as_slice() {
        [] => String::new(),
        listed => format!(" Not evicted yet: {}", listed.join("; ")),
    };
    (!names.is_empty()).then(|| Alert {
        reason: "BareAgents",
        message: format!(
            "These pods have the engine label but no sidecar, so they receive no commands and do not count \
             as ready: {}. Make sure the label is in the pod template, then delete them so that they are \
             recreated.{obstacles}",
            pods::format_names(names.iter().map(String::as_str))
        ),
    })
}

/// Deletes the consumer groups of pods that are gone: immediately if the operator saw the pod go, and
/// otherwise at the next periodic listing.
async fn clean_consumer_groups(
    engine: &Engine,
    fetched: &Fetched,
    context: &Context,
    result: &mut RemediationResult,
) {
    let log = fetched.object.status.as_ref().and_then(|status| status.topic.as_ref());
    let Some(log) = log else { return };
    let Some(cluster) = context.engine_cache().kafka_client(&engine.name) else { return };
    if !matches!(fetched.topics, Some(Ok(_))) {
        return;
    }
    let name = &engine.name;
    let (gone, list) = context.engine_cache().with_eviction_history(name, |history| {
        (history.deleted_pods(&fetched.pods), history.groups_due(Instant::now()))
    });
    let existing = list.then(|| fetched.pods.iter().map(|pod| pod.name_any()).collect());
    let deleted = groups_of_gone_pods(name, &log.name, &gone, existing, cluster.as_ref()).await;
    // Retry a failure on each reconcile until the next listing, which finds any leftovers.
    if deleted.is_ok() || list {
        context.engine_cache().with_eviction_history(name, |history| history.mark_cleaned(&gone));
    }
    match deleted {
        Ok(groups) if groups.is_empty() => {}
        Ok(groups) => {
            tracing::info!(engine = %name, ?groups, "deleted orphaned consumer groups")
        }
        Err(error) => result.notes.push(Warning.about(
            &fetched.object,
            "GroupsNotDeleted",
            format!("Failed to delete orphaned consumer groups, which are harmless: {error}"),
        )),
    }
}

/// Deletes the consumer groups of the `gone` pods. If `existing` holds the names of all current pods, also lists
/// the groups and deletes any other orphans.
async fn groups_of_gone_pods(
    name: &EngineName,
    log: &str,
    gone: &BTreeSet<String>,
    existing: Option<BTreeSet<String>>,
    cluster: &dyn Topics,
) -> Result<Vec<String>, topics::Error> {
    let mut groups: Vec<String> =
        gone.iter().map(|pod| labels::consumer_group(&name.namespace, &name.name, pod)).collect();
    if let Some(existing) = existing {
        let listed = cluster.groups(&consumer_groups::prefix(name)).await?;
        groups.extend(consumer_groups::orphaned(name, &listed, &existing));
    }
    // Keep only groups with offsets on this log, because an engine with the same name on another cluster has
    // its own. Kafka expires groups that never committed.
    let groups = cluster.committed(&groups, log).await?;
    if !groups.is_empty() {
        cluster.delete_groups(&groups).await?;
    }
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::kafka::topics::memory::MemoryTopics;

    #[tokio::test]
    async fn consumer_groups_of_a_same_named_engine_on_another_cluster_are_kept() {
        let cluster = MemoryTopics::default();
        let engine_groups =
            ["decree.shop.policy.ended", "decree.shop.policy.missed", "decree.shop.policy.runs"];
        for group in &engine_groups {
            cluster.commit(group, "log", false);
        }
        cluster.commit("decree.shop.policy.other", "log-of-another", false);
        let name = EngineName { namespace: "shop".into(), name: "policy".into() };
        let [gone, existing] = ["ended", "runs"].map(|pod| BTreeSet::from([pod.to_owned()]));
        let mut deleted = groups_of_gone_pods(&name, "log", &gone, Some(existing), &cluster).await.unwrap();
        deleted.dedup();
        assert_eq!(deleted, engine_groups[..2]);
        let left = ["decree.shop.policy.other", "decree.shop.policy.runs"];
        assert_eq!(cluster.groups("decree.").await.unwrap(), left);
    }
}
