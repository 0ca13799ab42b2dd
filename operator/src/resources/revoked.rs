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
pub struct CertifiedPods {
    /// Live pods.
    there: BTreeSet<String>,
    /// Deleted or finished pods, with the Unix time in seconds at which that was noticed.
    gone: BTreeMap<String, i64>,
}

impl CertifiedPods {
    /// Reads the Secret's annotation. The result is empty if it is missing or invalid.
    #[must_use]
    pub fn remembered(secret: Option<&Secret>) -> Self {
        let text = secret.and_then(|secret| secret.annotations().get(labels::CERTIFIED));
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Whether a recorded live pod is absent from `all`. Confirm that before recording it: the watch cache
    /// may be stale, and peers reject pods listed as deleted.
    #[must_use]
    pub fn misses(&self, all: &[Arc<Pod>]) -> bool {
        let there: BTreeSet<String> = all.iter().filter_map(|pod| pod.uid()).collect();
        !self.there.is_subset(&there)
    }

    /// The updated record, given that `all` are the current pods.
    #[must_use]
    pub fn after(self, all: &[Arc<Pod>], now: Timestamp) -> Self {
        let now = now.as_second();
        let living = all.iter().filter(|pod| pods::is_injected(pod) && !pods::is_terminal(pod));
        let there: BTreeSet<String> = living.filter_map(|pod| pod.uid()).collect();
        let since = |uid: String| (uid, now);
        let mut gone: BTreeMap<String, i64> = self.there.into_iter().map(since).chain(self.gone).collect();
        let limit = i64::try_from(RETENTION.as_secs()).unwrap_or(i64::MAX);
        // UIDs are never reused, so a pod that reappears was only missing from a stale list.
        gone.retain(|uid, since| !there.contains(uid) && now.saturating_sub(*since) < limit);
        let mut newest: Vec<(i64, String)> = gone.into_iter().map(|(uid, since)| (since, uid)).collect();
        newest.sort_unstable_by(|a, b| b.cmp(a));
        newest.truncate(MAX_DELETED_PODS);
        Self {
            there: there.into_iter().take(MAX_LIVE_PODS).collect(),
            gone: newest.into_iter().map(|(since, uid)| (uid, since)).collect(),
        }
    }

    /// The UIDs that peers must reject.
    #[must_use]
    pub fn gone(&self) -> Vec<String> {
        self.gone.keys().cloned().collect()
    }

    /// The annotation value, or `None` if the record is empty.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        let is_empty = self.there.is_empty() && self.gone.is_empty();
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

    fn pods_(names: &[&str]) -> Vec<Arc<Pod>> {
        names.iter().map(|name| Arc::new(example(name, true))).collect()
    }

    /// Round-trips through the annotation, as another operator replica would read it.
    fn read(pods: &CertifiedPods) -> CertifiedPods {
        let mut secret = Secret::default();
        secret.annotations_mut().extend(pods.text().map(|text| (labels::CERTIFIED.to_owned(), text)));
        CertifiedPods::remembered(Some(&secret))
    }

    #[test]
    fn who_went_while_nobody_looked_is_refused_as_long_as_its_certificate_may_be_valid() {
        let seen = CertifiedPods::default().after(&pods_(&["a", "b"]), at(0));
        assert!(seen.gone().is_empty());
        assert!(seen.misses(&pods_(&["b", "c"])) && !seen.misses(&pods_(&["a", "b", "c"])));
        let later = read(&seen).after(&pods_(&["b", "c"]), at(HOUR));
        assert_eq!(later.gone(), ["uid-a"]);
        assert_eq!(read(&later), later);
        let still = read(&later).after(&pods_(&["b", "c"]), at(HOUR * 26));
        assert_eq!(still.gone(), ["uid-a"]);
        let over = read(&still).after(&pods_(&["b", "c"]), at(HOUR * 27));
        assert!(over.gone().is_empty());
        assert_eq!(CertifiedPods::default().after(&[], at(0)).text(), None);
    }

    #[test]
    fn who_has_ended_is_gone_and_who_is_back_was_never_away() {
        let mut ended = example("a", false);
        ended.status.as_mut().unwrap().phase = Some("Failed".into());
        let seen = CertifiedPods::default().after(&pods_(&["a", "b"]), at(0));
        let ended = seen.clone().after(&[Arc::new(ended), Arc::new(example("b", true))], at(1));
        assert_eq!(ended.gone(), ["uid-a"]);
        assert!(ended.after(&pods_(&["a", "b"]), at(2)).gone().is_empty());
        let mut bare = example("c", true);
        bare.spec.as_mut().unwrap().init_containers = None;
        let bare = CertifiedPods::default().after(&[Arc::new(bare)], at(0));
        assert_eq!(bare, CertifiedPods::default(), "it never had a certificate");
    }

    #[test]
    fn of_very_many_the_last_are_remembered() {
        let mut seen = CertifiedPods::default();
        for second in 0..3 {
            let names: Vec<String> = (0..600).map(|n| format!("{second}-{n}")).collect();
            seen = seen.after(&pods_(&names.iter().map(String::as_str).collect::<Vec<_>>()), at(second));
        }
        let gone = seen.after(&[], at(3)).gone();
        assert_eq!(gone.len(), MAX_DELETED_PODS);
        assert!(gone.contains(&"uid-2-0".to_owned()) && !gone.contains(&"uid-0-0".to_owned()));
    }
}
