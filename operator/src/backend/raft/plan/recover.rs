//! Plans recovery from quorum loss once an administrator has accepted the data loss.
//!
//! 1. Hold the surviving members, so that the old epoch makes no more progress.
//! 2. Store the next epoch's genesis by compare-and-swap.
//! 3. Start the member with the most up-to-date log as the only voter.
//! 4. Reset the other members and add them again.

use decree_crds::labels;
use decree_wire::ancestor;
use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::Member;
use decree_wire::position::Position;

use super::survivors::{Survivor, belongs, hold, most_up_to_date, survivors, unreachable_copy, waiting};
use super::wait::no_quorum;
use super::{archive, loss, published};
use crate::backend::raft::facts::{Facts, Lost, Pod};
use crate::backend::raft::step::{Plan, Step};
use crate::backend::raft::view::View;
use crate::model::conditions::{Alert, Problem};

/// Plans for an epoch that has permanently lost its quorum. Reports what remains, and starts recovery if
/// everything was published or the loss was accepted.
///
/// `message` states the cause, as a sentence without its final period.
pub(super) fn lost(facts: &Facts, genesis: &Genesis, message: String) -> Plan {
    let remaining = match most_up_to_date(survivors(facts, genesis)) {
        Some(Survivor { pod, genesis, last, .. }) => {
            format!("Pod {} holds the log up to position {}", pod.name, genesis.position(last.index))
        }
        None => "No responding pod has a copy of the log".to_owned(),
    };
    let when = facts.seen.map(|time| format!(", at about {time}")).unwrap_or_default();
    let known = match facts.last_known_position() {
        Position(0) => String::new(),
        known => format!(" (last known position: {known}{when})"),
    };
    let message = format!("{message}. {remaining}{known}.");
    if let Some(plan) = archive::without_loss(facts, genesis, &message) {
        return plan;
    }
    // Replacing an epoch that was never started loses nothing beyond what was already accepted.
    let never_started = facts.lost.is_some() && !facts.asked;
    let accepted = never_started || facts.recover.as_ref() == Some(&genesis.incarnation);
    if let Some(plan) = published::next_epoch(facts, genesis, accepted) {
        let problem = Problem::transient(
            "QuorumLost",
            format!("{message} {}", published::recovery_outlook(facts, genesis)),
        );
        return Plan { problems: vec![problem], ..plan };
    }
    let message = match published::is_incomplete(facts, genesis) {
        true => format!(
            "{message} The decisions topic lacks the start or end of the log, so entries may be lost."
        ),
        false => message,
    };
    if accepted {
        let plan = next_epoch(facts, genesis);
        let problem =
            Problem::transient("QuorumLost", format!("{message} The loss was accepted by annotation."));
        return Plan { problems: vec![problem], ..plan };
    }
    let message = format!(
        "{message}{}{} Restore the disks, or confirm that the lost pods have stopped and accept the loss to \
         {}: `{}`.",
        archive::describe(facts, genesis),
        published::remedy(facts, genesis),
        acceptance_effect(facts, genesis),
        facts.name.recover_command(&genesis.incarnation)
    );
    let problems = vec![Problem::needs_action("QuorumLost", message.clone())];
    Plan { problems, ..no_quorum("QuorumLost", message) }
}

/// Describes what accepting the loss would do.
fn acceptance_effect(facts: &Facts, genesis: &Genesis) -> &'static str {
    if published::next_epoch(facts, genesis, true).is_some() {
        return "continue from the decisions topic";
    }
    if archive::best_copy(facts, genesis).is_some() {
        return "continue from the bucket";
    }
    match survivors(facts, genesis).next().is_none() && unreachable_copy(facts).is_none() {
        true => "restart with an empty log",
        false => "continue with the remaining log",
    }
}

/// The next step of an accepted recovery from the surviving logs or S3.
pub(super) fn next_epoch(facts: &Facts, genesis: &Genesis) -> Plan {
    if let Some(unknown) = unreachable_copy(facts) {
        let message = format!(
            "Recovery is waiting for {unknown}, which may hold more of the log. If it is permanently lost, \
             delete the pod and its PersistentVolumeClaim, if any."
        );
        return Plan {
            waiting: Some("Waiting for a member that may hold more of the log."),
            ..no_quorum("QuorumLost", message)
        };
    }
    if let Some(plan) = hold(facts, genesis).or_else(|| archive::with_loss(facts, genesis)) {
        return plan;
    }
    let known = facts.last_known_position();
    let best = most_up_to_date(survivors(facts, genesis));
    if let Some(Survivor { pod, .. }) = best.as_ref().filter(|survivor| survivor.pod.ending) {
        // A terminating pod is never asked to start an epoch. Its log is either deleted with it or returns
        // with its replacement.
        let message = format!(
            "Recovery is waiting for pod {} to terminate, because it has the most up-to-date log.",
            pod.name
        );
        let waiting = Some("Waiting for the pod with the most up-to-date log to terminate.");
        return Plan { waiting, ..no_quorum("QuorumLost", message) };
    }
    let first = match &best {
        Some(survivor) => Some(survivor.member.id),
        None => blank_member(facts, |stored| {
            stored.as_ref().is_none_or(|stored| belongs(genesis, &stored.incarnation))
        }),
    };
    let Some(first) = first else {
        let message = "No copy of the log remains, and no pod has a responding sidecar. The group restarts \
                       with an empty log as soon as one responds.";
        return Plan {
            waiting: Some("Waiting for a pod to start the group."),
            ..no_quorum("QuorumLost", message)
        };
    };
    let log = best.as_ref().map(|survivor| (&survivor.genesis.incarnation, survivor.last.index));
    let fork = best.as_ref().map(|survivor| survivor.genesis.position(survivor.last.index));
    let lost =
        Lost { from: fork.map_or(Position(0), Position::next), known: known.max(fork.unwrap_or_default()) };
    // Prefer a member's own genesis, which has the original entry numbering. The status may know the epoch
    // only from its topic.
    let survivor_genesis = best.as_ref().map(|survivor| survivor.genesis);
    let parent =
        survivor_genesis.filter(|reported| reported.incarnation == genesis.incarnation).unwrap_or(genesis);
    let durability = if log.is_some() { parent.durability } else { facts.durability_after(parent) };
    let genesis = Genesis { durability, ..parent.child(facts.fresh.clone(), first, log, lost.known) };
    let step = Step::Remember { genesis, lost: Some(lost) };
    Plan { step: Some(step), ..waiting("Recording the next incarnation.") }
}

