//! The Deployments and StatefulSets that own pods, and which pod template each is rolling out.
//!
//! They are read by name. They have no label of Decree's, so a watch would have to cover the whole cluster.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Client};

#[cfg(test)]
pub(crate) mod fixtures;
mod stateful_pod;

pub(crate) use stateful_pod::StatefulPod;
use stateful_pod::{is_observed, partition, template_hash};

/// Numbers a Deployment's rollouts. An undo gives the earlier ReplicaSet the next number.
const ROLLOUT_NUMBER: &str = "deployment.kubernetes.io/revision";

/// The owners of some pods, by name.
#[derive(Debug, Default)]
pub(crate) struct Workloads {
    replica_sets: BTreeMap<String, ObjectMeta>,
    deployments: BTreeMap<String, ObjectMeta>,
    stateful_sets: BTreeMap<String, StatefulSet>,
    /// Why they could not be read.
    error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Workload<'a> {
    Deployment(&'a str),
    StatefulSet(&'a str),
    Other,
}

impl Workloads {
    /// Reads the owners of `pods`. The client applies the timeout.
    pub(crate) async fn read(client: &Client, namespace: &str, pods: &[&Pod]) -> Self {
        let read = Self::try_read(client, namespace, pods).await;
        read.unwrap_or_else(|error| Self { error: Some(error.to_string()), ..Self::default() })
    }

    async fn try_read(client: &Client, namespace: &str, pods: &[&Pod]) -> Result<Self, kube::Error> {
        let mut all = Self::default();
        let owned: Vec<&ObjectMeta> = pods.iter().map(|pod| &pod.metadata).collect();
        let api = Api::<ReplicaSet>::namespaced(client.clone(), namespace);
        for name in controllers(&owned, "ReplicaSet") {
            let found = api.get_metadata_opt(&name).await?;
            all.replica_sets.extend(found.map(|set| (name, set.metadata)));
        }
        let api = Api::<Deployment>::namespaced(client.clone(), namespace);
        let names = controllers(&Vec::from_iter(all.replica_sets.values()), "Deployment");
        for name in names {
            let found = api.get_metadata_opt(&name).await?;
            all.deployments.extend(found.map(|deployment| (name, deployment.metadata)));
        }
        let api = Api::<StatefulSet>::namespaced(client.clone(), namespace);
        for name in controllers(&owned, "StatefulSet") {
            let found = api.get_opt(&name).await?;
            all.stateful_sets.extend(found.map(|set| (name, set)));
        }
        Ok(all)
    }

    /// One of `pods` that has the template which their workload is rolling out, if any has.
    ///
    /// # Errors
    /// Returns a clause that says why there is no such template.
    pub(crate) fn updated_pod<'a>(&self, pods: &[&'a Pod]) -> Result<Option<&'a Pod>, String> {
        if let Some(error) = &self.error {
            return Err(format!("its workload cannot be read ({error})"));
        }
        let owners: BTreeSet<_> = pods.iter().filter_map(|pod| self.workload(pod)).collect();
        match Vec::from_iter(owners).as_slice() {
            [] => Ok(None),
            [Workload::Deployment(name)] => Ok(self.updated_in_deployment(name, pods)),
            [Workload::StatefulSet(_)] => Ok(self.updated_in_stateful_set(pods)),
            [Workload::Other] => Err("no Deployment or StatefulSet owns its pods".into()),
            _ => Err("its pods belong to several workloads".into()),
        }
    }

    /// `None` if the pod's ReplicaSet was deleted.
    fn workload<'a>(&'a self, pod: &'a Pod) -> Option<Workload<'a>> {
        let workload = match controller(&pod.metadata, "ReplicaSet") {
            Some(name) => controller(self.replica_sets.get(name)?, "Deployment").map(Workload::Deployment),
            None => controller(&pod.metadata, "StatefulSet").map(Workload::StatefulSet),
        };
        Some(workload.unwrap_or(Workload::Other))
    }

    fn updated_in_deployment<'a>(&self, name: &str, pods: &[&'a Pod]) -> Option<&'a Pod> {
        let number = |meta: &ObjectMeta| meta.annotations.as_ref()?.get(ROLLOUT_NUMBER)?.parse::<u64>().ok();
        let of_pod = |pod: &Pod| number(self.replica_sets.get(controller(&pod.metadata, "ReplicaSet")?)?);
        // The ReplicaSet gets its number before the Deployment does.
        let current = number(self.deployments.get(name)?)?;
        pods.iter().copied().max_by_key(|pod| of_pod(pod)).filter(|pod| of_pod(pod) >= Some(current))
    }

    fn updated_in_stateful_set<'a>(&self, pods: &[&'a Pod]) -> Option<&'a Pod> {
        let set = pods.iter().find_map(|pod| self.stateful_set(pod))?;
        let status = set.status.as_ref()?;
        if !is_observed(set) {
            return None;
        }
        let with = |hash: Option<&String>| pods.iter().copied().find(|pod| template_hash(pod) == hash);
        let updates_none = partition(set) >= Some(set.spec.as_ref()?.replicas.unwrap_or(1));
        let updated = with(status.update_revision.as_ref());
        if updates_none { updated.or(with(status.current_revision.as_ref())) } else { updated }
    }

    pub(crate) fn stateful_set(&self, pod: &Pod) -> Option<&StatefulSet> {
        self.stateful_sets.get(controller(&pod.metadata, "StatefulSet")?)
    }

    /// The pod's place in its StatefulSet, if it has one.
    pub(crate) fn stateful_pod<'a>(&'a self, pod: &'a Pod) -> Option<StatefulPod<'a>> {
        StatefulPod::new(self.stateful_set(pod)?, pod)
    }
}

