//! Derives from the log which applications are disputed, and checks that none of them speaks for its class.
//!
//! It shares no code with the sidecar. No two defects give the same state, so no majority ever ends such a dispute.

use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::simulation::{self, StoredSnapshot};
use decree_wire::position::Position;
use serde_json::Value;

use crate::damage::{Statement, Subject};
use crate::scenario::{ClassId, class_named};
use crate::world::World;

/// An agent whose last ballot is this recent is certainly present, even for one that has just joined.
const PRESENT_FOR: Duration = Duration::from_millis(1500);

/// Takes the text of the barrier entry at `at`.
pub(crate) fn observe_note(world: &mut World, at: Position, text: &str) -> Option<()> {
    let (agent, json) = text.split_once(' ')?;
    let note: Value = serde_json::from_str(json).ok()?;
    let class = class_named(note["class"].as_str()?)?;
    let (subject, last, value) = if let Some(record) = note.get("history") {
        tracing::info!(position = %at, "appended the record {record}");
        (Subject::Record, record["last"].as_u64()?, record.get("digest")?.to_string())
    } else if let Some(ballot) = note.get("ballot") {
        let vote = &ballot["vote"];
        world.damage[class]
            .ballots
            .entry(agent.into())
            .or_default()
            .push((simulation::now(), vote.is_object()));
        (Subject::Ballot, vote["next"].as_u64()?.checked_sub(1)?, vote["digest"].to_string())
    } else if let Some(comparison) = note.get("comparison") {
        tracing::info!(position = %at, "appended the comparison {comparison}");
        let vote = comparison["vote"].as_str().filter(|vote| vote.contains('/'))?;
        (Subject::Comparison, comparison["position"].as_u64()?, vote.to_owned())
    } else {
        let stopped = &note["handover"]["stopped"];
        (Subject::Vote, stopped["position"].as_u64()?, stopped["vote"].as_str()?.to_owned())
    };
    let handover = note["handover"]["stopped"]["begin"].as_u64();
    observe(world, class, at, (subject, Position(last)), agent, value, handover);
    Some(())
}

/// Takes what `agent` says in the entry at `at`, about a subject at a position.
pub(crate) fn observe(
    world: &mut World,
    class: ClassId,
    at: Position,
    about: (Subject, Position),
    agent: &str,
    value: String,
    handover: Option<u64>,
) {
    let (subject, position) = about;
    // A failed state check says nothing about the state.
    if value.contains("/failed") {
        return;
    }
    let covers_state = matches!(subject, Subject::Vote | Subject::Comparison)
        && world.scenario.classes[class].has_state_check;
    let damage = &mut world.damage[class];
    let defect = damage.held.get(agent).copied().filter(|id| {
        let defect = &damage.defects[*id];
        let from = if covers_state { Some(defect.wrong_from) } else { defect.wrong_digest_from };
        from.is_some_and(|from| from <= position)
    });
    let new = Statement { agent: agent.into(), value, defect, handover };
    let earlier = damage.statements.get(&about).map(Vec::as_slice).unwrap_or_default();
    for other in earlier.iter().filter(|other| other.agent != agent && other.value != new.value) {
        for (own, dissent) in [(&new, other), (other, &new)] {
            if let Some(id) = own.defect
                && !damage.statements.values().any(|all| is_overruled(all, &own.agent, dissent))
            {
                damage.defects[id].contradicted_at.get_or_insert(at);
            }
        }
    }
    damage.statements.entry(about).or_default().push(new);
}

/// Whether `agent` and a second one have outvoted the defect behind `dissent` in these statements on one subject. That pod
/// then differs from an intact one too, so its later statements show nothing about `agent`.
fn is_overruled(statements: &[Statement], agent: &str, dissent: &Statement) -> bool {
    let Some(own) = statements.iter().find(|own| own.agent == agent) else { return false };
    let is_defective = |other: &&Statement| other.defect.is_some() && other.defect == dissent.defect;
    statements.iter().filter(is_defective).any(|other| other.value != own.value)
        && statements.iter().any(|other| other.agent != agent && other.value == own.value)
}

