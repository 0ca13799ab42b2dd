//! Plans automatic recovery from quorum loss when every acknowledged entry is on the decisions topic exactly
//! once.
//!
//! 1. Hold the surviving members.
//! 2. Survey the topic, which fences the old epoch's writers and finds the last entry.
//! 3. Store the next epoch's genesis.
//! 4. Start its first member: from its own log if that has every published entry, and otherwise from the
//!    topic.

use decree_wire::ancestor;
use decree_wire::group::{Durability, Genesis, LogId, MemberId};
use decree_wire::member::{Member, Surveyed};
use decree_wire::position::Position;

use super::survivors::{self, Survivor, belongs, waiting};
use super::wait::no_quorum;
use crate::backend::raft::facts::{DecisionsTopic, Facts, Lost, Pod};
use crate::backend::raft::step::{Plan, Step};
use crate::backend::raft::view::{Health, quorum};
use crate::model::conditions::Problem;

/// Maximum number of log entries after the last published one. These are ordered but unpublished entries,
/// which the leader limits to half this number, and internal entries.
const MAX_UNPUBLISHED: u64 = 20_000;

/// The next step of a recovery from the decisions topic. Returns `None` if an administrator must accept a
/// loss first, or if the loss is `accepted` and the topic cannot be used.
///
/// Unresponsive members may hold more entries, but those were never acknowledged.
pub(super) fn next_epoch(facts: &Facts, genesis: &Genesis, accepted: bool) -> Option<Plan> {
    let is_complete = is_exactly_once(facts, genesis);
    if !(is_complete || accepted && is_only_copy(facts, genesis))
        || !voters_are_gone(facts, genesis)
        || (accepted && facts.unread)
    {
        return None;
    }
    if facts
        .surveyed
        .is_some_and(|surveyed| !has_start(surveyed) || (!accepted && is_short(facts, genesis, surveyed)))
    {
        return None;
    }
    Some(survivors::hold(facts, genesis).unwrap_or_else(|| match facts.surveyed {
        None => survey(facts, genesis),
        Some(surveyed) => decide(facts, genesis, surveyed),
    }))
}

/// Whether the decisions topic has every acknowledged entry exactly once.
pub(super) fn is_exactly_once(facts: &Facts, genesis: &Genesis) -> bool {
    genesis.durability == Durability::Published && facts.published_once
}

/// Whether the topic is the only remaining copy. It may lack the last acknowledged entries, but is better
/// than an empty log.
fn is_only_copy(facts: &Facts, genesis: &Genesis) -> bool {
    let no_survivors = || {
        survivors::survivors(facts, genesis).next().is_none() && survivors::unreachable_copy(facts).is_none()
    };
    facts.published_once && facts.decisions.is_some() && no_survivors()
}

/// Advice to switch to exactly-once publishing, if only that prevents recovery from the topic. Otherwise
/// empty. The text starts with a space.
pub(super) fn remedy(facts: &Facts, genesis: &Genesis) -> String {
    let Some(DecisionsTopic { topic, .. }) = &facts.decisions else { return String::new() };
    let would_recover =
        || next_epoch(&Facts { published_once: true, ..facts.clone() }, genesis, true).is_some();
    if facts.published_once || !would_recover() {
        return String::new();
    }
    // If the loss is accepted before the pods see the new setting, the group starts without the topic.
    format!(
        " Before accepting a loss, set spec.publish.guarantee on the ConsensusGroup to ExactlyOnce and wait \
         two minutes, so that the group can recover from the log on topic {topic}."
    )
}

/// Whether the topic is known to be incomplete. Either its start is missing, or it ends before a reported
/// position, as a newly configured topic does while it is backfilled.
pub(super) fn is_incomplete(facts: &Facts, genesis: &Genesis) -> bool {
    let is_truncated = |surveyed: Surveyed| !has_start(surveyed) || is_short(facts, genesis, surveyed);
    is_exactly_once(facts, genesis) && facts.surveyed.is_some_and(is_truncated)
}

fn has_start(surveyed: Surveyed) -> bool {
    surveyed.whole && surveyed.last.is_some()
}

