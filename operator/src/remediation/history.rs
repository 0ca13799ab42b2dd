//! In-memory eviction history of an engine. Losing it is safe: at worst, evictions happen sooner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::backoff::Backoff;
use super::poison::Attempts;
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
    bare: BTreeMap<String, BTreeSet<String>>,
    /// Agents awaiting a replacement, by the evicted pod's UID. Bounded by `maxUnavailable`.
    awaited: BTreeMap<String, AwaitedReplacement>,
    /// Backoff and reason of the last refused eviction, by pod UID.
    refused: BTreeMap<String, (Backoff, String)>,
    /// UIDs of pods that have been ready at some point.
    ready: BTreeSet<String>,
    /// Names of observed pods that have not been cleaned up yet.
    seen: BTreeSet<String>,
    groups: Option<Instant>,
    /// Delivery attempts counted across successive pods.
    pub(crate) attempts: Attempts,
}

impl EvictionHistory {
    /// Records an accepted eviction. The owner's backoff grows only if the pod was never ready, which
    /// suggests that evictions are not helping.
    pub fn evicted(&mut self, pod: &str, owner: &str, now: Instant) {
        self.evicted.insert(pod.to_owned(), now);
        let before = self.owners.get(owner).copied().filter(|_| !self.ready.contains(pod));
        self.owners.insert(owner.to_owned(), Backoff::after(before, now));
        self.refused.remove(pod);
    }

    /// Records an accepted eviction for lag. The owner's backoff always grows, because a replacement that is
    /// too slow becomes ready before it falls behind.
    pub(crate) fn evicted_for_lag(&mut self, pod: &str, owner: &str, now: Instant) {
        self.ready.remove(pod);
        self.evicted(pod, owner, now);
    }

    /// Records the eviction of an uninjected pod of `owner`. `there` holds the UIDs of the existing pods.
    pub fn tried(&mut self, owner: &str, there: BTreeSet<String>) {
        self.bare.insert(owner.to_owned(), there);
    }

    /// Counts an evicted agent as unavailable until its replacement appears, with no timeout.
    pub fn awaits(&mut self, pod: &str, awaited: AwaitedReplacement) {
        self.awaited.insert(pod.to_owned(), awaited);
    }

    /// Matches new pods to evicted ones. Any new agent of the class counts as a replacement, because a
    /// rollout changes the owner. Each new pod replaces only one evicted pod.
    pub fn settle(&mut self, engine: &Engine, all: &[Arc<Pod>]) {
        for pod in all.iter().filter(|pod| pods::is_injected(pod) && !pods::is_terminal(pod)) {
            let (Some(uid), Some(class)) = (pod.uid(), pods::class(pod, engine)) else { continue };
            let after =
                |awaited: &AwaitedReplacement| awaited.class == class.name && !awaited.there.contains(&uid);
            let Some(of) = self.awaited.iter().find(|(_, awaited)| after(awaited)) else { continue };
            let of = of.0.clone();
            self.awaited.remove(&of);
            for other in self.awaited.values_mut() {
                other.there.insert(uid.clone());
            }
        }
    }

    /// Stops waiting for replacements in a class that has all its desired pods, because it was scaled down.
    ///
    /// Kubernetes only counts the desired replicas of controllers that still have a pod, so pods of other
    /// controllers are still awaited. So is an evicted pod that is still in `all`, since it may have been
    /// counted.
    pub fn complete(&mut self, class: &str, all: &[Arc<Pod>]) {
        let is_there = |uid: &str| all.iter().any(|pod| pod.metadata.uid.as_deref() == Some(uid));
        let owners = || all.iter().filter_map(|pod| pods::owner(pod));
        let is_counted = |name: &str| owners().any(|owner| format!("{} {}", owner.kind, owner.name) == name);
        self.awaited
            .retain(|uid, awaited| awaited.class != class || is_there(uid) || !is_counted(&awaited.owner));
    }

