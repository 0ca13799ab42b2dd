//! Does at SIGHUP what a Deployment's rollout does for a class with handovers.
//!
//! One agent becomes the candidate, and starts the program as a new revision. The sidecars hand the class over to it.
//! The other agents are then replaced one at a time. A candidate that fails becomes a spare until the next attempt.
//!
//! A local group has fixed members, so a class with one copy and `strategy: Handover` has a spare from the start. Without
//! a spare, the run restarts instead, and the new revision takes over from the final snapshot.

use std::time::Duration;

use anyhow::{Result, bail};
use decree_wire::heartbeat::reason;
use decree_wire::rollout::{Activation, Role};

use super::agent::Duty;
use super::class::{Class, Statuses, latest_report};
use super::code::Code;
use super::configuration::Configuration;
use super::console::{Topic, announce, recap};
use super::exit_check;
use super::state::StateDir;
use crate::client::sidecar::status::Status;
use crate::util::signals::Reloads;

mod final_snapshot;
mod replace;

pub(super) use final_snapshot::save as save_final_snapshots;
use replace::{LONG_COMMAND_TIMEOUT, replace};

/// Covers the sidecars' own waits: a roll call that nobody answers, and the lease of an agent that has stopped.
const PROTOCOL_TIMEOUT: Duration = Duration::from_secs(30);

/// Gives the agents their first revision. Call it before they start.
pub(super) fn prepare(class: &Class<'_>, configuration: &Configuration, revision: u64) -> Result<()> {
    for (count, agent) in class.agents.iter().enumerate() {
        agent.assign(duty_after(class, count), revision);
    }
    configuration.set_wanted(class.launch, class.agents, Some(revision))
}

/// The duty of an agent, once `count` others run the revision.
fn duty_after(class: &Class<'_>, count: usize) -> Duty {
    if count < class.launch.copies { Duty::Copy } else { Duty::Spare }
}

pub(super) struct Rollouts<'a> {
    pub(super) classes: &'a [Class<'a>],
    pub(super) configuration: &'a Configuration,
    pub(super) state: &'a StateDir,
    pub(super) code: &'a Code,
    pub(super) start_timeout: Duration,
}

