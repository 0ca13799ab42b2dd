//! Takes snapshots during a run, and chooses the one that the replay check restores.
//!
//! The run's length is not known in advance. A snapshot therefore follows whenever the number of commands has doubled,
//! which leaves one near the middle of any history.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use crate::dev::agent::Agent;
use crate::dev::class::{Class, Statuses};
use crate::dev::compare::sample;

/// How long clients wait for a snapshot to begin. A fast script could otherwise finish before it.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
struct Requested {
    position: u64,
}

struct Schedule<'a> {
    class: &'a Class<'a>,
    /// The position after the last entry that was read.
    next: u64,
    commands: u64,
    /// The number of commands after which the next snapshot is due.
    due: u64,
}

/// Runs until dropped.
pub(in crate::dev) async fn take_during_run(class: &Class<'_>) {
    drop(class.statuses.subscribe().wait_for(|_| class.ready_at.get().is_some()).await);
    let next = class.ready_at.get().map_or(0, |position| position + 1);
    // A snapshot between the first two commands would keep them from being reordered.
    let due = if class.launch.has_keys() { 2 } else { 1 };
    let mut schedule = Schedule { class, next, commands: 0, due };
    loop {
        // The stream ends with its sidecar.
        let Err(_) = schedule.follow_log().await;
        sleep(RETRY_DELAY).await;
    }
}

impl Schedule<'_> {
    async fn follow_log(&mut self) -> Result<Infallible> {
        let class = self.class;
        let mut entries = ready_agent(class)?.connect().await?.entries(Some(self.next)).await?;
        loop {
            let entry = entries.next().await?;
            self.next = entry.position + 1;
            self.commands += u64::from(class.launch.command(&entry).is_some());
            // Copies that differ would not agree on a snapshot.
            if self.commands < self.due || class.agents.iter().any(|agent| agent.diverged_at.get().is_some())
            {
                continue;
            }
            let hold = class.router.hold();
            let begun = async {
                while let Ok(entry) = entries.next().await {
                    self.next = entry.position + 1;
                    self.commands += u64::from(class.launch.command(&entry).is_some());
                    if entry.is_snapshot() {
                        break;
                    }
                }
            };
            let release = async {
                let _ = timeout(HOLD_TIMEOUT, begun).await;
                drop(hold);
            };
            // After a failure, the replay check uses another snapshot.
            let _ = tokio::join!(release, request(class));
            self.due = self.commands * 2;
        }
    }
}

fn ready_agent<'a>(class: &Class<'a>) -> Result<&'a Agent> {
    sample::ready(class.agents, &class.statuses.borrow()).first().copied().context("no agent is ready")
}

/// Returns the position that the snapshot will at least have.
async fn request(class: &Class<'_>) -> Result<u64> {
    let mut connection = ready_agent(class)?.connect().await?;
    Ok(connection.json::<Requested>(Method::POST, "/v1/snapshots").await?.position)
}

/// The position of the snapshot to restore. Takes one if none follows the first of `commands`, which are positions.
pub(super) async fn choose(class: &Class<'_>, commands: &[u64], limit: Duration) -> Result<u64> {
    let stored = nearest_to_middle(kept(&class.statuses.borrow()), commands);
    if let Some(position) = stored {
        return Ok(position);
    }
    let wanted = request(class).await.context("cannot take a snapshot")?;
    let stored = |all: &Statuses| kept(all).iter().copied().find(|position| *position >= wanted);
    class
        .wait(limit, stored)
        .await
        .with_context(|| format!("no snapshot was stored within {limit:?}. See the messages above."))
}

/// The snapshots that the last agent can restore.
fn kept(statuses: &Statuses) -> &[u64] {
    let snapshots = statuses.last().and_then(|status| status.as_ref()?.snapshots.as_ref());
    snapshots.map_or(&[], |snapshots| &snapshots.kept)
}

/// Prefers a snapshot with commands after it, and the later of two that are equally near.
fn nearest_to_middle(snapshots: &[u64], commands: &[u64]) -> Option<u64> {
    let included = |snapshot: u64| commands.partition_point(|command| *command <= snapshot);
    let candidates = snapshots.iter().rev().copied().filter(|snapshot| included(*snapshot) > 0);
    candidates.min_by_key(|snapshot| (included(*snapshot) * 2).abs_diff(commands.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chosen_snapshot_has_commands_before_it_and_if_possible_after_it() {
        let commands = [10, 20, 30, 40, 50, 60];
        for (snapshots, expected) in [
            (&[5, 15, 25, 45, 65][..], Some(45)),
            (&[15, 35, 65], Some(35)),
            (&[15, 65], Some(15)),
            (&[5, 65], Some(65)),
            (&[5], None),
        ] {
            assert_eq!(nearest_to_middle(snapshots, &commands), expected, "{snapshots:?}");
        }
    }
}
