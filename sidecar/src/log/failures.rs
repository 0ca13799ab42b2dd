//! Tracks which of the agent's operations are currently rejected or blocked. Each is reported until it
//! succeeds again.

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_wire::heartbeat::{Trouble, reason};
use parking_lot::Mutex;

/// An operation that can be rejected or blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Connecting to the backend.
    Connect,
    /// Appending proposals.
    Append,
    /// Committing consumer offsets to Kafka.
    Commit,
    /// Sending heartbeats to the operator.
    Heartbeat,
    /// Loading the peer certificate.
    Identity,
    /// Waiting for the group to form.
    Group,
    /// Changing the settings of a static group.
    Settings,
    /// Ingesting from the proposals topic.
    Ingest,
    /// Publishing to the decisions topic.
    Publish,
    /// Any request to Pulsar.
    Pulsar,
}

impl Operation {
    fn reason(self) -> &'static str {
        match self {
            Self::Connect | Self::Append | Self::Commit | Self::Heartbeat => reason::KAFKA_REFUSES,
            Self::Identity => "IdentityUnusable",
            Self::Group => "WaitingForGroup",
            Self::Settings => reason::PROTOCOL_LEVEL_PENDING,
            Self::Ingest => reason::INGEST_STALLED,
            Self::Publish => reason::PUBLISH_STALLED,
            Self::Pulsar => reason::PULSAR_REFUSES,
        }
    }
}

/// The currently blocked operations and their causes. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct BlockedOperations(Arc<Mutex<BTreeMap<Operation, String>>>);

impl BlockedOperations {
    /// Records why an operation is blocked, or clears it if `why` is `None`.
    pub fn record(&self, operation: Operation, why: Option<String>) {
        let mut blocked = self.0.lock();
        match why {
            Some(why) => {
                if blocked.get(&operation) != Some(&why) {
                    tracing::warn!(way = ?operation, %why, "an operation is rejected or blocked");
                }
                blocked.insert(operation, why);
            }
            None => _ = blocked.remove(&operation),
        }
    }

    /// Clears everything. Called after a reconnect, when failures on the old connection no longer apply.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns a user-facing report for each blocked operation.
    pub fn troubles(&self) -> Vec<Trouble> {
        let blocked = self.0.lock();
        let trouble = |(operation, why): (&Operation, &String)| Trouble {
            reason: operation.reason().into(),
            message: why.clone(),
        };
        blocked.iter().map(trouble).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_reported_until_it_succeeds() {
        let blocked = BlockedOperations::default();
        blocked.record(Operation::Append, Some("WRITE on topic t".into()));
        blocked.record(Operation::Commit, Some("READ on group g".into()));
        blocked.record(Operation::Heartbeat, None);
        blocked.record(Operation::Append, None);
        let messages: Vec<_> = blocked.troubles().into_iter().map(|trouble| trouble.message).collect();
        assert_eq!(messages, ["READ on group g"]);
        blocked.clear();
        assert!(blocked.troubles().is_empty());
    }
}