/// Forgets the statements of deleted pods that had applied a skipped command. Even an intact agent differs from those.
pub(crate) fn observe_skip(world: &mut World, skipped: Position) {
    for (damage, model) in world.damage.iter_mut().zip(&world.models) {
        if model.receives(skipped) {
            damage.statements.retain(|(_, position), _| *position < skipped);
        }
    }
}

/// Notes that the replica in `pod` has read the entries before `next`.
pub(crate) fn observe_progress(world: &mut World, class: ClassId, pod: &str, next: Position) {
    let damage = &mut world.damage[class];
    let Some(defect) = damage.held.get(pod).map(|id| &mut damage.defects[*id]) else { return };
    if defect.disputed_since.is_none() && defect.contradicted_at.is_some_and(|at| at < next) {
        tracing::info!(pod, "the application is disputed: {defect:?}");
        defect.disputed_since = Some(simulation::now());
        world.count("disputes");
    }
}

/// Checks a subscription's event that differs from the model, and that `agent` decided to append at `time`.
pub(crate) fn check_wrong_event(
    world: &World,
    class: ClassId,
    agent: &str,
    cause: Position,
    data: &Bytes,
    time: Duration,
) -> Result<(), String> {
    let damage = &world.damage[class];
    let defect = damage.explain_event(agent, cause, data, time)?;
    if defect.is_adopted || defect.wrong_digest_from.is_none_or(|from| cause < from) {
        return Ok(());
    }
    for (other, ballots) in damage.ballots.iter().filter(|(other, _)| *other != agent) {
        let last = ballots.iter().rfind(|(appended, _)| *appended <= time);
        if last.is_some_and(|(appended, votes)| *votes && *appended < time && time < *appended + PRESENT_FOR)
        {
            return Err(format!("{other} is voting, and does not agree"));
        }
    }
    Ok(())
}

/// A wrong state may become a snapshot only if no other agent has contradicted it.
pub(crate) fn check_snapshot(world: &mut World, snapshot: &StoredSnapshot) {
    let StoredSnapshot { agent, position, .. } = snapshot;
    let Some(class) = class_named(&snapshot.class) else { return };
    let damage = &mut world.damage[class];
    let export = world.shared.exports.iter().rfind(|export| export.pod == *agent);
    let exported =
        export.and_then(|export| export.defect).filter(|id| damage.defects[*id].wrong_from <= *position);
    let votes = damage.statements.get(&(Subject::Vote, *position));
    let votes = votes.map(Vec::as_slice).unwrap_or_default();
    let own = votes.iter().rfind(|vote| vote.agent == *agent);
    let Some(id) = exported.or(own.and_then(|vote| vote.defect)) else {
        if let Some(&held) = damage.held.get(agent)
            && damage.defects[held].contradicted_at.is_none_or(|at| at > *position)
        {
            damage.defects[held].outcomes_stored_at = Some(*position);
        }
        return;
    };
    let defect = &mut damage.defects[id];
    if std::mem::replace(&mut defect.is_adopted, true) {
        return;
    }
    let fails_check = exported.is_some() && world.scenario.classes[class].has_state_check;
    // Behind a poison command, several handovers stop at one position. A pod that voted in an earlier one and is gone was
    // never compared with this pod. The guarantees state that limit.
    let first_own = votes.iter().find(|vote| vote.agent == *agent);
    let was_never_compared = |other: &Statement| {
        damage.deleted_pods.contains(&other.agent)
            && first_own.is_some_and(|own| own.handover != other.handover)
    };
    let earlier = votes.iter().take_while(|vote| vote.agent != *agent);
    let mut earlier = earlier.filter(|other| !was_never_compared(other));
    let is_contested = earlier.any(|other| fails_check || own.is_some_and(|own| own.value != other.value));
    if is_contested || defect.contradicted_at.is_some_and(|at| at < *position) {
        return world
            .fail(&format!("{agent} stored its disputed state as the snapshot at position {position}"));
    }
    tracing::info!(%position, "the snapshot has a wrong state that no other agent has contradicted");
    world.count("wrong snapshots before a dispute");
}
