//! Plans recovery from the copy of the log in S3.
//!
//! A sealed archive has every acknowledged entry, so the group resumes by itself. Any other one may lack the last
//! seconds, so an administrator must accept the loss. The new leader consumes the seal with a conditional PUT
//! before it accepts writes, which fences the old epoch.

use decree_wire::group::{Genesis, MemberId};
use decree_wire::position::Position;
use decree_wire::snapshot::Archived;
use k8s_openapi::jiff::Timestamp;

use super::published;
use super::survivors::{self, belongs, most_up_to_date, survivors, waiting};
use super::wait::no_quorum;
use crate::backend::raft::facts::{Archive, Facts, Lost};
use crate::backend::raft::step::{Plan, Step};
use crate::model::conditions::Problem;

const CHECKING: &str = "Checking whether the bucket holds the group's log.";

/// The plan that must precede a new log, or `None` if a new log may start.
pub(super) fn before_new_log(facts: &Facts) -> Option<Plan> {
    match &facts.archive {
        Archive::NotConfigured | Archive::Empty => None,
        Archive::Unknown(why) => {
            Some(Plan { waiting: Some(CHECKING), ..no_quorum("Beginning", unknown(why.as_deref())) })
        }
        Archive::Found(archived) => Some(resume(archived)),
    }
}

/// Records the archive's epoch in the status, as one that has lost all its members.
fn resume(archived: &Archived) -> Plan {
    let genesis = Genesis { first: MemberId::UNKNOWN, ..archived.genesis.clone() };
    let message = format!("Resuming the log in the bucket, which ends at position {}.", end(archived));
    let step = Some(Step::Resume { genesis, last: Some(end(archived)) });
    Plan { step, waiting: Some("Resuming the group."), ..no_quorum("Beginning", message) }
}

/// The plan for a lost epoch that needs no decision from an administrator, or `None` if it does. `cause` describes
/// the loss in complete sentences.
pub(super) fn without_loss(facts: &Facts, genesis: &Genesis, cause: &str) -> Option<Plan> {
    let (plan, outlook) = match &facts.archive {
        Archive::Found(newer) if newer.genesis.descends_from(&genesis.incarnation) => {
            return Some(resume(newer));
        }
        Archive::Found(archived)
            if is_complete(archived, genesis) && published::voters_are_gone(facts, genesis) =>
        {
            let plan =
                survivors::hold(facts, genesis).unwrap_or_else(|| decide(facts, genesis, archived, None));
            (
                plan,
                "The group was shut down gracefully, and is resuming from the bucket without loss."
                    .to_owned(),
            )
        }
        // Without a response from S3, accepting the loss would start an empty log.
        Archive::Unknown(why)
            if survivors(facts, genesis).next().is_none() && !published::is_exactly_once(facts, genesis) =>
        {
            let outlook =
                format!("{} If it was shut down gracefully, it resumes by itself.", unknown(why.as_deref()));
            (Plan { waiting: Some(CHECKING), ..no_quorum("QuorumLost", outlook.clone()) }, outlook)
        }
        Archive::NotConfigured | Archive::Empty | Archive::Unknown(_) | Archive::Found(_) => return None,
    };
    Some(Plan { problems: vec![Problem::transient("QuorumLost", format!("{cause} {outlook}"))], ..plan })
}

/// The plan for an accepted loss once the survivors are held, or `None` if S3 has no more than they have.
pub(super) fn with_loss(facts: &Facts, genesis: &Genesis) -> Option<Plan> {
    if let Archive::Unknown(why) = &facts.archive
        && survivors(facts, genesis).next().is_none()
    {
        return Some(Plan { waiting: Some(CHECKING), ..no_quorum("QuorumLost", unknown(why.as_deref())) });
    }
    let archived = best_copy(facts, genesis)?;
    let lost = Lost { from: end(archived).next(), known: facts.last_known_position().max(end(archived)) };
    Some(decide(facts, genesis, archived, Some(lost)))
}

/// The archive, if it has more of this log than any survivor.
pub(super) fn best_copy<'a>(facts: &'a Facts, genesis: &Genesis) -> Option<&'a Archived> {
    let Archive::Found(archived) = &facts.archive else { return None };
    let survivor =
        most_up_to_date(survivors(facts, genesis)).map(|best| best.genesis.position(best.last.index));
    (belongs(genesis, &archived.genesis.incarnation) && survivor < Some(end(archived))).then_some(archived)
}

/// Says what S3 holds and what may be missing. Empty if it is of no use, and otherwise starts with a space.
pub(super) fn describe(facts: &Facts, genesis: &Genesis) -> String {
    let Some(archived) = best_copy(facts, genesis) else { return String::new() };
    let time = Timestamp::from_second(archived.time / 1000).unwrap_or_default();
    let missing = match (archived.sealed, archived.other_cluster) {
        (true, true) => "A group in another cluster sealed it, so nothing is missing",
        (false, true) => {
            "A group in another cluster wrote it and may still be running. Later commands are missing"
        }
        (_, false) => "Commands that were acknowledged after that are missing",
    };
    format!(
        " The bucket holds the log up to position {}, as of {time}. {missing}. To start without it, change \
         its prefix in spec.snapshots first.",
        end(archived)
    )
}

/// Whether the epoch starts with entries that S3 has.
pub(super) fn is_source(facts: &Facts, genesis: &Genesis) -> bool {
    let fork = genesis.ancestors.iter().filter_map(|ancestor| ancestor.fork).max();
    matches!(&facts.archive, Archive::Found(archived) if fork <= Some(end(archived)))
}

/// Whether nothing was acknowledged after the archive's end. A later epoch that inherited the seal cannot have
/// accepted a write without consuming it, but one that forked before the seal can.
fn is_complete(archived: &Archived, genesis: &Genesis) -> bool {
    let writer = &archived.genesis.incarnation;
    let inherited = genesis
        .ancestors
        .iter()
        .any(|ancestor| ancestor.incarnation == *writer && ancestor.fork >= Some(end(archived)));
    archived.sealed && !archived.other_cluster && (*writer == genesis.incarnation || inherited)
}

fn decide(facts: &Facts, genesis: &Genesis, archived: &Archived, lost: Option<Lost>) -> Plan {
    let Some(first) = published::restoring_member(facts, genesis, Some(archived.last)) else {
        return published::wait_for_pod();
    };
    let writer = &archived.genesis;
    // Prefer the archive's genesis, which has the original entry numbering.
    let parent = if writer.incarnation == genesis.incarnation { writer } else { genesis };
    let log = Some((&writer.incarnation, archived.last.index));
    let genesis = parent.child(facts.fresh.clone(), first, log, facts.last_known_position());
    Plan { step: Some(Step::Remember { genesis, lost }), ..waiting("Recording the next incarnation.") }
}

fn end(archived: &Archived) -> Position {
    archived.genesis.position(archived.last.index)
}

fn unknown(why: Option<&str>) -> String {
    match why {
        None => {
            "The operator checks the bucket for the group's log as soon as a sidecar responds.".to_owned()
        }
        Some(why) => format!("Cannot check the bucket for the group's log: {why}. Check spec.snapshots."),
    }
}
