//! Lets an agent recover from a snapshot that lacks the counters of a rate limiter.
//!
//! Without them, a command that had status 429 succeeds in the replay, and the agent halts. So would every other pod that
//! restores this snapshot. The running agents still have the right state, so a newer snapshot helps:
//!
//! ```text
//!   halt ─▶ SnapshotWanted ─▶ an ordinary round among the others ─▶ LimiterLost ─▶ rebuild
//! ```
//!
//! The rebuild may need a new pod, which knows only the log. `LimiterLost` follows the new snapshot, so that pod reads it.
//! It then keeps the warning, and does not ask again if its replay differs too.

use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use decree_wire::snapshot::{SnapshotEntry, Step};
use tokio::time::{sleep, timeout};

use crate::log;
use crate::log::follower::Follower;
use crate::protocol::note::{Content, Note};
use crate::protocol::snapshot_key::SnapshotKey;
use crate::replica::context::Context;
use crate::replica::core::applied::Applied;
use crate::replica::diagnosis;
use crate::replica::journal::Error;
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::status::Findings;
use crate::replica::status::publisher::Writer;
use crate::snapshot::Snapshots;

/// How long a halted agent waits for the snapshot. Hashing a large state can take half an hour.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Follows both notes.
#[derive(Debug)]
pub(crate) struct LimiterCheck {
    snapshots: Option<Snapshots>,
    findings: Writer<Findings>,
    /// The snapshot that the application was restored from, unless an agent had asked for that one.
    pub(super) replaceable: Option<Position>,
}

impl Observer for LimiterCheck {
    fn applied(&mut self, applied: &Applied, is_live: bool) -> Result<(), Error> {
        match applied.note.as_ref().map(|note| &note.content) {
            Some(Content::SnapshotWanted {}) if is_live && !self.findings.lock().is_disputed => {
                if let Some(snapshots) = &self.snapshots {
                    snapshots.want(applied.entry.position());
                }
            }
            Some(Content::LimiterLost { refused, snapshot }) => {
                self.replaceable.take_if(|restored| *restored == *snapshot);
                self.findings.update(|findings| findings.warn(diagnosis::limiter_not_restored(*refused)));
            }
            _ if applied.entry.resets_digest() => {
                self.findings.update(|findings| findings.clear_warning(reason::LIMITER_NOT_RESTORED));
            }
            _ => {}
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        self.replaceable = match reset {
            Reset::Restored(current) => current.checkpoint.position(),
            Reset::Empty | Reset::Resumed(_) => None,
        };
    }
}

impl LimiterCheck {
    pub(super) fn new(snapshots: Option<Snapshots>, findings: Writer<Findings>) -> Self {
        Self { snapshots, findings, replaceable: None }
    }

    /// Whether this instance may ask for a newer snapshot. That is true only once.
    pub(crate) fn take_attempt(&mut self) -> bool {
        self.replaceable.take().is_some()
    }
}

/// Asks for a snapshot that includes the command at `refused`. Returns whether this agent can now restore one.
pub(in crate::replica) async fn obtain_snapshot(context: &Context, refused: Position) -> bool {
    let Some(access) = &context.snapshots else { return false };
    let asking = async {
        while let Err(error) = ask(context, &access.snapshots, refused).await {
            tracing::warn!(%error, "cannot ask for a newer snapshot; retrying");
            sleep(RETRY_DELAY).await;
        }
    };
    timeout(SNAPSHOT_TIMEOUT, asking).await.is_ok()
}

async fn ask(context: &Context, snapshots: &Snapshots, refused: Position) -> Result<(), log::Error> {
    let own_class = &context.config.class;
    let entry =
        |content| Note { agent: context.options.agent.clone(), class: own_class.clone(), content }.entry();
    let asked = context.log.append(&entry(Content::SnapshotWanted {})).await?;
    let mut follower = Follower::new(asked);
    let snapshot = loop {
        let batch = follower.next(&*context.log, READ_TIMEOUT).await?;
        let saved = batch.entries.iter().find_map(|stored| match &stored.entry.body {
            Body::Control(Control::Snapshot(SnapshotEntry {
                class,
                step: Step::End { round, saved: true },
                ..
            })) => (class == own_class && *round > asked).then_some(*round),
            _ => None,
        });
        if let Some(round) = saved {
            break round;
        }
    };
    snapshots.wait_until_stored(SnapshotKey::at(snapshot)).await;
    context.log.append(&entry(Content::LimiterLost { refused, snapshot })).await.map(drop)
}