    /// Evicted agents of this class that are gone and have not been replaced.
    pub fn missing<'a>(
        &'a self,
        class: &'a str,
        all: &'a [&Pod],
    ) -> impl Iterator<Item = &'a AwaitedReplacement> {
        let gone = move |pod: &str| all.iter().all(|other| other.metadata.uid.as_deref() != Some(pod));
        let missing = self.awaited.iter().filter(move |(pod, of)| of.class == class && gone(pod));
        missing.map(|(_, awaited)| awaited)
    }

    /// Records a refused eviction.
    pub fn refused(&mut self, pod: &str, why: String, now: Instant) {
        let before = self.refused.get(pod).map(|(backoff, _)| *backoff);
        self.refused.insert(pod.to_owned(), (Backoff::after(before, now), why));
    }

    /// Whether the pod's eviction was accepted so recently that the watch may not show it yet.
    #[must_use]
    pub fn was_evicted(&self, pod: &str, now: Instant) -> bool {
        self.evicted.get(pod).is_some_and(|at| now.saturating_duration_since(*at) < WATCH_LAG_TIMEOUT)
    }

    /// The remaining eviction backoff for this owner's pods.
    #[must_use]
    pub fn left(&self, owner: &str, now: Instant) -> Option<Duration> {
        self.owners.get(owner)?.left(now)
    }

    /// The remaining backoff and the reason of this pod's last refused eviction.
    #[must_use]
    pub fn refusal(&self, pod: &str, now: Instant) -> Option<(Option<Duration>, &str)> {
        self.refused.get(pod).map(|(backoff, why)| (backoff.left(now), why.as_str()))
    }

    /// UIDs of the pods that existed when an uninjected pod of this owner was last evicted.
    #[must_use]
    pub fn bare_evicted(&self, owner: &str) -> Option<&BTreeSet<String>> {
        self.bare.get(owner)
    }

    /// Whether consumer groups are due to be listed. Returning `true` restarts the interval.
    pub fn groups_due(&mut self, now: Instant) -> bool {
        let due = self.groups.is_none_or(|last| now.saturating_duration_since(last) >= GROUP_LIST_INTERVAL);
        if due {
            self.groups = Some(now);
        }
        due
    }

    /// Names of previously seen pods that no longer exist. Each is returned until passed to
    /// [`Self::cleaned`].
    pub fn gone(&mut self, all: &[Arc<Pod>]) -> BTreeSet<String> {
        let there: BTreeSet<String> = all.iter().map(|pod| pod.name_any()).collect();
        let gone = self.seen.difference(&there).cloned().collect();
        self.seen.extend(there);
        gone
    }

    /// Records that these deleted pods have been cleaned up.
    pub fn cleaned(&mut self, gone: &BTreeSet<String>) {
        self.seen.retain(|pod| !gone.contains(pod));
    }

    /// Records the current pods, and drops the state of deleted pods and expired backoffs.
    pub fn look(&mut self, all: &[Arc<Pod>], now: Instant) {
        let there: BTreeSet<String> = all.iter().filter_map(|pod| pod.uid()).collect();
        self.evicted.retain(|pod, _| there.contains(pod));
        self.refused.retain(|pod, _| there.contains(pod));
        self.ready.retain(|pod| there.contains(pod));
        self.ready.extend(all.iter().filter(|pod| pods::is_ready(pod)).filter_map(|pod| pod.uid()));
        self.owners.retain(|_, backoff| !backoff.is_over(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_granted_shows_soon_or_is_asked_for_anew() {
        let (mut memory, now) = (EvictionHistory::default(), Instant::now());
        memory.refused("pod", "a budget".into(), now);
        assert_eq!(memory.refusal("pod", now).unwrap().1, "a budget");
        memory.evicted("pod", "owner", now);
        assert!(memory.was_evicted("pod", now) && !memory.was_evicted("pod", now + WATCH_LAG_TIMEOUT));
        assert!(memory.refusal("pod", now).is_none() && memory.left("owner", now).is_some());
        memory.look(&[], now);
        assert!(!memory.was_evicted("pod", now) && memory.left("owner", now).is_some());
    }

    #[test]
    fn only_what_never_got_ready_waits_longer_and_longer() {
        let (mut memory, now) = (EvictionHistory::default(), Instant::now());
        let ten = Some(Duration::from_secs(10));
        memory.look(&[Arc::new(pods::example("a", true)), Arc::new(pods::example("b", true))], now);
        memory.evicted("uid-a", "owner", now);
        memory.evicted("uid-b", "owner", now);
        assert_eq!(memory.left("owner", now), ten);
        memory.look(&[Arc::new(pods::example("c", false))], now);
        memory.evicted("uid-c", "owner", now);
        assert_eq!(memory.left("owner", now), ten.map(|ten| ten * 2));
    }

    #[test]
    fn a_pod_that_is_gone_is_told_until_it_is_cleaned_up_after() {
        let mut memory = EvictionHistory::default();
        let pod = |name| Arc::new(pods::example(name, true));
        assert!(memory.gone(&[pod("a"), pod("b")]).is_empty());
        let gone = BTreeSet::from(["a".to_owned()]);
        assert_eq!(memory.gone(&[pod("b"), pod("c")]), gone);
        assert_eq!(memory.gone(&[pod("b"), pod("c")]), gone);
        memory.cleaned(&gone);
        assert!(memory.gone(&[pod("b"), pod("c")]).is_empty());
    }

    #[test]
    fn groups_are_looked_at_now_and_then() {
        let (mut memory, now) = (EvictionHistory::default(), Instant::now());
        assert!(memory.groups_due(now) && !memory.groups_due(now));
        assert!(memory.groups_due(now + GROUP_LIST_INTERVAL));
    }

    #[test]
    fn repeated_evictions_for_lag_back_off_although_the_pods_were_ready() {
        let (mut memory, now) = (EvictionHistory::default(), Instant::now());
        let waits = ["a", "b", "c"].map(|name| {
            memory.look(&[Arc::new(pods::example(name, true))], now);
            memory.evicted_for_lag(&format!("uid-{name}"), "owner", now);
            memory.left("owner", now).unwrap().as_secs()
        });
        assert_eq!(waits, [10, 20, 40]);
    }
}
