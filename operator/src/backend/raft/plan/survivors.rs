//! Stops the members of an epoch that cannot continue, and finds the surviving logs.

use std::cmp::Reverse;

use decree_wire::group::Genesis;
use decree_wire::member::{LogId, Member};
use decree_wire::position::Incarnation;

use super::wait::none;
use crate::backend::raft::facts::{Facts, Pod};
use crate::backend::raft::step::{Plan, Step};
use crate::backend::raft::view::Health;

/// A member that holds part of the log, from this epoch or an earlier one.
pub(super) struct Survivor<'a> {
    pub(super) pod: &'a Pod,
    pub(super) answer: &'a Member,
    pub(super) genesis: &'a Genesis,
    pub(super) last: LogId,
}

/// Plans to hold the members that still participate in the old epoch. Returns `None` if all are held.
pub(super) fn hold(facts: &Facts, genesis: &Genesis) -> Option<Plan> {
    let free = |pod: &&Pod| pod.answer.as_ref().is_some_and(|answer| !answer.held);
    let pods = facts.pods.iter().filter(free).filter_map(|pod| {
        let own = pod.answer.as_ref()?.genesis.as_ref()?;
        belongs(genesis, &own.incarnation).then(|| (pod.name.clone(), own.incarnation.clone()))
    });
    let pods: Vec<(String, Incarnation)> = pods.collect();
    (!pods.is_empty())
        .then(|| Plan { step: Some(Step::Hold { pods }), ..waiting("Stopping the previous incarnation.") })
}

/// All responding members that hold part of the log.
pub(super) fn survivors<'a>(facts: &'a Facts, genesis: &Genesis) -> impl Iterator<Item = Survivor<'a>> {
    facts.pods.iter().filter_map(|pod| {
        let answer = pod.answer.as_ref()?;
        let own = answer.genesis.as_ref().filter(|own| belongs(genesis, &own.incarnation))?;
        let last = LogId { term: answer.last_term.unwrap_or_default(), index: answer.last? };
        Some(Survivor { pod, answer, genesis: own, last })
    })
}

/// The survivor with the most up-to-date log, compared by the epoch of its last entry and then by term and
/// index.
pub(super) fn most_up_to_date<'a>(survivors: impl Iterator<Item = Survivor<'a>>) -> Option<Survivor<'a>> {
    survivors.max_by_key(|survivor| {
        let stays = !survivor.pod.ending;
        (epoch_depth(survivor), survivor.last, stays, Reverse(survivor.answer.id))
    })
}

/// The number of epochs before that of the survivor's last entry. A member that was still catching up may
/// only have entries from an earlier epoch.
fn epoch_depth(survivor: &Survivor<'_>) -> usize {
    let at = survivor.genesis.position(survivor.last.index);
    let before = survivor.genesis.ancestors.iter();
    before.take_while(|ancestor| ancestor.fork.is_none_or(|fork| fork < at)).count()
}

/// Describes an unreachable pod or volume that may hold more of the log than is known.
pub(super) fn unknown(facts: &Facts) -> Option<String> {
    let silent = |pod: &&Pod| pod.answer.is_none() && pod.begun;
    let silent = facts.pods.iter().find(silent).map(|pod| format!("pod {}", pod.name));
    let away = || {
        let away = |pod: &str, id| facts.health(id, pod) == Health::Away;
        let member = facts.remembered.iter().find(|member| away(&member.pod, member.id))?;
        let claim = member.claim.as_deref().map(|claim| format!(" {claim}")).unwrap_or_default();
        Some(format!("volume{claim} of pod {}", member.pod))
    };
    silent.or_else(away)
}

/// Whether `incarnation` is this epoch or one of its ancestors.
pub(super) fn belongs(genesis: &Genesis, incarnation: &Incarnation) -> bool {
    genesis.incarnation == *incarnation || genesis.descends_from(incarnation)
}

/// A plan that reports recovery in progress.
pub(super) fn waiting(what: &'static str) -> Plan {
    Plan { waiting: Some(what), ..none("Recovering", what) }
}
