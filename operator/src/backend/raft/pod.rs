//! A member's pod: the address of its sidecar and what that sidecar reports.

use std::sync::Arc;

use decree_wire::member::{Member, Place};
use decree_wire::pod::{CONTAINER, port};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::client::Agent;
use super::voter_set;
use crate::admission::inject::metadata::Status;
use crate::kubernetes::pods;

/// A pod and the member state that its sidecar reported.
#[derive(Clone, Debug)]
pub struct QueriedPod {
    /// The pod.
    pub pod: Arc<Pod>,
    /// How to reach the sidecar, once the pod has an IP.
    pub agent: Option<Agent>,
    /// The reported state, or `None` if the sidecar did not respond.
    pub answer: Option<Member>,
}

impl QueriedPod {
    /// The sidecar's location, once the pod has an IP and a node.
    pub fn place(&self) -> Option<Place> {
        let zone = self.pod.spec.as_ref().and_then(|spec| spec.node_name.clone())?;
        let Agent { pod, address, .. } = self.agent.clone()?;
        Some(Place { pod, address, zone })
    }
}

/// How to reach a pod's sidecar, once the pod has an IP.
pub fn agent(pod: &Pod, engine: &str) -> Option<Agent> {
    let ip = pod.status.as_ref()?.pod_ip.as_ref()?;
    let address = match ip.contains(':') {
        true => format!("[{ip}]:{}", port::PEERS),
        false => format!("{ip}:{}", port::PEERS),
    };
    Some(Agent {
        namespace: pod.namespace()?,
        engine: engine.to_owned(),
        pod: pod.name_any(),
        uid: pod.uid()?,
        address,
    })
}

/// The PersistentVolumeClaim that holds the member's log, or `None` if the log is deleted with the pod.
pub fn claim(pod: &Pod) -> Option<String> {
    if pods::is_voter(pod) { Some(voter_set::claim(&pod.name_any())) } else { Status::of(pod)?.claim }
}

/// Whether the sidecar has started at least once, so that its disk may hold data.
pub fn has_started(pod: &Pod) -> bool {
    let lists =
        pod.status.iter().flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    let sidecar = lists.flatten().flatten().find(|container| container.name == CONTAINER);
    sidecar.is_some_and(|sidecar| {
        let has_run = |state: &k8s_openapi::api::core::v1::ContainerState| {
            state.running.is_some() || state.terminated.is_some()
        };
        sidecar.restart_count > 0
            || sidecar.state.as_ref().is_some_and(has_run)
            || sidecar.last_state.as_ref().is_some_and(has_run)
    })
}
