//! The `ConsensusGroup` custom resource.

pub mod status;
pub mod voters;

use std::time;

use kube::core::Duration;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use status::ConsensusGroupStatus;
use voters::{Storage, VoterPods};

/// Desired state of a Raft group. Only the operator adds, promotes, replaces and removes members. See
/// docs/how-to/raft.md.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "decree.dev",
    version = "v1alpha1",
    kind = "ConsensusGroup",
    plural = "consensusgroups",
    shortname = "dcg",
    category = "decree",
    namespaced,
    status = "ConsensusGroupStatus",
    derive = "PartialEq",
    doc = "A ConsensusGroup is the Raft group that an engine's sidecars form to order its commands.",
    validation = Rule::new("self.metadata.name.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$') && size(self.metadata.name) <= 40")
        .message("metadata.name must be a DNS label of at most 40 characters. Choose a shorter name without dots."),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Quorum", type_ = "string", json_path = ".status.conditions[?(@.type==\"Quorum\")].status"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(name = "Voters", type_ = "string", json_path = ".status.voters", description = "Healthy voters out of the desired number"),
    printcolumn(name = "Term", type_ = "integer", json_path = ".status.term"),
    printcolumn(name = "Committed", type_ = "integer", json_path = ".status.committed", description = "Last committed position"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("duration(self.heartbeatInterval) + duration(self.heartbeatInterval) + duration(self.heartbeatInterval) <= duration(self.electionTimeout)")
        .message("heartbeatInterval must be at most a third of electionTimeout, so that one late heartbeat does not trigger an election"),
    validation = Rule::new("!has(self.ingest) || !has(self.ingest.topic) || !has(self.publish) || !has(self.publish.topic) || self.ingest.topic != self.publish.topic")
        .message("ingest.topic and publish.topic must differ, or every decision would be ingested again as a proposal")
)]
pub struct ConsensusGroupSpec {
    /// Desired number of voting members: 1, 3, 5 or 7. Three tolerate the loss of one, and five the loss of
    /// two. If the application's pods vote, the group has fewer while there are not enough of them. All other
    /// pods are learners. Even numbers are rejected because they add no fault tolerance. Default: 3.
    #[serde(default = "default_voters")]
    #[schemars(range(min = 1, max = 7))]
    #[x_kube(validation = Rule::new("self % 2 == 1")
        .message("voters must be odd: 1, 3, 5 or 7"))]
    pub voters: i32,
    /// Where the voters keep the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,
    /// Settings for the pods of the dedicated voters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voter_pods: Option<VoterPods>,
    /// How long followers wait without hearing from the leader before they start an election. Failover takes
    /// less than twice this value. Changes apply when a pod next starts. Range: 300ms to 1m. Default: 1s.
    #[serde(default = "default_election_timeout")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('300ms') && duration(self) <= duration('1m')")
        .message("electionTimeout must use the units ms, s, m or h, and be from 300ms to 1m, for example 1s"))]
    pub election_timeout: Duration,
    /// Interval between the leader's Raft heartbeats. Changes apply when a pod next starts. Range: 20ms to 20s,
    /// and at most a third of `electionTimeout`, so that one late heartbeat cannot depose the leader. Default:
    /// 100ms.
    #[serde(default = "default_heartbeat_interval")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('20ms') && duration(self) <= duration('20s')")
        .message("heartbeatInterval must use the units ms, s, m or h, and be from 20ms to 20s, for example 100ms"))]
    pub heartbeat_interval: Duration,
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// When a command is acknowledged and applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
    /// Also accepts proposals from a Kafka topic, so that any Kafka client can propose commands. Requires the
    /// engine's `spec.kafka`. Default: disabled. See docs/how-to/kafka.md#use-kafka-with-a-raft-group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingest: Option<Ingest>,
    /// Publishes every log entry to a Kafka topic, in order. Requires the engine's `spec.kafka`. Default:
    /// disabled, unless `durability` is Published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish: Option<Publish>,
}

impl ConsensusGroupSpec {
    /// Whether `storage.ephemeral` is set.
    pub fn is_ephemeral(&self) -> bool {
        self.storage.as_ref().is_some_and(|storage| storage.ephemeral)
    }
}

/// When a command is acknowledged and applied. Quorum: once a majority of voters has it on disk. Published:
/// once it is also on the decisions topic, which requires the engine's `spec.kafka`. The value is fixed when
/// the group bootstraps and is shown in `status.genesis`; a later change is reported but not applied. Default:
/// Published if `publish` is set with the ExactlyOnce guarantee and no application pod has a claim for the log,
/// otherwise Quorum. Setting only the engine's `spec.kafka` does not select Published, because Published blocks
/// writes while Kafka is unavailable. See docs/guarantees.md#durability.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Durability {
    /// Once a majority of voters has the command on disk.
    Quorum,
    /// Once it is also on the decisions topic. Losing all disks at once then loses nothing that was
    /// acknowledged or applied.
    Published,
}

/// Settings for the proposals topic.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ingest {
    /// Name of the proposals topic, created with one partition if missing. Every record becomes a command, so
    /// anyone who can write to the topic can propose. Records that expire before they are ingested are lost;
    /// retention is one week unless you set `retention.ms` on the topic. Must differ from `publish.topic`.
    /// Default: `decree.NAMESPACE.ENGINE.proposals`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), pattern(r"^[a-zA-Z0-9._-]+$"))]
    pub topic: Option<String>,
}

/// Settings for the decisions topic.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Publish {
    /// Name of the decisions topic, created with one partition if missing. Its retention is unlimited, and
    /// only the group's leader writes to it. Default: `decree.NAMESPACE.ENGINE.decisions`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), pattern(r"^[a-zA-Z0-9._-]+$"))]
    pub topic: Option<String>,
    /// Delivery guarantee for the decisions topic. ExactlyOnce: consumers with
    /// `isolation.level=read_committed` see each entry once. It uses Kafka transactions, which take about 50
    /// ms each. AtLeastOnce: a write takes about 2 ms, but after a failover an entry may be repeated with the
    /// same `decree-position` header. Default: ExactlyOnce.
    #[serde(default)]
    pub guarantee: Guarantee,
}

/// Delivery guarantee for the decisions topic.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guarantee {
    /// Consumers with `isolation.level=read_committed` see each entry once. Each transaction takes about 50
    /// ms.
    #[default]
    ExactlyOnce,
    /// A failover may repeat an entry with the same `decree-position`. A write takes about 2 ms.
    AtLeastOnce,
}

fn default_voters() -> i32 {
    3
}

fn default_election_timeout() -> Duration {
    time::Duration::from_secs(1).into()
}

fn default_heartbeat_interval() -> Duration {
    time::Duration::from_millis(100).into()
}

impl Default for ConsensusGroupSpec {
    fn default() -> Self {
        Self {
            voters: default_voters(),
            storage: None,
            voter_pods: None,
            election_timeout: default_election_timeout(),
            heartbeat_interval: default_heartbeat_interval(),
            durability: None,
            ingest: None,
            publish: None,
        }
    }
}
