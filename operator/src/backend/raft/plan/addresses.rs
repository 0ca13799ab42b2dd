//! Plans address updates for members that cannot learn them from the log.
//!
//! A re-created pod has a different address than the log records, and without a leader the log cannot be
//! updated. A returning member also rejects a leader whose disk has moved to another pod, so it never
//! receives the entry that records the move.

use std::collections::BTreeMap;

use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::{Member, Place};

use crate::backend::raft::facts::Facts;

/// Members with outdated peer addresses, and the addresses to send them. Members in contact with a leader get
/// them from the log instead.
pub(super) fn address_updates(
    facts: &Facts,
    genesis: &Genesis,
    is_heard: impl Fn(MemberId) -> bool,
) -> Vec<(String, BTreeMap<MemberId, Place>)> {
    let answers = facts.answers(genesis);
    let there: BTreeMap<MemberId, &Place> =
        answers.filter_map(|(pod, answer)| Some((answer.id, pod.place.as_ref()?))).collect();
    let unheard = facts.answers(genesis).filter(|(_, answer)| !is_heard(answer.id));
    let told = unheard.filter_map(|(pod, answer)| {
        let moved = moved(answer, &there);
        let known = moved.iter().all(|(id, place)| answer.places.get(id) == Some(place));
        (!known).then(|| (pod.name.clone(), moved))
    });
    told.collect()
}

/// The peers whose current location differs from the one in this member's log.
fn moved(answer: &Member, there: &BTreeMap<MemberId, &Place>) -> BTreeMap<MemberId, Place> {
    let members = answer.membership.iter().flat_map(|membership| &membership.members);
    let others = members.filter(|(id, _)| **id != answer.id);
    let moved = others.filter_map(|(id, place)| {
        let now = there.get(id)?;
        let differs = (&now.pod, &now.address) != (&place.pod, &place.address);
        differs.then(|| (*id, (*now).clone()))
    });
    moved.collect()
}
