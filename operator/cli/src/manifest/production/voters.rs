//! Predicts whether the operator runs dedicated voters for a group. Their pods are in no manifest.

use decree_crds::DecisionEngineSpec;
use serde_json::Value;

use super::class::Class;
use crate::manifest::Object;
use crate::manifest::workload::{has_claim_template, named, pod_spec, quantity};

const DEFAULT_COUNT: u64 = 3;
const DEFAULT_SIZE: &str = "2Gi";

/// A group's dedicated voters.
pub(crate) struct Voters {
    pub(crate) count: u64,
    /// The size of each one's claim, as a quantity.
    pub(crate) size: String,
    pub(super) storage_class: Option<String>,
    /// Whether the group ingests from Kafka or publishes to it.
    pub(super) uses_kafka: bool,
}

impl Voters {
    /// `None` if the application's pods vote.
    pub(super) fn of(engine: &DecisionEngineSpec, group: &Value, classes: &[Class<'_>]) -> Option<Self> {
        let spec = &group["spec"];
        let storage = &spec["storage"];
        let mut workloads = classes.iter().flat_map(|class| &class.workloads);
        let agents_vote = storage["ephemeral"] == true
            || is_published(engine, group)
            || workloads.any(|workload| has_log_claim(engine, workload));
        // Once the operator runs voters, it keeps them.
        if agents_vote && group["status"]["dedicatedVoters"] != true {
            return None;
        }
        Some(Self {
            count: count(group),
            size: quantity(&storage["size"]).unwrap_or_else(|| DEFAULT_SIZE.to_owned()),
            storage_class: storage["class"].as_str().map(str::to_owned),
            uses_kafka: spec["ingest"].is_object() || spec["publish"].is_object(),
        })
    }
}

/// The number of voters that a group should have.
pub(super) fn count(group: &Value) -> u64 {
    group["spec"]["voters"].as_u64().unwrap_or(DEFAULT_COUNT)
}

/// Whether the durability is `Published`, for a group whose pods have no claims.
pub(super) fn is_published(engine: &DecisionEngineSpec, group: &Value) -> bool {
    let spec = &group["spec"];
    let started = &group["status"]["genesis"]["durability"];
    match started.as_str().or(spec["durability"].as_str()) {
        Some(durability) => durability == "Published",
        None => spec["publish"].is_object() && is_exactly_once(engine, group),
    }
}

/// Whether the log can be recovered from what the group publishes.
pub(super) fn is_exactly_once(engine: &DecisionEngineSpec, group: &Value) -> bool {
    engine.kafka.is_some() && group["spec"]["publish"]["guarantee"] != "AtLeastOnce"
}

fn has_log_claim(engine: &DecisionEngineSpec, workload: &Object) -> bool {
    let Some(log) = &engine.sidecar.volume else { return false };
    let volume = named(&pod_spec(workload)["volumes"], &log.name);
    has_claim_template(workload, &log.name)
        || volume.is_some_and(|volume| volume["persistentVolumeClaim"].is_object())
}
