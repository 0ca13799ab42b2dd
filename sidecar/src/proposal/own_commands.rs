//! Remembers which commands this pod has appended. It is the first to claim their recorded calls.

use std::collections::BTreeSet;
use std::sync::Arc;

use decree_wire::key::MAX_CONCURRENCY;
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The calls of an older command are claimed a little later.
const MAX_COMMANDS: usize = 2 * MAX_CONCURRENCY as usize;
/// Waiters are spread by position, so that a new command wakes only a few of them.
const WAITER_GROUPS: usize = 32;

/// The positions of this pod's newest commands. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnCommands(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    positions: Mutex<BTreeSet<Position>>,
    added: [Notify; WAITER_GROUPS],
}

impl OwnCommands {
    pub(crate) fn record(&self, command: Position) {
        let mut positions = self.0.positions.lock();
        if positions.len() == MAX_COMMANDS {
            positions.pop_first();
        }
        positions.insert(command);
        drop(positions);
        self.added(command).notify_waiters();
    }

    /// Never returns for another pod's command. The caller applies the timeout.
    pub(crate) async fn wait_for(&self, command: Position) {
        loop {
            let added = self.added(command).notified();
            if self.0.positions.lock().contains(&command) {
                return;
            }
            added.await;
        }
    }

    fn added(&self, command: Position) -> &Notify {
        &self.0.added[command.0 as usize % WAITER_GROUPS]
    }
}