/// The member that starts an empty log: one that has no entries and whose genesis satisfies `accepts`.
pub(super) fn blank_member(facts: &Facts, accepts: impl Fn(&Option<Genesis>) -> bool) -> Option<MemberId> {
    let eligible =
        facts.pods.iter().filter(|pod| !pod.ending && pod.place.is_some() && facts.may_start_epoch(pod));
    let is_blank = |response: &&Member| response.last.is_none() && accepts(&response.genesis);
    let blank_id = |pod: &Pod| pod.answer.as_ref().filter(is_blank).map(|response| response.id);
    eligible.filter_map(|pod| Some((&pod.name, blank_id(pod)?))).min().map(|(_, id)| id)
}

/// Pods of a superseded epoch that should be reset to join the current one, which has a leader.
///
/// The pod with the most of the old log keeps it until two current members have all inherited entries,
/// provided that another pod can receive them first.
pub(super) fn members_to_reset(view: &View<'_>, genesis: &Genesis) -> Vec<String> {
    let survivors = survivors(view.facts, genesis)
        .filter(|survivor| genesis.descends_from(&survivor.genesis.incarnation));
    let kept = most_up_to_date(survivors).map(|survivor| survivor.pod.name.as_str());
    let end = ancestor::first(&genesis.ancestors);
    let has_all = |id: &&MemberId| view.matched(**id).is_some_and(|last| last + 1 >= end);
    let is_safe = end == 0 || view.membership.members.keys().filter(has_all).count() > 1;
    let belongs = |response: &Member| {
        response.genesis.as_ref().is_none_or(|stored| belongs(genesis, &stored.incarnation))
    };
    let can_join = |pod: &&Pod| {
        let is_other = pod.name != view.pod.name && Some(pod.name.as_str()) != kept;
        is_other && pod.place.is_some() && !pod.ending && pod.answer.as_ref().is_some_and(belongs)
    };
    let can_wait = view.facts.pods.iter().any(|pod| can_join(&pod));
    let is_superseded = |response: &Member| {
        response.genesis.as_ref().is_some_and(|stored| genesis.descends_from(&stored.incarnation))
    };
    let pods = view.facts.pods.iter().filter(|pod| pod.place.is_some());
    pods.filter(|pod| pod.answer.as_ref().is_some_and(is_superseded))
        .filter(|pod| is_safe || !can_wait || Some(pod.name.as_str()) != kept)
        .map(|pod| pod.name.clone())
        .collect()
}

/// Warnings about an accepted loss, and about a recover annotation that was set by mistake.
pub(super) fn recovery_warnings(facts: &Facts, genesis: &Genesis, plan: &Plan) -> Vec<Alert> {
    let mut alerts: Vec<Alert> =
        facts.lost.iter().map(|lost| loss::recovered(facts, genesis, *lost)).collect();
    let is_lost = plan.problems.iter().any(|problem| problem.reason == "QuorumLost");
    let Some(named) = &facts.recover else { return alerts };
    if *named == genesis.incarnation && !is_lost && genesis.parent().is_none_or(|_| facts.asked) {
        let advice = match &plan.no_quorum {
            Some((_, why)) => format!("It has no effect until then. {why}"),
            None => "Remove the annotation, or the next loss will be accepted without review.".to_owned(),
        };
        alerts.push(Alert {
            reason: "RecoverTooEarly",
            message: format!(
                "The {} annotation names the current incarnation, which has not definitely lost its \
                 quorum. {advice}",
                labels::RECOVER
            ),
        });
    }
    if !belongs(genesis, named) {
        alerts.push(Alert {
            reason: "RecoverUnknown",
            message: format!(
                "The {} annotation has no effect, because {named} is not an incarnation of this group. The \
                 current incarnation is {}.",
                labels::RECOVER,
                genesis.incarnation
            ),
        });
    }
    alerts
}
