//! The output of the plan step: the actions to execute and the findings for the status.

use std::collections::BTreeMap;

use decree_crds::engine::status::{GeneratorStatus, LogStatus, PlaceStatus, TopicStatus};
use decree_kafka::Connection;
use decree_pulsar::Retention;
use decree_wire::code::CodeGate;
use decree_wire::settings::Settings;
use k8s_openapi::api::core::v1::{Secret, Service};

use crate::backend::kafka::topics::NewTopic;
use crate::backend::raft::client::Agent;
use crate::controller::cache::acls::AclCheck;
use crate::model::conditions::{Alert, Problem};
use crate::remediation::detector::heartbeats::HeartbeatSettings;

/// A change or log read for the apply step to execute.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Write the sidecar configuration Secret.
    ApplySecret(Box<Secret>),
    /// Prompt kubelets to refresh the mounted Secret immediately.
    Hurry,
    /// Write a Service.
    ApplyService(Box<Service>),
    /// Delete a Service that is no longer in the spec.
    DeleteService {
        /// The Service's name.
        name: String,
        /// Its UID, used as a precondition.
        uid: String,
    },
    /// Create the log topic.
    CreateLog(NewTopic),
    /// Create any other topic.
    CreateTopic(String, NewTopic),
    /// Revert drift in a topic's configuration.
    SetConfig(String, BTreeMap<String, String>),
    /// Create the Pulsar log topic and start its log.
    StartPulsarLog,
    /// Create a Pulsar topic unless it exists, and set its retention.
    ProvisionPulsarTopic(String, Retention),
    /// Append a settings entry, which initializes the log or changes its settings from that position on.
    AppendSettings(Box<Settings>),
    /// Delete the records at the start of the log topic.
    TrimLog {
        /// The topic ID.
        id: String,
        /// The first position to keep.
        before: u64,
    },
    /// Scan the log for later settings entries.
    ReadSettings {
        /// The log epoch.
        id: String,
        /// The position to start at.
        from: u64,
    },
    /// Scan a group's log for its first settings entry.
    FindSettings {
        /// The log epoch.
        id: String,
        /// The position to start at, or `None` for the start of the log.
        from: Option<u64>,
    },
}

/// The actions for one round, and the findings that go into the status.
#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    /// The actions in execution order. Those that do not need the backend come first.
    pub actions: Vec<Action>,
    /// Why the engine is not ready.
    pub problems: Vec<Problem>,
    /// Warnings that do not affect readiness.
    pub alerts: Vec<Alert>,
    /// The log topic to record in the status (Kafka and Pulsar backends).
    pub topic: Option<TopicStatus>,
    /// The group's log to record in the status (Raft backend).
    pub log: Option<LogStatus>,
    /// Skipped commands. `None` keeps the previous value.
    pub skipped: Option<Vec<PlaceStatus>>,
    /// The highest position that any agent has ever reported. `None` keeps the previous value.
    pub passed: Option<PlaceStatus>,
    /// The generators in the effective settings. `None` keeps the previous value.
    pub generators: Option<Vec<GeneratorStatus>>,
    /// The gates that mirror the effective settings. `None` keeps the previous value.
    pub code_gates: Option<BTreeMap<String, CodeGate>>,
    /// The group's leader.
    pub leader: Option<Agent>,
    /// The heartbeat source to subscribe to.
    pub follow: Option<HeartbeatSettings>,
    /// The operator's Kafka connection settings.
    pub connection: Option<Connection>,
    /// The ACL check to run with the agents' credentials.
    pub rights: Option<AclCheck>,
    /// A progress message, set while more information is needed from Kafka.
    pub waiting: Option<&'static str>,
    /// Whether the settings entry to append only repeats the effective one, so that the log can be trimmed.
    pub renews_settings: bool,
}
