//! Decides which producer quotas to set and remove. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use decree_crds::labels;
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::kubernetes::pods;

/// What to do about one pod's quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// Record the pod in the status. Its quota is set once that is written.
    Record,
    /// Set the quota to this many bytes per second.
    Set(u64),
    /// Leave the quota as it is until the pod sends a heartbeat.
    Keep,
    Remove,
}

/// Targets by pod name.
pub(crate) type Targets = BTreeMap<String, Target>;

/// The changes that bring the brokers in line with the targets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// New quotas by client ID. `None` removes a quota.
    pub(crate) changes: BTreeMap<String, Option<u64>>,
    /// The pods to record if the changes are applied.
    pub(crate) pods_if_applied: Vec<String>,
    /// The pods to record if the brokers deny the changes.
    pub(crate) pods_if_denied: Vec<String>,
}

/// The client ID of an agent's log producer, which is also the name of its consumer group.
pub(crate) fn client_id(engine: &EngineName, pod: &str) -> String {
    labels::consumer_group(&engine.namespace, &engine.name, pod)
}

/// Chooses the target of each `recorded` pod and of each pod that needs a quota.
///
/// An agent gets a quota only if its heartbeats use another producer. Otherwise throttling would delay them.
/// `isolated` holds that flag from each agent's latest heartbeat, by pod UID.
pub(crate) fn targets(
    rate: Option<u64>,
    pods: &[Arc<Pod>],
    isolated: &BTreeMap<&str, bool>,
    recorded: &[String],
) -> Targets {
    let recorded: BTreeSet<&String> = recorded.iter().collect();
    let mut targets: Targets = recorded.iter().map(|pod| ((*pod).clone(), Target::Remove)).collect();
    let Some(rate) = rate else { return targets };
    for pod in pods.iter().filter(|pod| !pods::is_terminal(pod)) {
        let name = pod.name_any();
        let isolated = pod.metadata.uid.as_deref().and_then(|uid| isolated.get(uid));
        let target = match (isolated, recorded.contains(&name)) {
            (Some(true), true) => Target::Set(rate),
            (Some(true), false) => Target::Record,
            (None, true) => Target::Keep,
            (Some(false), _) | (None, false) => continue,
        };
        targets.insert(name, target);
    }
    targets
}

/// Compares the targets with the `actual` quotas, which are keyed by client ID.
pub(crate) fn plan(engine: &EngineName, targets: &Targets, actual: &BTreeMap<String, f64>) -> Plan {
    let mut plan = Plan::default();
    for (pod, &target) in targets {
        let client_id = client_id(engine, pod);
        let current = actual.get(&client_id).copied();
        match target {
            Target::Set(rate) if current != Some(rate as f64) => {
                plan.changes.insert(client_id, Some(rate));
            }
            // Remove the quota even if it is not listed: the broker may not have learned of it yet.
            Target::Remove => {
                plan.changes.insert(client_id, None);
            }
            Target::Set(_) | Target::Record | Target::Keep => {}
        }
        if target != Target::Remove {
            plan.pods_if_applied.push(pod.clone());
        }
        // Without this, the list would grow with every replaced pod while an ACL is missing.
        if target != Target::Remove || current.is_some() {
            plan.pods_if_denied.push(pod.clone());
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::Target::{Keep, Record, Remove, Set};
    use super::*;

    const RATE: u64 = 4096;

    /// The target of pod `a`. `isolated` is `None` if the pod has sent no heartbeat.
    fn target(rate: Option<u64>, pod: Option<Pod>, isolated: Option<bool>, recorded: bool) -> Option<Target> {
        let isolated = isolated.map(|isolated| ("uid-a", isolated)).into_iter().collect();
        let pods: Vec<_> = pod.into_iter().map(Arc::new).collect();
        let recorded = if recorded { vec!["a".to_owned()] } else { vec![] };
        targets(rate, &pods, &isolated, &recorded).remove("a")
    }

    fn running() -> Option<Pod> {
        Some(pods::example("a", true))
    }

    fn planned(targets: &[(&str, Target)], actual: &[(&str, f64)]) -> Plan {
        let engine = EngineName { namespace: "shop".into(), name: "a".into() };
        let targets = targets.iter().map(|&(pod, target)| (pod.to_owned(), target)).collect();
        plan(&engine, &targets, &actual.iter().map(|&(id, rate)| (id.to_owned(), rate)).collect())
    }

    #[test]
    fn a_pod_is_recorded_before_its_quota_is_set() {
        assert_eq!(target(Some(RATE), running(), Some(true), false), Some(Record));
        assert_eq!(target(Some(RATE), running(), Some(true), true), Some(Set(RATE)));
        let plan = planned(&[("p", Record)], &[]);
        assert!(plan.changes.is_empty());
        assert_eq!(plan.pods_if_applied, ["p"]);
    }

    #[test]
    fn an_agent_whose_heartbeats_share_its_producer_has_no_quota() {
        assert_eq!(target(Some(RATE), running(), Some(false), false), None);
        assert_eq!(target(Some(RATE), running(), Some(false), true), Some(Remove));
    }

    #[test]
    fn a_pod_without_a_heartbeat_neither_gains_nor_loses_a_quota() {
        assert_eq!(target(Some(RATE), running(), None, false), None);
        assert_eq!(target(Some(RATE), running(), None, true), Some(Keep));
        let plan = planned(&[("p", Keep)], &[("decree.shop.a.p", 1.0)]);
        assert!(plan.changes.is_empty());
        assert_eq!(plan.pods_if_applied, ["p"]);
    }

    #[test]
    fn a_quota_is_removed_with_its_pod_or_the_setting() {
        let mut finished = pods::example("a", false);
        finished.status.as_mut().unwrap().phase = Some("Succeeded".into());
        assert_eq!(target(Some(RATE), None, Some(true), true), Some(Remove));
        assert_eq!(target(Some(RATE), Some(finished), None, true), Some(Remove));
        assert_eq!(target(None, running(), None, true), Some(Remove));
        assert_eq!(target(None, running(), Some(true), false), None);
    }

    #[test]
    fn only_quotas_that_differ_are_set() {
        let targets = [("changed", Set(RATE)), ("equal", Set(RATE)), ("new.pod", Set(RATE))];
        let plan = planned(&targets, &[("decree.shop.a.changed", 1.0), ("decree.shop.a.equal", RATE as f64)]);
        let expected = ["decree.shop.a.changed", "decree.shop.a.new.pod"].map(|id| (id.into(), Some(RATE)));
        assert_eq!(plan.changes, BTreeMap::from(expected));
    }

    #[test]
    fn other_client_ids_are_not_touched() {
        let others = ["decree.shop.a.p_heartbeats", "decree.shop.a.p.q", "decree.shop.a-2.p", "p"];
        let plan = planned(&[("p", Remove)], &others.map(|id| (id, 1.0)));
        assert_eq!(plan.changes, BTreeMap::from([("decree.shop.a.p".to_owned(), None)]));
    }

    #[test]
    fn a_denied_removal_stays_recorded_only_if_the_quota_exists() {
        let plan = planned(&[("absent", Remove), ("present", Remove)], &[("decree.shop.a.present", 1.0)]);
        assert!(plan.pods_if_applied.is_empty());
        assert_eq!(plan.pods_if_denied, ["present"]);
    }
}
