//! Renders the StatefulSet and the disruption budget of a group's dedicated voters. No I/O.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use decree_crds::group::voters::VoterPods;
use decree_crds::{ConsensusGroupSpec, labels};
use decree_wire::pod::port;
use decree_wire::position::EngineName;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    Affinity, LocalObjectReference, PersistentVolumeClaim, PersistentVolumeClaimSpec, PodAffinityTerm,
    PodAntiAffinity, PodReadinessGate, PodSecurityContext, PodSpec, PodTemplateSpec,
    VolumeResourceRequirements, WeightedPodAffinityTerm,
};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::json;

use super::group::timings;
use crate::admission::inject::sidecar::Sidecar;
use crate::admission::inject::{container, volumes};
use crate::backend::raft::voter_set::VOLUME;
use crate::model::quantity;

/// The pod label that opts in to Azure's workload identity.
const AZURE_IDENTITY: &str = "azure.workload.identity/use";
const SPREAD_OVER: [&str; 2] = ["kubernetes.io/hostname", "topology.kubernetes.io/zone"];

/// What the voters take from the application's pods, so that they start and reach the bucket wherever those do.
///
/// The engine's author chooses the sidecar's image, which already runs in those pods. With the same identity, the voters
/// give that author nothing more.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inherited {
    service_account: Option<String>,
    azure_identity: Option<String>,
    pull_secrets: Vec<LocalObjectReference>,
    priority_class: Option<String>,
}

impl Inherited {
    /// Reads a pod or a pod template. The group's own settings take precedence.
    pub fn of(metadata: &ObjectMeta, pod: &PodSpec, group: &ConsensusGroupSpec) -> Self {
        let own = group.voter_pods.clone().unwrap_or_default();
        let pull_secrets = if own.image_pull_secrets.is_empty() {
            pod.image_pull_secrets.clone().unwrap_or_default()
        } else {
            own.image_pull_secrets
        };
        Self {
            service_account: pod.service_account_name.clone(),
            azure_identity: metadata.labels.as_ref().and_then(|labels| labels.get(AZURE_IDENTITY)).cloned(),
            pull_secrets,
            priority_class: own.priority_class_name.or_else(|| pod.priority_class_name.clone()),
        }
    }
}

/// The desired state of a group's dedicated voters.
#[derive(Debug)]
pub struct Voters<'a> {
    /// The group's engine.
    pub engine: EngineName,
    /// The group's spec.
    pub group: &'a ConsensusGroupSpec,
    /// The settings of the engine's sidecars.
    pub sidecar: Sidecar,
    /// The settings from the application's pods.
    pub inherited: Inherited,
    /// The number of pods.
    pub pods: usize,
    /// The size of each claim, in bytes.
    pub claim_bytes: u64,
    /// The objects whose deletion the voters wait for.
    pub owners: Vec<OwnerReference>,
}