fn is_short(facts: &Facts, genesis: &Genesis, Surveyed { last, .. }: Surveyed) -> bool {
    let index = |at: Position| ancestor::index(genesis.base, &genesis.ancestors, at);
    let last_index = last.map_or(0, |last| last.index);
    // An agent only processes entries that are already published.
    facts.dealt.is_some_and(|processed| index(processed) > last_index)
        || facts.heard.is_some_and(|reported| index(reported) > last_index.saturating_add(MAX_UNPUBLISHED))
}

/// Whether the voters recorded in the status have lost their quorum too, since responding members may only
/// know an old membership.
///
/// If every survivor responds, no newer membership can exist. That case matters because the status does not
/// record which set of a joint configuration a voter is in.
pub(super) fn voters_are_gone(facts: &Facts, genesis: &Genesis) -> bool {
    let voters: Vec<_> = facts.members_of(genesis).iter().filter(|member| member.votes).collect();
    let lost_count =
        voters.iter().filter(|member| facts.health(member.id, &member.pod) == Health::Lost).count();
    let lost_quorum = voters.is_empty() || voters.len() - lost_count < quorum(voters.len());
    facts.ending || lost_quorum || survivors::unreachable_copy(facts).is_none()
}

/// A sentence for the condition message that describes how recovery proceeds.
pub(super) fn recovery_outlook(facts: &Facts, genesis: &Genesis) -> &'static str {
    match facts.surveyed {
        _ if genesis.durability == Durability::Quorum => {
            "The loss was accepted by annotation, and the group is recovering from the decisions topic."
        }
        Some(surveyed) if is_short(facts, genesis, surveyed) => {
            "The decisions topic ends before the last known position, and the loss was accepted by \
             annotation. The group is recovering from the available entries."
        }
        Some(_) => {
            "No acknowledged entry is lost, and the group is recovering automatically from the decisions \
             topic."
        }
        None => {
            "All acknowledged entries were published, so the group recovers automatically once it has read \
                 the decisions topic."
        }
    }
}

fn survey(facts: &Facts, genesis: &Genesis) -> Plan {
    let Some(pod) = eligible_members(facts).map(|(pod, _)| pod.name.clone()).min() else {
        return wait_for_pod();
    };
    let step = Step::Survey { pod, genesis: genesis.clone() };
    Plan { step: Some(step), ..waiting("Inspecting the decisions topic.") }
}

/// Chooses the next epoch's genesis. Its log has every published entry, plus any later entries from a
/// survivor that has them all.
fn decide(facts: &Facts, genesis: &Genesis, surveyed: Surveyed) -> Plan {
    let last = surveyed.last;
    let has_all = |survivor: &Survivor<'_>| {
        is_eligible(survivor.pod) && last.is_none_or(|last| contains_entry(survivor, genesis, last))
    };
    let survivor = survivors::most_up_to_date(survivors::survivors(facts, genesis).filter(has_all));
    let (first, log) = match &survivor {
        Some(Survivor { member: response, genesis, last, .. }) => {
            (Some(response.id), Some((&genesis.incarnation, last.index)))
        }
        None => (restoring_member(facts, genesis, last), last.map(|last| (&genesis.incarnation, last.index))),
    };
    let Some(first) = first else { return wait_for_pod() };
    let from = log.map_or(Position(0), |(_, last)| genesis.position(last).next());
    let may_lack_entries = genesis.durability == Durability::Quorum || is_short(facts, genesis, surveyed);
    let lost = may_lack_entries.then(|| Lost { from, known: facts.last_known_position() });
    let durability = facts.durability_after(genesis);
    let genesis =
        Genesis { durability, ..genesis.child(facts.fresh.clone(), first, log, facts.last_known_position()) };
    Plan { step: Some(Step::Remember { genesis, lost }), ..waiting("Recording the next incarnation.") }
}

