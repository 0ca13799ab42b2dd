//! Plans the formation of a group with static membership. The first listed member bootstraps the group, and
//! the leader adds the others. No I/O.

use std::collections::BTreeMap;

use decree_wire::document::group::FixedMember;

/// A member's id.
type Id = u64;

/// The status that a listed member reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerStatus {
    pub(super) id: Id,
    /// Its log is not empty.
    pub(super) has_state: bool,
}

/// A current member of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) agent: String,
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
}

/// The local member's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Bootstrap,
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
        let Some(status) = facts.statuses.get(&member.pod) else {
            missing.push(member.pod.as_str());
            continue;
        };
        // The member id is lost with the disk. The pod returns as a new member, and the old member never
        // does.
        let mut lost =
            facts.members.iter().filter(|(id, other)| other.agent == member.pod && **id != status.id);
        match facts.members.get(&status.id) {
            None => return Step::Add(status.id, member.clone()),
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
        Step::Idle
    } else {
        Step::Wait(format!("no response from {}", missing.join(", ")))
    }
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
mod tests {
    use super::*;

    fn fixed() -> Vec<FixedMember> {
        ["a", "b", "c"].map(|pod| FixedMember { pod: pod.into(), address: format!("{pod}:1") }).into()
    }

    fn statuses(pods: &[(&str, Id, bool)]) -> BTreeMap<String, PeerStatus> {
        pods.iter()
            .map(|(pod, id, has_state)| ((*pod).to_owned(), PeerStatus { id: *id, has_state: *has_state }))
            .collect()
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
                    .map(|(id, agent)| {
                        (
                            *id,
                            Member { agent: (*agent).into(), is_voter: voters.contains(id), caught_up: true },
                        )
                    })
                    .collect(),
                statuses: statuses(&[
                    ("a", 1, true),
                    ("b", 2, true),
                    ("c", if done.len() < 4 { 3 } else { 9 }, true),
                ]),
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
        let lagging = Member { agent: "b".into(), is_voter: false, caught_up: false };
        let statuses = statuses(&[("a", 1, true), ("b", 2, true), ("c", 3, true)]);
        let leader = Member { agent: "a".into(), is_voter: true, caught_up: true };
        let members = BTreeMap::from([(1, leader), (2, lagging)]);
        let lagging = Facts { has_state: true, is_leader: true, members, statuses };
        assert!(matches!(step("a", &fixed(), &lagging), Step::Wait(why) if why.contains("b is still")));
        let idle = Facts { has_state: true, ..Facts::default() };
        assert_eq!(step("a", &fixed(), &idle), Step::Idle, "another member is the leader");
    }
}
