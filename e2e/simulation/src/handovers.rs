//! Derives from the notes in the log which revision each position belongs to, and checks deliveries and responses
//! against that. It shares no code with the sidecar, and knows nothing of majorities, leases or generations.

use std::collections::BTreeMap;

use bytes::Bytes;
use decree_wire::position::Position;
use serde_json::Value;

use crate::model::Revision;
use crate::scenario::{CLASSES, ROLLING};
use crate::sharing;
use crate::world::{Attempt, HandoverStep, TakenStep, World};

fn position(value: &Value) -> Option<Position> {
    value.as_u64().map(Position)
}

/// Takes the text of the barrier entry at `at`.
pub(crate) fn observe(world: &mut World, at: Position, text: &str) {
    let Some((agent, json)) = text.split_once(' ') else { return };
    let note: Value = serde_json::from_str(json).unwrap_or_default();
    if note["class"] != CLASSES[ROLLING] {
        return;
    }
    let Some((kind, fields)) = note["handover"].as_object().and_then(|step| step.iter().next()) else {
        return;
    };
    tracing::info!(position = %at, "appended {kind} {fields}");
    let from = world.models[ROLLING].active();
    let begin = position(&fields["begin"]).unwrap_or(at);
    if let Some(step) = follow(world, begin, agent, kind, fields) {
        sharing::observe(world, begin, kind, fields);
        let requester = world.releases.attempts.get(&begin).map(|attempt| attempt.agent.clone());
        let pods = requester.into_iter().chain([agent.to_owned()]).collect();
        world.releases.steps.push(TakenStep { step, from, pods });
    }
}

/// Returns the step that a note takes in the handover at `begin`, if any.
fn follow(
    world: &mut World,
    begin: Position,
    agent: &str,
    kind: &str,
    fields: &Value,
) -> Option<HandoverStep> {
    let open = world.releases.attempts.get_mut(&begin).filter(|attempt| !attempt.has_ended);
    Some(match (kind, open) {
        ("claim", _) => {
            world.releases.is_claimed = true;
            return None;
        }
        ("rollCall", _) => HandoverStep::RollCall,
        ("begin", _) => {
            let number = fields["request"]["revision"].as_str().and_then(|name| name.parse::<usize>().ok());
            let attempt = Attempt {
                agent: agent.into(),
                from: world.models[ROLLING].active(),
                to: number.map(|number| world.releases.revisions[number]),
                chosen: fields["request"]["resync"]["pod"].as_str().map(str::to_owned),
                stores_origin: fields["request"]["storesOrigin"] == true,
                voters: fields["request"]["voters"].as_u64()?,
                stops: BTreeMap::new(),
                is_late: !world.has_faults,
                has_ended: false,
            };
            world.releases.attempts.insert(begin, attempt);
            HandoverStep::Begin
        }
        ("stopped", Some(attempt)) => {
            let stop = position(&fields["position"])?;
            attempt.stops.entry(agent.into()).or_insert(stop);
            HandoverStep::Stopped
        }
        ("saved", Some(attempt)) => {
            attempt.has_ended = attempt.to.is_none() && attempt.chosen.is_none();
            HandoverStep::Saved
        }
        ("activate", Some(attempt)) => {
            attempt.has_ended = true;
            let attempt = attempt.clone();
            let origin = position(&fields["origin"]);
            // An active agent that the handover has overlooked aborts it with its vote.
            if attempt.stops.values().any(|stop| attempt.is_replay() || Some(*stop) > origin) {
                return None;
            }
            let revision = attempt.to.or(attempt.chosen.as_ref().map(|_| attempt.from))?;
            if sharing::is_first_start(world) {
                world.releases.is_claimed = true;
            } else if attempt.to.is_some() {
                count_activation(world, &attempt, revision, origin);
            }
            activate(world, &attempt, revision, origin.map_or(Position(0), Position::next));
            HandoverStep::Activate
        }
        ("abort", Some(attempt)) => {
            attempt.has_ended = true;
            let attempt = attempt.clone();
            check_abort(world, begin, &attempt, fields["why"].as_str().unwrap_or_default());
            world.count("handovers aborted");
            HandoverStep::Abort
        }
        _ => return None,
    })
}

