//! Spec values that are fixed at injection. Comparing them with the current spec shows which pods must be
//! recreated.

use decree_crds::engine::agents::Agent;
use decree_crds::engine::sidecar::Variable;
use decree_wire::document::batch::BatchLimits;
use k8s_openapi::api::core::v1::ResourceRequirements;
use serde::{Deserialize, Serialize};

use super::sidecar::Sidecar;
use super::snapshot_volume;
use crate::model::batch;

/// Spec values at the time the pod was created. Stored in the `decree.dev/status` annotation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pinned {
    /// `app.port`.
    pub port: i32,
    /// The application's container.
    pub container: String,
    /// `replicate` or `apply`.
    pub mode: String,
    /// `apply.path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// `apply.batch`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<BatchLimits>,
    /// `app.scratch`, sorted.
    pub scratch: Vec<String>,
    /// The sidecar's image.
    pub image: String,
    /// The sidecar's requests and limits.
    pub resources: ResourceRequirements,
    /// The volume for the sidecar's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// `sidecar.env`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<Variable>,
    /// `snapshot.volume.name`.
    #[serde(default, rename = "snapshotVolume", skip_serializing_if = "Option::is_none")]
    pub snapshot_volume: Option<String>,
}

impl Pinned {
    /// The values that injection would now pin for a pod whose application runs in `container`.
    pub fn new(agent: &Agent, container: &str, sidecar: &Sidecar) -> Self {
        let mut scratch = agent.app.scratch.clone();
        scratch.sort_unstable();
        Self {
            port: agent.app.port,
            container: container.to_owned(),
            mode: if agent.replicate.is_some() { "replicate" } else { "apply" }.to_owned(),
            path: agent.apply.as_ref().map(|apply| apply.path.clone()),
            batch: batch::limits(agent),
            scratch,
            image: sidecar.image.clone(),
            resources: sidecar.resources.clone(),
            volume: sidecar.volume.clone(),
            env: sidecar.env.clone(),
            snapshot_volume: snapshot_volume::name(agent).cloned(),
        }
    }

    /// The spec field names whose values differ between `self` and `other`.
    pub(crate) fn differing_fields(&self, other: &Self) -> Vec<&'static str> {
        let fields = [
            ("app.port", self.port != other.port),
            ("app.container", self.container != other.container),
            ("replicate or apply", self.mode != other.mode),
            // Pods injected before the path was recorded have none.
            ("apply.path", self.mode == other.mode && self.path.is_some() && self.path != other.path),
            ("apply.batch", self.mode == other.mode && self.batch != other.batch),
            ("app.scratch", self.scratch != other.scratch),
            ("sidecar.image", self.image != other.image),
            ("sidecar.resources", self.resources != other.resources),
            ("sidecar.volume", self.volume != other.volume),
            ("sidecar.env", self.env != other.env),
            ("snapshot.volume", self.snapshot_volume != other.snapshot_volume),
        ];
        fields.into_iter().filter(|(_, differs)| *differs).map(|(field, _)| field).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent(port: i32) -> Agent {
        serde_json::from_value(serde_json::json!({
            "class": "a", "app": {"port": port, "scratch": ["b", "a"]}, "apply": {"path": "/"},
        }))
        .unwrap()
    }

    #[test]
    fn pinned_values_round_trip_and_differing_fields_are_named() {
        let before = Pinned::new(&agent(80), "app", &Sidecar::new("image:1"));
        let read: Pinned = serde_json::from_str(&serde_json::to_string(&before).unwrap()).unwrap();
        assert_eq!(read, before);
        assert!(read.differing_fields(&before).is_empty());
        let mut after = Pinned::new(&agent(81), "app", &Sidecar::new("image:2"));
        assert_eq!(read.differing_fields(&after), ["app.port", "sidecar.image"]);
        after.path = Some("/other".into());
        assert_eq!(read.differing_fields(&after), ["app.port", "apply.path", "sidecar.image"]);
        let batching = Pinned { batch: Some(BatchLimits::default()), ..before.clone() };
        assert_eq!(read.differing_fields(&batching), ["apply.batch"]);
        after.mode = "replicate".into();
        after.path = None;
        assert_eq!(read.differing_fields(&after), ["app.port", "replicate or apply", "sidecar.image"]);
    }
}
