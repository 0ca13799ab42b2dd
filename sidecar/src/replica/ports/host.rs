//! What a handover may ask of the replica, and do to it, while that applies no entries.

use async_trait::async_trait;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::{EngineName, Position};

use crate::protocol::snapshot_key::SnapshotKey;
use crate::protocol::vote::Vote;
use crate::replica::halt::Halt;
use crate::snapshot::candidate::Candidate;
use crate::snapshot::error::Error;

/// What a handover does with the application's state while commands wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// It reads and checks all of it.
    Whole,
    /// It stores what has changed since a [prepared](crate::snapshot::ahead) snapshot, whose round checked it.
    Changes,
}

/// What it takes to find out whether the agent is active.
#[async_trait]
pub(crate) trait Host: Incoming + Outgoing {
    /// Whether the replica has a checkpoint, or the application has started on its volume.
    fn has_state(&self) -> bool;

    /// Whether a command is held until its skip is decided.
    fn has_hold(&self) -> bool;

    /// Fails if the application's state is unknown.
    fn check_instance(&self) -> Result<(), Halt>;

    /// Verifies the log. Returns whether it may have lost entries that the agent has read.
    async fn verify_log(&mut self) -> Result<bool, Halt>;

    async fn log_head(&self) -> Result<Position, Halt>;

    /// Writes changed revisions to the journal.
    fn save_revisions(&mut self) -> Result<(), Halt>;

    /// Reports what the replica waits for, if anything.
    fn set_waiting(&self, trouble: Option<Trouble>);

    /// Withdraws the problem of the last delivery, because there will be no other.
    fn retire(&self);

    /// Marks the application's state as outdated. The returned halt starts a rebuild.
    fn discard_state(&mut self, why: &str) -> Halt;
}

/// The replica of the revision that takes over.
#[async_trait]
pub(crate) trait Incoming: Saving {
    fn engine(&self) -> &EngineName;

    /// The checkpoint's position.
    fn position(&self) -> Option<Position>;

    /// Whether the application waits for its snapshot volume before it starts.
    fn has_volume(&self) -> bool;

    /// Fills that volume with a snapshot's files, and leaves the application waiting. It may be canceled at any time.
    async fn prefetch(&mut self, snapshot: &Candidate) -> Result<(), Error>;

    /// Waits until the application is healthy and accepts connections.
    async fn wait_for_application(&mut self) -> Result<(), Halt>;

    /// Stores a snapshot of the state that the application has made of the loaded one.
    async fn save_origin(&mut self, key: SnapshotKey, extent: Extent) -> Result<(), Error>;

    /// Makes the entries before `head` count as a replay, and no others.
    fn set_start_head(&self, head: Position);

    /// A clause that describes how the replay up to `last` differed from the history, unless that is accepted. With
    /// `is_strict`, any replayed command counts, because it may have changed the state in a way that no response shows.
    fn difference_up_to(&self, last: Position, is_strict: bool) -> Option<String>;

    /// Reports why the agent applies no commands, or with `None` that it is active.
    fn set_inactive(&self, trouble: Option<Trouble>);

    /// Reports why the agent needs an administrator, if it does.
    fn set_halted(&self, trouble: Option<Trouble>);
}

/// A replica of the revision that hands over.
#[async_trait]
pub(crate) trait Outgoing: Saving {
    /// Fails unless the application holds exactly the commands up to the checkpoint.
    fn check_at_checkpoint(&mut self) -> Result<(), Halt>;

    /// The checkpoint's position and the vote on the state there. `None` if the replica cannot provide a snapshot.
    async fn vote(&mut self, extent: Extent) -> Option<(Position, Vote)>;

    /// A clause that says why that vote is not enough by itself, if the state is disputed.
    fn dispute(&self) -> Option<String>;

    /// Stores a snapshot of the state for which `vote` was cast.
    async fn save(&mut self, vote: &Vote, key: SnapshotKey, extent: Extent) -> Result<(), Error>;

    /// See [`crate::replica::Handle::instance_tag`].
    fn instance_tag(&self) -> Option<u32>;

    /// Withdraws every finding that the state differs from the history or from other agents. It is now the class's.
    fn forget_differences(&mut self) -> Result<(), Halt>;
}

/// A replica that may take a snapshot.
pub(crate) trait Saving: Send + Sync {
    /// Reports that the application is idle, also after a snapshot failed or was canceled.
    fn set_idle(&self);
}
