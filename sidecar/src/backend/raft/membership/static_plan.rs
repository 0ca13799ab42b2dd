//! Plans the formation of a group with static membership. The first listed member bootstraps the group, and
//! the leader adds the others. No I/O.
//!
//! The leader also follows edits of the list. Its own copy may be outdated or mistyped, so it changes an address only if
//! the member responds there, and removes a name only if every listed member has the same list.

use std::collections::{BTreeMap, BTreeSet};

use decree_wire::document::group::FixedMember;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A member's id.
type Id = u64;

/// The status that a listed member reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerStatus {
    pub(crate) id: Id,
    /// Its log is not empty.
    pub(super) has_state: bool,
    /// It has lost entries that it acknowledged.
    pub(super) is_stale: bool,
    /// It has stopped, because it has committed entries that the leader lacks.
    pub(super) has_conflict: bool,
    /// The [`list_hash`] of its configuration, once it has compared that with the group.
    pub(super) list: Option<u64>,
}

/// A current member of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) agent: String,
    pub(super) address: String,
    pub(super) is_voter: bool,
    /// It has caught up enough to vote without delaying commits.
    pub(super) caught_up: bool,
}

/// The local member's view of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Facts {
    /// Whether the local log is non-empty.
    pub(super) has_state: bool,
    /// Whether the local member is the leader.
    pub(super) is_leader: bool,
    /// The current membership.
    pub(super) members: BTreeMap<Id, Member>,
    /// The status of each pod that responded.
    pub(super) statuses: BTreeMap<String, PeerStatus>,
    /// The unlisted pods that have not responded for some time.
    pub(super) stopped: BTreeSet<String>,
}

impl Facts {
    /// The members whose pods are not in `fixed`.
    pub(super) fn unlisted(&self, fixed: &[FixedMember]) -> impl Iterator<Item = (&Id, &Member)> {
        self.members.iter().filter(move |(_, member)| fixed.iter().all(|listed| listed.pod != member.agent))
    }

    /// The status of a listed pod, unless it has another pod's disk. That may be a copy, which must not vote as well.
    pub(super) fn own_status(&self, pod: &str) -> Option<&PeerStatus> {
        self.statuses
            .get(pod)
            .filter(|status| self.members.get(&status.id).is_none_or(|member| member.agent == pod))
    }
}

/// Whether `listed` has none of the current voters. Its first member would find no log among the others, and start an empty
/// group with the same incarnation.
pub(super) fn replaces_all_voters(listed: &[FixedMember], voters: &[&str]) -> bool {
    !voters.is_empty() && listed.iter().all(|member| !voters.contains(&member.pod.as_str()))
}

/// Identifies the names in a list, regardless of their order. Members compare it, so it must not change.
pub(super) fn list_hash(fixed: &[FixedMember]) -> u64 {
    let pods: BTreeSet<_> = fixed.iter().map(|listed| &listed.pod).collect();
    pods.into_iter().fold(0, |hash, pod| xxh3_64_with_seed(pod.as_bytes(), hash))
}

/// The local member's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Bootstrap,
    /// Adds a learner, or changes a member's address.
    Add(Id, FixedMember),
    /// Promotes a learner to voter, optionally replacing a lost voter.
    Promote(Id, Option<Id>),
    Remove(Id),
    /// Waits for other members, for the given reason.
    Wait(String),
    /// Nothing to do: the group is complete, or another member is the leader.
    Idle,
}

