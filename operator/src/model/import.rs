//! Where the log of an engine with `spec.import` starts, and what to tell the user about it. No I/O.

use decree_crds::DecisionEngine;
use decree_crds::engine::DecisionEngineSpec;
use decree_wire::position::Position;
use kube::ResourceExt;

use crate::model::conditions::Problem;
use crate::model::sidecar_config::options;

/// The position at which the engine's own log starts, or `None` until `spec.import.firstPosition` is set. Agents add it
/// to a topic's offsets, and it is the base of a group's first epoch.
pub(crate) fn first_position(spec: &DecisionEngineSpec) -> Option<Position> {
    options::import(spec).map_or(Some(Position(0)), |import| import.first_position)
}

/// Says what an engine waits for until its import is complete.
pub(crate) fn pending_message(engine: &DecisionEngine) -> String {
    match options::import(&engine.spec).and_then(|import| import.s3) {
        Some(object) => format!("The engine accepts no writes until it has imported {}.", object.location()),
        None => format!(
            "The engine accepts no writes until its import is complete. If none is running, run: decree import {} -n \
             {} -f FILE",
            engine.name_any(),
            engine.namespace().unwrap_or_default()
        ),
    }
}

/// The problem of an importing engine that finds the log of an earlier engine with its name.
pub(crate) fn conflict() -> Problem {
    Problem::needs_action(
        "ImportConflict",
        "An earlier engine with this name left a log that was not started for this spec.import. Import into an \
         engine with another name. To continue the earlier log instead, create this engine again with its earlier \
         spec."
            .into(),
    )
}

/// The problem of an importing engine that finds a topic whose settings predate the mark of an import.
pub(crate) fn unproven(adopt_field: &str) -> Problem {
    let message = format!(
        "An earlier engine with this name left a log that does not show whether it was started for an import. If that \
         engine had this spec.import, set {adopt_field}: true. Otherwise import into an engine with another name."
    );
    Problem { message, ..conflict() }
}

/// The problem of an engine without `spec.import` that finds the log of an importing one.
pub(crate) fn missing() -> Problem {
    let message = "An earlier engine with this name started this log for an import. Create this engine again with that \
                   engine's spec.import, or under another name.";
    Problem { message: message.into(), ..conflict() }
}
