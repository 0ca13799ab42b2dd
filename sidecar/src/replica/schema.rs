//! The records in the replica's journal and their encodings.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use decree_wire::heartbeat;
use decree_wire::position::{Incarnation, Position};
use serde::{Deserialize, Serialize};

use crate::app::instance::{self, verdict};
use crate::app::{Omitted, Outcome};
use crate::log::EntryFingerprint;
use crate::protocol::call_entries::CallEntries;
use crate::protocol::erasure::Erasure;
use crate::util::buffer::BufferedBytes;

/// The replica's checkpoint. Written atomically with each entry's other changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The incarnation of the log being applied.
    pub(crate) incarnation: Incarnation,
    /// The last processed entry, or `None` before the first.
    pub(crate) last: Option<LastEntry>,
    /// Log time made monotonic.
    pub(crate) log_time: i64,
    /// The digest.
    pub(crate) chain: Chain,
    /// The start of the deduplication window. Never decreases, so all replicas forget the same identities.
    pub(crate) floor: Position,
    /// Identities before this position may also have been deleted from disk.
    pub(crate) swept: Position,
    /// The range and size of the retained results.
    pub(crate) kept: Retained,
    /// The instance that holds the applied commands, or `None` if nothing has been applied.
    pub(crate) instance: Option<instance::InstanceId>,
    /// Whether any sidecar process has reached its startup head.
    pub(crate) reached: bool,
    /// The log is being replayed into a new application instance.
    pub(crate) rebuilding: bool,
    /// Deliveries up to this sequence number have finished.
    pub(crate) ended: u64,
    /// Stored after the other fields, and only if there are any. That needs protocol level 23.
    #[serde(skip)]
    pub(crate) call_entries: CallEntries,
    /// Stored in its own row.
    #[serde(skip)]
    pub(crate) erasure: Option<Erasure>,
}

/// The format version in a checkpoint's first byte.
const CHECKPOINT_FORMAT: u8 = 1;

/// The last processed entry, with the mark that identifies it on a later read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastEntry {
    pub(crate) position: Position,
    pub(crate) mark: EntryFingerprint,
}

impl LastEntry {
    /// Whether both are the same entry. A backend may not report the leader's epoch in every read.
    pub(crate) fn is_same_entry(self, other: Self) -> bool {
        let epochs = self.mark.leader_epoch.zip(other.mark.leader_epoch);
        (self.position, self.mark.hash) == (other.position, other.mark.hash)
            && epochs.is_none_or(|(epoch, other)| epoch == other)
    }
}

/// The outcome of a command that finished before an earlier one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EarlyResult {
    pub(crate) entry: LastEntry,
    pub(crate) outcome: Outcome,
}

/// The digest's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chain {
    pub(crate) hash: [u8; 32],
    /// The digest at the first entry past the last multiple of 256.
    pub(crate) compared: Option<Arc<heartbeat::Digest>>,
}

/// The retained results: all from position `from` onward, with their count and size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retained {
    pub(crate) from: Position,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

impl Checkpoint {
    pub(crate) fn new(incarnation: Incarnation) -> Self {
        Self { incarnation, ..Self::default() }
    }

    /// Encodes compactly, because the checkpoint is written with every entry.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, String> {
        let bytes = Vec::with_capacity(320);
        let bytes = postcard::to_extend(&CHECKPOINT_FORMAT, bytes).map_err(|error| error.to_string())?;
        let encoded = match self.call_entries.is_empty() {
            true => postcard::to_extend(self, bytes),
            false => postcard::to_extend(&(self, &self.call_entries), bytes),
        };
        encoded.map_err(|error| error.to_string())
    }

    /// Returns `None` for corrupt data or an unknown format.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes.split_first()? {
            (&CHECKPOINT_FORMAT, rest) => match postcard::take_from_bytes(rest).ok()? {
                (checkpoint, []) => Some(checkpoint),
                (checkpoint, rest) => {
                    Some(Self { call_entries: postcard::from_bytes(rest).ok()?, ..checkpoint })
                }
            },
            _ => None,
        }
    }

    pub(crate) fn position(&self) -> Option<Position> {
        self.last.as_ref().map(|last| last.position)
    }

    /// The next position to process.
    pub(crate) fn next(&self) -> Position {
        self.position().map_or(Position(0), Position::next)
    }
}

