//! Determines the proposals and decisions topics of an engine's group. No I/O.

use decree_crds::labels;
use decree_wire::document::group as wire;
use decree_wire::group::{Durability, Genesis, MemberId};
use decree_wire::position::EngineName;

use super::bound_group::GroupView;
use crate::backend::raft::topics;

/// A group's Kafka topics, according to its spec and its genesis.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupTopics {
    /// The topic from which proposals are ingested.
    pub proposals: Option<String>,
    /// The topic to which decisions are published, and the delivery guarantee.
    pub decisions: Option<(String, wire::Guarantee)>,
    /// Whether the group has a genesis, which implies that it has verified that the decisions topic is its
    /// own.
    pub decided: bool,
}

impl GroupTopics {
    /// The names of the configured topics.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let decisions = self.decisions.as_ref().map(|(topic, _)| topic.as_str());
        self.proposals.as_deref().into_iter().chain(decisions)
    }
}

/// The topics that the engine's group needs.
pub fn wanted(engine: &EngineName, group: &GroupView) -> GroupTopics {
    let EngineName { namespace, name } = engine;
    let Some(object) = &group.object else { return GroupTopics::default() };
    let spec = &object.spec;
    let proposals = spec
        .ingest
        .as_ref()
        .map(|ingest| ingest.topic.clone().unwrap_or_else(|| labels::proposals_topic(namespace, name)));
    // An epoch that survives only in the decisions topic must still be restored from there.
    let fixes_durability = |genesis: &&Genesis| {
        genesis.first != MemberId::UNKNOWN || genesis.durability == Durability::Published
    };
    let durability = group.decided.as_ref().filter(fixes_durability).map(|genesis| genesis.durability);
    let decisions = topics::decisions(engine, spec, durability);
    GroupTopics { proposals, decisions, decided: group.decided.is_some() }
}
