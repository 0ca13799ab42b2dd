//! In-memory eviction history of an engine. Losing it is safe: at worst, evictions happen sooner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::backoff::Backoff;
use super::poison::Attempts;
use super::slow_pods::SlowPods;
use crate::kubernetes::pods;
use crate::model::spec::Engine;

/// An accepted eviction is retried if the watch has not shown it within this time.
const WATCH_LAG_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between consumer group listings, which catch pods whose deletion was not observed.
const GROUP_LIST_INTERVAL: Duration = Duration::from_secs(600);

/// An evicted agent whose replacement has not appeared yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedReplacement {
    /// The evicted pod's name.
    pub pod: String,
    /// Kind and name of its controller.
    pub owner: String,
    /// Its agent class.
    pub class: String,
    /// UIDs of the pods that existed at the time of the eviction. None of them is the replacement.
    pub there: BTreeSet<String>,
}

/// The eviction history of one engine.
#[derive(Clone, Debug, Default)]
pub struct EvictionHistory {
    /// When each eviction was accepted, by pod UID.
    evicted: BTreeMap<String, Instant>,
    /// Eviction backoff, by owner UID.
    owners: BTreeMap<String, Backoff>,
    /// By owner UID, the pods that existed when one of its uninjected pods was last evicted. Stores UIDs
    /// because creation timestamps only have one-second resolution.
    uninjected: BTreeMap<String, BTreeSet<String>>,
    /// Agents awaiting a replacement, by the evicted pod's UID. Bounded by `maxUnavailable`.
    awaited: BTreeMap<String, AwaitedReplacement>,
    /// Backoff and reason of the last refused eviction, by pod UID.
    refused: BTreeMap<String, (Backoff, String)>,
    /// UIDs of pods that have been ready at some point.
    ready: BTreeSet<String>,
    /// Names of observed pods that have not been cleaned up yet.
    seen: BTreeSet<String>,
    groups_listed_at: Option<Instant>,
    /// Delivery attempts counted across successive pods.
    pub(crate) attempts: Attempts,
    /// Evictions for lag, counted across successive pods.
    pub(crate) slow_pods: SlowPods,
}

impl EvictionHistory {
    /// Records an accepted eviction. The owner's backoff grows only if the pod was never ready, which
    /// suggests that evictions are not helping.
    pub(crate) fn record_eviction(&mut self, pod: &str, owner: &str, now: Instant) {
        self.evicted.insert(pod.to_owned(), now);
        let previous = if self.ready.contains(pod) { None } else { self.owners.get(owner).copied() };
        self.owners.insert(owner.to_owned(), Backoff::after(previous, now));
        self.refused.remove(pod);
    }

    /// Records an accepted eviction for lag. The owner's backoff always grows, because a replacement that is
    /// too slow becomes ready before it falls behind.
    pub(crate) fn record_lag_eviction(&mut self, pod: &str, owner: &str, now: Instant) {
        self.ready.remove(pod);
        self.slow_pods.record_eviction(pod, owner, now);
        self.record_eviction(pod, owner, now);
    }

    /// Records the eviction of an uninjected pod of `owner`. `existing` holds the UIDs of the existing pods.
    pub(crate) fn record_uninjected_eviction(&mut self, owner: &str, existing: BTreeSet<String>) {
        self.uninjected.insert(owner.to_owned(), existing);
    }

    /// Counts an evicted agent as unavailable until its replacement appears, with no timeout.
    pub(crate) fn await_replacement(&mut self, pod: &str, awaited: AwaitedReplacement) {
        self.awaited.insert(pod.to_owned(), awaited);
    }

