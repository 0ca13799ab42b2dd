//! Stops the members of an epoch that cannot continue, and finds the surviving logs.

use std::cmp::Reverse;

use decree_wire::group::{Genesis, LogId};
use decree_wire::member::Member;
use decree_wire::position::Incarnation;

use super::wait::no_quorum;
use crate::backend::raft::facts::{Facts, Pod};
use crate::backend::raft::step::{Plan, Step};
use crate::backend::raft::view::Health;

/// A member that holds part of the log, from this epoch or an earlier one.
pub(super) struct Survivor<'a> {
    pub(super) pod: &'a Pod,
    pub(super) member: &'a Member,
    pub(super) genesis: &'a Genesis,
    pub(super) last: LogId,
}

/// Plans to hold the members that still participate in the old epoch. Returns `None` if all are held.
pub(super) fn hold(facts: &Facts, genesis: &Genesis) -> Option<Plan> {
    let is_participating = |pod: &&Pod| pod.answer.as_ref().is_some_and(|response| !response.held);
    let pods = facts.pods.iter().filter(is_participating).filter_map(|pod| {
        let reported = pod.answer.as_ref()?.genesis.as_ref()?;
        belongs(genesis, &reported.incarnation).then(|| (pod.name.clone(), reported.incarnation.clone()))
    });
    let pods: Vec<(String, Incarnation)> = pods.collect();
    (!pods.is_empty())
        .then(|| Plan { step: Some(Step::Hold { pods }), ..waiting("Stopping the previous incarnation.") })
}

/// All responding members that hold part of the log.
pub(super) fn survivors<'a>(facts: &'a Facts, genesis: &Genesis) -> impl Iterator<Item = Survivor<'a>> {
    facts.pods.iter().filter_map(|pod| {
        let response = pod.answer.as_ref()?;
        let reported =
            response.genesis.as_ref().filter(|reported| belongs(genesis, &reported.incarnation))?;
        let last = LogId { term: response.last_term.unwrap_or_default(), index: response.last? };
        Some(Survivor { pod, member: response, genesis: reported, last })
    })
}

/// The survivor with the most up-to-date log, compared by the epoch of its last entry and then by term and
/// index.
pub(super) fn most_up_to_date<'a>(survivors: impl Iterator<Item = Survivor<'a>>) -> Option<Survivor<'a>> {
    survivors.max_by_key(|survivor| {
        let is_staying = !survivor.pod.ending;
        (epoch_depth(survivor), survivor.last, is_staying, Reverse(survivor.member.id))
    })
}

/// The number of epochs before that of the survivor's last entry. A member that was still catching up may
/// only have entries from an earlier epoch.
fn epoch_depth(survivor: &Survivor<'_>) -> usize {
    let at = survivor.genesis.position(survivor.last.index);
    let ancestors = survivor.genesis.ancestors.iter();
    ancestors.take_while(|ancestor| ancestor.fork.is_none_or(|fork| fork < at)).count()
}

/// Describes an unreachable pod or volume that may hold more of the log than is known.
pub(super) fn unreachable_copy(facts: &Facts) -> Option<String> {
    let is_silent = |pod: &&Pod| pod.answer.is_none() && pod.begun;
    let silent = facts.pods.iter().find(is_silent).map(|pod| format!("pod {}", pod.name));
    let unavailable_volume = || {
        let is_unavailable = |pod: &str, id| facts.health(id, pod) == Health::Away;
        let member = facts.remembered.iter().find(|member| is_unavailable(&member.pod, member.id))?;
        let claim = member.claim.as_deref().map(|claim| format!(" {claim}")).unwrap_or_default();
        Some(format!("volume{claim} of pod {}", member.pod))
    };
    silent.or_else(unavailable_volume)
}

/// Whether `incarnation` is this epoch or one of its ancestors.
pub(super) fn belongs(genesis: &Genesis, incarnation: &Incarnation) -> bool {
    genesis.incarnation == *incarnation || genesis.descends_from(incarnation)
}

/// A plan that reports recovery in progress.
pub(super) fn waiting(message: &'static str) -> Plan {
    Plan { waiting: Some(message), ..no_quorum("Recovering", message) }
}
