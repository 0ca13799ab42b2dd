//! Describes the notes that agents append during a handover. A barrier entry carries them after the pod's name.

use serde_json::Value;

/// `barrier` is the entry's value. Returns `None` unless it holds a known step of a handover.
pub(super) fn describe_handover(barrier: &str) -> Option<String> {
    let barrier: Value = serde_json::from_str(barrier).ok()?;
    let (agent, note) = barrier["agent"].as_str()?.split_once(' ')?;
    let note: Value = serde_json::from_str(note).ok()?;
    let (step, fields) = note["handover"].as_object()?.iter().next()?;
    let action = match step.as_str() {
        "claim" => format!("claims the class for revision {}", fields["revision"].as_str()?),
        "rollCall" => "asks which agents are active".into(),
        "present" if fields["isLeaving"] == true => "is active, and is shutting down".into(),
        "present" => "is active".into(),
        "offer" => match fields["verifier"].as_str() {
            Some(pod) => format!("asks {pod} to discard its state, and to load that of a resync"),
            None => "asks which agent can load its state for a resync".into(),
        },
        "fitness" if fields == "unfit" => "cannot load a snapshot now".into(),
        "fitness" => "can load a snapshot".into(),
        "begin" => {
            match (fields["request"]["revision"].as_str(), fields["request"]["resync"]["pod"].as_str()) {
                (Some(revision), None) => format!("begins a handover to revision {revision}"),
                (Some(revision), Some(pod)) => {
                    format!("begins a handover to revision {revision}, with a resync from {pod}")
                }
                (None, Some(pod)) => format!("begins a resync from {pod}"),
                (None, None) => "asks for a final snapshot".into(),
            }
        }
        "stopped" => format!("has stopped after position {}", fields["position"]),
        "alive" => "still takes part".into(),
        "saved" => "has stored the snapshot".into(),
        "activate" => "activates its revision".into(),
        "abort" => format!("aborts: {}", fields["why"].as_str()?),
        _ => return None,
    };
    Some(format!("(handover of {}) {agent} {action}", note["class"].as_str()?))
}
