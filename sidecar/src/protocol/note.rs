//! Notes that the agents of a class leave for each other in the log.
//!
//! A note is carried by a read barrier, after the pod's name. Every release passes a barrier and every consumer ignores
//! it, so notes need no change of the log's protocol level and do not prevent a rollback.
//!
//! Notes have twelve versions. Version 2 adds `aborted`, 3 handovers, 4 `keyedCall` and early corrections, 5 `ballot`, 6
//! origins and resyncs, 7 `comparison` and verified resyncs, 8 `pacing`, 9 `handlerCall`, `handlersEnded`,
//! `snapshotWanted`, `limiterLost` and a comparison's `check`, 10 `callBatch`, 11 `serves`, and 12 a claim's `basis` and `request`,
//! a revision's `code`, prepared handovers, `agreement`, `unrecordedCalls`, `readWaits`, `unacknowledged`, `acknowledging`,
//! `cancel` and `erase`.
//! A sidecar ignores a note that it does not know.
//! None may ignore a `callBatch`, so that is appended only once the log has
//! [`BatchedCallNotes`](decree_wire::level::LogCapability::BatchedCallNotes). Likewise, a `cancel` needs
//! [`Cancellations`](decree_wire::level::LogCapability::Cancellations), and an `erase` needs
//! [`Erasures`](decree_wire::level::LogCapability::Erasures).

use std::collections::BTreeSet;

use decree_wire::code::Code;
use decree_wire::control::{Barrier, Control};
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::resync::Resync;
use serde::{Deserialize, Serialize};

use super::call_request::lane::Basis;
use super::call_request::summary::RequestSummary;
use super::erasure;
use super::pacing;
use super::rank::Rank;
use super::vote::CheckContext;
use crate::log::NewEntry;

/// A smaller note is not worth parsing twice to save its memory.
const LARGE_BYTES: usize = 4 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    /// The pod that appended it.
    #[serde(skip)]
    pub(crate) agent: String,
    pub(crate) class: String,
    #[serde(flatten)]
    pub(crate) content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Content {
    History(HistoryRecord),
    Agreement(Agreement),
    /// In these commands, a serving application made a call that the log does not have.
    UnrecordedCalls(Vec<Position>),
    /// Where every replica stops reading the response to the command at `position`. The first note wins.
    StreamStop {
        position: Position,
        stop: StreamStop,
    },
    /// The agent is alive, but its replica may be too far behind to vote on a snapshot in time.
    Behind {},
    /// Whether the agent's lag is within `maxLag`. Agents that keep up say so only in reply to one that does not.
    KeepsUp(bool),
    /// The agent differs from another, but can take the traffic of those that rank below it.
    Serves(Rank),
    /// The snapshot with this manifest failed its check when it was restored.
    SnapshotRejected {
        manifest: String,
        why: String,
    },
    /// Also shows that every earlier command is finished.
    Call(CallNote),
    /// A call of a command with a key, which shows nothing about other commands.
    KeyedCall(CallNote),
    /// A call of a command that lasts until its handler ends. Only [`Self::HandlersEnded`] closes its calls.
    HandlerCall(CallNote),
    /// Renewals and responses for several calls, each of which was claimed with one of the notes above.
    CallBatch(Vec<CallUpdate>),
    HandlersEnded(EndedHandlers),
    /// Cuts these commands' open calls to models, and refuses the calls that they claim later.
    Cancel(Vec<Position>),
    /// Concerns every class.
    Erase(erasure::Request),
    /// A read waits behind an earlier command. See [`super::acknowledgments`] for this note and the next two.
    ReadWaits {},
    /// The agent has proposed these commands, and appends [`Self::Acknowledging`] before it acknowledges one.
    Unacknowledged(Vec<Position>),
    /// Clients are about to get the outcomes of these commands.
    Acknowledging(Vec<Position>),
    Handover(HandoverNote),
    Ballot(Ballot),
    Comparison(Comparison),
    Pacing(pacing::Report),
    /// The agent has halted because its snapshot lacks a rate limiter's counters, and needs a newer one.
    SnapshotWanted {},
    /// That agent is about to restore `snapshot`. The command at `refused` had status 429, and succeeded in its replay.
    LimiterLost {
        refused: Position,
        snapshot: Position,
    },
    /// An application aborted its response to the command at `position`, and kept listening.
    Aborted {
        position: Position,
        status: u16,
        /// A random ID of the delivery.
        attempt: String,
    },
}

