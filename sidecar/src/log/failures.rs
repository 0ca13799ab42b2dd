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
    pub fn note(&self, way: Operation, why: Option<String>) {
        let mut refusals = self.0.lock();
        match why {
            Some(why) => {
                if refusals.get(&way) != Some(&why) {
                    tracing::warn!(?way, %why, "an operation is rejected or blocked");
                }
                refusals.insert(way, why);
            }
            None => _ = refusals.remove(&way),
        }
    }

    /// Clears everything. Called after a reconnect, when failures on the old connection no longer apply.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns a user-facing report for each blocked operation.
    #[must_use]
    pub fn troubles(&self) -> Vec<Trouble> {
        let refusals = self.0.lock();
        let trouble =
            |(way, why): (&Operation, &String)| Trouble { reason: way.reason().into(), message: why.clone() };
        refusals.iter().map(trouble).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_is_refused_until_it_is_open_again() {
        let refusals = BlockedOperations::default();
        refusals.note(Operation::Append, Some("WRITE on topic t".into()));
        refusals.note(Operation::Commit, Some("READ on group g".into()));
        refusals.note(Operation::Heartbeat, None);
        refusals.note(Operation::Append, None);
        let messages: Vec<_> = refusals.troubles().into_iter().map(|trouble| trouble.message).collect();
        assert_eq!(messages, ["READ on group g"]);
        refusals.clear();
        assert!(refusals.troubles().is_empty());
    }
}