impl Voters<'_> {
    /// The StatefulSet. Its annotation [`labels::TEMPLATE_HASH`] changes with everything else in it.
    pub fn stateful_set(&self) -> StatefulSet {
        let name = labels::voters(&self.engine.name);
        let spec = StatefulSetSpec {
            replicas: i32::try_from(self.pods).ok(),
            selector: self.selector(),
            service_name: Some(name),
            // After a restart of all pods, the first has no quorum without the others.
            pod_management_policy: Some("Parallel".into()),
            // The operator replaces the pods, because only it knows the leader and who has caught up.
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".into()),
                rolling_update: None,
            }),
            template: self.template(),
            volume_claim_templates: Some(vec![self.claim_template()]),
            ..StatefulSetSpec::default()
        };
        let mut set = StatefulSet { metadata: self.metadata(), spec: Some(spec), status: None };
        let mut hasher = DefaultHasher::new();
        json!(set).to_string().hash(&mut hasher);
        let hash = format!("{:016x}", hasher.finish());
        set.metadata.annotations = Some([(labels::TEMPLATE_HASH.to_owned(), hash)].into());
        set
    }

    /// The disruption budget. An unready voter can always be evicted, because its claim outlives the pod.
    pub fn budget(&self) -> PodDisruptionBudget {
        // The drain of a single voter's node pauses the group, and must not block forever.
        let spare = ((self.group.voters - 1) / 2).max(1);
        let spec = PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(spare)),
            min_available: None,
            selector: Some(self.selector()),
            unhealthy_pod_eviction_policy: Some("AlwaysAllow".into()),
        };
        let metadata = ObjectMeta { name: Some(labels::voters_budget(&self.engine.name)), ..self.metadata() };
        PodDisruptionBudget { metadata, spec: Some(spec), status: None }
    }

    fn label(&self) -> BTreeMap<String, String> {
        [(labels::VOTER.to_owned(), self.engine.name.clone())].into()
    }

    fn selector(&self) -> LabelSelector {
        LabelSelector { match_labels: Some(self.label()), match_expressions: None }
    }

    fn metadata(&self) -> ObjectMeta {
        let mut labels = self.label();
        labels.insert(labels::MANAGED_BY.to_owned(), labels::FIELD_MANAGER.to_owned());
        ObjectMeta {
            name: Some(labels::voters(&self.engine.name)),
            namespace: Some(self.engine.namespace.clone()),
            labels: Some(labels),
            owner_references: Some(self.owners.clone()),
            ..ObjectMeta::default()
        }
    }

    /// The claims get no owner, so that they outlive everything else.
    fn claim_template(&self) -> PersistentVolumeClaim {
        let resources =
            VolumeResourceRequirements { requests: Some(storage(self.claim_bytes)), limits: None };
        let spec = PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".into()]),
            resources: Some(resources),
            storage_class_name: self.group.storage.as_ref().and_then(|storage| storage.class.clone()),
            ..PersistentVolumeClaimSpec::default()
        };
        let metadata = ObjectMeta { name: Some(VOLUME.into()), ..ObjectMeta::default() };
        PersistentVolumeClaim { metadata, spec: Some(spec), status: None }
    }

    fn template(&self) -> PodTemplateSpec {
        let mut labels = self.label();
        labels.extend(self.inherited.azure_identity.clone().map(|value| (AZURE_IDENTITY.to_owned(), value)));
        let mut annotations = BTreeMap::from([
            (labels::SAFE_TO_EVICT.to_owned(), volumes::LOCAL.join(",")),
            // A member reads its timings only when it starts.
            (labels::TIMINGS.to_owned(), json!(timings(self.group)).to_string()),
        ]);
        annotations.extend(labels::MESH_EXCLUDES.map(|key| (key.to_owned(), port::PEERS.to_string())));
        let metadata =
            ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..ObjectMeta::default() };
        PodTemplateSpec { metadata: Some(metadata), spec: Some(self.pod()) }
    }

    fn pod(&self) -> PodSpec {
        let VoterPods { resources, mut node_selector, node_affinity, tolerations, .. } =
            self.group.voter_pods.clone().unwrap_or_default();
        let Inherited { service_account, pull_secrets, priority_class, .. } = self.inherited.clone();
        let resources = resources.unwrap_or_else(|| self.sidecar.resources.clone());
        let sidecar = Sidecar { resources, volume: Some(VOLUME.into()), ..self.sidecar.clone() };
        node_selector.entry(labels::OS.to_owned()).or_insert_with(|| "linux".into());
        let security_context = PodSecurityContext {
            fs_group: sidecar.user,
            fs_group_change_policy: Some("OnRootMismatch".into()),
            ..PodSecurityContext::default()
        };
        PodSpec {
            containers: vec![container::voter(&sidecar)],
            volumes: Some(volumes::of_pod(&self.engine.name, true, Some(VOLUME))),
            readiness_gates: Some(vec![PodReadinessGate { condition_type: labels::MEMBER_GATE.into() }]),
            service_account_name: service_account,
            automount_service_account_token: Some(false),
            enable_service_links: Some(false),
            security_context: Some(security_context),
            image_pull_secrets: (!pull_secrets.is_empty()).then_some(pull_secrets),
            priority_class_name: priority_class,
            node_selector: Some(node_selector),
            tolerations: (!tolerations.is_empty()).then_some(tolerations),
            affinity: Some(Affinity {
                node_affinity,
                pod_affinity: None,
                pod_anti_affinity: Some(self.spread()),
            }),
            ..PodSpec::default()
        }
    }

    /// Not mandatory, because a cluster may have fewer nodes than voters, and a pod can run only where its volume is.
    fn spread(&self) -> PodAntiAffinity {
        let term = |key: &str| WeightedPodAffinityTerm {
            weight: 100,
            pod_affinity_term: PodAffinityTerm {
                topology_key: key.to_owned(),
                label_selector: Some(self.selector()),
                ..PodAffinityTerm::default()
            },
        };
        PodAntiAffinity {
            preferred_during_scheduling_ignored_during_execution: Some(SPREAD_OVER.map(term).into()),
            required_during_scheduling_ignored_during_execution: None,
        }
    }
}