/// An agent's [vote](super::vote::Vote) on its state after `position`, outside of a snapshot round or a handover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Comparison {
    pub(crate) position: Position,
    pub(crate) vote: String,
    /// The other agents must reply with theirs.
    pub(crate) asks: bool,
    /// Set from version 9, if the vote has a state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) check: Option<CheckContext>,
}

/// What an active agent says while its class's subscriptions have work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ballot {
    /// Random. It tells the agent's ballots from those that its pod appended before a restart.
    pub(crate) session: u32,
    /// `None` while the agent catches up.
    pub(crate) vote: Option<DigestVote>,
    /// The other agents must show that they are present.
    pub(crate) asks: bool,
    /// The highest term of a sender that the agent knows.
    pub(crate) term: u64,
    /// The agent is the sender in that term, or claims to be.
    pub(crate) sends: bool,
    /// The agent may lack events up to this position, so the others must move the cursors past it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lacks: Option<Position>,
}

/// The first four bytes of the digest of the entries before `next`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DigestVote {
    pub(crate) next: Position,
    pub(crate) digest: u32,
}

/// A step of the protocol in [`crate::protocol::revisions`]. `begin` is the position of the [`Self::Begin`] that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum HandoverNote {
    /// Makes the agent's revision the active one, if there is none.
    Claim {
        revision: String,
    },
    /// Like [`Self::Claim`], in a class whose revisions follow the code. It also gives the active revision the agent's
    /// name if both have the same code, as after a restart of all pods.
    ClaimCode {
        revision: String,
        /// The generation under which the revision is wanted, or 0.
        generation: u64,
        code: Code,
    },
    /// Asks the active agents to reply with [`Self::Present`].
    RollCall {},
    Present(Presence),
    Offer(Offer),
    /// The reply to an [`Offer`] that names no verifier.
    Fitness(Fitness),
    /// Asks the active agents for a snapshot at `from` or later, ahead of a handover. It is repeated, and is void if the
    /// revisions have changed since `from`.
    Prepare {
        from: Position,
    },
    /// The reply to each [`Self::Prepare`]. It is also sent when `readiness` changes.
    Preparing {
        from: Position,
        readiness: Readiness,
    },
    /// Makes the active agents stop after this entry. It is void unless `after` is the last change of the revisions.
    Begin {
        after: Position,
        request: Request,
    },
    /// The agent has stopped after `position`.
    Stopped {
        begin: Position,
        position: Position,
        vote: String,
    },
    /// The agent still takes part.
    Alive {
        begin: Position,
    },
    /// The elected agent has stored the snapshot.
    Saved {
        begin: Position,
    },
    /// The incoming agent holds the state, which it got from the snapshot at `origin`. If a resync's chosen agent has
    /// begun the handover itself, it has stored that snapshot.
    Activate {
        begin: Position,
        origin: Option<Position>,
        address: Option<String>,
    },
    Abort {
        begin: Position,
        why: String,
    },
}

/// How far an active agent is with the snapshot that prepares a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Readiness {
    /// It cannot take one, or its state is too small to need one.
    Unable,
    /// It has won no round so far.
    Willing,
    Taking,
    /// It has stored the snapshot at this position, and can provide the changes since.
    Stored(Position),
}

/// What an active agent says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Presence {
    pub(crate) activation: u32,
    /// It has caught up, or is blocked at a command.
    pub(crate) can_vote: bool,
    pub(crate) is_leaving: bool,
    /// A handover would stall other keys for a [long command](super::long_commands). Set from version 12.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_long_command: bool,
    /// Its replay has contradicted the history, so a handover needs no vote from it. Set from version 12.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_contradicted: bool,
    /// Where it accepts forwarded requests.
    pub(crate) address: Option<String>,
}

