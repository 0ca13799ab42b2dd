//! The few items of kube and k8s-openapi that `decree dev` names, under the same paths.
//!
//! `cargo quickstart` imports this crate in their place. That build reads no manifests and no status, so the types
//! that only those contain are incomplete.

use std::collections::BTreeMap;

#[cfg(decree_quickstart)]
pub use decree_no_schema::{CustomResource, NoSchema as JsonSchema, NoSchema as KubeSchema};
use jiff::SignedDuration;
use serde::{Deserialize, Serialize};
use serde_json::Value;

// Each segment of a path such as `api::core::v1::Secret` leads back here.
pub use crate::without_kube::{
    self as api, self as apimachinery, self as apis, self as core, self as meta, self as pkg,
    self as resource, self as v1, self as util, self as intstr,
};

pub type Condition = Value;
pub type LocalObjectReference = Value;
pub type NodeAffinity = Value;
pub type Toleration = Value;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Time(pub jiff::Timestamp);

#[derive(Clone, Debug, Deserialize)]
pub struct Object<Spec, Status> {
    pub metadata: ObjectMeta,
    pub spec: Spec,
    pub status: Option<Status>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectMeta {
    pub name: Option<String>,
    pub namespace: Option<String>,
    pub uid: Option<String>,
    pub creation_timestamp: Option<Time>,
    pub annotations: Option<BTreeMap<String, String>>,
}

pub trait CustomResourceExt {
    const KIND: &str;

    /// The CRD in the Helm chart.
    fn crd() -> Option<Value> {
        serde_yaml::Deserializer::from_str(include_str!("../../charts/decree-crds/files/crds.yaml"))
            .map_while(|document| Value::deserialize(document).ok())
            .find(|crd| crd["spec"]["names"]["kind"] == Self::KIND)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Quantity(pub String);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum IntOrString {
    Int(i32),
    String(String),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ResourceRequirements {
    pub limits: Option<BTreeMap<String, Quantity>>,
    pub requests: Option<BTreeMap<String, Quantity>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Secret {
    pub data: Option<BTreeMap<String, (Vec<u8>,)>>,
    pub string_data: Option<BTreeMap<String, String>>,
}

/// A duration such as `1m30s`. A negative one fails to parse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "SignedDuration")]
pub struct Duration(std::time::Duration);

impl Duration {
    pub fn is_negative(&self) -> bool {
        false
    }
}

impl TryFrom<SignedDuration> for Duration {
    type Error = jiff::Error;

    fn try_from(duration: SignedDuration) -> Result<Self, Self::Error> {
        duration.try_into().map(Self)
    }
}

impl From<std::time::Duration> for Duration {
    fn from(duration: std::time::Duration) -> Self {
        Self(duration)
    }
}

impl From<Duration> for std::time::Duration {
    fn from(duration: Duration) -> Self {
        duration.0
    }
}

impl std::fmt::Display for Duration {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:?}", self.0)
    }
}

impl Serialize for Duration {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    #[test]
    fn durations_are_read_and_written_as_kube_does() {
        for text in ["0s", "250ms", "1.5s", "1m30s", "2h", "86400s"] {
            let substitute: super::Duration = from_value(json!(text)).unwrap();
            let original: kube::core::Duration = from_value(json!(text)).unwrap();
            assert_eq!(json!(substitute), json!(original));
        }
    }

    #[test]
    fn the_crd_is_found_in_the_chart() {
        struct Engine;
        impl super::CustomResourceExt for Engine {
            const KIND: &str = "DecisionEngine";
        }
        let substitute = <Engine as super::CustomResourceExt>::crd().unwrap();
        let original = json!(<crate::DecisionEngine as kube::CustomResourceExt>::crd());
        let pointer = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/upstreams/items/properties/name";
        assert_eq!(substitute.pointer(pointer).unwrap(), original.pointer(pointer).unwrap());
    }
}
