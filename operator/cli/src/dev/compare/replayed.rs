//! `--check-replay`: replaces one agent of a class, and compares the fresh copy with those that ran live.
//!
//! Live copies apply a command at nearly the same time, so they can agree although they read the real clock. The
//! sidecars' digests and state hashes decide the result. The comparisons of commands and state then show the details.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_wire::heartbeat::reason;
use tokio::time::{Instant, timeout, timeout_at};

use super::report::Reports;
use super::{commands, state};
use crate::client::sidecar::status::Status;
use crate::dev::agent::Agent;
use crate::dev::class::{Class, Statuses};
use crate::dev::console::announce;

/// How long the replay may stand still, in addition to the time that the application may take to start.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Limit on finding the commands and fields that differ.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(300);

/// Fails unless the fresh copy is equal to the others. The monitor must keep publishing the class's statuses.
pub(in crate::dev) async fn check(class: &Class<'_>, start_timeout: Duration) -> Result<()> {
    let Class { launch, agents, statuses, .. } = class;
    let (fresh, ready_at) =
        agents.last().zip(class.ready_at.get()).context("the agents never became ready")?;
    ensure!(
        launch.settings.has_digest() || launch.has_state_check,
        "with digest None, there is nothing to compare. Pass --state-check PATH."
    );
    let revision = fresh.revision.borrow().clone();
    ensure!(
        agents.iter().all(|agent| *agent.revision.borrow() == revision),
        "the last handover did not complete, so a fresh copy would run other code than the live ones"
    );
    let name = &fresh.name;
    let reports = Reports::new(agents, &launch.settings, launch.hook).await;
    announce(&format!("replaying the history into a fresh {name} (Ctrl-C to cancel)"));
    let settled = replace(class, fresh, start_timeout + STALL_TIMEOUT).await?;
    let fresh_status = settled.last().context("no agent runs")?;
    let restored =
        fresh_status.snapshots.as_ref().and_then(|snapshots| snapshots.restored).filter(|at| at > ready_at);
    let positions = restored.unwrap_or(*ready_at) + 1..=fresh_status.position().unwrap_or_default();
    let has_equal_state = agree(&settled, |status| status.replica.as_ref()?.state_check.clone());
    let details = async {
        let count = commands::compare_range(agents, launch, statuses.subscribe(), &reports, positions).await;
        if !has_equal_state {
            state::run(agents, &launch.settings, statuses.subscribe(), &reports).await;
        }
        count
    };
    let count = timeout(DETAILS_TIMEOUT, Box::pin(details)).await;
    ensure!(
        has_equal_state
            && agree(&settled, |status| status.replica.as_ref()?.digest.clone())
            && !reports.has_divergence()
            && fresh_status.troubles.iter().all(|trouble| trouble.reason != reason::NOT_DETERMINISTIC),
        "the copies differ after {name} has replayed the history. A restarted pod would differ too."
    );
    let count = count.context("the comparison timed out")??;
    ensure!(
        count > 0 || restored.is_some(),
        "this run applied no new command. Send requests before you press Ctrl-C."
    );
    let snapshot = restored.map(|at| format!("the snapshot at position {at} and ")).unwrap_or_default();
    let noun = if count == 1 { "command" } else { "commands" };
    announce(&format!(
        "replay check passed: {name} is equal to the live copies after {snapshot}{count} new {noun}"
    ));
    if !launch.has_state_check {
        announce("Only responses were compared. To compare the state too, pass --state-check PATH.");
    }
    Ok(())
}

/// Replaces `fresh`, which is the last agent. Returns the statuses once they can be compared.
async fn replace(class: &Class<'_>, fresh: &Agent, patience: Duration) -> Result<Vec<Status>> {
    let mut statuses = class.statuses.subscribe();
    let old_pid = fresh.sidecar_pid.get();
    let end = statuses.borrow().iter().flatten().filter_map(Status::furthest).max();
    fresh.replace.notify_one();
    let mut deadline = Instant::now() + patience;
    let mut reached = None;
    let mut is_replaced = false;
    while let Ok(Ok(())) = timeout_at(deadline, statuses.changed()).await {
        let current = statuses.borrow_and_update().clone();
        if !is_replaced {
            // These statuses may still include the old sidecar's.
            is_replaced = fresh.sidecar_pid.get().is_some_and(|pid| Some(pid) != old_pid);
            continue;
        }
        for (agent, status) in class.agents.iter().zip(&current) {
            ensure!(
                status.as_ref().and_then(Status::halted).is_none(),
                "{} has halted. See its message above.",
                agent.name
            );
        }
        let position = current.last().and_then(|status| status.as_ref()?.position()).min(end);
        if position > reached {
            deadline = Instant::now() + patience;
            reached = position;
        }
        if let Some(settled) = comparable(current, end, class.launch.has_state_check) {
            return Ok(settled);
        }
    }
    bail!(
        "the copies could not be compared after {patience:?} without progress. See the messages above. If {} only \
         starts slowly, raise --start-timeout.",
        fresh.name
    )
}

/// The statuses, if all agents are ready, and have their digests and state hashes at common positions from `end` on.
fn comparable(statuses: Statuses, end: Option<u64>, has_state_check: bool) -> Option<Vec<Status>> {
    let all: Vec<Status> = statuses.into_iter().collect::<Option<_>>()?;
    let digested_at = |status: &Status| Some(status.replica.as_ref()?.digest.as_ref()?.position);
    let checked_at = |status: &Status| Some(status.replica.as_ref()?.state_check.as_ref()?.position.0);
    let is_current = |status: &Status| {
        status.ready && status.position() >= end && (!has_state_check || checked_at(status) >= end)
    };
    (all.iter().all(is_current) && agree(&all, digested_at) && agree(&all, checked_at)).then_some(all)
}

fn agree<T: PartialEq>(statuses: &[Status], value: impl Fn(&Status) -> Option<T>) -> bool {
    statuses.windows(2).all(|pair| value(&pair[0]) == value(&pair[1]))
}