/// A claim's `resources.requests`, in whole mebibytes.
pub(crate) fn storage(bytes: u64) -> BTreeMap<String, Quantity> {
    [("storage".to_owned(), Quantity(format!("{}Mi", bytes.div_ceil(1 << 20))))].into()
}

/// The bytes that a claim or a claim template requests.
pub(crate) fn requested_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    quantity::bytes(claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?)
}

/// The claim template of the voters' StatefulSet.
pub(crate) fn claim_template(set: &StatefulSet) -> Option<&PersistentVolumeClaim> {
    set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()
}

/// The StorageClass that a claim or a claim template names.
pub(crate) fn storage_class(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.storage_class_name.as_deref()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::Value;

    use super::*;

    fn rendered(spec: Value) -> Value {
        let group: ConsensusGroupSpec = serde_json::from_value(spec).unwrap();
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"labels": {"app": "opa", AZURE_IDENTITY: "true"}},
            "spec": {
                "containers": [], "serviceAccountName": "opa", "imagePullSecrets": [{"name": "registry"}],
                "priorityClassName": "high", "nodeSelector": {"gpu": "true"},
            },
        }))
        .unwrap();
        let voters = Voters {
            engine: EngineName { namespace: "shop".into(), name: "policy".into() },
            sidecar: Sidecar::new("sidecar:1"),
            inherited: Inherited::of(&pod.metadata, pod.spec.as_ref().unwrap(), &group),
            pods: 3,
            claim_bytes: 2 << 30,
            owners: Vec::new(),
            group: &group,
        };
        json!(voters.stateful_set())
    }

    #[test]
    fn a_voter_has_the_workloads_identity_but_neither_its_labels_nor_an_api_token() {
        let set = rendered(json!({}));
        let template = &set["spec"]["template"];
        assert_eq!(template["metadata"]["labels"], json!({labels::VOTER: "policy", AZURE_IDENTITY: "true"}));
        let pod = &template["spec"];
        assert_eq!(pod["serviceAccountName"], "opa");
        assert_eq!(pod["automountServiceAccountToken"], false);
        assert_eq!(pod["imagePullSecrets"], json!([{"name": "registry"}]));
        assert_eq!(pod["nodeSelector"], json!({labels::OS: "linux"}));
        assert_eq!(set["spec"]["volumeClaimTemplates"][0]["metadata"], json!({"name": "log"}));
        assert!(set["spec"]["persistentVolumeClaimRetentionPolicy"].is_null());
    }

    #[test]
    fn the_groups_settings_take_precedence_and_change_the_hash() {
        let own = json!({
            "imagePullSecrets": [{"name": "own"}], "priorityClassName": "own", "nodeSelector": {"pool": "system"},
            "tolerations": [{"key": "system", "operator": "Exists"}], "resources": {"limits": {"memory": "1Gi"}},
        });
        let set = rendered(json!({"voterPods": own, "storage": {"class": "fast"}}));
        let pod = &set["spec"]["template"]["spec"];
        for field in ["imagePullSecrets", "priorityClassName", "tolerations"] {
            assert_eq!(pod[field], own[field]);
        }
        assert_eq!(pod["nodeSelector"], json!({labels::OS: "linux", "pool": "system"}));
        assert_eq!(pod["containers"][0]["resources"], own["resources"]);
        assert_eq!(set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"], "fast");
        let hash = |set: &Value| set["metadata"]["annotations"][labels::TEMPLATE_HASH].clone();
        assert_ne!(hash(&set), hash(&rendered(json!({}))));
        assert_eq!(hash(&rendered(json!({}))), hash(&rendered(json!({}))));
    }
}
