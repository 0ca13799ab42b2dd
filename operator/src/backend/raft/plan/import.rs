//! Starts a group's log at the engine's first position, which is not 0 if the engine imports an export.
//!
//! Only the first epoch needs this. A later one starts beyond every position of its parent.

use decree_crds::DecisionEngine;
use decree_wire::group::Genesis;
use decree_wire::heartbeat::reason;

use crate::backend::raft::facts::Facts;
use crate::backend::raft::step::{Plan, Step};
use crate::model::import;

/// Corrects `plan`, which assumes that a new log starts at position 0.
pub(crate) fn start_at_first_position(engine: &DecisionEngine, facts: &Facts, plan: Plan) -> Plan {
    let is_first_epoch = |genesis: &Genesis| genesis.parent().is_none();
    let Some(base) = import::first_position(&engine.spec) else {
        let would_start = matches!(plan.step, Some(Step::Initialize { .. } | Step::Remember { .. }));
        let is_new = |genesis: &Genesis| would_start && !facts.asked && is_first_epoch(genesis);
        if !facts.genesis.as_ref().is_none_or(is_new) {
            return plan;
        }
        let message = format!(
            "The group starts once spec.import.firstPosition is set. {}",
            import::pending_message(engine)
        );
        return Plan {
            step: None,
            waiting: None,
            no_quorum: Some((reason::IMPORT_PENDING, message)),
            ..plan
        };
    };
    let genesis = match &plan.step {
        Some(Step::Remember { genesis, .. }) if is_first_epoch(genesis) => genesis,
        // The genesis was recorded for an earlier engine, but nothing was ordered.
        Some(Step::Initialize { genesis, .. })
            if !facts.asked && is_first_epoch(genesis) && genesis.base != base =>
        {
            genesis
        }
        Some(Step::Resume { genesis, .. }) if genesis.position(0) < base => {
            let problem = import::conflict();
            let no_quorum = Some((problem.reason, problem.message.clone()));
            return Plan { step: None, waiting: None, no_quorum, problems: vec![problem], ..plan };
        }
        Some(_) | None => return plan,
    };
    let genesis = Genesis { incarnation: facts.fresh.clone(), base, ..genesis.clone() };
    Plan { step: Some(Step::Remember { genesis, lost: None }), ..plan }
}
