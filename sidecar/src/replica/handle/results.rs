//! Looks up and awaits the results of entries.

use std::ops::Range;
use std::sync::Arc;

use decree_wire::command::Identity;
use decree_wire::key::Key;
use decree_wire::position::Position;

use super::Handle;
use crate::replica::core::identity::IdentityKey;
use crate::replica::diagnosis;
use crate::replica::journal::Error;
use crate::replica::journal::resolve::resolution;
use crate::replica::schema::ApplyResult;
use crate::replica::state::read_gate::PrefixGuard;
use crate::replica::status::resolution::{KnownCommand, Resolution};
use crate::replica::status::waiters::{Until, Wait, Watermarks};
use crate::util::ambient::spawn_blocking;

impl Handle {
    /// Looks up a processed command by identity. Returns `None` if it is not in the deduplication window.
    ///
    /// # Errors
    /// If the journal cannot be read.
    pub async fn known(&self, identity: &Identity) -> Result<Option<KnownCommand>, Error> {
        let key = IdentityKey::of(identity);
        // These come first, because a command moves from there to the window.
        if let Some(early) = self.state.status.waiters.early_command(&key) {
            return Ok(Some(early));
        }
        // The in-memory filter rules out most commands, which is cheaper than waking another thread.
        if !self.state.journal.may_contain(&key) {
            return Ok(None);
        }
        let known = move |handle: &Self| {
            // An entry that the replay has not reached was applied only to a previous instance.
            let Watermarks { floor, next, .. } = handle.state.status.waiters.watermarks();
            let found = handle.state.journal.identity(&key, next)?.filter(|(position, _)| *position >= floor);
            let Some((position, fingerprint)) = found else { return Ok(None) };
            let result = handle.state.journal.result(position)?;
            let skipped = result == Some(ApplyResult::Skipped);
            let outcome = if let Some(ApplyResult::Applied(outcome)) = result { Some(outcome) } else { None };
            Ok(Some(KnownCommand { position, fingerprint, outcome, skipped }))
        };
        self.read(known).await
    }

    /// Reads the journal on a blocking thread. Reads stall during a write to a slow disk, and must not
    /// block consensus or health checks.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let failed = |detail: String| Error { attempt: "read", detail };
        let permit = Arc::clone(&self.state.reads).acquire_owned().await;
        let permit = permit.map_err(|error| failed(error.to_string()))?;
        let handle = self.clone();
        let task = spawn_blocking(move || {
            let _permit = permit;
            read(&handle)
        });
        task.await.map_err(|error| failed(error.to_string()))?
    }

    /// Waits until the replica has processed `position`, and returns the result. Also works for earlier
    /// positions. In a class with keys, earlier commands may still be running.
    ///
    /// The caller applies the timeout. Dropping the future cancels the wait.
    ///
    /// # Errors
    /// If the journal cannot be read.
    pub async fn resolved(&self, position: Position) -> Result<Resolution, Error> {
        self.wait(position, Until::Resolved).await
    }

    /// Whether [`Self::resolved`] has nothing to wait for.
    pub(crate) fn is_resolved(&self, position: Position) -> bool {
        self.state.status.waiters.is_resolved(position)
    }

    /// The first command that the application keeps refusing or is overdue with, if the history would show that another
    /// agent has applied it.
    pub(crate) fn first_blocked_command(&self) -> Option<Position> {
        let status = self.state.status.read();
        let class = &status.log.settings.as_ref()?.class;
        let has_history = class.has_digest() || class.extensions.records_calls();
        has_history.then(|| status.delivery.first_blocked(status.catch_up.next)).flatten()
    }

    /// Like [`Self::resolved`], but also waits for every earlier entry.
    pub(crate) async fn passed(&self, position: Position) -> Result<Resolution, Error> {
        self.wait(position, Until::Passed).await
    }

    /// Like [`Self::passed`], but does not wait for commands with other keys.
    pub(crate) async fn passed_for_key(&self, position: Position, key: Key) -> Result<Resolution, Error> {
        tokio::select! {
            biased;
            passed = self.passed(position) => passed,
            Ok(()) = self.state.read_gate.wait_for_key(key, position) => Ok(Resolution::Passed),
        }
    }

    /// Stops commands from overlapping, somewhere at or after the committed position `barrier`.
    pub(crate) fn hold_prefix(&self, barrier: Position) -> PrefixGuard {
        self.state.read_gate.hold(barrier)
    }

    /// The commands beyond the replica's position that the application has applied, in log order.
    pub(crate) fn finished_early(&self) -> Vec<Position> {
        self.state.status.waiters.finished_early()
    }

    /// Whether a command at one of these processed positions was delivered, or that is no longer known.
    pub(crate) fn may_have_delivered(&self, positions: Range<Position>) -> bool {
        self.state.may_have_delivered(positions)
    }

    /// Whether only a replay could produce some of the events that have not left yet.
    pub(crate) fn lacks_pending_events(&self) -> bool {
        self.queues.missing().any(|positions| self.may_have_delivered(positions))
    }

    /// Whether the replica waits until some of its events have left.
    pub(crate) fn has_full_queue(&self) -> bool {
        self.queues.is_any_full()
    }

    async fn wait(&self, position: Position, until: Until) -> Result<Resolution, Error> {
        match self.state.status.waiters.wait(position, until) {
            Wait::Processed(watermarks) => {
                self.read(move |handle| handle.stored_resolution(position, watermarks)).await
            }
            Wait::Ready(resolution) => Ok(resolution),
            Wait::Pending(receiver) => {
                Ok(receiver.await.unwrap_or_else(|_| Resolution::Halted(diagnosis::ended())))
            }
        }
    }

    fn stored_resolution(&self, position: Position, watermarks: Watermarks) -> Result<Resolution, Error> {
        Ok(match self.state.journal.result(position)? {
            Some(result) => resolution(position, result, |of| self.state.journal.result(of))?,
            None if position >= watermarks.kept => Resolution::Passed,
            None => Resolution::Forgotten,
        })
    }
}
