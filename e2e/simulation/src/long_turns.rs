//! Turns of 150 seconds in a class with keys, which outlast every timeout of a snapshot round.
//!
//! Each round stops all keys until the longest turn has ended. So no round may be wasted, and none may come before it is
//! due. The wait must also reach the class's pacing.

use std::time::Duration;

use decree_sidecar::log::NewEntry;
use decree_wire::command::Command;
use decree_wire::position::Position;
use serde_json::Value;

use crate::model::KEY_ATTRIBUTE;
use crate::scenario::LONG_TURN_SNAPSHOT_EVERY;
use crate::world::{LongTurns, World};

pub(crate) const TURN: Duration = Duration::from_secs(150);
/// The time between two commands.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// Enough for two snapshots, but not for three. The first is due early, because until then all entries count. Each
/// begins a minute late, because it waits in vain for a moment without a long turn.
pub(crate) const COMMANDS: u64 = 5 * LONG_TURN_SNAPSHOT_EVERY / 2;

/// The command with this number. It has a new key.
pub(crate) fn command(number: u64) -> NewEntry {
    let extensions = [(KEY_ATTRIBUTE.to_owned(), format!("k{number}"))].into();
    NewEntry::Command(Command { id: Some(format!("turn-{number}")), extensions, ..Command::default() })
}

pub(crate) fn observe_note(world: &mut World, note: &str) {
    if !world.scenario.has_long_turns {
        return;
    }
    let json = note.find('{').and_then(|start| serde_json::from_str::<Value>(&note[start..]).ok());
    if let Some(report) = json.as_ref().map(|json| &json["pacing"])
        && report["activity"] == "snapshot"
    {
        world.long_turns.intervals.extend(report["seconds"].as_u64().map(Duration::from_secs));
    }
}

/// Call it once all commands are applied.
pub(crate) fn finish(world: &mut World) {
    let LongTurns { mut rounds, intervals, .. } = std::mem::take(&mut world.long_turns);
    rounds.sort_unstable();
    rounds.dedup();
    let is_stored = |round: &Position| world.snapshots.iter().any(|snapshot| snapshot.position == *round);
    if rounds.len() != 2 || !rounds.iter().all(is_stored) {
        let stored: Vec<_> = rounds.iter().map(is_stored).collect();
        world.fail(&format!("two snapshots were due, but the rounds are {rounds:?}, and stored: {stored:?}"));
    }
    // Pauses may take a twentieth of the time.
    let least = 20 * Duration::from_secs(120);
    if intervals.iter().filter(|interval| **interval > least).count() != 2 {
        world.fail(&format!("after waits of over 120 s, the agents called for the intervals {intervals:?}"));
    }
    world.count("runs with long turns");
}