/// A delivery intent. Until its result is recorded, the application may or may not have processed the
/// command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeliveryIntent {
    pub(crate) position: Position,
    pub(crate) attempt: u32,
    pub(crate) instance: instance::InstanceId,
    pub(crate) idempotent: bool,
    /// The last command's position, if the delivery is a batch or overlaps others. It is stored after the other fields,
    /// and may be absent there.
    #[serde(skip)]
    pub(crate) batch_end: Option<Position>,
}

impl DeliveryIntent {
    pub(crate) fn pending(&self) -> verdict::PendingDelivery {
        verdict::PendingDelivery {
            position: self.position,
            life: self.instance.clone(),
            idempotent: self.idempotent,
        }
    }
}

/// Failed attempts by position, counted across sidecar and application restarts. A count is cleared only when
/// its own position is applied, so it survives a replay of earlier positions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attempts {
    pub(crate) failed: BTreeMap<Position, u32>,
    /// The failed attempts that were rejections, including those slow enough to be in doubt.
    pub(crate) refused: BTreeMap<Position, u32>,
    /// The position that has reached the attempt limit.
    pub(crate) poisoned: Option<Position>,
    /// Rebuild and in-doubt counts since the journal was created.
    pub(crate) tally: Tally,
    /// The latest batch that was in doubt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<FailedBatch>,
}

/// A batch that was in doubt. It is unknown which command caused that, so none is charged an attempt. They are
/// delivered one by one instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailedBatch {
    pub(crate) positions: RangeInclusive<Position>,
    /// The application has not been rebuilt since, and may have applied any of the commands.
    pub(crate) received: bool,
}

impl Attempts {
    pub(crate) fn at(&self, position: Position) -> u32 {
        self.failed.get(&position).copied().unwrap_or_default()
    }

    /// Whether the command at `position` has failed before, alone or in a batch.
    pub(crate) fn is_suspect(&self, position: Position) -> bool {
        self.failed.contains_key(&position) || self.is_in_failed_batch(position)
    }

    pub(crate) fn is_in_failed_batch(&self, position: Position) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.positions.contains(&position))
    }

    /// The positions of the failed batch, if the current instance received it.
    pub(crate) fn received(&self) -> Option<&RangeInclusive<Position>> {
        self.batch.as_ref().filter(|batch| batch.received).map(|batch| &batch.positions)
    }

    /// Records that attempt number `attempt` failed. Idempotent. Returns whether the command is now poison.
    pub(crate) fn fail(&mut self, position: Position, attempt: u32, limit: u32) -> bool {
        let failed = self.failed.entry(position).or_default();
        *failed = (*failed).max(attempt);
        self.poison(position, limit)
    }

    /// Marks the command as poison if it has reached the limit, and returns whether it is. It stays so until
    /// applied.
    pub(crate) fn poison(&mut self, position: Position, limit: u32) -> bool {
        if self.at(position) >= limit.max(1) {
            self.poisoned = Some(position);
        }
        self.poisoned == Some(position)
    }

    /// Counts a rejection as a failed attempt, up to the limit.
    pub(crate) fn reject(&mut self, position: Position, limit: u32) {
        if !self.poison(position, limit) {
            *self.refused.entry(position).or_default() += 1;
            self.fail(position, self.at(position) + 1, limit);
        }
    }

    /// Counts a slow rejection, which is in doubt. It still qualifies for periodic retries, so that an
    /// application recovers once a failed dependency is back.
    pub(crate) fn reject_late(&mut self, position: Position) {
        *self.refused.entry(position).or_default() += 1;
    }

    /// How many times the application rejected the command.
    pub(crate) fn rejections(&self, position: Position) -> u32 {
        self.refused.get(&position).copied().unwrap_or_default()
    }

    /// Whether every failure was a rejection. Such a command is retried periodically, although each slow
    /// rejection costs a restart.
    pub(crate) fn only_rejected(&self, position: Position) -> bool {
        self.rejections(position) == self.at(position)
    }

    /// Clears the attempts of an applied or skipped command. Returns whether there were any.
    pub(crate) fn clear(&mut self, position: Position) -> bool {
        if self.poisoned == Some(position) {
            self.poisoned = None;
        }
        self.refused.remove(&position);
        self.failed.remove(&position).is_some()
    }

    /// Clears the attempts at positions up to `last`. Returns whether the poison command was among them.
    pub(crate) fn forget_up_to(&mut self, last: Position) -> bool {
        self.failed.retain(|position, _| *position > last);
        self.refused.retain(|position, _| *position > last);
        self.poisoned.take_if(|position| *position <= last).is_some()
    }

    /// Clears the attempts at positions that the log lost (after `fork`, or all). Returns whether the poison
    /// command was among them.
    pub(crate) fn forget_after(&mut self, fork: Option<Position>) -> bool {
        let from = fork.map_or(Position(0), Position::next);
        self.failed.retain(|position, _| *position < from);
        self.refused.retain(|position, _| *position < from);
        self.poisoned.take_if(|position| *position >= from).is_some()
    }
}

