//! Plans address updates for members that cannot learn them from the log.
//!
//! A re-created pod has a different address than the log records, and without a leader the log cannot be
//! updated. A returning member also rejects a leader whose disk has moved to another pod, so it never
//! receives the entry that records the move.

use std::collections::BTreeMap;

use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::{Member, Place, Role};

use crate::backend::raft::facts::Facts;

/// Members with outdated peer addresses, and the addresses to send them. Members in contact with a leader get
/// them from the log instead.
pub(super) fn address_updates(
    facts: &Facts,
    genesis: &Genesis,
    is_reachable: impl Fn(MemberId) -> bool,
) -> Vec<(String, BTreeMap<MemberId, Place>)> {
    let responses = facts.responses(genesis);
    let current: BTreeMap<MemberId, &Place> =
        responses.filter_map(|(pod, response)| Some((response.id, pod.place.as_ref()?))).collect();
    let unreachable = facts.responses(genesis).filter(|(_, response)| !is_reachable(response.id));
    let updates = unreachable.filter_map(|(pod, response)| {
        let mut moved = moved(response, &current);
        moved.extend(unknown_leader(facts, genesis, response));
        let is_known = moved.iter().all(|(id, place)| response.places.get(id) == Some(place));
        (!is_known).then(|| (pod.name.clone(), moved))
    });
    updates.collect()
}

/// The leader of this member's term, if its log lacks that leader. A member that was restored from an older disk gets no
/// more entries, and must ask the leader before it can rejoin.
fn unknown_leader(facts: &Facts, genesis: &Genesis, response: &Member) -> Option<(MemberId, Place)> {
    let known = &response.membership.as_ref()?.members;
    let (pod, leader) = facts.responses(genesis).find(|(_, other)| {
        other.role == Role::Leader && other.term == response.term && !known.contains_key(&other.id)
    })?;
    Some((leader.id, pod.place.clone()?))
}

/// The peers whose current location differs from the one in this member's log.
fn moved(response: &Member, current: &BTreeMap<MemberId, &Place>) -> BTreeMap<MemberId, Place> {
    let members = response.membership.iter().flat_map(|membership| &membership.members);
    let others = members.filter(|(id, _)| **id != response.id);
    let moved = others.filter_map(|(id, place)| {
        let actual = current.get(id)?;
        let differs = (&actual.pod, &actual.address) != (&place.pod, &place.address);
        differs.then(|| (*id, (*actual).clone()))
    });
    moved.collect()
}
