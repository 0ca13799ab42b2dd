//! Selects the command to skip automatically for classes with `app.onPoison: Skip`. No I/O.

use std::collections::BTreeSet;

use decree_crds::engine::status::AttemptsStatus;
use decree_wire::position::{Incarnation, Position};

use crate::controller::engine::observed::Fetched;
use crate::model::spec::{Class, Engine};
use crate::remediation::detector::suspect::{AgentView, Liveness};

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
    let at = |agent: &AgentView| blocking_command(agent, log, class(agent)?, attempts);
    let agents = || fetched.view.agents.values();
    // Ignore agents that still follow a replaced log.
    let here = |agent: &AgentView| !agent.heartbeat.as_ref().is_some_and(|said| log.is_left_by(said));
    let live = || agents().filter(|agent| agent.liveness == Liveness::Live && here(agent));
    let is_new = |position: &Position| Some(*position) > passed;
    let stays = |position: &Position| {
        engine.classes.iter().any(|class| class.skips)
            && agents().filter(|agent| at(agent) == Some(*position)).all(skips)
    };
    let positions: BTreeSet<Position> = live().filter_map(at).collect();
    let all = |position: &Position| {
        let of = live().filter(|agent| at(agent) == Some(*position));
        let classes: BTreeSet<&str> = of.map(|agent| agent.class.as_str()).collect();
        live()
            .filter(|agent| classes.contains(agent.class.as_str()))
            .all(|agent| skips(agent) && at(agent) == Some(*position))
    };
    held.filter(is_new).filter(stays).or_else(|| positions.into_iter().filter(is_new).find(all))
}

/// The command that halts the agent, that has used up its attempts across successive pods, or that is overdue and
/// would be refused without limit.
fn blocking_command(
    agent: &AgentView,
    log: Log<'_>,
    class: &Class,
    attempts: &[AttemptsStatus],
) -> Option<Position> {
    let said = log.of(agent)?;
    let most = i64::from(class.settings.max_attempts);
    let died = |position: &Position| {
        let of = |tried: &&AttemptsStatus| {
            log.has(&Incarnation(tried.log.clone()))
                && tried.class == class.name
                && u64::try_from(tried.position) == Ok(position.0)
        };
        attempts.iter().filter(of).any(|tried| i64::from(tried.times) + 1 >= most)
    };
    let refused = said.refused.filter(|refused| !refused.counted).map(|refused| refused.position);
    said.poisoned.or(said.in_doubt.filter(died)).or(refused)
}
