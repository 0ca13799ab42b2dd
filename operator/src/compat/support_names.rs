//! Released names of functions and methods in admission, remediation, PKI and Raft membership.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use axum_server::tls_rustls::RustlsConfig;
use decree_crds::engine::sidecar::Sidecar as Spec;
use decree_crds::engine::status::AttemptsStatus;
use decree_wire::group::{Genesis, MemberId};
use decree_wire::heartbeat::{Digest, Heartbeat};
use decree_wire::member::Member;
use decree_wire::position::{Incarnation, Position};
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::jiff::Timestamp;
use tokio_util::sync::CancellationToken;

use crate::admission::inject::pinned::Pinned;
use crate::admission::inject::sidecar::Sidecar;
use crate::backend::raft::facts::{self, Facts};
use crate::backend::raft::view::View;
use crate::kubernetes::events::{Events, PendingEvent};
use crate::kubernetes::evictor::{self, Evictor};
use crate::kubernetes::lease::Leadership;
use crate::model::spec::Engine;
use crate::pki::ca::{self, Material};
use crate::pki::ca_store::{self, CaStore};
use crate::pki::profile::Profile;
use crate::pki::rotation::Plan;
use crate::pki::webhook::WebhookCertManager;
use crate::remediation::backoff::Backoff;
use crate::remediation::detector::digests::{Agreement, History};
use crate::remediation::detector::suspect::Detector;
use crate::remediation::history::{AwaitedReplacement, EvictionHistory};
use crate::remediation::poison::{Attempts, InDoubtDelivery};
use crate::resources::revoked::CertifiedPods;

pub(crate) mod in_admission_inject_container {
    pub use crate::admission::inject::container::sidecar_index as place;
}

pub(crate) mod in_admission_inject_liveness {
    pub use crate::admission::inject::liveness::liveness_mode as guard;
}

pub(crate) mod in_admission_inject_persistence {
    pub use crate::admission::inject::persistence::surviving_volumes as outliving;
}

pub(crate) mod in_admission_inject_ports {
    pub use crate::admission::inject::ports::redirected as moved;
}

pub(crate) mod in_admission_inject_sidecar {
    pub use crate::admission::inject::sidecar::reserve_disk as with_disk;
}

pub(crate) mod in_admission_webhook {
    pub use crate::admission::webhook::admission_routes as reviews;
}

pub(crate) mod in_backend_raft_durability {
    pub use crate::backend::raft::durability::{
        is_exactly_once as once, log_outlives_pods as outlives, resolve as wanted,
    };
}

pub(crate) mod in_backend_raft_genesis {
    pub use crate::backend::raft::genesis::{from_status as read, to_status as written};
}

pub(crate) mod in_backend_raft_pod {
    pub use crate::backend::raft::pod::has_started as has_begun;
}

pub(crate) mod in_kubernetes_pods {
    pub use crate::kubernetes::pods::format_names as named;
}

pub(crate) mod in_pki_rotation {
    pub use crate::pki::rotation::announced_at as announced;
}

pub(crate) mod in_remediation_evict {
    pub use crate::remediation::evict::without_replaced as present;
}

pub(crate) mod in_remediation_protection {
    pub use crate::remediation::protection::{complete_classes as complete, plan as guards};
}

impl Pinned {
    #[doc(hidden)]
    #[must_use]
    pub fn differs(&self, other: &Self) -> Vec<&'static str> {
        self.differing_fields(other)
    }
}

impl Sidecar {
    #[doc(hidden)]
    #[must_use]
    pub fn overlaid(&self, spec: &Spec) -> Self {
        self.with_overrides(spec)
    }
}