/// Whether the survivor's log definitely contains `entry`: its last entry is from the same term, or its
/// commit index covers the entry.
///
/// An entry from a later term proves nothing. That term's leader may have been elected without `entry`,
/// before it was committed.
fn contains_entry(survivor: &Survivor<'_>, genesis: &Genesis, entry: LogId) -> bool {
    let is_committed = survivor.member.committed.is_some_and(|index| index >= entry.index);
    let reaches_entry = survivor.last.index >= entry.index;
    survivor.genesis == genesis && reaches_entry && (is_committed || survivor.last.term == entry.term)
}

/// The member that restores the log. Prefers one without a log over one that must discard its own.
pub(super) fn restoring_member(facts: &Facts, genesis: &Genesis, last: Option<LogId>) -> Option<MemberId> {
    let blank = |response: &Member| response.genesis.is_none() && response.last.is_none();
    // A log that ends at the same index, possibly with a different entry, would be mistaken for a complete
    // one.
    let ends_at_last = |response: &Member| last.is_some_and(|last| response.last == Some(last.index));
    let is_from_earlier_epoch = |response: &Member| {
        response.genesis.as_ref().is_some_and(|stored| belongs(genesis, &stored.incarnation))
    };
    let can_restore = |response: &Member| {
        blank(response) || (response.held && is_from_earlier_epoch(response) && !ends_at_last(response))
    };
    let candidates = eligible_members(facts).filter(|(_, response)| can_restore(response));
    candidates.min_by_key(|(pod, response)| (!blank(response), &pod.name)).map(|(_, response)| response.id)
}

fn eligible_members(facts: &Facts) -> impl Iterator<Item = (&Pod, &Member)> {
    facts
        .pods
        .iter()
        .filter(|pod| is_eligible(pod) && facts.may_start_epoch(pod))
        .filter_map(|pod| Some((pod, pod.answer.as_ref()?)))
}

fn is_eligible(pod: &Pod) -> bool {
    !pod.ending && pod.place.is_some()
}

pub(super) fn wait_for_pod() -> Plan {
    let message = "No pod has a responding sidecar. Recovery continues as soon as one does.";
    Plan { waiting: Some("Waiting for a pod to start the group."), ..no_quorum("QuorumLost", message) }
}

/// Whether the epoch's first member lacks the log that it must start with, and so has to restore it.
pub(super) fn is_missing(response: &Member, genesis: &Genesis) -> bool {
    let Some(end) = ancestor::last(&genesis.ancestors) else { return false };
    let stored = response.genesis.as_ref();
    // Compare both index and position: an epoch known only from its topic numbers its entries differently
    // than its members did.
    let last = stored.zip(response.last).map(|(stored, last)| (last, stored.position(last)));
    stored != Some(genesis) && last != Some(end)
}

/// Asks the first member to restore the log from S3 or the topic and start the epoch, or waits for the restore to
/// finish.
pub(super) fn restore(
    facts: &Facts,
    first: &Pod,
    response: &Member,
    genesis: &Genesis,
    from_s3: bool,
) -> Plan {
    let (source, starting, restoring) = match from_s3 {
        true => ("the bucket", "Starting the group from the bucket.", "Restoring the log from the bucket."),
        false => (
            "the decisions topic",
            "Starting the group from the decisions topic.",
            "Restoring the log from Kafka.",
        ),
    };
    let loss = match facts.lost {
        None => "No acknowledged entry is lost.",
        Some(_) => "The loss was accepted by annotation.",
    };
    let message = format!(
        "The group lost its quorum and is recovering as incarnation {}. Member {} in pod {} is restoring \
         the log from {source}. {loss}",
        genesis.incarnation, genesis.first, first.name
    );
    let (step, waiting_for) = match (&first.place, response.restores.as_ref() == Some(&genesis.incarnation)) {
        (_, true) => (None, restoring),
        (None, false) => (None, "Waiting for the first member to get an address."),
        (Some(place), false) => {
            let pod = first.name.clone();
            let genesis = genesis.clone();
            let place = place.clone();
            (Some(Step::Restore { pod, genesis, place }), starting)
        }
    };
    Plan { step, problems: vec![Problem::transient("QuorumLost", message)], ..waiting(waiting_for) }
}