/// The chosen agent of a resync asks for an empty agent to take its state. It repeats this, and pauses nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Offer {
    /// It is void unless this is the last change of the revisions.
    pub(crate) after: Position,
    pub(crate) request: Resync,
    /// The pod that must discard its state, so that there is an empty agent.
    pub(crate) verifier: Option<String>,
}

/// Whether an agent could be a resync's verifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Fitness {
    Serving,
    /// It is catching up or has halted, so the class can do without it.
    Idle,
    /// It is shutting down, or its application is not healthy.
    Unfit,
}

/// What a handover is for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Request {
    /// `None` in a resync without a release, and if the last active agents only save their state before they stop.
    pub(crate) revision: Option<String>,
    /// See [`decree_wire::rollout::Rollout::generation`].
    pub(crate) generation: u64,
    /// The number of agents that answered the roll call.
    pub(crate) voters: usize,
    /// The incoming agent takes the snapshot from which the other agents of its revision start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stores_origin: bool,
    /// Names the agent whose state is taken. No other votes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) resync: Option<Resync>,
    /// The chosen agent's snapshot and events count only after the activation. Resyncs below level 20 lack this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_tentative: bool,
    /// The revision's code, in a class whose revisions follow that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) code: Option<Box<Code>>,
    /// The agent that has prepared the handover. No other is elected, and the votes have only digests. From level 23.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) provider: Option<String>,
}

impl Request {
    /// The same request, with the state of the agent that `resync` names.
    pub(crate) fn with_resync(self, resync: Resync) -> Self {
        Self { voters: 1, stores_origin: true, is_tentative: true, resync: Some(resync), ..self }
    }

    /// The resync that this is, unless it is also a release.
    pub(crate) fn plain_resync(&self) -> Option<&Resync> {
        if self.revision.is_none() { self.resync.as_ref() } else { None }
    }
}

/// A claim to make a recorded call or, with a part, its response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallNote {
    /// The position of the command that makes the call.
    pub(crate) position: Position,
    #[serde(flatten)]
    pub(crate) id: CallId,
    pub(crate) caller: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) part: Option<ResponsePart>,
    /// Set in the first claim to a call, from generator 8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) basis: Option<Basis>,
    /// Set in the first claim to a call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) request: Option<Box<RequestSummary>>,
}

impl CallNote {
    pub(crate) fn claim(position: Position, id: CallId, caller: String) -> Self {
        Self { position, id, caller, part: None, basis: None, request: None }
    }
}

/// Renews the claim to a recorded call. With a piece, it also continues the call's streamed response. With a part, it
/// only continues a response that is recorded whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallUpdate {
    /// The position of the command that makes the call.
    pub(crate) position: Position,
    #[serde(flatten)]
    pub(crate) id: CallId,
    pub(crate) caller: String,
    /// The call was claimed with [`Content::HandlerCall`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) handler: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) piece: Option<StreamPiece>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) part: Option<ResponsePart>,
}

impl CallUpdate {
    /// The length of the response's data in it, in Base64.
    pub(crate) fn data_length(&self) -> usize {
        self.piece.as_ref().map_or(0, |piece| piece.data.len())
            + self.part.as_ref().map_or(0, |part| part.data.len())
    }
}

/// Some of a streamed response. It may overlap the piece before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StreamPiece {
    /// The encoded status and headers in Base64, if this is the first piece.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) head: Option<String>,
    /// Where `data` begins in the body.
    pub(crate) offset: usize,
    /// In Base64.
    pub(crate) data: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last: Option<LastPiece>,
}

/// How a stream has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastPiece {
    /// Otherwise it is broken.
    pub(crate) complete: bool,
    /// The response's size after compression, which counts toward its command's limit. The caller measures it, because
    /// another version of the compressor could get another size.
    pub(crate) stored: usize,
}

/// The commands whose handlers have ended, and can make no more calls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedHandlers {
    pub(crate) before: Position,
    /// The earlier commands whose handlers may still be running.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) except: BTreeSet<Position>,
}

impl EndedHandlers {
    pub(crate) fn up_to(last: Position) -> Self {
        Self { before: last.next(), except: BTreeSet::new() }
    }

    pub(crate) fn includes(&self, command: Position) -> bool {
        command < self.before && !self.except.contains(&command)
    }

