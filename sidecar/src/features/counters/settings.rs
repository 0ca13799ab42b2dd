//! The resolved settings of the counters and sets, and the names of their Redis keys.

use std::time::Duration;

use decree_kafka::Tls;
use decree_wire::crdt::{Kind, ObjectId};
use decree_wire::document::features::{ConflictFree, Login};
use decree_wire::position::EngineName;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) engine: EngineName,
    pub(crate) configured: ConflictFree,
    pub(crate) login: Option<Login>,
    pub(crate) sentinel_login: Option<Login>,
    pub(crate) tls: Tls,
}

impl Settings {
    pub(super) fn interval(&self) -> Duration {
        Duration::from_millis(self.configured.aggregate_every_ms)
    }

    /// The counters that the engine declares.
    pub(super) fn declared(&self) -> impl Iterator<Item = ObjectId> {
        self.configured
            .counters
            .iter()
            .map(|counter| ObjectId { kind: Kind::Counter, name: counter.name.clone() })
    }

    /// The hash that holds an object.
    pub(super) fn object_key(&self, id: &ObjectId) -> String {
        let declared =
            self.configured.counters.iter().find(|c| id.kind == Kind::Counter && c.name == id.name);
        declared.and_then(|counter| counter.key.clone()).unwrap_or_else(|| self.key(id))
    }

    /// The set of all object IDs.
    pub(super) fn index_key(&self) -> String {
        self.key("objects")
    }

    /// The aggregator's lease.
    pub(super) fn lease_key(&self) -> String {
        self.key("aggregator")
    }

    fn key(&self, suffix: impl std::fmt::Display) -> String {
        format!("decree:{}:{}:{suffix}", self.engine.namespace, self.engine.name)
    }
}
