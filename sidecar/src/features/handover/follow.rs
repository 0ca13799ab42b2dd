//! Reads the log ahead of a replica that is stopped or slow. A replica that keeps up passes on its own entries.

use std::time::Duration;

use decree_wire::rollout::Role;
use tokio::time::{Instant, sleep, timeout};

use super::{Handover, RETRY_DELAY, ReplicaFacts, View};
use crate::log;
use crate::log::follower::Follower;
use crate::protocol::revisions::Phase;
use crate::protocol::snapshot_key::SnapshotKey;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the reader stays open after it was last needed, so that a handover does not wait for a new one.
const LINGER: Duration = Duration::from_secs(10);

impl Handover {
    pub(super) async fn follow(&self, replica: &impl Fn() -> ReplicaFacts) {
        let mut roll_call = None;
        let mut is_needed = || {
            let ReplicaFacts { is_running, is_behind, .. } = replica();
            let view = self.view();
            std::mem::replace(&mut roll_call, view.roll_call) != view.roll_call
                || view.limit().is_some()
                // A replica whose events wait for a majority may have stopped reading.
                || view.requested_resync().is_some()
                || !is_running
                || is_behind
        };
        loop {
            if !is_needed() {
                let _ = timeout(POLL_INTERVAL, self.wait(|view| view.role() != Role::Active)).await;
                continue;
            }
            let is_at_start = {
                let view = self.view();
                view.next == view.own.first_position
            };
            if is_at_start {
                self.skip_to_newest_snapshot().await;
            }
            let Err(error) = self.read_while(&mut is_needed).await else { continue };
            tracing::debug!(%error, "cannot read ahead for handovers");
            sleep(RETRY_DELAY).await;
            if matches!(error, log::Error::Trimmed { .. }) {
                self.skip_to_newest_snapshot().await;
            }
        }
    }

    async fn read_while(&self, is_needed: &mut impl FnMut() -> bool) -> Result<(), log::Error> {
        let mut follower = Follower::new(self.view().next);
        follower.open(&*self.log).await?;
        let mut needed = Instant::now();
        let mut announced = None;
        while needed.elapsed() < LINGER {
            let from = follower.position();
            let batch = follower.next(&*self.log, POLL_INTERVAL).await?;
            let mut is_rewound = false;
            self.change(|view| {
                is_rewound = view.next < from;
                if !is_rewound {
                    for stored in &batch.entries {
                        view.observe(&stored.entry);
                    }
                    view.next = view.next.max(batch.next);
                }
            });
            if is_rewound {
                break;
            }
            let saved = newest_snapshot(&self.view());
            if let Some(key) = saved
                && announced != saved
            {
                announced = saved;
                self.snapshots.announce(key);
            }
            if is_needed() {
                needed = Instant::now();
            }
        }
        Ok(())
    }

    /// Does nothing if the store is unavailable, which is reported elsewhere.
    async fn skip_to_newest_snapshot(&self) {
        let Ok(lineage) = self.snapshots.lineage().await else { return };
        let Ok(snapshots) = self.snapshots.candidates().await else { return };
        self.change(|view| {
            for manifest in snapshots.iter().map(|snapshot| &snapshot.manifest) {
                let stored = view.stored_in(manifest);
                if stored.is_none_or(|stored| *lineage.epoch_of(stored.revisions.changed) == stored.log) {
                    view.adopt(stored, manifest.id.position.next());
                }
            }
        });
    }
}

/// The last snapshot that a handover has stored, which a member without S3 must copy.
fn newest_snapshot(View { revisions, .. }: &View) -> Option<SnapshotKey> {
    Some(match revisions.open.as_ref().map(|open| &open.phase) {
        Some(Phase::Loading(position)) => revisions.outgoing_snapshot(*position),
        _ => revisions.snapshot_at(revisions.final_snapshot.or(revisions.active.origin)?),
    })
}
