//! Lets reads wait for the handlers that go on after their responses.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use decree_wire::heartbeat::Trouble;
use decree_wire::key::Key;
use decree_wire::position::Position;
use tokio::time::sleep;

use super::Handle;
use crate::replica::diagnosis;
use crate::replica::state::handlers::key_field;
use crate::replica::state::lingering::Handler;

/// The interval between looks at the handler table doubles from the first to the second.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(32);

impl Handle {
    /// Waits until the application has the effects of those `commands` that conflict with `key`. They must all have
    /// responded. The caller applies the timeout.
    pub(crate) async fn wait_for_effects(
        &self,
        commands: Range<Position>,
        key: Option<Key>,
    ) -> Result<(), Trouble> {
        poll(|| self.has_effects(&commands, key)).await
    }

    /// Like [`Self::wait_for_effects`] for every command before `end`, but only until `limit` after its response.
    pub(crate) async fn wait_for_recent_effects(
        &self,
        end: Position,
        limit: Duration,
    ) -> Result<(), Trouble> {
        poll(|| self.have_ended(|handler| handler.position < end && handler.age() < limit)).await
    }

    /// Whether [`Self::wait_for_effects`] has nothing to wait for.
    pub(crate) fn has_effects(&self, commands: &Range<Position>, key: Option<Key>) -> Result<bool, Trouble> {
        let key = key_field(key);
        self.have_ended(|handler| commands.contains(&handler.position) && handler.blocks(&key))
    }

    /// Fails if the application has lost an acknowledged write.
    fn have_ended(&self, is_awaited: impl Fn(&Handler) -> bool) -> Result<bool, Trouble> {
        if let Some(missing) = self.state.history.read().missing.trouble() {
            return Err(missing);
        }
        let Some(worker) = self.state.worker.get() else { return Ok(true) };
        let lingering = worker.lingering.lock();
        if let Some(why) = &lingering.lost {
            return Err(diagnosis::state_unknown(why, None));
        }
        if lingering.find(is_awaited).is_none() {
            return Ok(true);
        }
        drop(lingering);
        // The handlers of an application that has died never end.
        self.with_progress(|progress| progress.unknown.clone()).map_or(Ok(false), Err)
    }

    /// The commands that have responded, and about whose recorded calls the log will have more.
    pub(crate) fn commands_with_open_calls(&self) -> BTreeSet<Position> {
        self.state.worker.get().map(|worker| worker.lingering.lock().open_calls()).unwrap_or_default()
    }
}

async fn poll(is_done: impl Fn() -> Result<bool, Trouble>) -> Result<(), Trouble> {
    let mut interval = MIN_POLL_INTERVAL;
    while !is_done()? {
        sleep(interval).await;
        interval = MAX_POLL_INTERVAL.min(2 * interval);
    }
    Ok(())
}