    /// Adds the commands of `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        let is_running = |command: &Position| !self.includes(*command) && !other.includes(*command);
        self.except = self.except.union(&other.except).copied().filter(is_running).collect();
        self.before = self.before.max(other.before);
    }
}

/// Identifies a call within its command. Snapshots store this with postcard, so the fields are a format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CallId {
    /// The hash of the request.
    pub(crate) hash: String,
    /// The number of earlier calls with that hash.
    pub(crate) occurrence: u32,
}

/// One of the `count` pieces of an encoded response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ResponsePart {
    pub(crate) index: u32,
    pub(crate) count: u32,
    /// In Base64.
    pub(crate) data: String,
}

/// How the application responded to the commands up to `last`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HistoryRecord {
    /// Each run's first position and the status of its commands. A status of 0 is not compared. Empty in a reply to
    /// another agent's record.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) statuses: Vec<(Position, u16)>,
    pub(crate) last: Position,
    /// The first four bytes of the digest at `last`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) digest: Option<u32>,
    /// The number of skipped commands up to `last`. Digests with different numbers are not comparable.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) skips: usize,
    /// Statuses that this agent returned to clients, where another agent recorded the opposite, or while an earlier
    /// command with another key kept them out of `statuses`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) corrections: Vec<(Position, u16)>,
}

/// The agent has the digest that another one has recorded after `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Agreement {
    pub(crate) first: Position,
    pub(crate) last: Position,
    /// The first four bytes of the digest at `last`.
    pub(crate) digest: u32,
    /// A hash of the responses to the recorded commands from `first` to `last`.
    pub(crate) responses: u32,
    /// See [`HistoryRecord::skips`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) skips: usize,
}

/// Where a streamed response is cut off. Snapshots store this with postcard, so the fields are a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StreamStop {
    /// The number of events to read.
    pub(crate) events: u64,
    /// Whether the stream was silent after them. Otherwise it reached the total limit.
    pub(crate) idle: bool,
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

impl HistoryRecord {
    /// The first position whose status is recorded.
    pub(crate) fn first(&self) -> Option<Position> {
        self.statuses.first().map(|(first, _)| *first)
    }

    /// Each run's first position, the position after it, and its status.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (Position, Position, u16)> {
        let ends = self.statuses.iter().skip(1).map(|(next, _)| *next).chain([self.last.next()]);
        self.statuses.iter().zip(ends).map(|((first, status), end)| (*first, end, *status))
    }

    pub(crate) fn covers(&self, position: Position) -> bool {
        self.first().is_some_and(|first| (first..=self.last).contains(&position))
    }

    /// Whether it shows that an agent has finished the command at `position`, in order or early.
    pub(crate) fn includes(&self, position: Position) -> bool {
        self.covers(position) || self.corrections.iter().any(|(corrected, _)| *corrected == position)
    }
}

impl Note {
    pub(crate) fn entry(&self) -> NewEntry {
        NewEntry::Control(self.control())
    }

    fn control(&self) -> Control {
        // Serializing strings and numbers cannot fail.
        let json = serde_json::to_string(self).unwrap_or_default();
        Control::Barrier(Barrier { agent: format!("{} {json}", self.agent) })
    }

    /// Removes the response data from an entry that is a large note about calls. Returns its length in Base64.
    pub(crate) fn remove_call_data(body: &mut Body) -> usize {
        let is_large =
            matches!(body, Body::Control(Control::Barrier(barrier)) if barrier.agent.len() > LARGE_BYTES);
        let Some(mut note) = is_large.then(|| Self::of_any_class(body)).flatten() else { return 0 };
        let mut removed = 0;
        let mut remove =
            |data: Option<&mut String>| removed += data.map_or(0, |data| std::mem::take(data).len());
        match &mut note.content {
            Content::Call(call) | Content::KeyedCall(call) | Content::HandlerCall(call) => {
                remove(call.part.as_mut().map(|part| &mut part.data));
            }
            Content::CallBatch(batch) => {
                for update in batch {
                    remove(update.part.as_mut().map(|part| &mut part.data));
                    remove(update.piece.as_mut().map(|piece| &mut piece.data));
                }
            }
            _ => {}
        }
        if removed > 0 {
            *body = Body::Control(note.control());
        }
        removed
    }

