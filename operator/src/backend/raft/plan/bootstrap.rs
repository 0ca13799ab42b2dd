//! Plans a group's bootstrap, which must happen only once. The genesis is stored in the status first, and
//! only its first member may start the log.

use std::collections::BTreeSet;

use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::{Member, Role};
use decree_wire::pod::port;
use decree_wire::position::Position;

use super::wait::none;
use super::{archive, published, recover, recreate};
use crate::backend::raft::facts::{Facts, Pod};
use crate::backend::raft::step::{Plan, Step};
use crate::model::conditions::Problem;

/// Plans for a group whose status has no genesis that may have started. The group is either new or was
/// deleted and re-created.
pub(super) fn found(facts: &Facts) -> Plan {
    let all = || {
        let replaced = |one: &Genesis| facts.histories().any(|other| other.descends_from(&one.incarnation));
        facts.histories().filter(move |one| !replaced(one))
    };
    let known: BTreeSet<&str> = all().map(|genesis| genesis.incarnation.0.as_str()).collect();
    if known.len() > 1 {
        return Plan {
            problems: vec![Problem::person(
                "SeveralHistories",
                format!(
                    "The pods hold several incarnations of the log ({}), and the operator cannot tell \
                     which to use. Delete the pods of the incarnations that you no longer need.",
                    known.into_iter().collect::<Vec<_>>().join(", ")
                ),
            )],
            ..none("SeveralHistories", "The pods hold several incarnations of the log.")
        };
    }
    if let Some(genesis) = all().next().cloned() {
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
        let what = "Waiting for a pod that may hold the group's log.";
        return Plan { waiting: Some(what), ..none("Beginning", message) };
    }
    let Some(first) = recover::blank(facts, Option::is_none) else {
        let silent = facts.pods.iter().filter(|pod| pod.answer.is_none()).find_map(unreachable_hint);
        let nobody = || "None of the engine's pods has a responding sidecar yet.".to_owned();
        return none("NoMembers", silent.unwrap_or_else(nobody));
    };
    if let Some(plan) = recreate::before(facts, first).or_else(|| archive::before_new_log(facts)) {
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
    let after = facts.histories().filter(|own| own.descends_from(&genesis.incarnation));
    let genesis = after.max_by_key(|own| own.ancestors.len())?.clone();
    let step = Step::Resume { genesis, last: None };
    Some(Plan { step: Some(step), ..waiting("Reading the group's membership from its pods.") })
}

/// Whether any member has been seen with part of this epoch's log.
pub(super) fn has_begun(facts: &Facts, genesis: &Genesis) -> bool {
    facts.answers(genesis).any(|(_, answer)| !is_blank(answer)) || !facts.members_of(genesis).is_empty()
}

fn is_blank(answer: &Member) -> bool {
    answer.role == Role::Outside && answer.membership.is_none() && answer.last.is_none()
}

/// Plans for a group whose genesis is stored but whose log has never been observed.
///
/// The operator increments a counter in the status before it asks the first member to start. While the
/// counter is zero, the epoch cannot have started.
pub(super) fn initialize(facts: &Facts, genesis: &Genesis) -> Plan {
    let before = |known: &Genesis| genesis.descends_from(&known.incarnation);
    let may = |answer: &Member| answer.genesis.as_ref().is_none_or(|known| known == genesis || before(known));
    let is_first = |pod: &&Pod| {
        // Do not send the first request to a terminating pod: the log would be deleted with it.
        (facts.asked || !pod.ending)
            && pod.answer.as_ref().is_some_and(|answer| answer.id == genesis.first && may(answer))
    };
    if let Some((first, answer)) =
        facts.pods.iter().find(is_first).and_then(|pod| Some((pod, pod.answer.as_ref()?)))
    {
        let given_up = facts.recover.as_ref() == Some(&genesis.incarnation) && answer.restores.is_some();
        if given_up && genesis.parent().is_some() {
            let message = format!("Member {} cannot restore the log", genesis.first);
            return recover::lost(facts, genesis, message);
        }
        return begin(facts, first, answer, genesis);
    }
    if !facts.asked && genesis.parent().is_some() {
        return again(facts, genesis);
    }
    if !facts.asked {
        // No member was asked to start this genesis, so nothing was ordered and it can be replaced.
        return found(facts);
    }
    if genesis.first == MemberId::NOBODY {
        return recreate::resume_from_topic(facts, genesis);
    }
    if facts.pods.iter().any(|pod| pod.answer.is_none() && pod.begun) {
        return waiting("Waiting for the first member to respond.");
    }
    let message = format!("The first member, {}, is gone and may have acknowledged entries", genesis.first);
    recover::lost(facts, genesis, message)
}

/// Asks the first member to start the epoch from S3 or the decisions topic, from its own log, or with an empty log.
fn begin(facts: &Facts, first: &Pod, answer: &Member, genesis: &Genesis) -> Plan {
    let before = answer.genesis.as_ref().filter(|known| *known != genesis && !answer.held);
    if let Some(before) = before {
        // It joined the previous epoch after the other members were held.
        let pods = vec![(first.name.clone(), before.incarnation.clone())];
        return Plan { step: Some(Step::Hold { pods }), ..waiting("Stopping the previous incarnation.") };
    }
    if published::is_missing(answer, genesis) {
        return published::restore(facts, (first, answer), genesis, archive::is_source(facts, genesis));
    }
    let Some(place) = first.place.clone() else {
        return waiting("Waiting for the first member to get an address.");
    };
    let (pod, genesis) = (first.name.clone(), genesis.clone());
    let step = match answer.genesis.as_ref().is_some_and(|known| *known != genesis) {
        true => Step::Recover { pod, genesis, place },
        false => Step::Initialize { pod, genesis, place },
    };
    Plan { step: Some(step), ..waiting("Starting the group.") }
}

/// Plans the next epoch again. No member was asked to start it, so another member may.
fn again(facts: &Facts, genesis: &Genesis) -> Plan {
    if facts.lost.is_none() {
        // No loss was accepted: the epoch was meant to start with every acknowledged entry.
        let message = format!("Member {}, which was chosen to recover the group, is gone", genesis.first);
        return recover::lost(facts, genesis, message);
    }
    published::next_epoch(facts, genesis, true).unwrap_or_else(|| recover::next_epoch(facts, genesis))
}

fn waiting(what: &'static str) -> Plan {
    Plan { waiting: Some(what), ..none("Beginning", what) }
}
