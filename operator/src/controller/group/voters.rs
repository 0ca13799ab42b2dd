//! Runs a group's dedicated voters: their StatefulSet, budget and claims, and the replacement of their pods.

mod desired;
pub mod observed;
mod obstacles;
mod storage_class;

use std::time::Instant;

use decree_crds::labels;
use decree_wire::position::EngineName;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};
use serde_json::json;

pub(super) use self::desired::MIN_CLAIM_BYTES;
use self::observed::{Observed, phase};
use self::obstacles::Obstacle;
use crate::backend::raft::facts::{Facts, Voting};
use crate::backend::raft::pod::QueriedPod;
use crate::backend::raft::view::View;
use crate::backend::raft::voter_upkeep;
use crate::controller::api;
use crate::controller::context::Context;
use crate::kubernetes::{evictor, pods};
use crate::resources::voters::{Voters, claim_template, requested_bytes, storage, storage_class};

/// How often the StatefulSet's controller is prompted while a voter's pod is missing.
const RETRY_INTERVAL: SignedDuration = SignedDuration::from_secs(15);

/// The inputs of one round.
#[derive(Clone, Copy)]
pub(super) struct Round<'a> {
    pub(super) group: &'a decree_crds::ConsensusGroup,
    pub(super) observed: &'a Observed,
    /// The application's pods and the voters.
    pub(super) pods: &'a [QueriedPod],
    pub(super) facts: &'a Facts,
    pub(super) view: Option<&'a View<'a>>,
    pub(super) context: &'a Context,
}

/// The result of one round.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// What has kept a voter from working for longer than is normal.
    pub(super) blocked: Option<String>,
    /// Events to publish, as reason and message.
    pub(super) told: Vec<(&'static str, String)>,
}

/// Moves the voters toward their desired state. `was_blocked` is whether the status reports an obstacle.
pub(super) async fn reconcile(round: Round<'_>, was_blocked: bool) -> Report {
    let Round { group, observed, pods, facts, view, context } = round;
    let mut report = Report::default();
    let Some(engine) = &observed.engine else { return report };
    if engine.annotations().get(labels::PAUSED).is_some_and(|value| value == "true") {
        return report;
    }
    let name = EngineName { namespace: facts.name.namespace.clone(), name: engine.name_any() };
    let result = match facts.voting {
        Voting::Pods => round.remove(&name).await,
        Voting::Moving | Voting::Dedicated => {
            match desired::voters(group, observed, pods, facts.voter_pods, &context.installed) {
                Some(desired) => Box::pin(round.maintain(&desired, &mut report)).await,
                None => Ok(()),
            }
        }
    };
    let obstacle = match result {
        Err(obstacle) => Some(obstacle),
        Ok(()) if facts.voting == Voting::Pods => None,
        Ok(()) => obstacles::find(observed, pods, facts, view),
    };
    let lasted = context.group_cache().track_obstacle(&facts.name, obstacle.is_some(), Instant::now());
    let lasting = obstacle.filter(|obstacle| was_blocked || lasted >= obstacle.patience);
    report.blocked = lasting.map(|obstacle| obstacle.message);
    if report.blocked.is_some() {
        round.retry_missing_pods().await;
    }
    report
}

