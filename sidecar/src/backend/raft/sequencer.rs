//! Appends entries on the leader: timestamps them, submits them to openraft as a batch, and reports each
//! result.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::record;
use futures::StreamExt;
use openraft::errors::ClientWriteError;
use openraft::raft::WriteOption;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::clock::GroupClock;
use super::codec::{self, DecodedPayload};
use super::node::RaftNode;
use super::transport::rpc::ProposeResult;
use super::types::{Fatal, Proposal, TypeConfig};
use crate::protocol::note::{Content, Note};

/// Timeout for replicating a batch to a quorum's disks.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum bytes in the log that are unflushed or uncommitted. Beyond this, proposals are rejected so that a
/// slow disk or quorum cannot exhaust memory or disk space.
const MAX_BACKLOG_BYTES: usize = 16 << 20;

/// Maximum number of unpublished entries under `Published` durability.
const MAX_UNPUBLISHED: usize = 8192;

const SEALED: &str = "the group is sealed because all its members were shutting down";

/// Timestamps and appends entries while this member is the leader.
#[derive(Debug)]
pub struct Sequencer {
    node: Arc<RaftNode>,
    /// The log time of the last submitted entry. The lock is held during submission so that log times never
    /// decrease along the log.
    newest: Mutex<i64>,
    clock: GroupClock,
}

impl Sequencer {
    /// Creates the sequencer.
    pub fn new(node: Arc<RaftNode>) -> Self {
        Self { node, newest: Mutex::new(0), clock: GroupClock::default() }
    }

    pub(super) fn clock(&self) -> &GroupClock {
        &self.clock
    }

    /// Appends proposals, subject to the disk and backlog limits. Returns one result per record, in order.
    pub async fn append(&self, records: Vec<Bytes>) -> Vec<ProposeResult> {
        if self.node.store.sealed().is_some() {
            return vec![ProposeResult::NoRoom(SEALED.into()); records.len()];
        }
        match self.node.room.for_proposals() {
            Ok(()) => self.admit(records).await,
            Err(why) => Box::pin(self.admit_only_compaction(records, why)).await,
        }
    }

    /// Appends only the entries that a group with a full disk needs to take a snapshot.
    async fn admit_only_compaction(&self, records: Vec<Bytes>, why: String) -> Vec<ProposeResult> {
        let mut results = Vec::with_capacity(records.len());
        for record in records {
            match self.node.room.for_entries().is_ok() && enables_compaction(&record) {
                true => results.extend(self.admit(vec![record]).await),
                false => results.push(ProposeResult::NoRoom(why.clone())),
            }
        }
        results
    }

    async fn admit(&self, records: Vec<Bytes>) -> Vec<ProposeResult> {
        if let Err(why) = self.check_publishing() {
            return vec![ProposeResult::NoRoom(why); records.len()];
        }
        if self.node.store.backlog() > MAX_BACKLOG_BYTES {
            return vec![ProposeResult::Full; records.len()];
        }
        // Ingested proposals are checked by their sequence numbers instead.
        let are_records = records.iter().all(codec::is_record);
        let mut results = self.append_unchecked(records).await;
        if !are_records {
            return results;
        }
        for result in &mut results {
            if matches!(result, ProposeResult::Ordered(index) if self.node.store.is_dropped(*index)) {
                *result = ProposeResult::NoRoom(SEALED.into());
            }
        }
        results
    }

    /// Appends records without checking the limits. The leader's own entries need this, because they drain
    /// the backlog.
    pub(crate) async fn append_unchecked(&self, records: Vec<Bytes>) -> Vec<ProposeResult> {
        let count = records.len();
        let unknown = |why: &str| vec![ProposeResult::Unknown(why.to_owned()); count];
        match timeout(COMMIT_TIMEOUT, self.submit(records)).await {
            Ok(Ok(results)) => results,
            Ok(Err(_)) => unknown("this member has shut down"),
            Err(_) => unknown(&format!("a quorum did not persist it within {COMMIT_TIMEOUT:?}")),
        }
    }

    /// Under `Published` durability, fails if publishing is stalled or too far behind to acknowledge a
    /// proposal.
    fn check_publishing(&self) -> Result<(), String> {
        if !self.node.is_published() {
            return Ok(());
        }
        if let Some(why) = self.node.mirrored.get().stalled {
            return Err(format!("publishing is stalled: {why}"));
        }
        match self.node.store.unpublished() {
            waiting if waiting > MAX_UNPUBLISHED => {
                Err(format!("{waiting} entries are waiting to be published"))
            }
            _ => Ok(()),
        }
    }