    /// The note for `class` in an entry. One that this build does not know is ignored.
    pub(crate) fn read(body: &Body, class: &str) -> Option<Self> {
        Self::of_any_class(body).filter(|note| note.class == class)
    }

    pub(crate) fn of_any_class(body: &Body) -> Option<Self> {
        let Body::Control(Control::Barrier(barrier)) = body else { return None };
        let (agent, json) = barrier.agent.split_at(barrier.agent.find(" {")?);
        let note: Self = serde_json::from_str(json).ok()?;
        Some(Self { agent: agent.to_owned(), ..note })
    }

    /// The agent and the step, if the entry is a handover note for `class`. It parses no other note.
    pub(crate) fn handover(body: &Body, class: &str) -> Option<(String, HandoverNote)> {
        match Self::may_be_handover(body).then(|| Self::read(body, class))?? {
            Self { agent, content: Content::Handover(step), .. } => Some((agent, step)),
            _ => None,
        }
    }

    /// The record, if the entry is one of the history of `class`. It parses no other note.
    pub(crate) fn history(body: &Body, class: &str) -> Option<HistoryRecord> {
        let may_be_record = matches!(body, Body::Control(Control::Barrier(barrier)) if barrier.agent.contains("\"history\":"));
        match may_be_record.then(|| Self::read(body, class))??.content {
            Content::History(record) => Some(record),
            _ => None,
        }
    }

    /// The agent, if the entry says that one of `class` is behind. It parses no other note.
    pub(crate) fn behind(body: &Body, class: &str) -> Option<String> {
        let may_be_behind =
            matches!(body, Body::Control(Control::Barrier(barrier)) if barrier.agent.contains("\"behind\":"));
        match may_be_behind.then(|| Self::read(body, class))?? {
            Self { agent, content: Content::Behind {}, .. } => Some(agent),
            _ => None,
        }
    }

    /// Whether an entry is a note about recorded calls, for any class. It parses no note.
    pub(crate) fn is_about_calls(body: &Body) -> bool {
        Self::is_of_kind(body, &["call\"", "keyedCall\"", "handlerCall\"", "callBatch\""])
    }

    /// The same for the notes about [acknowledgments](super::acknowledgments).
    pub(crate) fn is_about_acknowledgments(body: &Body) -> bool {
        Self::is_of_kind(body, &["readWaits\"", "unacknowledged\"", "acknowledging\""])
    }

    /// The commands of `class` that the entry cancels. It parses no other note.
    pub(crate) fn canceled(body: &Body, class: &str) -> Vec<Position> {
        match Self::is_of_kind(body, &["cancel\""]).then(|| Self::read(body, class)).flatten() {
            Some(Self { content: Content::Cancel(commands), .. }) => commands,
            _ => Vec::new(),
        }
    }

    /// The request, if the entry begins an erasure. It parses no other note.
    pub(crate) fn erasure(body: &Body) -> Option<erasure::Request> {
        match Self::is_of_kind(body, &["erase\""]).then(|| Self::of_any_class(body))??.content {
            Content::Erase(request) => Some(request),
            _ => None,
        }
    }

    fn is_of_kind(body: &Body, kinds: &[&str]) -> bool {
        let Body::Control(Control::Barrier(barrier)) = body else { return false };
        // The kind follows the class, whose name has no comma.
        let kind = barrier.agent.split_once(" {\"class\":").and_then(|(_, rest)| rest.split_once(",\""));
        kind.is_some_and(|(_, rest)| kinds.iter().any(|kind| rest.starts_with(kind)))
    }

    /// Rules out most other entries without parsing them.
    pub(crate) fn may_be_handover(body: &Body) -> bool {
        matches!(body, Body::Control(Control::Barrier(barrier)) if barrier.agent.contains("\"handover\":"))
    }

    /// The agent and its ballot, if the entry is one for `class`. It parses no other note.
    pub(crate) fn ballot(body: &Body, class: &str) -> Option<(String, Ballot)> {
        let Body::Control(Control::Barrier(barrier)) = body else { return None };
        match barrier.agent.contains("\"ballot\":").then(|| Self::read(body, class))?? {
            Self { agent, content: Content::Ballot(ballot), .. } => Some((agent, ballot)),
            _ => None,
        }
    }

