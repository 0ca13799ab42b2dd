//! The replica's status, in one part for each owner, and the [`Progress`] that follows from them.

use decree_wire::heartbeat::{Digest, SkipFacts, State, Trouble, Withheld};
use decree_wire::position::Incarnation;
use tokio::time::Instant;

use super::diagnosis;
use crate::util::now_ms;

mod catch_up;
mod delivery;
mod findings;
mod halts;
mod keyless;
mod log_facts;
pub(crate) mod progress;
pub(crate) mod publisher;
pub(crate) mod replay_rate;
pub(crate) mod resolution;
mod spare;
pub(crate) mod waiters;

pub(crate) use catch_up::{CatchUp, Digests, LogEnd, StartHead};
pub(crate) use delivery::{Activity, BLOCKED_AFTER, DeliveryStatus, LaneStatus, Poison, Problem};
pub(crate) use findings::Findings;
pub(crate) use halts::{Halted, Halts};
pub(crate) use keyless::{KeylessCommands, Occurrences};
pub(crate) use log_facts::LogFacts;
use progress::{ApplicationHealth, Counts, Progress};
use spare::SpareStrings;

#[derive(Debug, Default)]
pub(crate) struct Status {
    pub(crate) catch_up: CatchUp,
    pub(crate) delivery: DeliveryStatus,
    pub(crate) halts: Halts,
    pub(crate) log: LogFacts,
    pub(crate) checks: Checks,
    pub(crate) end: LogEnd,
    pub(crate) findings: Findings,
    pub(crate) keyless: KeylessCommands,
    spare: SpareStrings,
}

/// The latest results of the monitor's checks.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    pub(crate) health: Option<Result<(), Trouble>>,
    /// The warnings that last for as long as their causes.
    pub(crate) warnings: Vec<Trouble>,
    pub(crate) withheld: Option<Withheld>,
    pub(crate) skip: SkipFacts,
}

impl Default for Progress {
    fn default() -> Self {
        Status::default().progress(Instant::now())
    }
}

impl Status {
    /// Why clients need not wait for an outcome.
    pub(crate) fn refusal(&self) -> Option<&Trouble> {
        self.halt().or(self.halts.inactive.as_ref())
    }

    /// A command that an inactive agent failed before is another revision's now.
    fn poison(&self) -> Option<&Poison> {
        if self.halts.inactive.is_none() || self.halts.halted.is_some() {
            self.delivery.poison.as_ref()
        } else {
            None
        }
    }

    pub(crate) fn halt(&self) -> Option<&Trouble> {
        match (&self.halts.halted, self.poison()) {
            (Some(Halted::Local(trouble) | Halted::Shared(trouble)), _)
            | (None, Some(Poison::Halting(_, trouble))) => Some(trouble),
            (None, Some(Poison::InSnapshot(_)) | None) => None,
        }
    }

