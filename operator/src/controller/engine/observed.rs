//! The observed state of an engine, which the fetch step gathers and all later steps read.

use std::sync::Arc;

use decree_crds::DecisionEngine;
use decree_crds::engine::status::TopicStatus;
use decree_wire::document::Document;
use decree_wire::document::FILE;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::jiff::Timestamp;

use super::bound_group::GroupView;
use crate::backend::log::Error;
use crate::controller::cache::engines::{SettingsScan, TopicsResult, TrimAttempts};
use crate::kubernetes::pods;
use crate::model::credentials::{self, Credentials};
use crate::remediation::detector::suspect::View;

/// The observed state of an engine.
#[derive(Debug)]
pub struct Fetched {
    /// The resource, at least as recent as our last write to it.
    pub object: DecisionEngine,
    /// The UID of `kube-system`, which identifies the cluster.
    pub cluster: String,
    /// The engine's pods.
    pub pods: Vec<Arc<Pod>>,
    /// The pods of the group's dedicated voters.
    pub voters: Vec<Arc<Pod>>,
    /// The Secret with the name of the sidecar configuration Secret, whoever owns it.
    pub secret: Option<Secret>,
    /// Services that Decree created for the engine, and any others with a name that the spec asks for.
    pub services: Vec<Arc<Service>>,
    /// Credentials from the Secrets that the spec references.
    pub credentials: Credentials,
    /// The last error from checking the agents' Kafka credentials and ACLs, if any.
    pub refusal: Option<Error>,
    /// The engine's topics. `None` if the brokers have not been queried yet: work that does not need them comes
    /// first, and queries are subject to a concurrency limit.
    pub topics: Option<TopicsResult>,
    /// Whether the operator requested creation of the log topic and the status does not record it yet.
    pub asked: bool,
    /// The engine's group. `None` on the other backends.
    pub group: Option<GroupView>,
    /// The failure detector's view of the agents.
    pub view: View,
    /// Why heartbeats cannot be received, if that is the case.
    pub deaf: Option<String>,
    /// Progress of the log scan for settings entries.
    pub read: Option<SettingsScan>,
    /// Recent attempts to trim the log topic.
    pub trims: TrimAttempts,
    /// The newest protocol level that this operator writes.
    pub newest_level: u32,
    /// When this state was observed.
    pub now: Timestamp,
}

impl Fetched {
    /// The state of an engine that has no pods, Secrets or Services, before any query to its backend.
    pub(crate) fn empty(object: DecisionEngine) -> Self {
        Self {
            credentials: credentials::resolve(&object.spec, &credentials::Secrets::new()),
            object,
            cluster: "cluster".into(),
            pods: Vec::new(),
            voters: Vec::new(),
            secret: None,
            services: Vec::new(),
            refusal: None,
            topics: None,
            asked: false,
            group: None,
            view: View::default(),
            deaf: None,
            read: None,
            trims: TrimAttempts::default(),
            newest_level: decree_wire::PROTOCOL_LEVEL,
            now: Timestamp::UNIX_EPOCH,
        }
    }

    /// The engine's pods and its dedicated voters.
    pub(crate) fn pods_and_voters(&self) -> Vec<Arc<Pod>> {
        [self.pods.as_slice(), &self.voters].concat()
    }

    /// The stored sidecar configuration.
    pub(crate) fn stored_document(&self) -> Option<Document> {
        serde_json::from_slice(&self.secret.as_ref()?.data.as_ref()?.get(FILE)?.0).ok()
    }

    /// The log topic that the status records.
    pub(crate) fn recorded_topic(&self) -> Option<&TopicStatus> {
        self.object.status.as_ref()?.topic.as_ref()
    }
}

/// The pods that count as agents: those that are neither terminating nor finished.
pub fn agents(pods: &[Arc<Pod>]) -> impl Iterator<Item = &Pod> {
    pods.iter().map(AsRef::as_ref).filter(|pod| !pods::is_terminating(pod) && !pods::is_terminal(pod))
}