    /// Whether an entry is a note, for any class, and not a reader's barrier.
    pub(crate) fn is_in(body: &Body) -> bool {
        matches!(body, Body::Control(Control::Barrier(barrier)) if barrier.agent.contains(" {"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn barrier(agent: &str) -> Body {
        Body::Control(Control::Barrier(Barrier { agent: agent.into() }))
    }

    #[test]
    fn the_encoding_of_notes_is_stable() {
        let statuses = vec![(Position(3), 200), (Position(9), 404)];
        let record =
            HistoryRecord { statuses, last: Position(9), digest: Some(7), ..HistoryRecord::default() };
        let stop = Content::StreamStop { position: Position(4), stop: StreamStop { events: 2, idle: true } };
        let call = CallNote {
            basis: None,
            request: None,
            position: Position(4),
            id: CallId { hash: "ab".into(), occurrence: 1 },
            caller: "c".into(),
            part: Some(ResponsePart { index: 0, count: 2, data: "AA==".into() }),
        };
        let call_json = r#""call":{"position":4,"hash":"ab","occurrence":1,"caller":"c","part":{"index":0,"count":2,"data":"AA=="}}"#;
        let keyed_json = call_json.replacen("call", "keyedCall", 1);
        let handler_json = call_json.replacen("call", "handlerCall", 1);
        let ended = EndedHandlers { before: Position(9), except: [Position(4)].into() };
        let renewal = CallUpdate {
            position: Position(4),
            id: call.id.clone(),
            caller: "c".into(),
            handler: false,
            piece: None,
            part: None,
        };
        let last = Some(LastPiece { complete: true, stored: 9 });
        let piece = Some(StreamPiece { head: Some("AQ==".into()), offset: 0, data: "AA==".into(), last });
        let batch = vec![renewal.clone(), CallUpdate { handler: true, piece, ..renewal }];
        let batch_json = concat!(
            r#""callBatch":[{"position":4,"hash":"ab","occurrence":1,"caller":"c"},"#,
            r#"{"position":4,"hash":"ab","occurrence":1,"caller":"c","handler":true,"#,
            r#""piece":{"head":"AQ==","offset":0,"data":"AA==","last":{"complete":true,"stored":9}}}]"#
        );
        for (content, json) in [
            (Content::CallBatch(batch), batch_json),
            (Content::HandlerCall(call.clone()), handler_json.as_str()),
            (Content::HandlersEnded(ended), r#""handlersEnded":{"before":9,"except":[4]}"#),
            (Content::Call(call.clone()), call_json),
            (Content::KeyedCall(call), keyed_json.as_str()),
            (Content::History(record), r#""history":{"statuses":[[3,200],[9,404]],"last":9,"digest":7}"#),
            (stop, r#""streamStop":{"position":4,"stop":{"events":2,"idle":true}}"#),
            (
                Content::Aborted { position: Position(4), status: 200, attempt: "x".into() },
                r#""aborted":{"position":4,"status":200,"attempt":"x"}"#,
            ),
            (
                Content::Agreement(Agreement {
                    first: Position(3),
                    last: Position(9),
                    digest: 7,
                    responses: 8,
                    skips: 0,
                }),
                r#""agreement":{"first":3,"last":9,"digest":7,"responses":8}"#,
            ),
            (Content::UnrecordedCalls(vec![Position(4)]), r#""unrecordedCalls":[4]"#),
            (Content::Cancel(vec![Position(4)]), r#""cancel":[4]"#),
            (
                Content::Erase(erasure::Request { before: Position(4), time: 5, interval_ms: Some(6) }),
                r#""erase":{"before":4,"time":5,"intervalMs":6}"#,
            ),
            (Content::Behind {}, r#""behind":{}"#),
            (Content::SnapshotWanted {}, r#""snapshotWanted":{}"#),
            (
                Content::LimiterLost { refused: Position(4), snapshot: Position(9) },
                r#""limiterLost":{"refused":4,"snapshot":9}"#,
            ),
            (
                Content::Comparison(Comparison {
                    position: Position(4),
                    vote: "0000000a".into(),
                    asks: true,
                    check: None,
                }),
                r#""comparison":{"position":4,"vote":"0000000a","asks":true}"#,
            ),
            (
                Content::Pacing(pacing::Report { activity: pacing::Activity::Check, seconds: 35 }),
                r#""pacing":{"activity":"check","seconds":35}"#,
            ),
            (Content::KeepsUp(false), r#""keepsUp":false"#),
            (Content::Serves(Rank::Tied), r#""serves":"tied""#),
        ] {
            let note = Note { agent: "a-0".into(), class: "a".into(), content };
            let text = format!(r#"a-0 {{"class":"a",{json}}}"#);
            assert_eq!(note.entry(), NewEntry::Control(Control::Barrier(Barrier { agent: text.clone() })));
            assert_eq!(
                [Note::read(&barrier(&text), "a"), Note::read(&barrier(&text), "b")],
                [Some(note), None]
            );
        }
    }

    #[test]
    fn notes_without_the_fields_of_later_versions_are_read() {
        let read = |json: &str| Note::read(&barrier(&format!(r#"a-0 {{"class":"a",{json}}}"#)), "a").unwrap();
        let begin = |request| Content::Handover(HandoverNote::Begin { after: Position(4), request });
        let release =
            Request { revision: Some("new".into()), generation: 2, voters: 3, ..Request::default() };
        let resync = Some("a-0/u/0000000a/1".parse().unwrap());
        let untentative = Request { voters: 1, stores_origin: true, resync, ..Request::default() };
        let vote = Some(DigestVote { next: Position(4), digest: 7 });
        for (json, content) in [
            (
                r#""snapshotRejected":{"manifest":"m","why":"w"}"#,
                Content::SnapshotRejected { manifest: "m".into(), why: "w".into() },
            ),
            (
                r#""handover":{"begin":{"after":4,"request":{"revision":"new","generation":2,"voters":3}}}"#,
                begin(release),
            ),
            (
                r#""handover":{"prepare":{"from":4}}"#,
                Content::Handover(HandoverNote::Prepare { from: Position(4) }),
            ),
            (
                r#""handover":{"preparing":{"from":4,"readiness":{"stored":7}}}"#,
                Content::Handover(HandoverNote::Preparing {
                    from: Position(4),
                    readiness: Readiness::Stored(Position(7)),
                }),
            ),
            (
                r#""handover":{"activate":{"begin":4,"origin":null,"address":"h:1"}}"#,
                Content::Handover(HandoverNote::Activate {
                    begin: Position(4),
                    origin: None,
                    address: Some("h:1".into()),
                }),
            ),
            (
                concat!(
                    r#""handover":{"begin":{"after":4,"request":{"revision":null,"generation":0,"voters":1,"#,
                    r#""storesOrigin":true,"resync":{"pod":"a-0","uid":"u","instance":10,"activation":1,"#,
                    r#""withRelease":false}}}}"#
                ),
                begin(untentative),
            ),
            (
                r#""ballot":{"session":1,"vote":{"next":4,"digest":7},"asks":false,"term":2,"sends":true}"#,
                Content::Ballot(Ballot { session: 1, vote, asks: false, term: 2, sends: true, lacks: None }),
            ),
        ] {
            assert_eq!(read(json).content, content);
        }
    }

    #[test]
    fn plain_barriers_and_unknown_notes_are_ignored() {
        for agent in ["a-0", "a-0 {", r#"a-0 {"class":"a","later":{}}"#] {
            assert_eq!(Note::read(&barrier(agent), "a"), None, "{agent}");
        }
    }

    #[test]
    fn a_handler_has_ended_once_any_note_includes_it() {
        let ended = |before, except: [u64; 2]| EndedHandlers {
            before: Position(before),
            except: except.map(Position).into(),
        };
        let mut merged = ended(5, [1, 2]);
        merged.merge(&ended(9, [2, 7]));
        merged.merge(&ended(4, [2, 3]));
        assert_eq!(merged, ended(9, [2, 7]));
    }
}
