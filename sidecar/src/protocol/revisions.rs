//! Which revision of a class's application is active, as a function of the log. No I/O.
//!
//! ```text
//!   Begin ─▶ Stopped, from each active agent ─▶ Saved ─▶ Activate
//!     └──────────────────┴────────────────────────┴────▶ Abort
//! ```
//!
//! No agent applies a command after a `Begin` until it has read the first `Activate` or `Abort` for it. Every command is
//! therefore applied by only one revision, and anyone may abort at any time.
//!
//! Two other changes of a class's state use these steps, also in a class without handovers. In a resync, only the chosen
//! agent votes. If no other agent can load its snapshot, it begins the handover itself, and omits `Saved`. A shared first
//! start has only `Begin` and `Activate`.
//!
//! # Handovers
//!
//! New code that replays old commands can decide them differently, although clients already have the old decisions. In
//! a handover, the old revision therefore stops at one position, and the new one continues from its state.
//!
//! - The sidecars run the protocol through notes in the log, so it is the same on every backend and in `decree dev`.
//!   The operator only names the wanted revision. Safety depends on no timeout.
//! - A roll call precedes `Begin`. Each active agent answers it, and later votes with its digest. The handover can then
//!   proceed at a majority, without waiting for absent pods. If the class is blocked at a command, every agent must
//!   vote, because one of them could still apply that command.
//! - State belongs to an activation, not to a revision. After a rollback from v2 to v1, an old v1 pod has the right
//!   code but lacks the commands that v2 applied. Journals and snapshots therefore record the handover from which their
//!   state descends.
//! - The last active agents save a snapshot before they exit, in a handover without a successor. `Recreate` and an undo
//!   delete those pods before another revision can ask for their state.
//! - By default, revisions follow the [code](decree_wire::code). A revision with the active one's code then needs no
//!   handover, and only lends its name.
//!
//! # Origins
//!
//! A migration can read the clock or draw IDs, so it must run only once. The new revision's first agent therefore loads
//! the old snapshot and then takes its own, the *origin*, at the same position. The revision's other pods start from
//! that.
//!
//! - Only the log says whether an origin counts, because its handover may have been aborted after it was stored.
//!   Pruning and trimming never rely on an origin.
//! - The origin must be as durable as `Activate`. Without S3, the agent waits until a majority of the Raft voters has a
//!   copy.
//! - A shared first start is a handover without a predecessor. The log's first settings make every agent wait for an
//!   origin at that entry. No later entry could do that, because some agents would already have a state.

use decree_wire::code::Code;
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::{Incarnation, Position};
use decree_wire::resync::{ResyncFailure, Resynced};
use decree_wire::rollout::{Activation, Failure, Step};
use decree_wire::settings::ClassSettings;
use serde::{Deserialize, Serialize};

use super::note::{HandoverNote, Note, Request};
use super::snapshot_key::SnapshotKey;
use super::vote::{NO_MAJORITY_REMEDY, Vote, blocking_check_error};

#[cfg(test)]
mod tests;