/// The replica's position and digest before a rebuild, used to verify the replay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplayTarget {
    /// The log's incarnation.
    pub(crate) incarnation: Incarnation,
    /// The last processed entry, which the replay must encounter.
    pub(crate) last: LastEntry,
    /// The digest at that entry, which the replay must reproduce.
    pub(crate) hash: [u8; 32],
}

impl ReplayTarget {
    /// Whether the replay may process `entry`. It must not pass the target without meeting the same entry there.
    pub(crate) fn admits(&self, entry: LastEntry) -> bool {
        entry.position < self.last.position || self.last.is_same_entry(entry)
    }
}

/// The position at which a replay produced a different digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DigestMismatch {
    pub(crate) position: Position,
}

/// Evidence that the application lacks a write that succeeded originally.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contradiction {
    pub(crate) position: Position,
    /// A clause that describes it.
    pub(crate) what: String,
}

/// What a snapshot of commands needs to know about a delivery, as bits. It is kept for longer than the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeliveryFlags(pub(crate) u8);

impl DeliveryFlags {
    const SUCCEEDED: u8 = 1;
    /// The failure was the response to a redelivery, so the first delivery may have succeeded.
    const AMBIGUOUS: u8 = 2;
    /// The response was stopped or aborted. Notes in the log say which.
    const INCOMPLETE: u8 = 4;

    pub(crate) fn of(result: &ApplyResult, redelivered: bool) -> Self {
        let status = match (result.succeeded(), redelivered) {
            (true, _) => Self::SUCCEEDED,
            (false, true) => Self::AMBIGUOUS,
            (false, false) => 0,
        };
        let is_incomplete = matches!(result, ApplyResult::Applied(outcome) if outcome.is_incomplete());
        Self(status | if is_incomplete { Self::INCOMPLETE } else { 0 })
    }

    pub(crate) fn succeeded(self) -> Option<bool> {
        (self.0 & Self::AMBIGUOUS == 0).then_some(self.0 & Self::SUCCEEDED != 0)
    }

    pub(crate) fn is_incomplete(self) -> bool {
        self.0 & Self::INCOMPLETE != 0
    }
}

/// The stored result of processing a command entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApplyResult {
    Applied(Outcome),
    Duplicate(Position),
    Reused(Position),
    Void(String),
    Skipped,
}

/// The first byte of [`ApplyResult::Skipped`].
const SKIPPED: u8 = 4;

