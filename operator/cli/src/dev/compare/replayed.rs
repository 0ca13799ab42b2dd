//! `--check-replay`: rebuilds the last agent of a class in several ways, and compares it with those that ran live.
//!
//! Live copies apply a command at nearly the same time and have the same past, so they can agree by accident. Each
//! [`Trial`] changes one thing, so the first that fails points to the cause. The sidecars' digests and state hashes
//! decide the result. The comparisons of commands and state then show the details.

use std::slice;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_wire::heartbeat::{Trouble, reason};
use tokio::time::{Instant, timeout, timeout_at};

use super::cause::Trial;
use super::pattern::Pattern;
use super::report::Reports;
use super::{commands, files, sample, state};
use crate::client::sidecar::status::Status;
use crate::dev::agent::Agent;
use crate::dev::class::{Class, Statuses};
use crate::dev::configuration::Configuration;
use crate::dev::console::announce;
use crate::dev::{class_flags, direct_calls};

mod pauses;
pub(in crate::dev) mod snapshots;

/// How long the replay may stand still, in addition to the time that the application may take to start.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Limit on finding the commands and fields that differ.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(300);

struct Check<'a> {
    class: &'a Class<'a>,
    configuration: &'a Configuration,
    /// The agent that is rebuilt.
    fresh: &'a Agent,
    /// This run's commands follow this position.
    ready_at: u64,
    patience: Duration,
}

/// Fails unless every fresh copy is equal to the others. The monitor must keep publishing the class's statuses.
pub(in crate::dev) async fn check(
    class: &Class<'_>,
    configuration: &Configuration,
    start_timeout: Duration,
) -> Result<()> {
    let Class { launch, agents, .. } = class;
    let (fresh, ready_at) =
        agents.last().zip(class.ready_at.get()).context("the agents never became ready")?;
    fresh.ensure_may_replay()?;
    ensure!(
        launch.settings.has_digest() || launch.has_state_check,
        class_flags::adapt(
            &launch.class,
            "with digest None, there is nothing to compare. Pass --state-check PATH."
        )
    );
    let revision = fresh.revision.borrow().clone();
    ensure!(
        agents.iter().all(|agent| *agent.revision.borrow() == revision),
        "the last handover did not complete, so a fresh copy would run other code than the live ones"
    );
    if let Some(edits) = class.code.edits().await {
        bail!("the code has changed ({edits}), so a fresh copy would run other code than the live ones");
    }
    let name = &fresh.name;
    let patience = start_timeout + STALL_TIMEOUT;
    let check = Check { class, configuration, fresh, ready_at: *ready_at, patience };

    let live = check.run(Trial::Live).await?;
    ensure!(!live.is_empty(), "this run applied no new command. Send requests before you press Ctrl-C.");
    announce(&format!("replaying the history into a fresh {name} (Ctrl-C to cancel)"));
    let replayed = check.run(Trial::Replay).await?;
    fresh.reorders.set(false);
    if !replayed.is_empty() {
        announce("replaying it again with random pauses");
        check.run(Trial::Paused).await?;
    }
    if launch.has_snapshot_source && !replayed.is_empty() {
        let position = snapshots::choose(class, &replayed, patience).await?;
        announce(&format!("restoring the snapshot at position {position}, and replaying the rest"));
        if check.run(Trial::Restored(position)).await?.is_empty() {
            announce("No command followed the snapshot. To check those that do, send more requests.");
        }
    }

    let snapshot = if replayed.len() < live.len() { "a snapshot and " } else { "" };
    let count = replayed.len();
    let noun = if count == 1 { "command" } else { "commands" };
    announce(&format!(
        "replay check passed: {name} is equal to the live copies after {snapshot}{count} new {noun}"
    ));
    announce(&class_flags::adapt(&launch.class, &describe_coverage(class, fresh)));
    if let Some(warning) = direct_calls::describe_unchecked(class) {
        announce(&warning);
    }
    Ok(())
}

