//! Plans a group's bootstrap, which must happen only once. The genesis is stored in the status first, and
//! only its first member may start the log.

use std::collections::BTreeSet;

use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::{Member, Role};
use decree_wire::pod::port;
use decree_wire::position::Position;

use super::wait::no_quorum;
use super::{archive, published, recover, recreate};
use crate::backend::raft::facts::{Facts, Pod, Voting};
use crate::backend::raft::step::{Plan, Step};
use crate::model::conditions::Problem;

/// Plans for a group whose status has no genesis that may have started. The group is either new or was
/// deleted and re-created.
pub(super) fn start_or_resume(facts: &Facts) -> Plan {
    let newest = || {
        let replaced = |candidate: &Genesis| {
            facts.reported_geneses().any(|other| other.descends_from(&candidate.incarnation))
        };
        facts.reported_geneses().filter(move |candidate| !replaced(candidate))
    };
    let incarnations: BTreeSet<&str> = newest().map(|genesis| genesis.incarnation.0.as_str()).collect();
    if incarnations.len() > 1 {
        return Plan {
            problems: vec![Problem::needs_action(
                "SeveralHistories",
                format!(
                    "The pods hold several incarnations of the log ({}), and the operator cannot tell \
                     which to use. Delete the pods of the incarnations that you no longer need.",
                    incarnations.into_iter().collect::<Vec<_>>().join(", ")
                ),
            )],
            ..no_quorum("SeveralHistories", "The pods hold several incarnations of the log.")
        };
    }
    if let Some(genesis) = newest().next().cloned() {
        let step = Step::Resume { genesis, last: None };
        return Plan { step: Some(step), ..waiting("Reading the group's membership from its pods.") };
    }
    // Any of these pods may hold the log of an earlier group with this name, even if its sidecar has not
    // started yet.
    if let Some(pod) = facts.pods.iter().find(|pod| pod.answer.is_none() && pod.elder) {
        let volume = pod.claim.as_ref().map(|claim| format!(", on volume {claim},")).unwrap_or_default();
        let why = unreachable_hint(pod).map(|why| format!(" {why}")).unwrap_or_default();
        let message =
            format!("Pod {}{volume} may hold the group's log but has not responded yet.{why}", pod.name);
        let waiting_for = "Waiting for a pod that may hold the group's log.";
        return Plan { waiting: Some(waiting_for), ..no_quorum("Beginning", message) };
    }
    // A voter's claim may hold such a log too, even before its pod exists.
    if facts.voting == Voting::Dedicated && !facts.are_voters_started() {
        return waiting("Waiting for the dedicated voters to start.");
    }
    let Some(first) = recover::blank_member(facts, Option::is_none) else {
        let silent = facts.pods.iter().filter(|pod| pod.answer.is_none()).find_map(unreachable_hint);
        let no_response = || "None of the engine's pods has a responding sidecar yet.".to_owned();
        return no_quorum("NoMembers", silent.unwrap_or_else(no_response));
    };
    if let Some(plan) = recreate::before_new_log(facts, first).or_else(|| archive::before_new_log(facts)) {
        return plan;
    }
    let genesis = Genesis {
        incarnation: facts.fresh.clone(),
        base: Position(0),
        first,
        durability: facts.durability,
        ancestors: Vec::new(),
    };
    Plan { step: Some(Step::Remember { genesis, lost: None }), ..waiting("Starting the group.") }
}

/// Explains why a started sidecar may be unreachable. Returns `None` if the sidecar has not started.
fn unreachable_hint(pod: &Pod) -> Option<String> {
    pod.begun.then(|| {
        format!(
            "The operator cannot reach port {} of pod {}, although its sidecar has started. If this \
             persists, check for a NetworkPolicy that blocks traffic between the operator and the sidecar \
             in either direction.",
            port::PEERS,
            pod.name
        )
    })
}

/// Handles a re-created or restored status that names a superseded epoch, by resuming the newest epoch that
/// the pods report.
pub(super) fn resume_newer_epoch(facts: &Facts, genesis: &Genesis) -> Option<Plan> {
    let newer = facts.reported_geneses().filter(|reported| reported.descends_from(&genesis.incarnation));
    let genesis = newer.max_by_key(|reported| reported.ancestors.len())?.clone();
    let step = Step::Resume { genesis, last: None };
    Some(Plan { step: Some(step), ..waiting("Reading the group's membership from its pods.") })
}