impl Round<'_> {
    /// Deletes voters that never voted. Their claims stay.
    async fn remove(self, engine: &EngineName) -> Result<(), Obstacle> {
        let Some(set) = self.observed.set.as_ref().filter(|set| set.metadata.deletion_timestamp.is_none())
        else {
            return Ok(());
        };
        if let Some(uid) = self.budget_uid(engine) {
            let name = labels::voters_budget(&engine.name);
            let deleted = api::delete::<PodDisruptionBudget>(engine, &name, &uid, self.context).await;
            deleted.map_err(Obstacle::failed)?;
        }
        let uid = set.uid().unwrap_or_default();
        api::delete::<StatefulSet>(engine, &set.name_any(), &uid, self.context)
            .await
            .map_err(Obstacle::failed)
    }

    fn budget_uid(self, engine: &EngineName) -> Option<String> {
        let name = ObjectRef::new(&labels::voters_budget(&engine.name)).within(&engine.namespace);
        self.context.stores.budgets.get(&name)?.uid()
    }

    async fn maintain(self, desired: &Voters<'_>, report: &mut Report) -> Result<(), Obstacle> {
        let wanted = desired.stateful_set();
        let current = self.observed.set.as_deref().filter(|set| is_current(set, &wanted));
        let Some(set) = current.filter(|_| self.budget_uid(&desired.engine).is_some()) else {
            return Box::pin(self.write(desired, &wanted)).await;
        };
        self.replace_claims(&desired.engine, set, report).await?;
        self.evict_next(set, report).await?;
        self.expand_claims(desired.claim_bytes).await
    }

    async fn write(self, desired: &Voters<'_>, wanted: &StatefulSet) -> Result<(), Obstacle> {
        let engine = &desired.engine;
        let name = wanted.name_any();
        let sets = Api::<StatefulSet>::namespaced(self.context.client.clone(), &engine.namespace);
        // The watch shows neither another owner's StatefulSet nor our own last write.
        let existing = api::with_timeout(sets.get_opt(&name)).await;
        let existing = existing
            .map_err(|error| Obstacle::failed(format!("Failed to read StatefulSet {name}: {error}")))?;
        if let Some(existing) = &existing {
            if existing.labels().get(labels::VOTER) != Some(&engine.name) {
                return Err(Obstacle::at_once(format!(
                    "StatefulSet {name} exists and does not belong to this engine. Delete it, or rename the engine."
                )));
            }
            if existing.metadata.deletion_timestamp.is_some() {
                return Ok(());
            }
        }
        let has_same_claims = existing.as_ref().is_some_and(|existing| has_same_claims(existing, wanted));
        // An earlier group's voters resume with the claims that they have.
        let needed_claims = if existing.is_some() { desired.pods } else { 1 };
        if !has_same_claims && self.observed.bound_claims().count() < needed_claims {
            let class = claim_template(wanted).and_then(storage_class);
            storage_class::check(class, &self.context.client).await.map_err(Obstacle::at_once)?;
        }
        if let Some(existing) = existing.filter(|_| !has_same_claims) {
            // A claim template is immutable. The next StatefulSet adopts the pods, which keep running.
            let parameters = DeleteParams {
                propagation_policy: Some(PropagationPolicy::Orphan),
                preconditions: Some(Preconditions { uid: existing.uid(), resource_version: None }),
                ..DeleteParams::default()
            };
            let deleted = api::unless_gone(sets.delete(&name, &parameters)).await;
            let failed = |error| Obstacle::failed(format!("Failed to replace StatefulSet {name}: {error}"));
            return deleted.map(drop).map_err(failed);
        }
        api::put(engine, &desired.budget(), self.context).await.map_err(Obstacle::failed)?;
        api::put(engine, wanted, self.context).await.map_err(Obstacle::failed)
    }

    /// Deletes the claims that hold no data and that the StatefulSet would create better: one that an earlier template left
    /// without a volume, and one whose volume is gone while the other voters have the log.
    async fn replace_claims(
        self,
        engine: &EngineName,
        set: &StatefulSet,
        report: &mut Report,
    ) -> Result<(), Obstacle> {
        let has_other_copy = self.view.is_some_and(|view| view.voters().len() > 1);
        for claim in self.observed.claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none()) {
            let has_volume = claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some());
            let is_left_over =
                !has_volume && claim.metadata.creation_timestamp < set.metadata.creation_timestamp;
            if is_left_over || has_other_copy && phase(claim) == Some(observed::LOST) {
                let name = claim.name_any();
                let uid = claim.uid().unwrap_or_default();
                let deleted = api::delete::<PersistentVolumeClaim>(engine, &name, &uid, self.context).await;
                deleted.map_err(Obstacle::failed)?;
                report.told.push(("VoterReplaced", format!("Deleted claim {name}, which has no volume.")));
            }
        }
        Ok(())
    }

    async fn evict_next(self, set: &StatefulSet, report: &mut Report) -> Result<(), Obstacle> {
        let voters = self.observed.voter_pods(set, self.pods);
        let Some(name) = voter_upkeep::next_eviction(self.facts, self.view, &voters) else { return Ok(()) };
        let pod = self.pods.iter().find(|queried| queried.pod.name_any() == name);
        let uid = pod.and_then(|queried| queried.pod.uid()).unwrap_or_default();
        match self.context.evictor.evict(&self.facts.name.namespace, name, &uid).await {
            Ok(()) => {
                let message =
                    format!("Evicted voter {name}, because its template changed or its claim was deleted.");
                report.told.push(("VoterReplaced", message));
                Ok(())
            }
            Err(evictor::Error::Gone) => Ok(()),
            Err(error) => Err(Obstacle::slow(format!("Cannot replace voter {name}: {error}."))),
        }
    }

    /// After a burst of refusals, Kubernetes waits up to 1,000 s before it tries to create a pod again, even if the quota
    /// has been raised since. Any change of the StatefulSet ends that wait.
    async fn retry_missing_pods(self) {
        let Some(set) = &self.observed.set else { return };
        let existing = self.pods.iter().filter(|queried| pods::is_voter(&queried.pod)).count();
        let now = Timestamp::now();
        let last = set.annotations().get(labels::REFRESH_REQUESTED).and_then(|last| last.parse().ok());
        let is_due = last.is_none_or(|last| now.duration_since(last).abs() >= RETRY_INTERVAL);
        if existing >= self.facts.voter_pods || !is_due {
            return;
        }
        let name = set.name_any();
        let namespace = &self.facts.name.namespace;
        let sets = Api::<StatefulSet>::namespaced(self.context.client.clone(), namespace);
        let annotations = json!({labels::REFRESH_REQUESTED: now.to_string()});
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        if let Err(error) = api::unless_gone(sets.patch(&name, &PatchParams::default(), &patch)).await {
            tracing::warn!(%error, namespace, name, "cannot prompt the StatefulSet to create its missing pods");
        }
    }

    async fn expand_claims(self, bytes: u64) -> Result<(), Obstacle> {
        let claims =
            Api::<PersistentVolumeClaim>::namespaced(self.context.client.clone(), &self.facts.name.namespace);
        let patch = Patch::Merge(json!({"spec": {"resources": {"requests": storage(bytes)}}}));
        for claim in self.observed.bound_claims().filter(|claim| requested_bytes(claim) < Some(bytes)) {
            let name = claim.name_any();
            let expanded = api::unless_gone(claims.patch(&name, &PatchParams::default(), &patch)).await;
            expanded.map_err(|error| {
                Obstacle::failed(format!(
                    "Cannot expand claim {name}: {error}. If its StorageClass cannot expand volumes, delete the claim, \
                     and the operator replaces its voter."
                ))
            })?;
        }
        Ok(())
    }
}

fn is_current(existing: &StatefulSet, wanted: &StatefulSet) -> bool {
    let replicas = |set: &StatefulSet| set.spec.as_ref()?.replicas;
    existing.metadata.deletion_timestamp.is_none()
        && existing.annotations().get(labels::TEMPLATE_HASH)
            == wanted.annotations().get(labels::TEMPLATE_HASH)
        && replicas(existing) == replicas(wanted)
}

fn has_same_claims(existing: &StatefulSet, wanted: &StatefulSet) -> bool {
    let Some((existing, wanted)) = claim_template(existing).zip(claim_template(wanted)) else { return false };
    requested_bytes(existing) == requested_bytes(wanted) && storage_class(existing) == storage_class(wanted)
}