/// Only a difference leads to the advice to resync, and no resync pauses the class for a snapshot that it cannot take.
fn check_abort(world: &mut World, begin: Position, attempt: &Attempt, why: &str) {
    let has_one_position = attempt.stops.values().all(|stop| *stop == begin);
    if why.contains("decree resync") && has_one_position && !world.may_have_diverged(ROLLING) {
        world.fail(&format!("all agents have the same state, but a handover was aborted because {why}"));
    }
    if why.contains("which a pod has applied before") {
        world.count("handovers refused before an applied command");
    }
    let has_waited = why.contains("still in step Saving") || why.contains("not emitted yet");
    if has_waited && attempt.chosen.is_some() && attempt.is_late {
        world.fail(&format!("the resync at {begin} was not refused, but paused the class until {why}"));
    }
}

fn count_activation(world: &mut World, attempt: &Attempt, revision: Revision, origin: Option<Position>) {
    let is_final = origin
        .and_then(|at| world.releases.attempts.get(&at))
        .is_some_and(|source| source.to.is_none() && source.chosen.is_none());
    let is_blocked = origin.is_some_and(|at| {
        !world.releases.attempts.contains_key(&at)
            && world.releases.bugs.get(&at.next()) == Some(&attempt.from)
    });
    world.count(match attempt.is_replay() {
        true if is_final => "handovers from a final snapshot",
        true => "handovers by a replay",
        false if is_blocked => "handovers that fix a poison command",
        false => "handovers between running pods",
    });
    if revision.number < attempt.from.number {
        world.count("rollbacks");
    }
}

/// Gives the positions from `first` on to `revision`. Only a replay may take over an acknowledged command, and it must
/// not change the decision, unless the administrator has accepted that.
fn activate(world: &mut World, attempt: &Attempt, revision: Revision, first: Position) {
    let earliest = world.models[ROLLING].active_from();
    if first < earliest {
        world.fail(&format!(
            "{revision:?} starts at position {first}, and its predecessor only at {earliest}"
        ));
    }
    let taken = world.releases.acknowledged.split_off(&first);
    if let Some(at) = taken.keys().next()
        && !attempt.is_replay()
    {
        world
            .fail(&format!("{revision:?} starts at position {first}, but its predecessor acknowledged {at}"));
    }
    if revision.rules == attempt.from.rules {
        world.releases.acknowledged.extend(taken.into_iter().map(|(at, (_, body))| (at, (revision, body))));
    } else if let Some(at) = taken.keys().find(|at| Some(**at) > world.releases.accepted_replay) {
        world.fail(&format!("a replay by {revision:?} changed the acknowledged decision at position {at}"));
    } else if !taken.is_empty() {
        world.count("accepted replays that change a decision");
    }
    world.models[ROLLING].activate(first, revision);
    world.has_lost_data = true;
}

/// A revision applies only its own, contiguous positions, unless its pod replays for a handover.
pub(crate) fn check_delivery(world: &mut World, pod: &str, revision: Revision, at: Position) {
    let owner = world.models[ROLLING].revision_at(at);
    if revision != owner && !world.releases.replays_of(at).any(|attempt| attempt.agent == pod) {
        world.fail(&format!("{pod} applied position {at} with {revision:?} instead of {owner:?}"));
    }
}

/// Records a response to a client. No other revision may acknowledge that command.
pub(crate) fn acknowledge(world: &mut World, revision: Revision, at: Position, body: Bytes) {
    let earlier = world.releases.acknowledged.insert(at, (revision, body)).map(|(earlier, _)| earlier);
    let owner = earlier.unwrap_or_else(|| world.models[ROLLING].revision_at(at));
    if revision != owner {
        world.fail(&format!("{revision:?} acknowledged position {at}, which belongs to {owner:?}"));
    }
}