/// The name of the object's controller, if that is of this built-in kind.
pub(crate) fn controller<'a>(object: &'a ObjectMeta, kind: &str) -> Option<&'a str> {
    let owner = object.owner_references.as_ref()?.iter().find(|owner| owner.controller == Some(true))?;
    (owner.kind == kind && owner.api_version == "apps/v1").then_some(owner.name.as_str())
}

fn controllers(objects: &[&ObjectMeta], kind: &str) -> BTreeSet<String> {
    objects.iter().filter_map(|object| controller(object, kind)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::fixtures::{deployment, partitioned, pod, stateful_pod, stateful_set};
    use super::*;
    use crate::kubernetes::pods;

    fn wanted(workloads: &Workloads, all: &[Pod]) -> Result<String, String> {
        Ok(workloads.updated_pod(&Vec::from_iter(all))?.and_then(pods::revision).unwrap_or_default())
    }

    #[test]
    fn a_deployment_rolls_out_the_replica_set_with_its_number() {
        let both = [pod("a", "v1", true), pod("b", "v2", false)];
        assert_eq!(wanted(&deployment(2, [1, 2]), &both).unwrap(), "v2");
        assert_eq!(wanted(&deployment(3, [3, 2]), &both).unwrap(), "v1", "an undo");
        assert_eq!(wanted(&deployment(2, [3, 2]), &both).unwrap(), "v1", "the start of an undo");
        assert_eq!(wanted(&deployment(2, [1, 2]), &both[..1]).unwrap(), "", "only old pods are left");
        assert_eq!(wanted(&deployment(2, [1, 2]), &[]).unwrap(), "");
    }

    #[test]
    fn a_stateful_set_rolls_out_its_update_unless_the_partition_excludes_every_pod() {
        let both = [stateful_pod(0, "v1", true), stateful_pod(2, "v2", false)];
        assert_eq!(wanted(&stateful_set("v2", partitioned(2)), &both).unwrap(), "v2");
        assert_eq!(wanted(&stateful_set("v1", partitioned(0)), &both).unwrap(), "v1", "an undo");
        assert_eq!(wanted(&stateful_set("v2", partitioned(2)), &both[..1]).unwrap(), "");
        assert_eq!(wanted(&stateful_set("v2", partitioned(3)), &both[..1]).unwrap(), "v1");
        let mut stale = stateful_set("v2", partitioned(0));
        stale.stateful_sets.get_mut("opa").unwrap().metadata.generation = Some(2);
        assert_eq!(wanted(&stale, &both).unwrap(), "");
    }

    #[test]
    fn several_workloads_and_other_controllers_have_no_single_template() {
        let workloads = deployment(2, [1, 2]);
        let mut all = [pod("a", "v1", true), stateful_pod(0, "v2", true)];
        assert!(wanted(&workloads, &all).unwrap_err().contains("several workloads"));
        all[0].metadata.owner_references = None;
        assert!(wanted(&workloads, &all[..1]).unwrap_err().contains("no Deployment"));
    }
}