/// Chooses the next step that pod `own` takes toward the static membership.
pub(super) fn step(own_pod: &str, fixed: &[FixedMember], facts: &Facts) -> Step {
    if !facts.has_state {
        return bootstrap_step(own_pod, fixed, facts);
    }
    if !facts.is_leader {
        return Step::Idle;
    }
    let mut missing = Vec::new();
    for member in fixed {
        let Some(status) = facts.own_status(&member.pod) else {
            missing.push(member.pod.as_str());
            continue;
        };
        // The member id is lost with the disk. The pod returns as a new member, and the old member never
        // does.
        let mut lost =
            facts.members.iter().filter(|(id, other)| other.agent == member.pod && **id != status.id);
        match facts.members.get(&status.id) {
            None => return Step::Add(status.id, member.clone()),
            Some(known) if known.address != member.address => return Step::Add(status.id, member.clone()),
            Some(Member { is_voter: false, caught_up: true, .. }) => {
                // Replace the lost voter in one step. Four voters with one lost would tolerate no further
                // failure.
                let instead_of = lost.find(|(_, other)| other.is_voter).map(|(id, _)| *id);
                return Step::Promote(status.id, instead_of);
            }
            Some(Member { is_voter: false, caught_up: false, .. }) => {
                return Step::Wait(format!("{} is still catching up on the log", member.pod));
            }
            Some(Member { is_voter: true, .. }) => {}
        }
        if let Some((id, _)) = lost.next() {
            return Step::Remove(*id);
        }
    }
    if missing.is_empty() {
        removable(fixed, facts).map_or(Step::Idle, Step::Remove)
    } else {
        Step::Wait(format!("no response from {}", missing.join(", ")))
    }
}

/// An unlisted member that can be removed, once every listed member is a voter.
fn removable(fixed: &[FixedMember], facts: &Facts) -> Option<Id> {
    let (id, _) = facts.unlisted(fixed).find(|(_, member)| facts.stopped.contains(&member.agent))?;
    let list = Some(list_hash(fixed));
    let agrees = |listed: &FixedMember| {
        facts
            .own_status(&listed.pod)
            .is_some_and(|status| status.list == list && !status.is_stale && !status.has_conflict)
    };
    let stopped =
        facts.unlisted(fixed).filter(|(_, member)| member.is_voter && facts.stopped.contains(&member.agent));
    // Without a quorum, the change would stay in the log, and take effect at some later time.
    (fixed.iter().all(agrees) && fixed.len() > stopped.count()).then_some(*id)
}