impl Rollouts<'_> {
    /// Runs until dropped. The monitor must keep publishing the statuses.
    pub(super) async fn run(&self, mut reloads: Reloads) {
        loop {
            reloads.next().await;
            let classes = || self.classes.iter().filter(|class| class.launch.rollout.is_some());
            if classes().any(|class| class.agents.len() == 1) {
                announce("stopping, because a class has no second agent to hand over to");
                self.code.restart.cancel();
                continue;
            }
            let revision = match self.state.next_revision() {
                Ok(revision) => revision,
                Err(error) => {
                    announce(&format!("cannot start a new revision: {error:#}"));
                    continue;
                }
            };
            for class in classes() {
                let topic = Topic::Handover(class.launch.class.clone());
                match Box::pin(self.roll_out(class, revision)).await {
                    Ok(()) => recap().set_current(&topic, false),
                    Err(error) => {
                        let text = format!("{error:#}");
                        class.announce(&text);
                        recap().add_reason(reason::HANDOVER_FAILED, topic, &text);
                    }
                }
            }
        }
    }

    async fn roll_out(&self, class: &Class<'_>, revision: u64) -> Result<()> {
        // The prefetch and the handover each have that timeout.
        let limit = self.start_timeout
            + class.launch.handover_timeout() * 2
            + LONG_COMMAND_TIMEOUT
            + PROTOCOL_TIMEOUT;
        // Until a revision has claimed the class, the candidate would replay the log instead.
        let claimed = |all: &Statuses| latest_report(all)?.active.revision.clone();
        if class.wait(self.start_timeout + PROTOCOL_TIMEOUT, claimed).await.is_none() {
            bail!("cannot hand over, because no copy has caught up. Send SIGHUP once one is ready.");
        }
        let first = choose_candidate(class);
        let candidate = &class.agents[first];
        class.announce(&format!("starting revision {revision} on {}", candidate.name));
        class.router.take_longest_hold();
        let version = class.code.on_disk().await?;
        let activated = Box::pin(self.activate(class, first, revision, limit)).await;
        if activated.is_ok() {
            class.code.activate(version, revision);
        }
        self.code.save(class.code, self.state)?;
        let active = activated?;
        // The log does not show how long the front address held requests back.
        let held = class.router.take_longest_hold();
        class.announce(&format!(
            "revision {revision} is active from position {}; commands paused for {} ms",
            active.first,
            held.as_millis().max(active.pause_ms.into())
        ));
        // The candidate's application may have failed just as its revision became active.
        let is_running =
            candidate.duty.replace(Duty::Copy) == Duty::Candidate && candidate.failure.take().is_none();
        let others = (0..class.agents.len()).filter(|index| *index != first);
        let mut is_exit_checked = false;
        for (count, index) in std::iter::once(first).chain(others).enumerate() {
            let duty = duty_after(class, count);
            if index != first || !is_running {
                // One copy is enough, and clients wait while its files are read.
                is_exit_checked = is_exit_checked || exit_check::request_if_retired(class, index);
                Box::pin(replace(self.classes, class, index, duty, revision)).await;
            }
            let ready = |all: &Statuses| all[index].as_ref()?.ready.then_some(());
            if duty == Duty::Copy && class.wait(limit, ready).await.is_none() {
                bail!(
                    "{} did not become ready with revision {revision}. Fix the application and send SIGHUP again.",
                    class.agents[index].name
                );
            }
        }
        let held = class.router.take_longest_hold().max(held).as_millis();
        class.announce(&format!(
            "every copy runs revision {revision}; the front address held requests for up to {held} ms"
        ));
        Ok(())
    }

    /// Hands the class over to the agent at `index`, or else makes that a spare.
    async fn activate(
        &self,
        class: &Class<'_>,
        index: usize,
        revision: u64,
        limit: Duration,
    ) -> Result<Activation> {
        let launch = class.launch;
        let candidate = &class.agents[index];
        let name = revision.to_string();
        self.configuration.set_wanted(launch, class.agents, Some(revision))?;
        Box::pin(replace(self.classes, class, index, Duty::Candidate, revision)).await;
        let mut hold = None;
        let ended = |all: &Statuses| {
            // With a volume, the pause includes the application's start, which can outlast a write's timeout. With
            // `apply`, a retired agent forwards nothing. Earlier requests finish during the sidecars' roll call.
            if (launch.has_volume || launch.apply_path.is_some()) && is_pausing(all, index) {
                hold.get_or_insert_with(|| class.router.hold());
            } else if all[index].is_some() {
                // The candidate waits for long commands.
                hold = None;
            }
            let exit = candidate.failure.borrow().as_ref().map(|cause| format!("the application {cause}"));
            activation(all, &name).map(Ok).or(failure(all, index, &name).or(exit).map(Err))
        };
        let why = match class.wait(limit, ended).await {
            Some(Ok(active)) => return Ok(active),
            Some(Err(why)) => why,
            None => format!("it was not active after {limit:?}"),
        };
        // The candidate then aborts its handover, so that the others need not wait for its lease.
        let withdrawn = self.configuration.set_wanted(launch, class.agents, None);
        wait_until_closed(class).await;
        Box::pin(replace(self.classes, class, index, Duty::Spare, revision)).await;
        wait_until_closed(class).await;
        drop(hold);
        withdrawn?;
        let statuses = class.statuses.borrow();
        if let Some(active) = activation(&statuses, &name) {
            return Ok(active);
        }
        let is_serving = statuses.iter().flatten().any(|status| status.ready);
        let rest = if is_serving { "The old copies keep serving" } else { "No copy is ready" };
        bail!(
            "revision {revision} did not take over: {why}. {rest}. Fix the application and send SIGHUP again. \
             Until then, {} runs no copy.",
            candidate.name
        )
    }
}

/// The agent that the class and the group need least.
fn choose_candidate(class: &Class<'_>) -> usize {
    let statuses = class.statuses.borrow();
    let cost = |index: &usize| {
        let status = statuses[*index].as_ref();
        (
            class.resync.borrow().as_ref().is_some_and(|resync| resync.pod == class.agents[*index].name),
            !class.agents[*index].is_spare(),
            status.is_some_and(|status| status.ready),
            status.is_some_and(Status::is_leader),
        )
    };
    (0..class.agents.len()).rev().min_by_key(cost).unwrap_or_default()
}

/// Whether the candidate at `index` is about to pause the class, or has done so.
fn is_pausing(statuses: &Statuses, index: usize) -> bool {
    let report = statuses[index].as_ref().and_then(|status| status.rollout.as_ref());
    report.is_some_and(|report| report.prepared || report.role == Role::Incoming)
}

fn activation(statuses: &Statuses, revision: &str) -> Option<Activation> {
    let active = &latest_report(statuses)?.active;
    (active.revision.as_deref() == Some(revision)).then(|| active.clone())
}

/// Why the sidecars do not activate `revision`, whose candidate is at `index`.
fn failure(statuses: &Statuses, index: usize, revision: &str) -> Option<String> {
    let report = latest_report(statuses)?;
    if let Some(failure) = report.failure.as_ref().filter(|last| last.revision == revision) {
        return Some(failure.why.clone());
    }
    let trouble = statuses[index].as_ref()?.halted()?.trouble.as_ref()?;
    Some(format!("its agent halted with {}", trouble.reason))
}

async fn wait_until_closed(class: &Class<'_>) {
    class.wait(PROTOCOL_TIMEOUT, |all| latest_report(all)?.step.is_none().then_some(())).await;
}
