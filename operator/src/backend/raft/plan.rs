//! The membership planner: derives a group's next step, or what it is waiting for, from the facts. No I/O.
//!
//! Only the operator changes the membership, and it can be restarted or deposed at any moment. It therefore takes one
//! step at a time, and reads the state again after each. An operator that has lost its Lease may still be sending
//! requests, so each request names the membership that it expects, and the leader rejects stale ones.

pub mod addresses;
mod archive;
pub mod bootstrap;
pub mod change;
pub mod gates;
pub(crate) mod import;
pub(crate) mod loss;
#[cfg(test)]
mod model;
mod published;
pub mod quorum;
pub mod recover;
mod recreate;
mod restart;
mod survivors;
#[cfg(test)]
pub(crate) mod tests;
mod wait;

use std::collections::BTreeSet;

use decree_wire::group::Genesis;
use decree_wire::member::Member;

use super::facts::Facts;
use super::step::{LeaderRequest, Plan};
use super::view::View;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;

/// Plans the next step for a group.
pub fn plan(facts: &Facts) -> Plan {
    let Some(genesis) = &facts.genesis else {
        return Plan { closed: gates::closed(facts, None, &[]), ..bootstrap::start_or_resume(facts) };
    };
    if let Some(plan) = bootstrap::resume_newer_epoch(facts, genesis) {
        return plan;
    }
    let view = View::of(facts, genesis);
    let mut plan = match &view {
        _ if facts.ending => recover::lost(
            facts,
            genesis,
            "The group lost its quorum, and this incarnation is ending".to_owned(),
        ),
        Some(view) => with_leader(view, genesis),
        None if bootstrap::has_started(facts, genesis) => quorum::without_leader(facts, genesis),
        None => bootstrap::initialize(facts, genesis),
    };
    let is_reachable = |id| view.as_ref().is_none_or(|view| view.is_reachable(id));
    plan.closed = gates::closed(facts, view.as_ref(), &plan.opens);
    plan.let_go = restart::pods_to_release(facts, &quorum::voters(facts, genesis), is_reachable);
    plan.alerts.extend(foreign_log_warning(facts, genesis));
    plan.alerts.extend(quorum::ephemeral(facts, genesis));
    let warnings = recover::recovery_warnings(facts, genesis, &plan);
    plan.alerts.extend(warnings);
    plan
}

/// Plans for a group that has a leader.
fn with_leader(view: &View<'_>, genesis: &Genesis) -> Plan {
    let mut plan = Plan {
        alerts: quorum::below_voters(view),
        joins: change::joins(view, genesis),
        renews: recover::members_to_reset(view, genesis),
        tells: addresses::address_updates(view.facts, genesis, |id| view.is_reachable(id)),
        ..Plan::default()
    };
    if !view.membership.committed {
        // The change may also be another operator's.
        plan.waiting = Some("Waiting for a membership change to commit.");
        return plan;
    }
    if view.membership.voters.len() > 1 {
        plan.step = Some(change::to_leader(view, LeaderRequest::Settle { seen: view.membership.at }));
        return plan;
    }
    plan.opens = gates::open(view);
    plan.step = change::next(view, genesis);
    if plan.step.is_none() {
        plan.waiting = change::waiting_reason(view);
    }
    plan
}

/// Warns about pods that hold an unrelated log. They must never join this group.
fn foreign_log_warning(facts: &Facts, genesis: &Genesis) -> Option<Alert> {
    // Members of an earlier epoch are reset and rejoin instead.
    let is_ancestor = |other: &Genesis| genesis.descends_from(&other.incarnation);
    let has_foreign_log = |response: &Member| {
        response.genesis.as_ref().is_some_and(|other| other != genesis && !is_ancestor(other))
    };
    let foreign = facts.pods.iter().filter(|pod| pod.answer.as_ref().is_some_and(has_foreign_log));
    let foreign: BTreeSet<&str> = foreign.map(|pod| pod.name.as_str()).collect();
    (!foreign.is_empty()).then(|| Alert {
        reason: "OtherHistory",
        message: format!(
            "Excluded {} from the group: the sidecar's log does not belong to incarnation {}. Once you no \
             longer need that log, delete the pod and its volume, if any.",
            pods::format_names(foreign),
            genesis.incarnation
        ),
    })
}
