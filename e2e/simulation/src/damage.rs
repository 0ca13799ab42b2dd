//! What a run remembers about wrong states and damaged files.
//!
//! Each wrong response and export is traced to the fault that caused it, so that a check exempts nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use decree_wire::position::Position;

/// An index into [`Damage::defects`].
pub(crate) type DefectId = usize;

/// A fault of one application instance: it has silently lost its state, drifted to other rules, or failed a write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Defect {
    pub(crate) pod: String,
    /// The state is wrong from this position on.
    pub(crate) wrong_from: Position,
    /// The same for the digest, unless that covers no wrong response.
    pub(crate) wrong_digest_from: Option<Position>,
    /// The entry from which the log has both a statement of this instance and another agent's differing one.
    pub(crate) contradicted_at: Option<Position>,
    /// When its replica had read that entry.
    pub(crate) disputed_since: Option<Duration>,
    /// When the rebuild of its application began.
    pub(crate) discarded_at: Option<Duration>,
    /// Other pods may restore it, because a resync has chosen it, or a snapshot was taken before it was disputed.
    pub(crate) is_adopted: bool,
    /// The last snapshot that has its outcomes but not its state, and whose votes covered neither.
    pub(crate) outcomes_stored_at: Option<Position>,
    pub(crate) is_failed_write: bool,
    /// When its pod first reported `WriteMissing`.
    pub(crate) reported_at: Option<Duration>,
}

impl Defect {
    /// Whether the instance was allowed to speak for its class at `time`.
    pub(crate) fn could_speak_at(&self, time: Duration) -> bool {
        self.is_adopted || self.disputed_since.is_none_or(|since| time <= since)
    }
}

/// What agents compare through the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// The digest in a history record.
    Record,
    /// The digest in a subscription's ballot.
    Ballot,
    /// The digest and the state in a vote on a snapshot or a handover.
    Vote,
    /// The same after a periodic state check.
    Comparison,
}

/// What one agent has said about a [`Subject`] at one position.
#[derive(Clone, Debug)]
pub(crate) struct Statement {
    pub(crate) agent: String,
    pub(crate) value: String,
    pub(crate) defect: Option<DefectId>,
    /// The position at which the handover began, if this is a vote in one.
    pub(crate) handover: Option<u64>,
}

/// A snapshot file with a changed byte.
#[derive(Clone, Debug)]
pub(crate) struct DamagedFile {
    pub(crate) name: String,
    /// All files of its snapshot, as they were before.
    pub(crate) backup: BTreeMap<String, Bytes>,
    /// A skip or a handover has left the class with no other snapshot.
    pub(crate) is_needed: bool,
}

/// The faults that one class has suffered.
#[derive(Clone, Debug, Default)]
pub(crate) struct Damage {
    pub(crate) defects: Vec<Defect>,
    /// The number of defects, and the position, before the class was last seen to be healthy.
    pub(crate) repaired_defects: usize,
    pub(crate) repaired_at: Position,
    /// The defect whose outcomes each pod's sidecar holds. They outlast the application, until its rebuild begins.
    pub(crate) held: BTreeMap<String, DefectId>,
    /// The defects that have caused each response.
    pub(crate) responses: BTreeMap<(Position, Bytes), BTreeSet<DefectId>>,
    /// In log order.
    pub(crate) statements: BTreeMap<(Subject, Position), Vec<Statement>>,
    /// When each agent appended its ballots, and whether they had a vote.
    pub(crate) ballots: BTreeMap<String, Vec<(Duration, bool)>>,
    pub(crate) deleted_pods: BTreeSet<String>,
    pub(crate) file: Option<DamagedFile>,
}

impl Damage {
    pub(crate) fn add_defect(&mut self, pod: &str, wrong_from: Position) -> DefectId {
        let id = self.defects.len();
        self.defects.push(Defect { pod: pod.into(), wrong_from, ..Defect::default() });
        self.held.insert(pod.into(), id);
        id
    }

    /// The defect that explains why `pod` had the response `body` at `time`: one that the class has adopted, or its own.
    pub(crate) fn cause_of(
        &self,
        pod: &str,
        position: Position,
        body: &Bytes,
        time: Duration,
    ) -> Option<&Defect> {
        let mut causes = self.responses.get(&(position, body.clone()))?.iter().map(|id| &self.defects[*id]);
        let adopted = causes.clone().find(|defect| defect.is_adopted);
        adopted
            .or(causes.find(|defect| defect.pod == pod && defect.discarded_at.is_none_or(|end| time <= end)))
    }

    /// The same for an event that `pod` sent at `time`. An error says why it must not have done so.
    pub(crate) fn explain_event(
        &self,
        pod: &str,
        cause: Position,
        data: &Bytes,
        time: Duration,
    ) -> Result<&Defect, &'static str> {
        let defect =
            self.cause_of(pod, cause, data, time).ok_or("its application never gave that response")?;
        if defect.could_speak_at(time) { Ok(defect) } else { Err("it is disputed") }
    }

    /// Whether a snapshot has the wrong response `body` among the outcomes with which it answers retries.
    pub(crate) fn is_stored_outcome(&self, position: Position, body: &Bytes) -> bool {
        let mut causes = self.responses.get(&(position, body.clone())).into_iter().flatten();
        causes.any(|id| self.defects[*id].outcomes_stored_at >= Some(position))
    }

    pub(crate) fn has_adopted_defect(&self) -> bool {
        self.defects.iter().any(|defect| defect.is_adopted)
    }
}