impl ApplyResult {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (mut head, body) = self.encode_parts();
        head.put_slice(body);
        head
    }

    /// The encoding in two parts, so that a large body need not be copied.
    pub(crate) fn encode_parts(&self) -> (Vec<u8>, &[u8]) {
        let mut out = Vec::with_capacity(256);
        match self {
            Self::Applied(outcome) => {
                out.put_u8(0);
                encode_outcome_head(outcome, &mut out);
                return (out, &outcome.body);
            }
            Self::Duplicate(of) => {
                out.put_u8(1);
                out.put_u64(of.0);
            }
            Self::Reused(of) => {
                out.put_u8(2);
                out.put_u64(of.0);
            }
            Self::Void(why) => {
                out.put_u8(3);
                out.put_slice(why.as_bytes());
            }
            Self::Skipped => out.put_u8(SKIPPED),
        }
        (out, &[])
    }

    /// Whether the application responded with a 2xx status.
    pub(crate) fn succeeded(&self) -> bool {
        matches!(self, Self::Applied(Outcome { status: 200..300, .. }))
    }

    /// Whether the encoded result with this first byte is retained forever. Skips are: they are rare, and must never
    /// be reported as applied.
    pub(crate) fn is_permanent(first_byte: u8) -> bool {
        first_byte == SKIPPED
    }

    /// Returns `None` for corrupt data or an unknown format.
    pub(crate) fn decode(row: BufferedBytes) -> Option<Self> {
        let mut bytes = row.clone().into_bytes();
        match bytes.try_get_u8().ok()? {
            0 => decode_outcome(&mut bytes, &row).map(Self::Applied),
            1 => Some(Self::Duplicate(Position(bytes.try_get_u64().ok()?))),
            2 => Some(Self::Reused(Position(bytes.try_get_u64().ok()?))),
            3 => String::from_utf8(bytes.to_vec()).ok().map(Self::Void),
            SKIPPED => Some(Self::Skipped),
            _ => None,
        }
    }
}

fn encode_outcome_head(outcome: &Outcome, out: &mut Vec<u8>) {
    out.put_u16(outcome.status);
    out.put_u8(u8::from(outcome.omitted.is_some()));
    if let Some(omitted) = &outcome.omitted {
        out.put_u64(omitted.bytes);
        out.put_slice(&omitted.sha256);
    }
    out.put_u32(outcome.headers.len() as u32);
    for (name, value) in &outcome.headers {
        for part in [name.as_bytes(), value] {
            out.put_u32(part.len() as u32);
            out.put_slice(part);
        }
    }
}

/// `bytes` are the unread end of `row`.
fn decode_outcome(bytes: &mut Bytes, row: &BufferedBytes) -> Option<Outcome> {
    let status = bytes.try_get_u16().ok()?;
    let omitted = match bytes.try_get_u8().ok()? {
        0 => None,
        _ => {
            let length = bytes.try_get_u64().ok()?;
            let mut sha256 = [0; 32];
            bytes.try_copy_to_slice(&mut sha256).ok()?;
            Some(Omitted { bytes: length, sha256 })
        }
    };
    let mut headers = Vec::new();
    for _ in 0..bytes.try_get_u32().ok()? {
        let name = part(bytes)?;
        headers.push((String::from_utf8(name.to_vec()).ok()?, part(bytes)?));
    }
    Some(Outcome { status, headers, body: row.slice(row.len() - bytes.len()..), omitted })
}

