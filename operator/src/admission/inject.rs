//! Sidecar injection: computes the patch that turns a labeled pod into an agent, or the reason to refuse it.
//!
//! ```text
//!  pod ─▶ selection ─▶ injection ─▶ patch ◀─ container, volumes, ports, metadata
//!            │ └─────▶ skip or refusal
//!            └─ inspects volumes, the liveness probe and the preStop hook
//! ```
//! No I/O. The webhook supplies the inputs and returns the result to the API server.

mod code;
pub mod container;
mod hook;
pub mod injection;
pub mod liveness;
pub mod metadata;
pub mod patch;
pub mod persistence;
pub mod pinned;
pub mod ports;
pub(crate) mod pre_stop;
pub mod rejection;
pub mod select;
pub(crate) mod service_account;
pub mod sidecar;
pub mod snapshot_volume;
pub mod volumes;
pub(crate) mod warnings;

use std::borrow::Borrow;

use decree_crds::DecisionEngine;
use decree_crds::engine::agents::Agent;
use json_patch::Patch;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use injection::Injection;
use rejection::Refusal;
use select::{Decision, Skip};
use sidecar::Sidecar;

/// The admission result for a pod.
#[derive(Clone, Debug, PartialEq)]
pub enum Admission {
    /// The pod is admitted unchanged.
    Unchanged(Skip),
    /// The pod is rejected.
    Refused(Refusal),
    /// The sidecar is injected.
    Injected {
        /// The injection parameters.
        injection: Box<Injection>,
        /// The JSON patch to apply.
        patch: Patch,
    },
    /// The pod is already injected, but another webhook has since changed how it must be restarted.
    Amended {
        /// The patch that updates the pod's injection status.
        patch: Patch,
    },
}

impl Admission {
    /// The label value for metrics and logs.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unchanged(skip) => skip.reason(),
            Self::Refused(refusal) => refusal.reason(),
            Self::Injected { .. } => "injected",
            Self::Amended { .. } => "amended",
        }
    }
}

/// Decides how to admit a new pod in `namespace`, given that namespace's `engines`.
///
/// `defaults` holds the default sidecar settings from the operator's installation.
pub fn admit<E: Borrow<DecisionEngine>>(
    pod: &Pod,
    namespace: &str,
    engines: &[E],
    defaults: &Sidecar,
) -> Admission {
    match select::select(pod, namespace, engines, defaults) {
        Decision::Skip(skip) => Admission::Unchanged(skip),
        Decision::Refuse(refusal) => Admission::Refused(refusal),
        Decision::Inject(injection) => {
            let patch = complete_patch(pod, &injection, engines);
            Admission::Injected { injection, patch }
        }
        Decision::Amend(status) => Admission::Amended { patch: patch::amend(pod, &status) },
    }
}

/// The patch that injects the sidecar and the hooks that the class needs.
pub(crate) fn complete_patch<E: Borrow<DecisionEngine>>(
    pod: &Pod,
    injection: &Injection,
    engines: &[E],
) -> Patch {
    let mut patch = patch::patch(pod, injection);
    let engine = engines.iter().map(Borrow::borrow).find(|engine| engine.name_any() == injection.engine);
    let agent =
        engine.and_then(|engine| engine.spec.agents.iter().find(|agent| agent.class == injection.class));
    if let Some(agent) = agent
        && let Some(settings) = &agent.app.deterministic
    {
        let service = agent.replicate.as_ref().and_then(|replicate| replicate.service.as_ref());
        let namespace = engine.and_then(ResourceExt::namespace).unwrap_or_default();
        let addresses = service.map(|service| hook::service_addresses(service, &namespace));
        patch.0.extend(patch::load_hook(pod, injection, settings, addresses.as_deref()).0);
    }
    if agent.is_some_and(service_account::is_needed) {
        patch.0.extend(patch::mount_service_account(pod).0);
    }
    if agent.is_some_and(Agent::hands_over) {
        patch.0.extend(patch::await_drain(pod, injection).0);
    }
    patch
}
