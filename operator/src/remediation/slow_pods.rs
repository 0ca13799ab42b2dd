//! Ends the evictions for lag when they do not help. No I/O: the caller passes the time.
//!
//! A restart cures a hung application, and may move a slow pod to a better node. A pod that is simply too slow for the
//! load falls behind again after each rebuild. After [`MAX_EVICTIONS`], such a pod is left to catch up by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::kubernetes::pods;

/// The slow pods of one owner that are evicted.
const MAX_EVICTIONS: u32 = 2;
/// The count starts again once an owner has had no slow pod for this long.
const RESET_AFTER: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, Default)]
pub(crate) struct SlowPods {
    /// The UIDs of the pods that fall behind although their applications finish commands.
    slow: BTreeSet<String>,
    /// By owner UID.
    owners: BTreeMap<String, Evictions>,
}

#[derive(Clone, Copy, Debug)]
struct Evictions {
    count: u32,
    last_slow: Instant,
}

impl SlowPods {
    /// Sets the UIDs of the pods that are slow now.
    pub(crate) fn observe(&mut self, slow: BTreeSet<String>, all_pods: &[Arc<Pod>], now: Instant) {
        self.owners.retain(|_, evictions| now < evictions.last_slow + RESET_AFTER);
        for pod in all_pods.iter().filter(|pod| pod.uid().is_some_and(|uid| slow.contains(&uid))) {
            if let Some(evictions) = pods::owner(pod).and_then(|owner| self.owners.get_mut(&owner.uid)) {
                evictions.last_slow = now;
            }
        }
        self.slow = slow;
    }

    pub(super) fn record_eviction(&mut self, pod: &str, owner: &str, now: Instant) {
        if self.slow.contains(pod) {
            self.owners.entry(owner.to_owned()).or_insert(Evictions { count: 0, last_slow: now }).count += 1;
        }
    }

    /// Why the pod is not evicted for its lag, if it is spared.
    pub(super) fn reason_to_spare(&self, pod: &str, owner: &str) -> Option<String> {
        let is_futile = self.slow.contains(pod) && self.owners.get(owner)?.count >= MAX_EVICTIONS;
        is_futile.then(|| {
            format!(
                "{MAX_EVICTIONS} evictions did not help, so the pod stays, and is unready until it catches up. Give it \
                 more CPU or a faster node, or reduce the load"
            )
        })
    }
}
