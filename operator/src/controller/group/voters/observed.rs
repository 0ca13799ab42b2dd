//! The Kubernetes objects of a group's dedicated voters, from the watch caches.

use std::sync::Arc;

use decree_crds::{ConsensusGroup, DecisionEngine, labels};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::runtime::reflector::ObjectRef;

use crate::backend::raft::pod::QueriedPod;
use crate::backend::raft::voter_set::{self, VoterSet};
use crate::backend::raft::voter_upkeep::VoterPod;
use crate::backend::raft::voters::Circumstances;
use crate::controller::context::Stores;
use crate::kubernetes::pods;

/// The phase of a claim whose volume has been deleted.
pub(super) const LOST: &str = "Lost";
const BOUND: &str = "Bound";

/// What exists of a group's dedicated voters besides their pods.
#[derive(Debug, Default)]
pub struct Observed {
    /// The group's engine.
    pub engine: Option<Arc<DecisionEngine>>,
    /// The voters' StatefulSet.
    pub set: Option<Arc<StatefulSet>>,
    /// The voters' claims, including those of an earlier engine with the same name.
    pub claims: Vec<Arc<PersistentVolumeClaim>>,
}

impl Observed {
    pub(crate) fn of(engine: Option<&Arc<DecisionEngine>>, stores: &Stores) -> Self {
        let Some(engine) = engine else { return Self::default() };
        let namespace = engine.namespace().unwrap_or_default();
        let voter_set = VoterSet::of(&engine.name_any());
        let mut claims = stores.claims.state_filter(|claim| {
            claim.metadata.namespace.as_ref() == Some(&namespace)
                && voter_set.claim_ordinal(&claim.name_any()).is_some()
        });
        claims.sort_by_key(|claim| claim.name_any());
        let set = stores.voter_sets.get(&ObjectRef::new(&voter_set.name).within(&namespace));
        Self { engine: Some(engine.clone()), set, claims }
    }

    /// The inputs for the choice of voters.
    pub(crate) fn circumstances(&self, group: &ConsensusGroup, voter_set: &VoterSet) -> Circumstances {
        let engine = self.engine.as_deref();
        let settings = engine.and_then(|engine| engine.status.as_ref()?.log.as_ref()?.settings.as_ref());
        let max_level = engine.and_then(|engine| engine.annotations().get(labels::MAX_PROTOCOL_LEVEL));
        let image = engine.and_then(|engine| engine.spec.sidecar.image.as_ref());
        Circumstances {
            is_recorded: group.status.as_ref().is_some_and(|status| status.dedicated_voters),
            is_ephemeral: group.spec.is_ephemeral(),
            last_bound_claim: self
                .bound_claims()
                .filter_map(|claim| voter_set.claim_ordinal(&claim.name_any()))
                .max(),
            log_level: settings.and_then(|settings| u32::try_from(settings.level?).ok()),
            max_level: max_level.and_then(|level| level.trim().parse().ok()),
            has_own_image: image.is_some_and(|image| !image.is_empty()),
        }
    }

    /// The claims that have a volume and are not being deleted.
    pub(super) fn bound_claims(&self) -> impl Iterator<Item = &PersistentVolumeClaim> {
        let claims = self.claims.iter().map(AsRef::as_ref);
        claims.filter(|claim: &&PersistentVolumeClaim| {
            phase(claim) == Some(BOUND) && claim.metadata.deletion_timestamp.is_none()
        })
    }

    /// The claim of the voter with this pod name.
    pub(super) fn claim_of(&self, pod: &str) -> Option<&PersistentVolumeClaim> {
        let name = voter_set::claim(pod);
        self.claims.iter().find(|claim| claim.name_any() == name).map(AsRef::as_ref)
    }

    /// The state of the voters among `all_pods`.
    pub(super) fn voter_pods(&self, set: &StatefulSet, all_pods: &[QueriedPod]) -> Vec<VoterPod> {
        let status =
            set.status.as_ref().filter(|status| status.observed_generation == set.metadata.generation);
        let wanted = status.and_then(|status| status.update_revision.as_ref());
        let voters = all_pods.iter().map(|queried| &*queried.pod).filter(|pod| pods::is_voter(pod));
        voters
            .map(|pod| VoterPod {
                name: pod.name_any(),
                is_ready: pods::has_ready_condition(pod),
                is_outdated: wanted.is_some() && pod.labels().get(labels::CONTROLLER_REVISION_HASH) != wanted,
                loses_claim: self
                    .claim_of(&pod.name_any())
                    .is_some_and(|claim| claim.metadata.deletion_timestamp.is_some()),
            })
            .collect()
    }
}

pub(super) fn phase(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.status.as_ref()?.phase.as_deref()
}
