//! A pod's place in its StatefulSet, and in that set's rolling update.

use std::ops::Range;

use decree_crds::labels;
use k8s_openapi::api::apps::v1::{
    RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetSpec, StatefulSetStatus,
};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;

/// A pod that its StatefulSet keeps, as opposed to one that a scale-down removes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StatefulPod<'a> {
    set: &'a StatefulSet,
    spec: &'a StatefulSetSpec,
    status: &'a StatefulSetStatus,
    pod: &'a Pod,
    ordinal: i32,
}

impl<'a> StatefulPod<'a> {
    pub(crate) fn new(set: &'a StatefulSet, pod: &'a Pod) -> Option<Self> {
        let ordinal = pod.metadata.name.as_ref()?.rsplit_once('-')?.1.parse().ok()?;
        let stateful = Self { set, spec: set.spec.as_ref()?, status: set.status.as_ref()?, pod, ordinal };
        stateful.ordinals().contains(&ordinal).then_some(stateful)
    }

    /// Whether the policy is `Parallel`. Otherwise the set creates and updates nothing while a pod is unready.
    pub(crate) fn is_parallel(&self) -> bool {
        self.spec.pod_management_policy.as_deref() == Some("Parallel")
    }

    pub(crate) fn has_rolling_updates(&self) -> bool {
        let strategy = self.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
        matches!(strategy, None | Some("RollingUpdate"))
    }

    /// Whether a rolling update to another template is in progress.
    pub(crate) fn is_outdated(&self) -> bool {
        is_observed(self.set)
            && self.has_rolling_updates()
            && template_hash(self.pod) != self.status.update_revision.as_ref()
    }

    /// Whether the pod's replacement would have the same template, because of a partition.
    pub(crate) fn keeps_template(&self) -> bool {
        let is_current = template_hash(self.pod) == self.status.current_revision.as_ref();
        // Without `rollingUpdate`, the number of other pods with the current template acts as the partition.
        let boundary = partition(self.set).unwrap_or(self.status.current_replicas.unwrap_or(0) - 1);
        is_current && self.ordinal - self.ordinals().start < boundary
    }

    /// How many pods a rolling update may replace at once.
    pub(crate) fn max_unavailable(&self) -> usize {
        let limit = match rolling_update(self.set).and_then(|rolling| rolling.max_unavailable.as_ref()) {
            Some(IntOrString::Int(count)) => usize::try_from(*count).unwrap_or(1),
            Some(IntOrString::String(percent)) => {
                let percent: usize = percent.trim_end_matches('%').parse().unwrap_or(0);
                percent.saturating_mul(self.replicas()) / 100
            }
            None => 1,
        };
        limit.max(1)
    }

    /// The desired number of pods.
    pub(crate) fn replicas(&self) -> usize {
        self.ordinals().len()
    }

    /// The number of available pods that the set's controller has last seen.
    pub(crate) fn available_replicas(&self) -> usize {
        usize::try_from(self.status.available_replicas.unwrap_or(0)).unwrap_or(0)
    }

    /// The names of all pods of the set.
    pub(crate) fn all_names(&self) -> impl Iterator<Item = String> {
        self.names(self.ordinals())
    }

    /// The pods that an `OrderedReady` set creates before this one.
    pub(crate) fn lower_names(&self) -> impl Iterator<Item = String> {
        self.names(self.ordinals().start..self.ordinal)
    }

    /// The pods that a rolling update replaces before this one.
    pub(crate) fn higher_names(&self) -> impl Iterator<Item = String> {
        self.names(self.ordinal + 1..self.ordinals().end)
    }

    fn names(&self, ordinals: Range<i32>) -> impl Iterator<Item = String> {
        let name = self.set.name_any();
        ordinals.map(move |ordinal| format!("{name}-{ordinal}"))
    }

    fn ordinals(&self) -> Range<i32> {
        let first = self.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
        first..first.saturating_add(self.spec.replicas.unwrap_or(1))
    }
}

pub(super) fn template_hash(pod: &Pod) -> Option<&String> {
    pod.labels().get(labels::CONTROLLER_REVISION_HASH)
}

pub(super) fn is_observed(set: &StatefulSet) -> bool {
    set.status.as_ref().is_some_and(|status| status.observed_generation >= set.metadata.generation)
}

pub(super) fn partition(set: &StatefulSet) -> Option<i32> {
    Some(rolling_update(set)?.partition.unwrap_or(0))
}

fn rolling_update(set: &StatefulSet) -> Option<&RollingUpdateStatefulSetStrategy> {
    set.spec.as_ref()?.update_strategy.as_ref()?.rolling_update.as_ref()
}
