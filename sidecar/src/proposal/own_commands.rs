//! Remembers which commands this pod has appended. It is the first to claim their recorded calls.

use std::collections::VecDeque;
use std::sync::Arc;

use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The calls of an older command are claimed a little later.
const MAX_COMMANDS: usize = 1024;

/// The positions of this pod's newest commands. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnCommands(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    positions: Mutex<VecDeque<Position>>,
    added: Notify,
}

impl OwnCommands {
    pub(crate) fn record(&self, command: Position) {
        let mut positions = self.0.positions.lock();
        if positions.len() == MAX_COMMANDS {
            positions.pop_front();
        }
        positions.push_back(command);
        drop(positions);
        self.0.added.notify_waiters();
    }

    /// Never returns for another pod's command. The caller applies the timeout.
    pub(crate) async fn wait_for(&self, command: Position) {
        loop {
            let added = self.0.added.notified();
            if self.0.positions.lock().contains(&command) {
                return;
            }
            added.await;
        }
    }
}