    async fn submit(&self, records: Vec<Bytes>) -> Result<Vec<ProposeResult>, Fatal> {
        let mut results = {
            // A frozen member's log must not change.
            let Some(_guard) = self.node.hold.guard().await else {
                return Ok(vec![ProposeResult::NotLeader; records.len()]);
            };
            let mut newest = self.newest.lock().await;
            let log_time = next_log_time(self.clock.now().await, *newest, self.node.store.log_time());
            *newest = log_time;
            let proposals = records.into_iter().map(|record| Proposal { log_time, record });
            self.node.raft.client_write_many(proposals, WriteOption::default()).await?
        };
        let mut outcomes = Vec::new();
        while let Some(result) = results.next().await {
            outcomes.push(match result? {
                Ok(written) => ProposeResult::Ordered(written.log_id.index()),
                Err(error) => refused(error),
            });
        }
        Ok(outcomes)
    }
}

pub(super) fn enables_compaction(record: &Bytes) -> bool {
    let Ok(DecodedPayload::Record(record)) = codec::decode(record.clone()) else { return false };
    let body = record::decode(&record);
    // A replica cannot reach the snapshot's entry while an earlier command waits for a recorded call, or while
    // its class is paused for a handover. A snapshot also waits for the events of subscriptions, and a purge for
    // their progress.
    matches!(body, Body::Control(Control::Settings(_) | Control::Snapshot(_)))
        || matches!(&body, Body::Command(command) if command.is_subscription_record())
        || matches!(
            Note::of_any_class(&body),
            Some(Note {
                content: Content::Call(_)
                    | Content::KeyedCall(_)
                    | Content::HandlerCall(_)
                    | Content::CallBatch(_)
                    | Content::HandlersEnded(_)
                    | Content::Handover(_)
                    | Content::Ballot(_),
                ..
            })
        )
}

fn refused(error: ClientWriteError<TypeConfig>) -> ProposeResult {
    match error {
        // The entry was not appended.
        ClientWriteError::ForwardToLeader(_) => ProposeResult::NotLeader,
        // The entry was appended locally, and the new leader may or may not have it.
        ClientWriteError::LogEntryDiscarded(_) => ProposeResult::Unknown("the leader changed".into()),
        error @ (ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_)) => {
            ProposeResult::Unknown(error.to_string())
        }
    }
}

/// Returns the next entry's log time: the group's clock, but never earlier than a time already assigned.
fn next_log_time(now: i64, assigned: i64, in_log: i64) -> i64 {
    now.max(assigned).max(in_log)
}

#[cfg(test)]
mod tests {
    use decree_wire::attributes::TYPE_SUBSCRIPTION;
    use decree_wire::command::Command;
    use decree_wire::position::Position;

    use super::*;
    use crate::protocol::note::{Ballot, CallId, CallNote, HandoverNote};

    #[test]
    fn a_nearly_full_disk_admits_only_what_a_snapshot_or_a_purge_waits_for() {
        let is_admitted = |content| {
            let entry = Note { agent: "a-0".into(), class: "a".into(), content }.entry();
            enables_compaction(&codec::encode_record(&entry.record().unwrap()))
        };
        let id = CallId { hash: "h".into(), occurrence: 0 };
        let call = CallNote::claim(Position(1), id, "c".into());
        assert!(is_admitted(Content::Call(call.clone())) && is_admitted(Content::KeyedCall(call)));
        assert!(is_admitted(Content::Handover(HandoverNote::Saved { begin: Position(1) })));
        assert!(is_admitted(Content::CallBatch(Vec::new())));
        assert!(is_admitted(Content::Ballot(Ballot::default())));
        assert!(!is_admitted(Content::Behind {}));
        for kind in [TYPE_SUBSCRIPTION, "order"] {
            let command = record::encode_command(&Command { kind: Some(kind.into()), ..Command::default() });
            assert_eq!(enables_compaction(&codec::encode_record(&command)), kind == TYPE_SUBSCRIPTION);
        }
    }

    #[test]
    fn log_time_does_not_decrease_when_the_clock_does() {
        assert_eq!(next_log_time(10, 5, 7), 10);
        assert_eq!(next_log_time(3, 5, 7), 7, "the previous leader had a faster clock");
        assert_eq!(next_log_time(3, 9, 7), 9);
    }
}
