//! What the driver remembers between two snapshot rounds.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct RoundProgress {
    pub(super) draining_since: Option<Instant>,
    /// How long commands were held back since the last round. It includes the rounds that gave way to a blocked key.
    pub(super) waited: Duration,
    /// The first entry that has not been passed on ahead of the checkpoint.
    pub(super) next_preview: Position,
}
