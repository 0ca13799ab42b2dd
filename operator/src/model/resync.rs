//! Which classes a resync can repair. No I/O.

use decree_crds::engine::agents::Agent;

/// Why a resync cannot repair the class `agent`, and what to do instead. `None` if it can.
#[must_use]
pub fn obstacle(agent: &Agent, with_release: bool) -> Option<String> {
    let class = &agent.class;
    if agent.snapshot.is_none() {
        Some(format!(
            "Class {class} has no snapshot source, so a resync cannot copy a pod's state. If the application can export \
             and import its state, set spec.agents[{class}].snapshot.http first. Otherwise fix the cause, and restart \
             the pods so that they replay the log."
        ))
    } else if with_release && agent.handover().is_none() {
        Some(format!(
            "Class {class} does not have rollout.strategy Handover, so a release cannot carry a resync. Run the resync \
             first, and release afterward."
        ))
    } else {
        None
    }
}