    /// Matches new pods to evicted ones. Any new agent of the class counts as a replacement, because a
    /// rollout changes the owner. Each new pod replaces only one evicted pod.
    pub(crate) fn match_replacements(&mut self, engine: &Engine, all_pods: &[Arc<Pod>]) {
        for pod in all_pods.iter().filter(|pod| pods::is_injected(pod) && !pods::is_terminal(pod)) {
            let Some(uid) = pod.uid() else { continue };
            let Some(class) = pods::class(pod, engine) else { continue };
            let is_replacement =
                |awaited: &AwaitedReplacement| awaited.class == class.name && !awaited.there.contains(&uid);
            let Some(evicted) = self.awaited.iter().find(|(_, awaited)| is_replacement(awaited)) else {
                continue;
            };
            let evicted = evicted.0.clone();
            self.awaited.remove(&evicted);
            for other in self.awaited.values_mut() {
                other.there.insert(uid.clone());
            }
        }
    }

    /// Stops waiting for replacements in a class that has all its desired pods, because it was scaled down.
    ///
    /// Kubernetes only counts the desired replicas of controllers that still have a pod, so pods of other
    /// controllers are still awaited. So is an evicted pod that is still in `all_pods`, since it may have been
    /// counted.
    pub(crate) fn mark_complete(&mut self, class: &str, all_pods: &[Arc<Pod>]) {
        let exists = |uid: &str| all_pods.iter().any(|pod| pod.metadata.uid.as_deref() == Some(uid));
        let owners = || all_pods.iter().filter_map(|pod| pods::owner(pod));
        let is_counted = |name: &str| owners().any(|owner| format!("{} {}", owner.kind, owner.name) == name);
        self.awaited
            .retain(|uid, awaited| awaited.class != class || exists(uid) || !is_counted(&awaited.owner));
    }