fn part(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

/// Counts of rebuilds and deliveries in doubt since the pod's journal was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Tally {
    /// Deliveries that the application may or may not have processed.
    pub doubts: u64,
    /// Deliveries in doubt that were repeated to the same instance because the command is idempotent.
    pub redelivered: u64,
    /// Rebuilds started.
    pub rebuilds: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pins the encoding of release 0.1.0. postcard has no field names, so adding or moving a field
    /// makes stored data unreadable. If this fails, add a format version and a migration.
    #[test]
    fn the_checkpoint_and_the_intent_keep_their_released_encoding() {
        let instance = instance::InstanceId { boot: "b".into(), listeners: [7, 300].into() };
        let checkpoint = Checkpoint {
            erasure: None,
            incarnation: Incarnation("i".into()),
            last: Some(LastEntry {
                position: Position(9),
                mark: EntryFingerprint { hash: [b'm'; 32], leader_epoch: Some(2) },
            }),
            log_time: 3,
            chain: Chain {
                hash: [b'h'; 32],
                compared: Some(heartbeat::Digest { position: Position(8), hash: "d".into() }.into()),
            },
            floor: Position(5),
            call_entries: CallEntries::default(),
            swept: Position(4),
            kept: Retained { from: Position(10), count: 11, bytes: 12 },
            instance: Some(instance.clone()),
            reached: true,
            rebuilding: false,
            ended: 13,
        };
        let stored = [
            &b"\x01\x01i\x01\x09"[..],
            &[b'm'; 32],
            b"\x01\x04\x06",
            &[b'h'; 32],
            b"\x01\x08\x01d\x05\x04\x0a\x0b\x0c\x01\x01b\x02\x07\xac\x02\x01\x00\x0d",
        ]
        .concat();
        assert_eq!(checkpoint.encode().unwrap(), stored);
        assert_eq!(Checkpoint::decode(&stored), Some(checkpoint));

        let intent =
            DeliveryIntent { position: Position(9), attempt: 2, instance, idempotent: true, batch_end: None };
        let stored = b"\x09\x02\x01b\x02\x07\xac\x02\x01";
        assert_eq!(postcard::to_stdvec(&intent).unwrap(), stored);
        assert_eq!(postcard::from_bytes(stored), Ok(intent));
    }

    #[test]
    fn a_checkpoint_round_trips_and_is_small() {
        let instance = instance::InstanceId {
            boot: "4d6c1fcb-40a5-4b8a-b6a5-5b0b2a7c1e11".into(),
            listeners: [1].into(),
        };
        let mark = EntryFingerprint { hash: [9; 32], leader_epoch: Some(3) };
        let mut checkpoint = Checkpoint::new(Incarnation("JG-s6QZmTZ2FXgzXRa_cdQ".into()));
        assert_eq!(Checkpoint::decode(&checkpoint.encode().unwrap()), Some(checkpoint.clone()));
        checkpoint.last = Some(LastEntry { position: Position(1 << 40), mark });
        checkpoint.chain.mark_stride(None, Position(1 << 40));
        checkpoint.instance = Some(instance);
        checkpoint.reached = true;
        checkpoint.ended = 1 << 40;
        let bytes = checkpoint.encode().unwrap();
        assert!(bytes.len() < 320, "{} bytes", bytes.len());
        assert_eq!(Checkpoint::decode(&bytes), Some(checkpoint));
        assert_eq!(Checkpoint::decode(&bytes[..bytes.len() - 1]), None);
        assert_eq!(Checkpoint::decode(&[2]), None);
    }

    #[test]
    fn a_result_round_trips_and_a_truncated_one_is_rejected() {
        let outcome = Outcome {
            status: 404,
            headers: vec![("x-a".into(), Bytes::from_static(b"\xff")), ("x-b".into(), Bytes::new())],
            body: "body".into(),
            omitted: Some(Omitted { bytes: 9, sha256: [7; 32] }),
        };
        let plain = Outcome { omitted: None, headers: vec![], ..outcome.clone() };
        for result in [
            ApplyResult::Applied(outcome),
            ApplyResult::Applied(plain),
            ApplyResult::Duplicate(Position(3)),
            ApplyResult::Reused(Position(u64::MAX)),
            ApplyResult::Void("why".into()),
            ApplyResult::Skipped,
        ] {
            assert_eq!(ApplyResult::decode(result.encode().into()), Some(result));
        }
        assert_eq!(ApplyResult::decode(vec![0, 1].into()), None);
        assert_eq!(ApplyResult::decode(vec![9].into()), None);
    }
}
