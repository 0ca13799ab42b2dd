//! Derives the voters' desired state from the group, its engine and the application's pods. No I/O.

use decree_crds::{ConsensusGroup, labels};
use decree_wire::pod::env::STATE_LIMIT;
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt};

use super::observed::Observed;
use crate::admission::inject::sidecar::Sidecar;
use crate::backend::raft::pod::QueriedPod;
use crate::kubernetes::pods;
use crate::model::quantity;
use crate::resources::voters::{Inherited, Voters, claim_template, requested_bytes};

const MIB: u64 = 1 << 20;
/// The smallest `spec.storage.size`.
pub(crate) const MIN_CLAIM_BYTES: u64 = 256 * MIB;
const DEFAULT_CLAIM_BYTES: u64 = 2048 * MIB;
/// What a default claim has beyond a learner's limit, so that the voters never fill up first.
const HEADROOM_BYTES: u64 = 1024 * MIB;

/// Returns `None` until the engine has had a pod, whose identity the voters need.
pub(super) fn voters<'a>(
    group: &'a ConsensusGroup,
    observed: &Observed,
    all_pods: &[QueriedPod],
    count: usize,
    installed: &Sidecar,
) -> Option<Voters<'a>> {
    let engine = observed.engine.as_ref()?;
    let (voters, mut agents): (Vec<&Pod>, Vec<&Pod>) =
        all_pods.iter().map(|queried| &*queried.pod).partition(|pod| pods::is_voter(pod));
    agents.retain(|pod| !pods::is_terminating(pod));
    agents.sort_by_key(|pod| pod.labels().get(labels::CLASS).cloned());
    let owner = group.owner_ref(&()).map(|owner| OwnerReference { controller: Some(true), ..owner });
    Some(Voters {
        engine: EngineName { namespace: engine.namespace()?, name: engine.name_any() },
        group: &group.spec,
        sidecar: installed.for_engine(&engine.spec),
        inherited: inherited(group, observed, &voters, &agents)?,
        pods: count,
        claim_bytes: claim_bytes(group, observed, &agents),
        // The application's pods need the voters even after the group is deleted.
        owners: owner.into_iter().chain(pods::lasting_owners(agents.iter().copied())).collect(),
    })
}

/// Keeps the current values while any of the application's pods has them, or none exists. Otherwise the voters of an
/// engine with several classes would restart as those come and go.
fn inherited(
    group: &ConsensusGroup,
    observed: &Observed,
    voters: &[&Pod],
    agents: &[&Pod],
) -> Option<Inherited> {
    let of_pod = |pod: &&Pod| Some(Inherited::of(&pod.metadata, pod.spec.as_ref()?, &group.spec));
    let of_set = observed.set.as_ref().and_then(|set| {
        let template = &set.spec.as_ref()?.template;
        Some(Inherited::of(template.metadata.as_ref()?, template.spec.as_ref()?, &group.spec))
    });
    let offered: Vec<Inherited> = agents.iter().filter_map(of_pod).collect();
    match of_set.or_else(|| voters.iter().find_map(of_pod)) {
        Some(current) if offered.is_empty() || offered.contains(&current) => Some(current),
        Some(_) | None => offered.into_iter().next(),
    }
}

fn claim_bytes(group: &ConsensusGroup, observed: &Observed, agents: &[&Pod]) -> u64 {
    let size = group.spec.storage.as_ref().and_then(|storage| quantity::bytes(storage.size.as_ref()?));
    let default = || {
        let needed = agents.iter().filter_map(|pod| Some(state_limit(pod)?.saturating_add(HEADROOM_BYTES)));
        let existing =
            observed.set.iter().filter_map(|set| claim_template(set)).chain(observed.bound_claims());
        needed.chain(existing.filter_map(requested_bytes)).fold(DEFAULT_CLAIM_BYTES, u64::max)
    };
    size.filter(|size| *size >= MIN_CLAIM_BYTES).unwrap_or_else(default).div_ceil(MIB).saturating_mul(MIB)
}

/// The bytes that a pod's copy of the log may use.
fn state_limit(pod: &Pod) -> Option<u64> {
    let variable = pods::sidecar(pod)?.env.iter().flatten().find(|variable| variable.name == STATE_LIMIT)?;
    variable.value.as_ref()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use decree_crds::DecisionEngine;
    use serde_json::{Value, json};

    use super::*;

    fn agent(class: &str, account: &str, limit: u64) -> QueriedPod {
        let mut pod = json!(pods::example(class, true));
        pod["metadata"]["labels"][labels::CLASS] = json!(class);
        pod["spec"]["serviceAccountName"] = json!(account);
        pod["spec"]["initContainers"][0]["env"] = json!([{"name": STATE_LIMIT, "value": limit.to_string()}]);
        QueriedPod { pod: Arc::new(serde_json::from_value(pod).unwrap()), agent: None, answer: None }
    }

    /// The StatefulSet that follows `previous`.
    fn next(spec: Value, previous: Option<&Value>, agents: &[QueriedPod]) -> Option<Value> {
        let mut group = ConsensusGroup::new("policy", serde_json::from_value(spec).unwrap());
        group.metadata.uid = Some("group".into());
        let mut engine =
            DecisionEngine::new("policy", serde_json::from_value(json!({"agents": []})).unwrap());
        engine.metadata.namespace = Some("shop".into());
        let set = previous.map(|set| Arc::new(serde_json::from_value(set.clone()).unwrap()));
        let observed = Observed { engine: Some(Arc::new(engine)), set, claims: Vec::new() };
        Some(json!(voters(&group, &observed, agents, 3, &Sidecar::new("sidecar"))?.stateful_set()))
    }

    #[test]
    fn the_voters_keep_their_identity_until_no_pod_has_it() {
        let account = |set: &Value| set["spec"]["template"]["spec"]["serviceAccountName"].clone();
        assert_eq!(next(json!({}), None, &[]), None);
        let first = next(json!({}), None, &[agent("b", "two", MIB)]).unwrap();
        let both = [agent("a", "one", MIB), agent("b", "two", MIB)];
        for (agents, expected) in [(&both[..], "two"), (&[], "two"), (&both[..1], "one")] {
            assert_eq!(account(&next(json!({}), Some(&first), agents).unwrap()), expected);
        }
    }

    #[test]
    fn the_group_and_the_workloads_own_the_voters() {
        let set = next(json!({}), None, &[agent("a", "one", MIB), agent("b", "one", MIB)]).unwrap();
        let owners = set["metadata"]["ownerReferences"].as_array().unwrap();
        let owners: Vec<_> = owners.iter().map(|owner| json!([owner["uid"], owner["controller"]])).collect();
        assert_eq!(owners, [json!(["group", true]), json!(["owner", null])]);
    }

    #[test]
    fn a_default_claim_is_larger_than_any_learners_copy_and_never_shrinks() {
        let size = |set: &Value| {
            set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"].clone()
        };
        assert_eq!(size(&next(json!({}), None, &[agent("a", "one", 1024 * MIB)]).unwrap()), "2048Mi");
        let large = next(json!({}), None, &[agent("a", "one", 8192 * MIB)]).unwrap();
        assert_eq!(size(&large), "9216Mi");
        assert_eq!(size(&next(json!({}), Some(&large), &[]).unwrap()), "9216Mi");
        assert_eq!(size(&next(json!({"storage": {"size": "1G"}}), Some(&large), &[]).unwrap()), "954Mi");
    }
}