    /// Evicted agents of this class that are gone and have not been replaced.
    pub fn missing<'a>(
        &'a self,
        class: &'a str,
        all_pods: &'a [&Pod],
    ) -> impl Iterator<Item = &'a AwaitedReplacement> {
        let is_deleted =
            move |pod: &str| all_pods.iter().all(|other| other.metadata.uid.as_deref() != Some(pod));
        let missing = self
            .awaited
            .iter()
            .filter(move |(pod, replacement)| replacement.class == class && is_deleted(pod));
        missing.map(|(_, awaited)| awaited)
    }

    /// Records a refused eviction.
    pub(crate) fn record_refusal(&mut self, pod: &str, why: String, now: Instant) {
        let previous = self.refused.get(pod).map(|(backoff, _)| *backoff);
        self.refused.insert(pod.to_owned(), (Backoff::after(previous, now), why));
    }

    /// Whether the pod's eviction was accepted so recently that the watch may not show it yet.
    pub(crate) fn was_evicted(&self, pod: &str, now: Instant) -> bool {
        self.evicted.get(pod).is_some_and(|at| now.saturating_duration_since(*at) < WATCH_LAG_TIMEOUT)
    }

    /// The remaining eviction backoff for this owner's pods.
    pub(crate) fn remaining_backoff(&self, owner: &str, now: Instant) -> Option<Duration> {
        self.owners.get(owner)?.remaining(now)
    }

    /// The remaining backoff and the reason of this pod's last refused eviction.
    pub fn refusal(&self, pod: &str, now: Instant) -> Option<(Option<Duration>, &str)> {
        self.refused.get(pod).map(|(backoff, why)| (backoff.remaining(now), why.as_str()))
    }

    /// UIDs of the pods that existed when an uninjected pod of this owner was last evicted.
    pub(crate) fn pods_at_uninjected_eviction(&self, owner: &str) -> Option<&BTreeSet<String>> {
        self.uninjected.get(owner)
    }

    /// Whether consumer groups are due to be listed. Returning `true` restarts the interval.
    pub(crate) fn groups_due(&mut self, now: Instant) -> bool {
        let due = self
            .groups_listed_at
            .is_none_or(|last| now.saturating_duration_since(last) >= GROUP_LIST_INTERVAL);
        if due {
            self.groups_listed_at = Some(now);
        }
        due
    }

    /// Names of previously seen pods that no longer exist. Each is returned until passed to
    /// [`Self::mark_cleaned`].
    pub fn deleted_pods(&mut self, all_pods: &[Arc<Pod>]) -> BTreeSet<String> {
        let existing: BTreeSet<String> = all_pods.iter().map(|pod| pod.name_any()).collect();
        let deleted = self.seen.difference(&existing).cloned().collect();
        self.seen.extend(existing);
        deleted
    }

    /// Records that these deleted pods have been cleaned up.
    pub(crate) fn mark_cleaned(&mut self, deleted: &BTreeSet<String>) {
        self.seen.retain(|pod| !deleted.contains(pod));
    }

    /// Records the current pods, and drops the state of deleted pods and expired backoffs.
    pub fn observe(&mut self, all_pods: &[Arc<Pod>], now: Instant) {
        let existing: BTreeSet<String> = all_pods.iter().filter_map(|pod| pod.uid()).collect();
        self.evicted.retain(|pod, _| existing.contains(pod));
        self.refused.retain(|pod, _| existing.contains(pod));
        self.ready.retain(|pod| existing.contains(pod));
        self.ready.extend(all_pods.iter().filter(|pod| pods::is_ready(pod)).filter_map(|pod| pod.uid()));
        self.owners.retain(|_, backoff| !backoff.is_expired(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_accepted_eviction_is_remembered_until_the_watch_shows_it_or_it_times_out() {
        let mut history = EvictionHistory::default();
        let now = Instant::now();
        history.record_refusal("pod", "a budget".into(), now);
        assert_eq!(history.refusal("pod", now).unwrap().1, "a budget");
        history.record_eviction("pod", "owner", now);
        assert!(history.was_evicted("pod", now) && !history.was_evicted("pod", now + WATCH_LAG_TIMEOUT));
        assert!(history.refusal("pod", now).is_none() && history.remaining_backoff("owner", now).is_some());
        history.observe(&[], now);
        assert!(!history.was_evicted("pod", now) && history.remaining_backoff("owner", now).is_some());
    }

    #[test]
    fn the_backoff_grows_only_for_pods_that_were_never_ready() {
        let mut history = EvictionHistory::default();
        let now = Instant::now();
        let ten = Some(Duration::from_secs(10));
        history.observe(&[Arc::new(pods::example("a", true)), Arc::new(pods::example("b", true))], now);
        history.record_eviction("uid-a", "owner", now);
        history.record_eviction("uid-b", "owner", now);
        assert_eq!(history.remaining_backoff("owner", now), ten);
        history.observe(&[Arc::new(pods::example("c", false))], now);
        history.record_eviction("uid-c", "owner", now);
        assert_eq!(history.remaining_backoff("owner", now), ten.map(|ten| ten * 2));
    }

    #[test]
    fn a_deleted_pod_is_returned_until_it_is_cleaned_up() {
        let mut history = EvictionHistory::default();
        let pod = |name| Arc::new(pods::example(name, true));
        assert!(history.deleted_pods(&[pod("a"), pod("b")]).is_empty());
        let deleted = BTreeSet::from(["a".to_owned()]);
        assert_eq!(history.deleted_pods(&[pod("b"), pod("c")]), deleted);
        assert_eq!(history.deleted_pods(&[pod("b"), pod("c")]), deleted);
        history.mark_cleaned(&deleted);
        assert!(history.deleted_pods(&[pod("b"), pod("c")]).is_empty());
    }

    #[test]
    fn consumer_groups_are_listed_once_per_interval() {
        let mut history = EvictionHistory::default();
        let now = Instant::now();
        assert!(history.groups_due(now) && !history.groups_due(now));
        assert!(history.groups_due(now + GROUP_LIST_INTERVAL));
    }

    #[test]
    fn repeated_evictions_for_lag_back_off_although_the_pods_were_ready() {
        let mut history = EvictionHistory::default();
        let now = Instant::now();
        let delays = ["a", "b", "c"].map(|name| {
            history.observe(&[Arc::new(pods::example(name, true))], now);
            history.record_lag_eviction(&format!("uid-{name}"), "owner", now);
            history.remaining_backoff("owner", now).unwrap().as_secs()
        });
        assert_eq!(delays, [10, 20, 40]);
    }
}