/// The revisions of one class, up to some entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Revisions {
    /// The last entry that changed anything here.
    pub(crate) changed: Position,
    pub(crate) is_enabled: bool,
    pub(crate) active: Activation,
    /// The `Begin` entry and the generation of the last completed handover.
    pub(crate) began: Option<Position>,
    pub(crate) generation: u64,
    pub(crate) open: Option<OpenHandover>,
    pub(crate) failure: Option<Failure>,
    /// That failure paused no agent, because none was active.
    pub(crate) failed_in_replay: bool,
    /// The snapshot that the last active agents left when they stopped, unless one has started since.
    pub(crate) final_snapshot: Option<Position>,
    /// The active revision took its origin itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_own_origin: bool,
    /// The class is new, and applies nothing after this entry until one agent has stored a snapshot there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) awaited_origin: Option<Position>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) resynced: Option<Resynced>,
    /// The last aborted resync since the activation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) resync_failure: Option<ResyncFailure>,
    /// The code that applies the commands, if the log says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) code: Option<Code>,
    /// Set if revisions follow the code, with the names of the parts that do not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ignored_code: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OpenHandover {
    pub(crate) begin: Position,
    time: i64,
    /// The agent that began it.
    pub(crate) agent: String,
    pub(crate) request: Request,
    pub(crate) phase: Phase,
    votes: Vec<StoppedAgent>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Phase {
    Stopping,
    /// This agent takes the snapshot at this position.
    Saving(String, Position),
    Loading(Position),
    /// There are no voters.
    Replaying,
    /// The incoming agent starts with an empty state, and takes the class's first snapshot at this position.
    Starting(Position),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoppedAgent {
    agent: String,
    position: Position,
    vote: String,
}

/// The revisions in a journal or a snapshot. They cover the log up to its position or to their last change, whichever is
/// later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredRevisions {
    pub(crate) format: Format,
    pub(crate) revisions: Revisions,
    /// The epoch of their last change.
    pub(crate) log: Incarnation,
    /// The revision of the application whose state this is, and the `Begin` entry of its handover.
    pub(crate) revision: String,
    pub(crate) began: Option<Position>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Format {
    V1,
    /// Adds origins and resyncs.
    V2,
    /// Adds [`Request::is_tentative`].
    V3,
    /// Adds the code, and [`Request::provider`].
    V4,
}

impl StoredRevisions {
    /// Those of a class with handovers that no revision has claimed.
    #[cfg(test)]
    pub(crate) fn enabled_at(log: Incarnation, position: Position) -> Self {
        let mut class = ClassSettings::default();
        class.extensions.handover = true;
        Self::added_at(log, position, &class)
    }

    /// Those of a `class` that the entry at `position` adds. No revision has claimed it yet.
    pub(crate) fn added_at(log: Incarnation, position: Position, class: &ClassSettings) -> Self {
        let mut revisions = Revisions::default();
        revisions.observe_settings(Some(class), position);
        Self { format: revisions.format(), revisions, log, revision: String::new(), began: None }
    }
}

impl Revisions {
    /// Whether agents of `revision`, which have `code`, may apply commands.
    pub(crate) fn admits(&self, revision: &str, code: &Code) -> bool {
        let is_active = match (&self.active.revision, &self.code) {
            (Some(_), Some(_)) if self.follows_code() => self.has_code(code),
            (Some(active), _) => active == revision,
            (None, Some(_)) => self.has_code(code),
            (None, None) => true,
        };
        self.awaited_origin.is_none() && is_active
    }

    /// Whether a revision with the active one's code needs no handover.
    pub(crate) fn follows_code(&self) -> bool {
        self.ignored_code.is_some()
    }

    /// Whether `code` is known to be the one that applies the commands.
    pub(crate) fn has_code(&self, code: &Code) -> bool {
        let ignored = self.ignored_code.as_deref().unwrap_or_default();
        self.code.as_ref().is_some_and(|active| active.is_same(code, ignored))
    }

    /// The snapshot that has the active agents' state at `position`.
    pub(crate) fn snapshot_at(&self, position: Position) -> SnapshotKey {
        let is_own_origin = self.has_own_origin && self.active.origin == Some(position);
        SnapshotKey { position, origin_of: if is_own_origin { self.began } else { None } }
    }

    /// The snapshot in which the active agents hand over their state at `position`.
    pub(crate) fn outgoing_snapshot(&self, position: Position) -> SnapshotKey {
        match self.tentative_resync() {
            Some(open) => SnapshotKey::of_resync(open.begin, open.request.revision.is_some()),
            None => self.snapshot_at(position),
        }
    }

    /// The open handover, if it is a resync whose snapshot does not count yet.
    pub(crate) fn tentative_resync(&self) -> Option<&OpenHandover> {
        self.open.as_ref().filter(|open| open.request.is_tentative)
    }

    /// The oldest format that can store these revisions.
    pub(crate) fn format(&self) -> Format {
        let request = self.open.as_ref().map(|open| &open.request);
        let requests_v4 = request.is_some_and(|request| request.code.is_some() || request.provider.is_some());
        if self.code.is_some() || self.follows_code() || requests_v4 {
            return Format::V4;
        }
        if self.tentative_resync().is_some() {
            return Format::V3;
        }
        let mut requests = self.open.iter().map(|open| &open.request);
        let needs_v2 = self.has_own_origin
            || self.awaited_origin.is_some()
            || self.resynced.is_some()
            || self.resync_failure.is_some()
            || requests.any(|request| request.stores_origin || request.resync.is_some());
        if needs_v2 { Format::V2 } else { Format::V1 }
    }

    /// Takes the next entry. Returns its agent and step if it is a handover note for `class`.
    pub(crate) fn observe(&mut self, entry: &Entry, class: &str) -> Option<(String, HandoverNote)> {
        if let Body::Control(Control::Settings(settings)) = &entry.body {
            self.observe_settings(settings.classes.get(class), entry.position);
        }
        let (agent, note) = Note::handover(&entry.body, class)?;
        if self.step(&agent, note.clone(), entry).is_some() {
            self.changed = entry.position;
        }
        Some((agent, note))
    }

    fn observe_settings(&mut self, class: Option<&ClassSettings>, position: Position) {
        let is_enabled = class.is_some_and(|class| class.extensions.handover);
        let code = class.and_then(|class| class.extensions.code.as_ref()).filter(|_| is_enabled);
        let ignored_code = code.filter(|code| !code.every_revision).map(|code| code.ignore.clone());
        if ignored_code != self.ignored_code {
            self.ignored_code = ignored_code;
            self.changed = position;
        }
        if is_enabled != self.is_enabled {
            self.is_enabled = is_enabled;
            self.changed = position;
            self.active.revision = None;
            self.code = code.and_then(|code| code.recorded.clone());
            self.open = None;
            self.failure = None;
            self.final_snapshot = None;
        }
        // The operator may append its first settings twice.
        let is_new = self.began.is_none() && self.awaited_origin.is_none();
        if is_new && class.is_some_and(|class| class.extensions.awaits_origin) {
            self.awaited_origin = Some(position);
            self.changed = position;
        }
    }

    /// Returns `None` if the note changes nothing.
    fn step(&mut self, agent: &str, note: HandoverNote, entry: &Entry) -> Option<()> {
        match note {
            HandoverNote::Claim { revision } if self.is_enabled && self.active.revision.is_none() => {
                self.active.revision = Some(revision);
                self.active.first = entry.position;
                self.code = None;
            }
            HandoverNote::ClaimCode { revision, generation, code } => {
                let is_newer =
                    self.active.revision.is_none() || self.code.is_none() || generation > self.generation;
                if !(self.follows_code() && self.open.is_none() && is_newer && self.admits(&revision, &code))
                {
                    return None;
                }
                if self.active.revision.replace(revision).is_none() {
                    self.active.first = entry.position;
                }
                self.generation = self.generation.max(generation);
                self.code = Some(code);
            }
            HandoverNote::Present(presence)
                if presence.activation == self.active.number && !presence.is_leaving =>
            {
                self.final_snapshot.take()?;
            }
            HandoverNote::Begin { after, request } if after == self.changed && self.open.is_none() => {
                let phase = self.first_phase(&request)?;
                let begin = entry.position;
                let time = entry.log_time;
                let agent = agent.to_owned();
                self.open = Some(OpenHandover { begin, time, agent, request, phase, votes: Vec::new() });
            }
            HandoverNote::Stopped { begin, position, vote } => {
                let open = self.open_mut(begin).filter(|open| open.awaits_vote_of(agent))?;
                if let Err(why) = open.count(StoppedAgent { agent: agent.to_owned(), position, vote }) {
                    self.abort(begin, why, entry)?;
                }
            }
            HandoverNote::Saved { begin } => {
                let open = self.open_mut(begin)?;
                let Phase::Saving(_, position) = open.phase else { return None };
                open.phase = Phase::Loading(position);
                if open.request.revision.is_none() && !open.request.is_tentative {
                    self.open = None;
                    self.final_snapshot = Some(position);
                }
            }
            HandoverNote::Activate { begin, origin, .. } => self.activate(begin, origin, entry)?,
            HandoverNote::Abort { begin, why } => self.abort(begin, why, entry)?,
            _ => return None,
        }
        Some(())
    }

    /// Returns `None` if the request is void.
    fn first_phase(&self, request: &Request) -> Option<Phase> {
        if let Some(position) = self.awaited_origin {
            return request.stores_origin.then_some(Phase::Starting(position));
        }
        let is_allowed = self.is_enabled || request.plain_resync().is_some();
        let is_current = request.resync.as_ref().is_none_or(|resync| resync.activation == self.active.number);
        let phase = if request.voters == 0 { Phase::Replaying } else { Phase::Stopping };
        (is_allowed && is_current).then_some(phase)
    }

    fn open_mut(&mut self, begin: Position) -> Option<&mut OpenHandover> {
        self.open.as_mut().filter(|open| open.begin == begin)
    }

    fn activate(&mut self, begin: Position, origin: Option<Position>, entry: &Entry) -> Option<()> {
        let open = self.open_mut(begin)?;
        let last = match open.phase {
            Phase::Loading(position) | Phase::Starting(position) if origin == Some(position) => position,
            Phase::Saving(_, position) if origin == Some(position) && open.is_unverified_resync() => position,
            Phase::Replaying => self.final_snapshot.unwrap_or(begin),
            _ => return None,
        };
        let OpenHandover { request, time, .. } = self.open.take()?;
        let active = &mut self.active;
        active.number += 1;
        active.first = last.next();
        active.origin = origin;
        active.pause_ms = entry.log_time.saturating_sub(time).max(0).unsigned_abs();
        self.began = Some(begin);
        if self.is_enabled && request.revision.is_some() {
            self.active.revision = request.revision;
            self.generation = request.generation;
            self.code = request.code.map(|code| *code);
        }
        if let Some(request) = request.resync {
            let resynced = self.resynced.insert(Resynced::default());
            resynced.request = request;
            resynced.position = last;
        }
        self.has_own_origin = request.stores_origin && origin.is_some();
        self.awaited_origin = None;
        self.failure = None;
        self.resync_failure = None;
        self.final_snapshot = None;
        Some(())
    }

    fn abort(&mut self, begin: Position, why: String, entry: &Entry) -> Option<()> {
        let open = self.open.take_if(|open| open.begin == begin)?;
        if let Some(request) = open.request.resync {
            let mut failure =
                self.resync_failure.take().filter(|last| last.request == request).unwrap_or_default();
            failure.request = request;
            failure.why.clone_from(&why);
            failure.count = failure.count.saturating_add(1);
            failure.time = entry.log_time;
            self.resync_failure = Some(failure);
        }
        if let Some(revision) = open.request.revision {
            self.failed_in_replay = matches!(open.phase, Phase::Replaying | Phase::Starting(_));
            let mut failure =
                self.failure.take().filter(|last| last.revision == revision).unwrap_or_default();
            failure.revision = revision;
            failure.why = why;
            failure.count = failure.count.saturating_add(1);
            failure.time = entry.log_time;
            self.failure = Some(failure);
        }
        Some(())
    }
}

impl OpenHandover {
    /// The position after which `agent` has said that it stopped.
    pub(crate) fn stop_of(&self, agent: &str) -> Option<Position> {
        self.votes.iter().find(|stopped| stopped.agent == agent).map(|stopped| stopped.position)
    }

    /// Whether this is a resync that the chosen agent has begun itself, so that there is no incoming agent.
    pub(crate) fn is_unverified_resync(&self) -> bool {
        self.request.plain_resync().is_some_and(|resync| resync.pod == self.agent)
    }

    /// Whether a `Stopped` note of `agent` would count.
    fn awaits_vote_of(&self, agent: &str) -> bool {
        self.stop_of(agent).is_none() && self.request.resync.as_ref().is_none_or(|resync| resync.pod == agent)
    }

    /// The last position that the active agents may apply.
    pub(crate) fn last_position(&self) -> Position {
        match self.phase {
            Phase::Saving(_, position) | Phase::Loading(position) | Phase::Starting(position) => position,
            Phase::Stopping | Phase::Replaying => self.begin,
        }
    }

    pub(crate) fn step(&self) -> Step {
        match self.phase {
            Phase::Stopping => Step::Stopping,
            Phase::Saving(..) => Step::Saving,
            Phase::Loading(_) => Step::Loading,
            Phase::Replaying => Step::Replaying,
            Phase::Starting(_) => Step::Starting,
        }
    }

    /// The votes so far, with their agents.
    pub(crate) fn votes(&self) -> Vec<(&str, Vote)> {
        self.votes.iter().map(|stopped| (stopped.agent.as_str(), Vote(stopped.vote.clone()))).collect()
    }

    /// Adds a vote, and elects the agent that completes a majority. Before `begin`, every voter must have stopped,
    /// because any other could still apply the command at which the rest are blocked.
    fn count(&mut self, stopped: StoppedAgent) -> Result<(), String> {
        if self.request.resync.is_some() && stopped.position != self.begin {
            return Err(format!("pod {} is blocked after position {}", stopped.agent, stopped.position));
        }
        self.votes.push(stopped);
        let furthest = self.votes.iter().map(|stopped| stopped.position).max().unwrap_or_default();
        match self.phase {
            Phase::Stopping => {}
            Phase::Saving(_, position) | Phase::Loading(position) if position == furthest => return Ok(()),
            _ => return Err("an active agent has applied further commands".into()),
        }
        let is_complete = self.votes.len() >= self.request.voters;
        let leading = || self.votes.iter().filter(|stopped| stopped.position == furthest);
        let has_majority = |agent: &&StoppedAgent| {
            leading().filter(|other| other.vote == agent.vote).count() * 2 > self.request.voters
        };
        let provider = self.request.provider.as_ref();
        let is_eligible =
            |stopped: &&StoppedAgent| provider.is_none_or(|provider| *provider == stopped.agent);
        match leading().filter(is_eligible).rfind(has_majority) {
            Some(elected) if is_complete || furthest == self.begin => {
                self.phase = Phase::Saving(elected.agent.clone(), furthest);
            }
            None if is_complete => {
                if let Some(provider) = provider.filter(|_| leading().any(|stopped| has_majority(&stopped))) {
                    return Err(format!(
                        "pod {provider} has prepared the handover, but is not in the majority"
                    ));
                }
                if let Some(error) = blocking_check_error(&self.votes()) {
                    return Err(error);
                }
                return Err(format!(
                    "no majority of the active agents has the same digest and state; {NO_MAJORITY_REMEDY}"
                ));
            }
            _ => {}
        }
        Ok(())
    }
}
