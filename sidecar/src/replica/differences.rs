//! The responses and calls in which a replay differs from what its class has served. No I/O.
//!
//! They show code or configuration that has changed without a release. A difference counts only if the class is known to
//! have done otherwise, so that the original code can always replay its log:
//!
//! - Two agents must have agreed on a response, in an [`Agreement`](crate::protocol::note::Agreement) or in their votes
//!   on a snapshot.
//! - A call without a record counts only if a serving agent has finished its command, and none has reported such a call.
//!   Otherwise the log may have the calls of other code, which replayed an unfinished command or ran beside the original.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

/// Beyond this, only the newest is kept, which shows how far an administrator must accept.
const MAX_DIFFERENCES: usize = 64;
/// Limit on the calls that wait for their commands' records, and on those that serving agents have reported.
const MAX_CALLS: usize = 2048;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Response,
    /// A response to a snapshot's command, which the instance's digest does not cover.
    StoredResponse,
    Call,
}

/// The journal stores this, so the fields are a format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Difference {
    pub(crate) position: Position,
    pub(crate) kind: Kind,
    /// A clause that describes it.
    pub(crate) what: String,
}

/// The journal stores this, so the fields are a format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Differences {
    /// Those that have not been accepted or withdrawn.
    pub(super) found: Vec<Difference>,
    /// An accepted response makes the instance's digest differ from that of the agents that gave the original.
    pub(super) has_accepted_response: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StoredDifferences {
    V1(Differences),
}

impl Differences {
    pub(super) fn add(&mut self, difference: Difference) {
        if self.found.len() == MAX_DIFFERENCES {
            self.found.pop();
        }
        self.found.push(difference);
    }

    pub(super) fn accept(&mut self, is_accepted: impl Fn(Position) -> bool) {
        for accepted in self.found.extract_if(.., |found| is_accepted(found.position)) {
            self.has_accepted_response |= accepted.kind == Kind::Response;
        }
    }

    pub(super) fn withdraw(&mut self, kind: Kind, is_withdrawn: impl Fn(Position) -> bool) {
        self.found.retain(|found| found.kind != kind || !is_withdrawn(found.position));
    }
}

/// The differences that count once the log shows what the class has done.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    /// The replay's calls without a record, by command.
    calls: BTreeMap<Position, String>,
    /// The commands in which a serving agent made such a call.
    reported: BTreeSet<Position>,
    /// The restored snapshot's commands whose calls count.
    pub(super) stored_commands: Option<RangeInclusive<Position>>,
    pub(super) stored_response: Option<StoredResponse>,
}

/// A differing response to a snapshot's command, which waits for the votes on that snapshot.
#[derive(Debug)]
pub(super) struct StoredResponse {
    pub(super) difference: Difference,
    pub(super) first_voter: Option<String>,
}

impl Candidates {
    pub(super) fn add_call(&mut self, command: Position, what: String) {
        self.calls.entry(command).or_insert(what);
        if self.calls.len() > MAX_CALLS {
            self.calls.pop_first();
        }
    }

    pub(super) fn add_reports(&mut self, commands: &[Position]) {
        self.reported.extend(commands);
        while self.reported.len() > MAX_CALLS {
            self.reported.pop_first();
        }
    }

    /// Removes the calls of the commands that a serving agent has finished, and returns those that count.
    pub(super) fn take_calls(&mut self, is_recorded: impl Fn(Position) -> bool) -> Vec<Difference> {
        let is_stored = |command| self.stored_commands.as_ref().is_some_and(|all| all.contains(&command));
        let finished = self.calls.extract_if(.., |command, _| is_stored(*command) || is_recorded(*command));
        let counted = finished.filter(|(command, _)| !self.reported.contains(command));
        counted.map(|(position, what)| Difference { position, kind: Kind::Call, what }).collect()
    }

    /// Takes a vote for the restored snapshot's digest. Returns the differing response once two agents have cast one.
    pub(super) fn add_vote(&mut self, agent: &str) -> Option<Difference> {
        let is_second =
            |stored: &mut StoredResponse| stored.first_voter.get_or_insert_with(|| agent.into()) != agent;
        self.stored_response.take_if(is_second).map(|stored| stored.difference)
    }
}
