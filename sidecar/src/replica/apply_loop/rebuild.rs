//! Pauses the apply loop while the application's state is unknown, and rebuilds a new instance from a snapshot
//! or the start of the log.

use std::time::Duration;

use decree_wire::heartbeat::CallsFor;
use decree_wire::position::Position;
use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use crate::app::instance::verdict::{Observation, Recovery, plan_recovery, verdict};
use crate::replica::diagnosis;
use crate::replica::halt::{Halt, LostEntries, sleep_or_stop};
use crate::replica::schema::{Checkpoint, ReplayTarget};
use crate::replica::totals::AppliedTotals;

/// Interval between instance checks while the application's state is unknown.
const INSTANCE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl ApplyLoop {
    /// Waits until the application's state is known or a new instance can be rebuilt.
    pub(super) async fn until_known(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        loop {
            let (trouble, calls_for) = match self.course() {
                Recovery::GoOn => {
                    self.board.unknown(None);
                    return Ok(());
                }
                Recovery::Rebuild(why) => return self.start_rebuild(&why).await,
                Recovery::Wait(why) => (diagnosis::state_unknown(&why, None), None),
                Recovery::Call(what, why) => (diagnosis::state_unknown(&why, Some(what)), Some(what)),
            };
            self.board.waits(None);
            self.board.unknown(Some((trouble, calls_for)));
            sleep_or_stop(stop, INSTANCE_CHECK_INTERVAL).await?;
        }
    }

    /// Discards the checkpoint and rewinds to the start of the log. Keeps the failed attempts, and the
    /// position and digest that the replay must reproduce.
    async fn start_rebuild(&mut self, why: &str) -> Result<(), Halt> {
        let bookmark = self.stands.as_ref().map(|(bookmark, _)| bookmark);
        let lost = self.board.standing().lost.is_some();
        if lost {
            self.remembered = None;
        }
        let reached =
            bookmark.filter(|_| !lost).and_then(|Checkpoint { incarnation, last, chain, .. }| {
                last.map(|last| ReplayTarget { incarnation: incarnation.clone(), last, hash: chain.hash })
            });
        let further = |r: &ReplayTarget| {
            self.remembered.as_ref().is_none_or(|known| known.last.position < r.last.position)
        };
        if let Some(reached) = reached.filter(further) {
            self.remembered = Some(reached);
        }
        self.courier.disconnect().await;
        // The new instance may contain a fix, unless the command itself caused the restart.
        if !self.board.in_doubt() {
            self.courier.try_once_more();
        }
        self.courier.attempts.tally.rebuilds += 1;
        self.courier.attempts.batch.iter_mut().for_each(|batch| batch.received = false);
        self.board.store.forget(self.remembered.as_ref(), &self.courier.attempts)?;
        tracing::warn!(why, remembered = ?self.remembered.as_ref().map(|r| r.last.position), "rebuilding the application");
        (self.stands, self.compacted_snapshot) = (None, None);
        self.contradictions.clear();
        self.events.outbox().restart(Position(0), None);
        self.board.set_totals(AppliedTotals::default());
        self.board.start_rebuild(self.courier.attempts.tally);
        self.board.came_to(self.remembered.as_ref().map(|remembered| remembered.last.position));
        Ok(())
    }

    /// Handles the loss of applied entries from the log. An application that holds any state must restart
    /// first. Returns whether the replay can start at once.
    pub(super) async fn handle_lost_entries(
        &mut self,
        LostEntries { fork, why }: LostEntries,
    ) -> Result<bool, Halt> {
        // Do this before processing the new epoch, which may contain resubmissions of the same commands.
        self.board.store.forget_after(fork)?;
        // The stored attempts are cleared with the checkpoint. Until then, a restart detects the fork again.
        self.courier.forget_after(fork);
        let Some((bookmark, _)) = &self.stands else {
            // A replay is already running. Its target entry is lost, so stop expecting it.
            tracing::warn!(why, "the log lost entries that were applied before the rebuild");
            self.remembered = None;
            self.board.store.forget(None, &self.courier.attempts)?;
            return Ok(true);
        };
        let applied = bookmark.life.is_some() || self.board.in_doubt();
        self.board.invalidate_state(why.clone());
        if applied || self.volume.is_some() {
            return Ok(false);
        }
        self.start_rebuild(&why).await?;
        Ok(true)
    }

    fn course(&self) -> Recovery {
        let (standing, seen) = (self.board.standing(), Observation::of(self.board.life.current()));
        let has_files = self.volume.as_ref().is_some_and(|volume| volume.is_released());
        match (plan_recovery(verdict(&standing, &seen), self.config.restart), standing.lost) {
            // The volume is reset only before the application starts.
            (Recovery::GoOn, Some(why)) | (Recovery::Rebuild(why), _) if has_files => {
                Recovery::Call(CallsFor::Eviction, why)
            }
            // No instance has received a command, so only the replica starts over.
            (Recovery::GoOn, Some(why)) => Recovery::Rebuild(why),
            (recovery, _) => recovery,
        }
    }

    /// Fails if the listening instance is not the one that holds the applied commands.
    pub(super) fn check_instance(&self) -> Result<(), Halt> {
        let standing = self.board.standing();
        let seen = Observation::of(self.board.life.current());
        // An open connection still leads to the same instance. If it is lost, the reconnect decides.
        let undecided = seen == Observation::Hidden && standing.begun.is_none() && !standing.haunted;
        match plan_recovery(verdict(&standing, &seen), self.config.restart) {
            Recovery::GoOn => Ok(()),
            _ if undecided => Ok(()),
            Recovery::Rebuild(_) | Recovery::Wait(_) | Recovery::Call(..) => Err(Halt::Unknown),
        }
    }
}