impl Facts {
    #[doc(hidden)]
    pub fn histories(&self) -> impl Iterator<Item = &Genesis> {
        self.reported_geneses()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn known(&self) -> Position {
        self.last_known_position()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn returns(&self, id: MemberId, pod: &str) -> bool {
        self.will_return(id, pod)
    }

    #[doc(hidden)]
    pub fn answers<'a>(&'a self, genesis: &'a Genesis) -> impl Iterator<Item = (&'a facts::Pod, &'a Member)> {
        self.responses(genesis)
    }
}

impl View<'_> {
    #[doc(hidden)]
    #[must_use]
    pub fn is_seen(&self, id: MemberId) -> bool {
        self.is_reachable(id)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_fit(&self, id: MemberId) -> bool {
        self.is_promotable(id)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn serves(&self, id: MemberId) -> bool {
        self.counts_toward_quorum(id)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn may_become(&self, after: &BTreeSet<MemberId>) -> bool {
        self.can_change_to(after)
    }
}

impl Events {
    #[doc(hidden)]
    pub async fn tell(&self, events: Vec<PendingEvent>) {
        self.publish(events).await;
    }
}

impl Evictor {
    #[doc(hidden)]
    pub async fn mark_bare(&self, namespace: &str, pod: &str, uid: &str) -> Result<(), evictor::Error> {
        self.mark_uninjected(namespace, pod, uid).await
    }

    #[doc(hidden)]
    pub async fn hurry(
        &self,
        namespace: &str,
        pod: &str,
        uid: &str,
        now: Timestamp,
    ) -> Result<(), evictor::Error> {
        self.refresh_volumes(namespace, pod, uid, now).await
    }

    #[doc(hidden)]
    pub async fn injects(&self) -> Result<(), String> {
        self.check_injection().await
    }
}

impl Leadership {
    #[doc(hidden)]
    #[must_use]
    pub fn now(&self) -> bool {
        self.is_leader()
    }

    #[doc(hidden)]
    pub async fn begun(&self) {
        self.acquired().await;
    }
}

impl Material {
    #[doc(hidden)]
    #[must_use]
    pub fn trusted(&self) -> String {
        self.ca_bundle()
    }
}

impl CaStore {
    #[doc(hidden)]
    pub async fn stored(&self) -> Result<Secret, ca_store::Error> {
        self.fetch().await
    }

    #[doc(hidden)]
    pub async fn provided(
        &self,
        stored: Secret,
        in_use: Option<&Material>,
        trusted: Option<Duration>,
    ) -> Result<Option<Material>, ca_store::Error> {
        self.reconcile(stored, in_use, trusted).await
    }
}

impl Plan {
    #[doc(hidden)]
    pub fn carried_out(
        &self,
        old: Option<&Material>,
        profile: &Profile,
        now: SystemTime,
    ) -> Result<Material, ca::Error> {
        self.apply(old, profile, now)
    }
}

impl WebhookCertManager {
    #[doc(hidden)]
    pub async fn begin(&self, stop: &CancellationToken) -> Option<RustlsConfig> {
        self.initialize(stop).await
    }
}

impl Backoff {
    #[doc(hidden)]
    #[must_use]
    pub fn left(&self, now: Instant) -> Option<Duration> {
        self.remaining(now)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_over(&self, now: Instant) -> bool {
        self.is_expired(now)
    }
}

impl History {
    #[doc(hidden)]
    pub fn note(&mut self, incarnation: Option<&Incarnation>, digest: Option<&Digest>) {
        self.record(incarnation, digest);
    }
}

impl Agreement {
    #[doc(hidden)]
    #[must_use]
    pub fn tells_more_than(&self, other: &Self) -> bool {
        self.takes_precedence_over(other)
    }
}

impl Detector {
    #[doc(hidden)]
    pub fn hear(&mut self, heartbeat: Heartbeat, now: Instant) {
        self.record_heartbeat(heartbeat, now);
    }
}

impl EvictionHistory {
    #[doc(hidden)]
    pub fn evicted(&mut self, pod: &str, owner: &str, now: Instant) {
        self.record_eviction(pod, owner, now);
    }

    #[doc(hidden)]
    pub fn tried(&mut self, owner: &str, existing: BTreeSet<String>) {
        self.record_uninjected_eviction(owner, existing);
    }

    #[doc(hidden)]
    pub fn awaits(&mut self, pod: &str, awaited: AwaitedReplacement) {
        self.await_replacement(pod, awaited);
    }

    #[doc(hidden)]
    pub fn settle(&mut self, engine: &Engine, all_pods: &[Arc<Pod>]) {
        self.match_replacements(engine, all_pods);
    }

    #[doc(hidden)]
    pub fn complete(&mut self, class: &str, all_pods: &[Arc<Pod>]) {
        self.mark_complete(class, all_pods);
    }

    #[doc(hidden)]
    pub fn refused(&mut self, pod: &str, why: String, now: Instant) {
        self.record_refusal(pod, why, now);
    }

    #[doc(hidden)]
    #[must_use]
    pub fn left(&self, owner: &str, now: Instant) -> Option<Duration> {
        self.remaining_backoff(owner, now)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn bare_evicted(&self, owner: &str) -> Option<&BTreeSet<String>> {
        self.pods_at_uninjected_eviction(owner)
    }

    #[doc(hidden)]
    pub fn gone(&mut self, all_pods: &[Arc<Pod>]) -> BTreeSet<String> {
        self.deleted_pods(all_pods)
    }

    #[doc(hidden)]
    pub fn cleaned(&mut self, deleted: &BTreeSet<String>) {
        self.mark_cleaned(deleted);
    }

    #[doc(hidden)]
    pub fn look(&mut self, all_pods: &[Arc<Pod>], now: Instant) {
        self.observe(all_pods, now);
    }
}

impl Attempts {
    #[doc(hidden)]
    pub fn evicted(
        &mut self,
        delivery: &InDoubtDelivery,
        pod: &str,
        existing: &BTreeSet<String>,
        now: Instant,
    ) {
        self.record_eviction(delivery, pod, existing, now);
    }

    #[doc(hidden)]
    #[must_use]
    pub fn counted(&self) -> Vec<AttemptsStatus> {
        self.to_status()
    }
}

impl CertifiedPods {
    #[doc(hidden)]
    #[must_use]
    pub fn remembered(secret: Option<&Secret>) -> Self {
        Self::from_secret(secret)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn misses(&self, all_pods: &[Arc<Pod>]) -> bool {
        self.has_missing(all_pods)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn after(self, all_pods: &[Arc<Pod>], now: Timestamp) -> Self {
        self.updated(all_pods, now)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn gone(&self) -> Vec<String> {
        self.revoked()
    }
}