/// Whether any member has been seen with part of this epoch's log.
pub(super) fn has_started(facts: &Facts, genesis: &Genesis) -> bool {
    facts.responses(genesis).any(|(_, response)| !is_blank(response)) || !facts.members_of(genesis).is_empty()
}

fn is_blank(response: &Member) -> bool {
    response.role == Role::Outside && response.membership.is_none() && response.last.is_none()
}

/// Plans for a group whose genesis is stored but whose log has never been observed.
///
/// The operator increments a counter in the status before it asks the first member to start. While the
/// counter is zero, the epoch cannot have started.
pub(super) fn initialize(facts: &Facts, genesis: &Genesis) -> Plan {
    let is_ancestor = |known: &Genesis| genesis.descends_from(&known.incarnation);
    let is_compatible = |response: &Member| {
        response.genesis.as_ref().is_none_or(|known| known == genesis || is_ancestor(known))
    };
    let is_first = |pod: &&Pod| {
        // Do not send the first request to a terminating pod: the log would be deleted with it.
        (facts.asked || !pod.ending)
            && pod
                .answer
                .as_ref()
                .is_some_and(|response| response.id == genesis.first && is_compatible(response))
    };
    if let Some((first, response)) =
        facts.pods.iter().find(is_first).and_then(|pod| Some((pod, pod.answer.as_ref()?)))
    {
        let loss_accepted =
            facts.recover.as_ref() == Some(&genesis.incarnation) && response.restores.is_some();
        if loss_accepted && genesis.parent().is_some() {
            let message = format!("Member {} cannot restore the log", genesis.first);
            return recover::lost(facts, genesis, message);
        }
        return start_first_member(facts, first, response, genesis);
    }
    if !facts.asked && genesis.parent().is_some() {
        return replan_epoch(facts, genesis);
    }
    if !facts.asked {
        // No member was asked to start this genesis, so nothing was ordered and it can be replaced.
        return start_or_resume(facts);
    }
    if genesis.first == MemberId::UNKNOWN {
        return recreate::resume_from_topic(facts, genesis);
    }
    if facts.pods.iter().any(|pod| pod.answer.is_none() && pod.begun) {
        return waiting("Waiting for the first member to respond.");
    }
    let message = format!("The first member, {}, is gone and may have acknowledged entries", genesis.first);
    recover::lost(facts, genesis, message)
}

/// Asks the first member to start the epoch from S3 or the decisions topic, from its own log, or with an empty log.
fn start_first_member(facts: &Facts, first: &Pod, response: &Member, genesis: &Genesis) -> Plan {
    let previous = response.genesis.as_ref().filter(|known| *known != genesis && !response.held);
    if let Some(previous) = previous {
        // It joined the previous epoch after the other members were held.
        let pods = vec![(first.name.clone(), previous.incarnation.clone())];
        return Plan { step: Some(Step::Hold { pods }), ..waiting("Stopping the previous incarnation.") };
    }
    if published::is_missing(response, genesis) {
        return published::restore(facts, first, response, genesis, archive::is_source(facts, genesis));
    }
    let Some(place) = first.place.clone() else {
        return waiting("Waiting for the first member to get an address.");
    };
    let pod = first.name.clone();
    let genesis = genesis.clone();
    let step = match response.genesis.as_ref().is_some_and(|known| *known != genesis) {
        true => Step::Recover { pod, genesis, place },
        false => Step::Initialize { pod, genesis, place },
    };
    Plan { step: Some(step), ..waiting("Starting the group.") }
}

/// Plans the next epoch again. No member was asked to start it, so another member may.
fn replan_epoch(facts: &Facts, genesis: &Genesis) -> Plan {
    if facts.lost.is_none() {
        // No loss was accepted: the epoch was meant to start with every acknowledged entry.
        let message = format!("Member {}, which was chosen to recover the group, is gone", genesis.first);
        return recover::lost(facts, genesis, message);
    }
    published::next_epoch(facts, genesis, true).unwrap_or_else(|| recover::next_epoch(facts, genesis))
}

fn waiting(message: &'static str) -> Plan {
    Plan { waiting: Some(message), ..no_quorum("Beginning", message) }
}
