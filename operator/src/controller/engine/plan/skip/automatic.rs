//! Selects the command to skip automatically for classes with `app.onPoison: Skip`. No I/O.

use std::collections::BTreeSet;

use decree_crds::engine::status::AttemptsStatus;
use decree_wire::heartbeat::{CallsFor, reason};
use decree_wire::position::{Incarnation, Position};

use crate::controller::engine::observed::Fetched;
use crate::model::spec::{Class, Engine};
use crate::remediation::detector::suspect::{AgentView, Liveness};
use crate::remediation::poison::attempt_limit;

use super::log::Log;

/// Returns the command that blocks every live agent of a class, or the one that is already `held`, even while
/// no heartbeats arrive.
///
/// A command is not selected if it also blocks a class that requires a manual skip. Nor is one that any agent
/// has `passed`: an agent that has since lost its journal would wrongly report that it never applied it.
pub(super) fn automatic_skip(
    engine: &Engine,
    fetched: &Fetched,
    log: Log<'_>,
    passed: Option<Position>,
    held: Option<Position>,
) -> Option<Position> {
    let attempts = fetched.object.status.as_ref().map_or(&[][..], |status| &status.attempts);
    let class = |agent: &AgentView| engine.classes.iter().find(|class| class.name == agent.class);
    let skips = |agent: &AgentView| class(agent).is_some_and(|class| class.skips);
    let blocked_at = |agent: &AgentView| blocking_command(agent, log, class(agent)?, attempts);
    let agents = || fetched.view.agents.values().filter(|agent| !agent.is_idle());
    // Ignore agents that still follow a replaced log.
    let is_in_log =
        |agent: &AgentView| !agent.heartbeat.as_ref().is_some_and(|heartbeat| log.is_foreign(heartbeat));
    let live = || agents().filter(|agent| agent.liveness == Liveness::Live && is_in_log(agent));
    // Every other class passes a subscription's event. The log has its status if the receiver has applied it.
    let is_event = |position: &Position| {
        let mut facts = agents().filter_map(|agent| Some(log.heartbeat_of(agent)?.skip));
        facts.any(|facts| facts.command == Some(*position) && facts.is_event)
    };
    let is_new = |position: &Position| is_event(position) || Some(*position) > passed;
    let is_still_automatic = |position: &Position| {
        engine.classes.iter().any(|class| class.skips)
            && agents().filter(|agent| blocked_at(agent) == Some(*position)).all(skips)
    };
    let positions: BTreeSet<Position> = live().filter_map(blocked_at).collect();
    // Such an agent names only the oldest command that was in flight. It cannot be replaced to find the right one,
    // because the halted agents use up `maxUnavailable`.
    let may_have_crashed_at = |agent: &AgentView, position: Position| {
        let evicting =
            log.heartbeat_of(agent).filter(|heartbeat| heartbeat.calls_for == Some(CallsFor::Eviction));
        class(agent).is_some_and(|class| class.settings.extensions.concurrency.is_some())
            && evicting.and_then(|heartbeat| heartbeat.in_doubt).is_some_and(|oldest| oldest < position)
    };
    let blocks_whole_classes = |position: &Position| {
        let matching = live().filter(|agent| blocked_at(agent) == Some(*position));
        let classes: BTreeSet<&str> = matching.map(|agent| agent.class.as_str()).collect();
        live().filter(|agent| classes.contains(agent.class.as_str())).all(|agent| {
            skips(agent) && (blocked_at(agent) == Some(*position) || may_have_crashed_at(agent, *position))
        })
    };
    held.filter(is_new)
        .filter(is_still_automatic)
        .or_else(|| positions.into_iter().filter(is_new).find(blocks_whole_classes))
}

/// The command that halts the agent, that has used up its attempts across successive pods, or that is overdue and
/// would be refused without limit.
fn blocking_command(
    agent: &AgentView,
    log: Log<'_>,
    class: &Class,
    attempts: &[AttemptsStatus],
) -> Option<Position> {
    let heartbeat = log.heartbeat_of(agent)?;
    let max_attempts = i64::from(attempt_limit(class));
    let is_exhausted = |position: &Position| {
        let matching = |attempt: &&AttemptsStatus| {
            log.has_epoch(&Incarnation(attempt.log.clone()))
                && attempt.class == class.name
                && u64::try_from(attempt.position) == Ok(position.0)
        };
        attempts.iter().filter(matching).any(|attempt| i64::from(attempt.times) + 1 >= max_attempts)
    };
    // An outage would otherwise skip one command after another.
    let is_outage = heartbeat.troubles.iter().any(|trouble| trouble.reason == reason::UPSTREAM_UNAVAILABLE);
    let refused =
        heartbeat.refused.filter(|refused| !refused.counted && !is_outage).map(|refused| refused.position);
    heartbeat.poisoned.or(heartbeat.in_doubt.filter(is_exhausted)).or(refused)
}