    pub(crate) fn progress(&mut self, now: Instant) -> Progress {
        let remaining_ms = self.catch_up.estimate(now);
        let mut spare = std::mem::take(&mut self.spare);
        let Self { catch_up, delivery, halts, log, checks, end, findings, .. } = &*self;
        let is_active = halts.inactive.is_none();
        let next = catch_up.next;
        let start_head = catch_up.start_head();
        let reached = catch_up.reached() && is_active;
        let unknown = halts.unknown.as_ref().map(|(trouble, _)| trouble);
        let contradiction = if reached { findings.contradiction.as_ref() } else { None };
        let replay = if unknown.is_none() && is_active { catch_up.rebuild } else { None };
        let rebuild = replay.map(|replay| replay.at(next, start_head, now));
        let log_end = if is_active { end.current } else { None };
        // The most fundamental problem comes first.
        let trouble =
            self.halt().or(unknown).or(contradiction).or(halts.inactive.as_ref()).or(halts.waiting.as_ref());
        let digest_generation = log.settings.as_ref().map_or(0, |settings| settings.class.digest_generation);
        let digests =
            catch_up.digests.as_ref().filter(|digests| is_active && digests.generation == digest_generation);
        let incarnation = catch_up.incarnation.as_ref().map(|name| Incarnation(spare.copy(&name.0)));
        let mut copy = |digest: &Digest| Digest { position: digest.position, hash: spare.copy(&digest.hash) };
        let age = || catch_up.log_time.map(|time| now_ms().saturating_sub(time).max(0).unsigned_abs());
        Progress {
            state: match start_head {
                _ if self.halt().or(contradiction).is_some() => State::Halted,
                _ if unknown.is_some() || rebuild.is_some() => State::Rebuilding,
                _ if !is_active => State::Waiting,
                None => State::Waiting,
                Some(_) if reached => State::Running,
                Some(_) => State::CatchingUp,
            },
            incarnation,
            position: catch_up.position,
            next,
            version: log.settings.as_ref().and_then(|settings| settings.log.version),
            end: end.current,
            went_to: end.last_known,
            start_head,
            reached,
            remaining_ms,
            lag: log_end.map(|end| end.0.saturating_sub(next.0)),
            lag_ms: log_end.and_then(|end| if next >= end { Some(0) } else { age() }),
            digest: digests.map(|digests| copy(&digests.current)),
            compared: digests.and_then(|digests| digests.compared.as_deref()).map(copy),
            digest_generation,
            state_hash: if is_active { findings.state_hash.clone() } else { None },
            shared: matches!(halts.halted, Some(Halted::Shared(_))) && findings.contradiction.is_none(),
            trouble: trouble.cloned().or_else(|| rebuild.as_ref().map(diagnosis::rebuilding)),
            suspicion: findings.suspicion.clone(),
            warnings: checks.warnings.iter().chain(&findings.warnings).cloned().collect(),
            unknown: unknown.cloned(),
            calls_for: halts.unknown.as_ref().and_then(|(_, calls_for)| *calls_for),
            in_doubt: unknown.and(delivery.recorded.begun.as_ref()).map(|pending| pending.position),
            poisoned: self.poison().map(|(Poison::InSnapshot(at) | Poison::Halting(at, _))| *at),
            refused: match (delivery.problem(), &checks.health) {
                // An unhealthy application would refuse any command.
                (Some(Problem::Refusing(_, refused)), Some(Ok(())) | None) => *refused,
                _ => None,
            },
            withheld: checks.withheld,
            rebuild,
            application: self.application(),
            counts: Counts { retries: delivery.retries, ..catch_up.counts },
            tally: delivery.tally,
        }
    }

    fn application(&self) -> ApplicationHealth {
        match (self.delivery.problem(), &self.checks.health) {
            (Some(Problem::Overdue(overdue)), Some(Err(unhealthy))) => {
                ApplicationHealth::Unwell(diagnosis::overdue_and_unhealthy(overdue, unhealthy))
            }
            (_, Some(Err(trouble))) | (Some(Problem::Unreachable(trouble)), _) => {
                ApplicationHealth::Unwell(trouble.clone())
            }
            (Some(Problem::Refusing(trouble, _)), _) => ApplicationHealth::Refusing(trouble.clone()),
            (Some(Problem::Overdue(trouble)), _) => ApplicationHealth::Overdue(trouble.clone()),
            (None, Some(Ok(()))) => ApplicationHealth::Healthy,
            (None, None) => ApplicationHealth::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use decree_wire::position::Position;

    use super::*;

    #[test]
    fn the_last_known_end_is_kept_while_the_log_is_unavailable() {
        let mut status = Status::default();
        status.end.set(Position(300));
        status.end.clear();
        status.end.raise(Position(5)); // this agent's own position
        status.end.clear();
        let progress = status.progress(Instant::now());
        assert_eq!((progress.end, progress.went_to), (None, Some(Position(300))));
        status.end.set(Position(250));
        assert_eq!(status.progress(Instant::now()).went_to, None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_catch_up_is_estimated_from_its_first_entry_and_is_not_a_rebuild() {
        let mut status = Status::default();
        status.catch_up.set_start_head(Position(300));
        let mut at = |next, seconds| {
            status.catch_up.next = Position(next);
            let progress = status.progress(Instant::now() + Duration::from_secs(seconds));
            (progress.state, progress.remaining_ms, progress.rebuild)
        };
        assert_eq!(at(0, 60), (State::CatchingUp, None, None));
        assert_eq!(at(100, 70), (State::CatchingUp, Some(20_000), None));
        assert_eq!(at(300, 70), (State::Running, None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn lag_and_replay_rate_count_from_the_first_position_of_the_log() {
        let mut status = Status::default();
        let at = |index: u64| Position((1 << 40) + index);
        status.catch_up.start_rebuild(None);
        status.catch_up.set_first_position(at(0));
        status.end.raise(at(300));
        status.catch_up.set_start_head(at(300));
        assert_eq!(status.progress(Instant::now()).lag, Some(300));
        status.catch_up.next = at(100);
        let progress = status.progress(Instant::now() + Duration::from_secs(10));
        let rebuild = progress.rebuild.and_then(|rebuild| rebuild.remaining_ms);
        assert_eq!((progress.remaining_ms, rebuild), (Some(20_000), Some(20_000)));
    }
}
