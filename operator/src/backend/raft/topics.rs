//! Resolves a group's decisions topic.

use decree_crds::group::{Durability, Guarantee, Publish};
use decree_crds::{ConsensusGroupSpec, labels};
use decree_wire::document::group as wire;
use decree_wire::group;
use decree_wire::position::EngineName;

/// The topic's name and delivery guarantee, or `None` if the group does not publish.
///
/// `decided` is the durability in the genesis, once there is one. A `Published` group always publishes,
/// regardless of its current spec.
pub fn decisions(
    engine: &EngineName,
    spec: &ConsensusGroupSpec,
    decided: Option<group::Durability>,
) -> Option<(String, wire::Guarantee)> {
    let must_publish = match decided {
        Some(durability) => durability == group::Durability::Published,
        // The topic is inspected before the group starts, so its name is needed already.
        None => spec.durability == Some(Durability::Published),
    };
    let Publish { topic, guarantee } =
        spec.publish.clone().or_else(|| must_publish.then(Publish::default))?;
    let guarantee = match guarantee {
        Guarantee::ExactlyOnce => wire::Guarantee::ExactlyOnce,
        Guarantee::AtLeastOnce => wire::Guarantee::AtLeastOnce,
    };
    Some((topic.unwrap_or_else(|| labels::decisions_topic(&engine.namespace, &engine.name)), guarantee))
}
