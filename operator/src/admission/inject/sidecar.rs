//! The sidecar's image and resources: installation defaults, overridden per engine.

use std::collections::BTreeMap;

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::sidecar::{Sidecar as Spec, Variable};
use decree_wire::key::{Concurrency, MAX_CONCURRENCY};
use decree_wire::pod::{LOG_OUTPUT_BYTES, MEMORY_PER_COMMAND, memory_for_bodies, state_share};
use k8s_openapi::api::core::v1::{Container, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::model::quantity::bytes;
use crate::model::validate::raised_body_limit;

/// The configurable settings of the injected container.
#[derive(Clone, Debug, PartialEq)]
pub struct Sidecar {
    /// The container image.
    pub image: String,
    /// The image pull policy.
    pub pull_policy: String,
    /// Resource requests and limits.
    pub resources: ResourceRequirements,
    /// The pod volume for the sidecar's state, or `None` for an injected `emptyDir`.
    pub volume: Option<String>,
    /// The UID and GID to run as, or `None` to let the cluster assign them.
    pub user: Option<i64>,
    /// Extra environment variables.
    pub env: Vec<Variable>,
}

/// The UID and GID of the sidecar image.
pub const USER: i64 = 65_532;

/// The resource under which the kubelet accounts for `emptyDir` volumes, logs and writable container layers.
const DISK: &str = "ephemeral-storage";
const MIB: u64 = 1 << 20;

impl Sidecar {
    /// Settings for `image` with the default pull policy and resources.
    pub fn new(image: impl Into<String>) -> Self {
        let pull_policy = "IfNotPresent".to_owned();
        let resources = default_resources();
        Self { image: image.into(), pull_policy, resources, volume: None, user: Some(USER), env: Vec::new() }
    }

    /// The settings for an engine's sidecars. Unless the engine has its own resources, the memory limit grows with
    /// `replicate.maxBodySize` and `concurrency`.
    pub(crate) fn for_engine(&self, spec: &DecisionEngineSpec) -> Self {
        let mut base = self.clone();
        let memory = base.resources.limits.as_mut().and_then(|limits| limits.get_mut("memory"));
        let extra = raised_body_limit(spec).map_or(0, memory_for_bodies) + memory_for_concurrency(spec);
        if let Some(memory) = memory
            && extra > 0
            && let Some(limit) = bytes(memory)
        {
            *memory = Quantity(format!("{}Mi", limit.saturating_add(extra).div_ceil(MIB)));
        }
        base.with_overrides(&spec.sidecar)
    }

    /// Applies an engine's overrides to these settings.
    #[must_use]
    pub(crate) fn with_overrides(&self, spec: &Spec) -> Self {
        let Spec { image, resources, volume, env } = spec;
        Self {
            image: image.clone().filter(|image| !image.is_empty()).unwrap_or_else(|| self.image.clone()),
            pull_policy: self.pull_policy.clone(),
            // Replace as a whole: an engine's request could exceed a default limit, making the pod invalid.
            resources: resources
                .clone()
                .filter(|resources| *resources != ResourceRequirements::default())
                .unwrap_or_else(|| self.resources.clone()),
            volume: volume.as_ref().map(|volume| volume.name.clone()),
            user: self.user,
            env: env.clone(),
        }
    }
}

/// What the class with the highest `concurrency` needs beyond the default limit.
fn memory_for_concurrency(spec: &DecisionEngineSpec) -> u64 {
    let limits = spec.agents.iter().filter_map(|agent| match &agent.replicate {
        Some(replicate) => replicate.concurrency,
        None => agent.apply.as_ref()?.concurrency,
    });
    let highest = limits.max().and_then(|limit| u32::try_from(limit).ok()).unwrap_or(0);
    u64::from(Concurrency::new(highest.min(MAX_CONCURRENCY)).extra()) * MEMORY_PER_COMMAND
}

/// Adds an ephemeral storage request and limit for `state` bytes plus log output. Existing values are kept.
///
/// The kubelet limits a pod to the sum of its containers' limits. If another container has one and the
/// sidecar does not, the growing log would get the pod evicted.
pub(crate) fn reserve_disk(resources: &mut ResourceRequirements, state: u64) {
    let configured = |all: &Option<BTreeMap<String, Quantity>>| bytes(all.as_ref()?.get(DISK)?);
    let limit = configured(&resources.limits);
    let request = configured(&resources.requests);
    let entry = |all: &mut Option<BTreeMap<String, Quantity>>, bytes: u64| {
        let value = || Quantity(format!("{}Mi", bytes.div_ceil(MIB)));
        all.get_or_insert_default().entry(DISK.to_owned()).or_insert_with(value);
    };
    // A request above the limit makes the pod invalid, whichever of the two the user set.
    entry(&mut resources.limits, state.saturating_add(LOG_OUTPUT_BYTES).max(request.unwrap_or(0)));
    if limit.is_none_or(|limit| limit >= LOG_OUTPUT_BYTES) {
        // Without this, the request would default to the limit.
        entry(&mut resources.requests, LOG_OUTPUT_BYTES);
    }
}

/// The bytes that the sidecar's ephemeral storage limit leaves for its state, or `None` if it has no limit.
pub(crate) fn disk_for_state(resources: &ResourceRequirements) -> Option<u64> {
    bytes(resources.limits.as_ref()?.get(DISK)?).map(state_share)
}

/// Whether `container` has an ephemeral storage limit.
pub(crate) fn limits_disk(container: &Container) -> bool {
    let limits = container.resources.as_ref().and_then(|resources| resources.limits.as_ref());
    limits.is_some_and(|limits| limits.contains_key(DISK))
}

/// Sets requests and limits for both CPU and memory, because a ResourceQuota rejects containers that lack
/// them.
fn default_resources() -> ResourceRequirements {
    ResourceRequirements {
        requests: Some(quantities(&[("cpu", "20m"), ("memory", "40Mi")])),
        limits: Some(quantities(&[("cpu", "1"), ("memory", "128Mi")])),
        ..ResourceRequirements::default()
    }
}

/// The resources of the init container that waits for the snapshot volume. Requests equal limits, so that a
/// Guaranteed pod keeps its QoS class.
pub(super) fn restore_resources() -> ResourceRequirements {
    let both = Some(quantities(&[("cpu", "100m"), ("memory", "40Mi")]));
    ResourceRequirements { requests: both.clone(), limits: both, ..ResourceRequirements::default() }
}

fn quantities(of: &[(&str, &str)]) -> BTreeMap<String, Quantity> {
    of.iter().map(|(name, value)| ((*name).to_owned(), Quantity((*value).to_owned()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_engine_overrides_only_the_sidecar_settings_that_it_sets() {
        let defaults = Sidecar::new("decree/sidecar:1");
        let requirements = ResourceRequirements {
            requests: Some(quantities(&[("memory", "256Mi")])),
            ..ResourceRequirements::default()
        };
        let spec = Spec { resources: Some(requirements.clone()), ..Spec::default() };
        let overlaid = defaults.with_overrides(&spec);
        assert_eq!(overlaid.image, "decree/sidecar:1");
        assert_eq!(overlaid.resources, requirements);
        assert_eq!(defaults.with_overrides(&Spec::default()), defaults);
        let image = |image: &str| Spec { image: Some(image.into()), ..Spec::default() };
        assert_eq!(defaults.with_overrides(&image("own/sidecar:2")).image, "own/sidecar:2");
        let empty = Spec { resources: Some(ResourceRequirements::default()), ..image("") };
        assert_eq!(defaults.with_overrides(&empty), defaults, "empty values override nothing");
    }

    #[test]
    fn the_default_memory_limit_grows_with_the_body_size_and_the_concurrency() {
        let memory = |replicate: &str, sidecar: &str| {
            let class = format!("{{class: a, app: {{port: 80}}, replicate: {{rules: [], {replicate}}}}}");
            let spec = serde_yaml::from_str(&format!("{{agents: [{class}], sidecar: {sidecar}}}")).unwrap();
            Sidecar::new("image").for_engine(&spec).resources.limits.unwrap()["memory"].0.clone()
        };
        assert_eq!([memory("", "{}"), memory("maxBodySize: 1Ki", "{}")], ["128Mi", "128Mi"]);
        assert_eq!(memory("maxBodySize: 16Mi", "{}"), "512Mi");
        assert_eq!([memory("concurrency: 128", "{}"), memory("concurrency: 1024", "{}")], ["128Mi", "464Mi"]);
        assert_eq!(memory("concurrency: 1024, maxBodySize: 16Mi", "{}"), "848Mi");
        assert_eq!(memory("maxBodySize: 16Mi", "{resources: {limits: {memory: 1Gi}}}"), "1Gi");
    }

    #[test]
    fn the_state_gets_the_ephemeral_storage_limit_minus_the_log_allowance() {
        let state_bytes = |limit: &str| {
            let limits = Some(quantities(&[(DISK, limit)]));
            disk_for_state(&ResourceRequirements { limits, ..ResourceRequirements::default() })
        };
        assert_eq!((state_bytes("1088Mi"), state_bytes("100Mi")), (Some(1 << 30), Some(50 << 20)));
        assert_eq!(disk_for_state(&default_resources()), None);
    }
}
