//! Tracks deleted pods whose certificates may still be valid, so that peers can reject them. No I/O.
//!
//! A deleted pod cannot be queried, so an annotation on the configuration Secret records which pods existed
//! and when others disappeared. The next reconcile finds deletions by comparison, even after an operator
//! outage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use decree_crds::labels;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use crate::kubernetes::pods;
use crate::pki::profile::PEER_CERT_LIFETIME;

/// How long a deleted pod is remembered: the certificate lifetime plus an allowance for clock skew.
const RETENTION: Duration = PEER_CERT_LIFETIME.saturating_add(Duration::from_secs(2 * 60 * 60));
/// Maximum deleted pods to remember, newest first, because a Secret's size is limited. This is exceeded only
/// if pods are very short-lived.
const MAX_DELETED_PODS: usize = 1000;
/// Maximum live pods to remember, because the size of annotations is limited too.
const MAX_LIVE_PODS: usize = 3000;

/// An engine's live and recently deleted pods, by UID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertifiedPods {
    /// Live pods.
    #[serde(rename = "there")]
    live: BTreeSet<String>,
    /// Deleted or finished pods, with the Unix time in seconds at which that was noticed.
    #[serde(rename = "gone")]
    deleted: BTreeMap<String, i64>,
}

impl CertifiedPods {
    /// Reads the Secret's annotation. The result is empty if it is missing or invalid.
    pub(crate) fn from_secret(secret: Option<&Secret>) -> Self {
        let text = secret.and_then(|secret| secret.annotations().get(labels::CERTIFIED));
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Whether a recorded live pod is absent from `all_pods`. Confirm that before recording it: the watch cache
    /// may be stale, and peers reject pods listed as deleted.
    pub(crate) fn has_missing(&self, all_pods: &[Arc<Pod>]) -> bool {
        let live: BTreeSet<String> = all_pods.iter().filter_map(|pod| pod.uid()).collect();
        !self.live.is_subset(&live)
    }

    /// The updated record, given that `all_pods` are the current pods.
    #[must_use]
    pub(crate) fn updated(self, all_pods: &[Arc<Pod>], now: Timestamp) -> Self {
        let now = now.as_second();
        let certified =
            all_pods.iter().filter(|pod| pods::member_engine(pod).is_some() && !pods::is_terminal(pod));
        let live: BTreeSet<String> = certified.filter_map(|pod| pod.uid()).collect();
        let since = |uid: String| (uid, now);
        let mut deleted: BTreeMap<String, i64> =
            self.live.into_iter().map(since).chain(self.deleted).collect();
        let limit = i64::try_from(RETENTION.as_secs()).unwrap_or(i64::MAX);
        // UIDs are never reused, so a pod that reappears was only missing from a stale list.
        deleted.retain(|uid, since| !live.contains(uid) && now.saturating_sub(*since) < limit);
        let mut newest: Vec<(i64, String)> = deleted.into_iter().map(|(uid, since)| (since, uid)).collect();
        newest.sort_unstable_by(|a, b| b.cmp(a));
        newest.truncate(MAX_DELETED_PODS);
        Self {
            live: live.into_iter().take(MAX_LIVE_PODS).collect(),
            deleted: newest.into_iter().map(|(since, uid)| (uid, since)).collect(),
        }
    }

    /// The UIDs that peers must reject.
    pub(crate) fn revoked(&self) -> Vec<String> {
        self.deleted.keys().cloned().collect()
    }

    /// The annotation value, or `None` if the record is empty.
    pub(crate) fn text(&self) -> Option<String> {
        let is_empty = self.live.is_empty() && self.deleted.is_empty();
        (!is_empty).then(|| serde_json::to_string(self).expect("the pod record always serializes to JSON"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::pods::example;

    const HOUR: i64 = 3600;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn pods_named(names: &[&str]) -> Vec<Arc<Pod>> {
        names.iter().map(|name| Arc::new(example(name, true))).collect()
    }

    /// Round-trips through the annotation, as another operator replica would read it.
    fn read(pods: &CertifiedPods) -> CertifiedPods {
        let mut secret = Secret::default();
        secret.annotations_mut().extend(pods.text().map(|text| (labels::CERTIFIED.to_owned(), text)));
        CertifiedPods::from_secret(Some(&secret))
    }

    #[test]
    fn a_deleted_pod_is_revoked_while_its_certificate_may_be_valid() {
        let record = CertifiedPods::default().updated(&pods_named(&["a", "b"]), at(0));
        assert!(record.revoked().is_empty());
        assert!(
            record.has_missing(&pods_named(&["b", "c"]))
                && !record.has_missing(&pods_named(&["a", "b", "c"]))
        );
        let later = read(&record).updated(&pods_named(&["b", "c"]), at(HOUR));
        assert_eq!(later.revoked(), ["uid-a"]);
        assert_eq!(read(&later), later);
        let still = read(&later).updated(&pods_named(&["b", "c"]), at(HOUR * 26));
        assert_eq!(still.revoked(), ["uid-a"]);
        let expired = read(&still).updated(&pods_named(&["b", "c"]), at(HOUR * 27));
        assert!(expired.revoked().is_empty());
        assert_eq!(CertifiedPods::default().updated(&[], at(0)).text(), None);
    }

    #[test]
    fn a_finished_pod_is_revoked_and_one_that_reappears_is_not() {
        let mut finished = example("a", false);
        finished.status.as_mut().unwrap().phase = Some("Failed".into());
        let record = CertifiedPods::default().updated(&pods_named(&["a", "b"]), at(0));
        let finished = record.clone().updated(&[Arc::new(finished), Arc::new(example("b", true))], at(1));
        assert_eq!(finished.revoked(), ["uid-a"]);
        assert!(finished.updated(&pods_named(&["a", "b"]), at(2)).revoked().is_empty());
        let mut uninjected = example("c", true);
        uninjected.spec.as_mut().unwrap().init_containers = None;
        let uninjected = CertifiedPods::default().updated(&[Arc::new(uninjected)], at(0));
        assert_eq!(uninjected, CertifiedPods::default(), "it never had a certificate");
    }

    #[test]
    fn only_the_most_recently_deleted_pods_are_kept() {
        let mut record = CertifiedPods::default();
        for second in 0..3 {
            let names: Vec<String> = (0..600).map(|n| format!("{second}-{n}")).collect();
            record = record
                .updated(&pods_named(&names.iter().map(String::as_str).collect::<Vec<_>>()), at(second));
        }
        let deleted = record.updated(&[], at(3)).revoked();
        assert_eq!(deleted.len(), MAX_DELETED_PODS);
        assert!(deleted.contains(&"uid-2-0".to_owned()) && !deleted.contains(&"uid-0-0".to_owned()));
    }
}