/// Bootstraps only if no member has a log. Otherwise a first member that lost its disk would start a second
/// history under the same incarnation.
fn bootstrap_step(own_pod: &str, fixed: &[FixedMember], facts: &Facts) -> Step {
    if fixed.first().is_none_or(|first| first.pod != own_pod) {
        return Step::Wait("waiting for the group's leader to add this member".into());
    }
    let others = || fixed.iter().filter(|member| member.pod != own_pod);
    let unresponsive: Vec<_> = others()
        .filter(|member| !facts.statuses.contains_key(&member.pod))
        .map(|member| member.pod.as_str())
        .collect();
    if facts.statuses.values().any(|status| status.has_state) {
        return Step::Wait("the group already exists; waiting for its leader to add this member".into());
    }
    if !unresponsive.is_empty() {
        let why = "the group bootstraps once every member reports an empty log";
        return Step::Wait(format!("{why}; no response from {}", unresponsive.join(", ")));
    }
    Step::Bootstrap
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn fixed() -> Vec<FixedMember> {
        ["a", "b", "c"].map(|pod| FixedMember { pod: pod.into(), address: format!("{pod}:1") }).into()
    }

    fn statuses(pods: &[(&str, Id, bool)]) -> BTreeMap<String, PeerStatus> {
        let list = Some(list_hash(&fixed()));
        pods.iter()
            .map(|(pod, id, has_state)| {
                (
                    (*pod).to_owned(),
                    PeerStatus { id: *id, has_state: *has_state, is_stale: false, has_conflict: false, list },
                )
            })
            .collect()
    }

    pub(in super::super) fn voter(pod: &str) -> Member {
        Member { agent: pod.into(), address: format!("{pod}:1"), is_voter: true, caught_up: true }
    }

    /// What the leader knows about a group that matches its list.
    pub(in super::super) fn complete() -> Facts {
        Facts {
            has_state: true,
            is_leader: true,
            members: [(1, voter("a")), (2, voter("b")), (3, voter("c"))].into(),
            statuses: statuses(&[("a", 1, true), ("b", 2, true), ("c", 3, true)]),
            stopped: BTreeSet::new(),
        }
    }

    #[test]
    fn an_address_changes_only_if_the_same_pod_responds_there() {
        let mut list = fixed();
        list[2].address = "c:2".into();
        let mut facts = complete();
        assert_eq!(step("a", &list, &facts), Step::Add(3, list[2].clone()));
        facts.statuses.get_mut("c").unwrap().id = 2;
        assert!(matches!(step("a", &list, &facts), Step::Wait(_)), "it has a copy of another disk");
        facts.statuses.remove("c");
        assert!(matches!(step("a", &list, &facts), Step::Wait(_)));
    }

    #[test]
    fn an_unlisted_voter_is_removed_only_if_it_has_stopped_and_all_listed_voters_agree() {
        let is_removed = |change: fn(&mut Facts)| {
            let mut facts = Facts { stopped: ["old".to_owned()].into(), ..complete() };
            facts.members.insert(4, voter("old"));
            change(&mut facts);
            step("a", &fixed(), &facts) == Step::Remove(4)
        };
        assert!(is_removed(|_| {}));
        assert!(!is_removed(|facts| facts.stopped.clear()));
        assert!(!is_removed(|facts| _ = facts.statuses.remove("c")));
        assert!(!is_removed(|facts| facts.statuses.get_mut("c").unwrap().list = None));
        assert!(!is_removed(
            |facts| facts.statuses.get_mut("c").unwrap().list = Some(list_hash(&fixed()[1..]))
        ));
        assert!(!is_removed(|facts| facts.statuses.get_mut("c").unwrap().is_stale = true));
        assert!(!is_removed(|facts| facts.members.get_mut(&3).unwrap().is_voter = false));
        assert!(!is_removed(|facts| facts.members.extend([(5, voter("old")), (6, voter("old"))])));
    }

    #[test]
    fn the_first_member_bootstraps_only_when_all_report_empty_logs() {
        let mut facts = Facts { statuses: statuses(&[("a", 1, false), ("b", 2, false)]), ..Facts::default() };
        assert!(matches!(step("a", &fixed(), &facts), Step::Wait(why) if why.contains("from c")));
        facts.statuses = statuses(&[("a", 1, false), ("b", 2, false), ("c", 3, false)]);
        assert_eq!(step("a", &fixed(), &facts), Step::Bootstrap);
        assert!(matches!(step("b", &fixed(), &facts), Step::Wait(_)));
        facts.statuses = statuses(&[("a", 4, false), ("b", 2, true), ("c", 3, true)]);
        assert!(matches!(step("a", &fixed(), &facts), Step::Wait(why) if why.contains("already exists")));
    }

    #[test]
    fn the_leader_adds_members_one_at_a_time_and_replaces_one_that_lost_its_disk() {
        let mut members = BTreeMap::from([(1, "a")]);
        let mut voters = vec![1];
        let mut done = Vec::new();
        loop {
            let facts = Facts {
                has_state: true,
                is_leader: true,
                members: members
                    .iter()
                    .map(|(id, agent)| (*id, Member { is_voter: voters.contains(id), ..voter(agent) }))
                    .collect(),
                statuses: statuses(&[
                    ("a", 1, true),
                    ("b", 2, true),
                    ("c", if done.len() < 4 { 3 } else { 9 }, true),
                ]),
                stopped: BTreeSet::new(),
            };
            match step("b", &fixed(), &facts) {
                Step::Add(id, member) => {
                    done.push(format!("add {id}"));
                    members.insert(id, if member.pod == "b" { "b" } else { "c" });
                }
                Step::Promote(id, instead_of) => {
                    done.push(format!("promote {id} {instead_of:?}"));
                    voters.retain(|voter| Some(*voter) != instead_of);
                    voters.push(id);
                }
                Step::Remove(id) => {
                    done.push(format!("remove {id}"));
                    members.remove(&id);
                    voters.retain(|voter| *voter != id);
                }
                other => {
                    assert_eq!(other, Step::Idle);
                    break;
                }
            }
        }
        let grown = "add 2, promote 2 None, add 3, promote 3 None";
        assert_eq!(done.join(", "), format!("{grown}, add 9, promote 9 Some(3), remove 3"));
        let lagging = Member { is_voter: false, caught_up: false, ..voter("b") };
        let members = BTreeMap::from([(1, voter("a")), (2, lagging)]);
        let lagging = Facts { members, ..complete() };
        assert!(matches!(step("a", &fixed(), &lagging), Step::Wait(why) if why.contains("b is still")));
        let idle = Facts { has_state: true, ..Facts::default() };
        assert_eq!(step("a", &fixed(), &idle), Step::Idle, "another member is the leader");
    }
}
