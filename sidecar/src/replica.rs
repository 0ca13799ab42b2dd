//! The replica reads the log, applies each entry to the application once and in order, and checkpoints its
//! position.
//!
//! ```text
//!   apply ─ entries ─▶ driver ◀─ inputs, effects ─▶ core
//!     │                  ├─▶ delivery ─▶ application
//!     ├─▶ restore        ├─▶ checkpointer ─▶ journal, and the status that a Handle reads
//!     └─▶ recovery       ├─▶ checks and observers
//!                        └─▶ capture
//! ```
//!
//! | Module | Role |
//! | --- | --- |
//! | `core` | The state machine that decides each entry |
//! | `journal`, `checkpointer` | The position, deduplication window and outcomes on disk |
//! | `ports` | The traits that features implement |
//! | `delivery` | The lanes to the application and the retry loop |
//! | `checks`, `history`, `dispute` | Comparing a replay and the state with those of the class |
//! | `observers` | Publishing what was applied |
//! | `capture`, `restore` | Taking and loading snapshots |
//! | `apply` | The loop that owns these parts, the core's `driver`, and `recovery` from halts |
//! | `status`, `handle` | What the rest of the sidecar reads |

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

mod apply;
mod capture;
mod checkpointer;
mod checks;
mod config;
mod context;
mod core;
mod delivery;
mod diagnosis;
mod differences;
mod dispute;
mod halt;
mod handle;
mod history;
mod journal;
mod monitor;
mod observers;
mod open;
mod pipeline;
pub(crate) mod ports;
mod restore;
mod resume;
mod schema;
mod startup_seed;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod values;
mod wiring;

pub(crate) use self::core::applied::Applied;
pub(crate) use self::core::decision::{ActiveSettings, Decided, Decider, LogState, Role};
pub(crate) use self::core::identity::IdentityKey;
pub(crate) use self::core::schedules::ActiveSchedules;
pub(crate) use self::core::totals::{AppliedTotals, LogTotals};
pub(crate) use self::core::{audience, log_index};
use apply::ApplyLoop;
pub(crate) use capture::class_start;
pub(crate) use checks::file_checker::FileChecker;
pub(crate) use checks::state_checker::StateChecker;
pub use config::Config;
pub(crate) use context::Options;
pub(crate) use diagnosis::READ_ONLY;
pub(crate) use halt::{Halt, POLL_INTERVAL};
pub use handle::Handle;
pub(crate) use handle::history_writer::HistoryWriter;
pub(crate) use handle::journal_reader::JournalReader;
pub use journal::Error;
pub(crate) use journal::owner::{has_journal, invalidate_journals};
pub(crate) use journal::transfer::decode_window_record;
pub(crate) use journal::{Journal, crash, fuzz};
use monitor::Monitor;
pub(crate) use ports::snapshots::SnapshotAccess;
pub(crate) use ports::state_endpoints::{StateEndpoints, StateTransfer};
pub(crate) use ports::streams::Streams;
pub(crate) use schema::ApplyResult;
pub use schema::Tally;
use startup_seed::StartupSeed;
pub(crate) use state::read_gate::PrefixGuard;
pub use status::progress::{ApplicationHealth, Counts, Progress};
pub use status::resolution::{KnownCommand, Resolution};
pub(crate) use values::Values;
pub use wiring::Wiring;

/// The state machine of one agent.
#[derive(Debug)]
pub struct Replica {
    apply_loop: ApplyLoop,
    monitor: Monitor,
    startup_seed: Option<StartupSeed>,
}

impl Replica {
    /// The maximum number of commands in a delivery.
    pub(crate) fn max_batch(&self) -> usize {
        self.apply_loop.pipeline.dispatcher.batch_limits().map_or(1, |limits| limits.max_commands)
    }

    /// Applies the log until `stop` is canceled. A halted replica keeps serving its [`Handle`] until then.
    ///
    /// Waits for a delivery in flight at `stop`. The caller can bound that wait by dropping the future, which
    /// leaves the delivery in doubt.
    ///
    /// # Errors
    /// If the journal failed. The replica's guarantees no longer hold, and the process must exit.
    pub async fn run(self, stop: CancellationToken) -> Result<(), Error> {
        let monitor = self.monitor.run(Arc::clone(&self.apply_loop.context.log), self.apply_loop.end.clone());
        tokio::select! {
            biased;
            failed = monitor => failed,
            never = Box::pin(startup_seed::run(self.startup_seed)) => never,
            ended = Box::pin(self.apply_loop.run(stop)) => ended,
        }
    }
}