/// Says what a check has compared, and which state it could not see.
fn describe_coverage(class: &Class<'_>, fresh: &Agent) -> String {
    let launch = class.launch;
    let responses = if launch.settings.has_digest() { "the responses and " } else { "" };
    if launch.compares_files {
        let unhashed = launch.settings.extensions.unhashed();
        let statuses = class.statuses.borrow();
        let stores = statuses.last().into_iter().flatten().flat_map(Status::uncompared_files);
        let unseen: String = stores.chain(&unhashed).map(|name| format!(", {name}")).collect();
        return format!(
            "Compared: {responses}the files in {{dir}}. Not compared: the application's memory{unseen}."
        );
    }
    if launch.has_state_check {
        return format!(
            "Compared: {responses}the state check. Not compared: any state that its path does not return."
        );
    }
    let has_files = fresh.files_dir().read_dir().is_ok_and(|mut entries| entries.next().is_some());
    let files = if has_files { " or its files in {dir}" } else { "" };
    let flag = if has_files || launch.has_volume { "--state-in-dir" } else { "--state-check PATH" };
    format!(
        "Only responses were compared, not the application's memory{files}. To compare the state too, pass \
         {flag}."
    )
}

impl Check<'_> {
    /// Returns the positions of the commands that were compared.
    async fn run(&self, trial: Trial) -> Result<Vec<u64>> {
        let Class { launch, agents, statuses, .. } = self.class;
        let reports = Reports::new(agents, launch, trial).await;
        let end = statuses.borrow().iter().flatten().filter_map(Status::furthest).max();
        let settle = async {
            match trial {
                // This ends the wait of a command that the agent holds in order to reorder it.
                Trial::Live => drop(sample::barrier(self.fresh).await),
                Trial::Replay | Trial::Paused => self.replace(self.ready_at + 1).await?,
                Trial::Restored(position) => self.replace(position + 1).await?,
            }
            self.settle(trial, end, &reports).await
        };
        let settled = tokio::select! {
            settled = Box::pin(settle) => settled?,
            never = pauses::run(self.fresh), if trial == Trial::Paused => match never {},
        };
        Box::pin(self.compare(trial, &settled, &reports)).await
    }

    /// Replaces both processes with ones that start before `position`. Later statuses are the new sidecar's.
    async fn replace(&self, position: u64) -> Result<()> {
        let Self { class, fresh, patience, .. } = *self;
        let revision = fresh.revision.borrow().as_ref().and_then(|revision| revision.parse().ok());
        fresh.restore_before.set(Some(position));
        self.configuration.set_wanted(class.launch, slice::from_ref(fresh), revision)?;
        let old_pid = fresh.sidecar_pid.get();
        fresh.saved_at_exit.set(false);
        fresh.checks_exit.set(true);
        fresh.replace.notify_one();
        let new_pid = |_: &Statuses| fresh.sidecar_pid.get().filter(|pid| Some(*pid) != old_pid);
        let started = class.wait(patience, new_pid).await;
        started.with_context(|| format!("{} did not restart within {patience:?}", fresh.name))?;
        ensure!(
            !fresh.saved_at_exit.get(),
            "{} saved data after SIGTERM. A restarted pod or a new revision would lack it.",
            fresh.name
        );
        Ok(())
    }

    /// Returns the statuses once they can be compared at `end` or later.
    async fn settle(&self, trial: Trial, end: Option<u64>, reports: &Reports) -> Result<Vec<Status>> {
        let Self { class, fresh, patience, .. } = *self;
        let mut statuses = class.statuses.subscribe();
        let known: Vec<_> = snapshot_troubles(&statuses.borrow()).cloned().collect();
        // The result needs one more state check from every agent.
        let paced_ms = statuses.borrow().iter().flatten().filter_map(|status| status.paced.check_ms).max();
        let patience = patience + Duration::from_millis(paced_ms.unwrap_or(0));
        let mut deadline = Instant::now() + patience;
        let mut reached = None;
        while let Ok(Ok(())) = timeout_at(deadline, statuses.changed()).await {
            let current = statuses.borrow_and_update().clone();
            for (agent, status) in class.agents.iter().zip(&current) {
                let Some(halted) = status.as_ref().and_then(Status::halted) else { continue };
                if halted.trouble.as_ref().is_some_and(|trouble| trouble.reason == reason::HISTORY_MISMATCH) {
                    reports.explain_failure(Pattern::Unknown);
                }
                bail!("{} has halted. See its message above.", agent.name);
            }
            // The sidecar would fall back to a replay, which hides the fault.
            if let Trial::Restored(position) = trial
                && let Some(trouble) = snapshot_troubles(&current).find(|trouble| !known.contains(trouble))
            {
                if trouble.reason == reason::SNAPSHOT_REJECTED {
                    // The state differs before any command has drawn a value.
                    reports.explain_failure(Pattern::Other);
                }
                bail!(
                    "{} cannot restore the snapshot at position {position}: {}",
                    fresh.name,
                    trouble.message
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
            "the copies could not be compared after {patience:?} without progress. See the messages above. If {} \
             only starts slowly, raise --start-timeout.",
            fresh.name
        )
    }

    async fn compare(&self, trial: Trial, settled: &[Status], reports: &Reports) -> Result<Vec<u64>> {
        let Class { launch, agents, statuses, .. } = self.class;
        let fresh = settled.last().context("no agent runs")?;
        let restored = fresh.snapshots.as_ref().and_then(|snapshots| snapshots.restored);
        let start = match trial {
            Trial::Live => self.ready_at,
            _ => restored.unwrap_or_default().max(self.ready_at),
        };
        let positions = start + 1..=fresh.position().unwrap_or_default();
        let has_equal_state = agree(settled, |status| status.replica.as_ref()?.state_check.clone());
        let details = async {
            let compared =
                commands::compare_range(agents, launch, statuses.subscribe(), reports, positions).await;
            if !has_equal_state && launch.compares_files {
                files::run(agents, launch, statuses.subscribe(), reports, false).await;
            } else if !has_equal_state {
                state::run(agents, &launch.settings, statuses.subscribe(), reports).await;
            }
            compared
        };
        let compared = timeout(DETAILS_TIMEOUT, Box::pin(details)).await;
        let is_equal = has_equal_state
            && agree(settled, |status| status.replica.as_ref()?.digest.clone())
            && !reports.has_divergence()
            && fresh.troubles.iter().all(|trouble| trouble.reason != reason::NOT_DETERMINISTIC);
        if !is_equal {
            reports.explain_failure(Pattern::Unknown);
            bail!(describe_failure(trial, &self.fresh.name));
        }
        if let Trial::Restored(position) = trial {
            ensure!(
                restored == Some(position),
                "{} did not restore the snapshot at position {position}. Pass --verbose to see why.",
                self.fresh.name
            );
        }
        compared.context("the comparison timed out")?
    }
}

fn describe_failure(trial: Trial, name: &str) -> String {
    match trial {
        Trial::Live => "the copies that ran live already differ".into(),
        Trial::Replay => {
            format!(
                "the copies differ after {name} has replayed the history. A restarted pod would differ too."
            )
        }
        Trial::Paused => format!(
            "the copies differ after {name} has replayed the history with pauses. A pod on a busy node would differ too."
        ),
        Trial::Restored(position) => format!(
            "the copies differ after {name} has restored the snapshot at position {position}. A restarted pod would \
             differ too."
        ),
    }
}

/// The reports of snapshots that could not be loaded, or that failed their check afterward.
fn snapshot_troubles(statuses: &Statuses) -> impl Iterator<Item = &Trouble> {
    let troubles = statuses.iter().flatten().flat_map(|status| &status.troubles);
    troubles.filter(|trouble| {
        [reason::SNAPSHOT_FAILED, reason::SNAPSHOT_REJECTED].contains(&trouble.reason.as_str())
    })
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
