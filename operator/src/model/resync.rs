//! Which classes a resync can repair, and from which pods. No I/O.

use decree_crds::engine::agents::Agent;
#[cfg(not(decree_quickstart))]
use k8s_openapi::api::apps::v1::StatefulSet;

/// Why a resync cannot repair the class `agent`, and what to do instead. `None` if it can.
pub fn obstacle(agent: &Agent, with_release: bool) -> Option<String> {
    let class = &agent.class;
    if agent.snapshot.is_none() {
        Some(format!(
            "Class {class} has no snapshot source, so a resync cannot copy a pod's state. If the application can export \
             and import its state, set spec.agents[{class}].snapshot.http first. Otherwise fix the cause, and restart \
             the pods so that they replay the log."
        ))
    } else if with_release && !agent.hands_over() {
        Some(format!(
            "Class {class} has rollout.strategy Replay, so a release cannot carry a resync. Run the resync \
             first, and release afterward."
        ))
    } else {
        None
    }
}

/// Why a release of `set` cannot carry a resync from `pod`, and what to do instead. `None` if it can.
#[cfg(not(decree_quickstart))]
pub fn release_obstacle(set: &StatefulSet, pod: &str) -> Option<String> {
    let name = set.metadata.name.as_ref()?;
    let spec = set.spec.as_ref()?;
    let first = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    let last = i64::from(first) + i64::from(spec.replicas.unwrap_or(1)) - 1;
    let strategy = spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
    (strategy != Some("OnDelete") && pod == format!("{name}-{last}")).then(|| {
        format!(
            "A release cannot carry a resync from pod {pod}, because StatefulSet {name} replaces its last pod first. \
             Run the resync first and release afterward, or choose another pod."
        )
    })
}
