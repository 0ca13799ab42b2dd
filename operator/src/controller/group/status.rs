//! Step 5: builds the status from whatever is known, even if earlier steps failed. Does no I/O; callers pass
//! in the current time.

use std::collections::BTreeMap;

use decree_crds::group::status::{ConsensusGroupStatus, EngineStatus, MemberStatus, Role};
use decree_wire::ancestor::MARGIN;
use decree_wire::group::{Genesis, MemberId};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::backend::raft::view::{Health, View};
use crate::controller::conditions::{Conditions, READY, RECONCILING};
use crate::model::conditions::{Alert, Problem};

const QUORUM: &str = "Quorum";
/// The committed position is written immediately once it has advanced by more than this.
const MAX_COMMITTED_LAG: i64 = (MARGIN / 2).cast_signed();

/// The inputs of a status.
#[derive(Debug)]
pub struct Facts<'a> {
    /// The current status.
    pub previous: &'a ConsensusGroupStatus,
    /// The observed generation.
    pub generation: Option<i64>,
    /// The engine that the group is bound to.
    pub engine: Option<&'a EngineStatus>,
    /// The desired number of voters.
    pub voters: usize,
    /// The leader's view and the genesis, if there is a confirmed leader.
    pub led: Option<(&'a View<'a>, &'a Genesis)>,
    /// Why nothing can be ordered, as reason and message.
    pub no_quorum: Option<(&'static str, &'a str)>,
    /// Why the group is not ready.
    pub problems: &'a [Problem],
    /// Warnings that do not affect readiness.
    pub alerts: &'a [Alert],
    /// Work in progress.
    pub waiting: Option<&'a str>,
    /// Whether positions and timestamps may be updated, which happens at most every 30 s.
    pub numbers: bool,
    /// The current time.
    pub now: Timestamp,
}

/// Builds the desired status. `genesis` and `engine` are carried over unchanged.
pub fn status(facts: &Facts<'_>) -> ConsensusGroupStatus {
    let previous = facts.previous;
    let mut status = ConsensusGroupStatus {
        observed_generation: facts.generation,
        conditions: conditions(facts),
        leader: None,
        voters: Some(format!("0/{}", facts.voters)),
        ..previous.clone()
    };
    let Some((view, genesis)) = facts.led else { return status };
    status.leader = Some(view.pod.name.clone());
    status.term = Some(number(view.leader.term));
    let serving = view.voters().iter().filter(|id| view.counts_toward_quorum(**id)).count();
    status.voters = Some(format!("{serving}/{}", facts.voters));
    let committed = view.leader.committed.map(|index| number(genesis.position(index).0));
    // A recovered epoch starts a fixed margin beyond this position, so it must not lag too far behind.
    let is_far_behind =
        |recorded: i64| committed.is_some_and(|now| now.saturating_sub(recorded) > MAX_COMMITTED_LAG);
    if facts.numbers || previous.committed.is_none_or(is_far_behind) {
        status.committed = committed.or(previous.committed);
    }
    // An uncommitted membership may still be reverted.
    if view.membership.committed {
        status.members = members(view, genesis, facts);
        status.members_of = Some(genesis.incarnation.0.clone());
    }
    status
}

fn members(view: &View<'_>, genesis: &Genesis, facts: &Facts<'_>) -> Vec<MemberStatus> {
    let previous_members: BTreeMap<&str, &MemberStatus> =
        facts.previous.members.iter().map(|member| (member.id.as_str(), member)).collect();
    let voters = view.voters();
    let member = |(id, pod): (MemberId, &str)| {
        let name = id.to_string();
        let role = if voters.contains(&id) { Role::Voter } else { Role::Learner };
        let recorded = if facts.numbers { None } else { previous_members.get(name.as_str()) };
        let (matched, last_seen) = match recorded {
            Some(recorded) => (recorded.matched, recorded.last_seen.clone()),
            None => {
                let matched = view.matched(id).map(|index| number(genesis.position(index).0));
                (matched, view.seen_ms(id).and_then(|ago| time_ago(ago, facts.now)))
            }
        };
        let observed = view.facts.pods.iter().find(|observed| observed.name == pod);
        let claim = match observed {
            Some(observed) => observed.claim.clone(),
            None => previous_members.get(name.as_str()).and_then(|recorded| recorded.claim.clone()),
        };
        MemberStatus { id: name, pod: pod.to_owned(), role, claim, matched, last_seen }
    };
    let current = view.membership.members.iter().map(|(id, place)| member((*id, place.pod.as_str())));
    current.chain(returning_members(view, genesis, facts.previous)).collect()
}

/// Removed members that will return with their disks. They stay in the status, because they hold the log if
/// all other disks are lost.
fn returning_members<'a>(
    view: &'a View<'_>,
    genesis: &Genesis,
    previous: &'a ConsensusGroupStatus,
) -> impl Iterator<Item = MemberStatus> + 'a {
    let is_same_epoch = previous.members_of.as_ref() == Some(&genesis.incarnation.0);
    let will_return = |recorded: &MemberStatus, id: MemberId| match view.facts.health(id, &recorded.pod) {
        Health::Lost => false,
        Health::Away => view.facts.will_return(id, &recorded.pod),
        Health::Well | Health::Silent | Health::Leaving => recorded.claim.is_some(),
    };
    let gone = previous.members.iter().filter(move |recorded| {
        let id = recorded.id.parse::<MemberId>().ok().filter(|id| !view.membership.members.contains_key(id));
        is_same_epoch && id.is_some_and(|id| will_return(recorded, id))
    });
    gone.map(|recorded| MemberStatus { role: Role::Learner, ..recorded.clone() })
}

fn time_ago(milliseconds: u64, now: Timestamp) -> Option<Time> {
    let seconds = i64::try_from(milliseconds / 1000).ok()?;
    let at = now.checked_sub(SignedDuration::from_secs(seconds)).ok()?;
    // The API server truncates to whole seconds, so a finer value would never compare equal.
    Timestamp::from_second(at.as_second()).ok().map(Time)
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn conditions(facts: &Facts<'_>) -> Vec<Condition> {
    let mut conditions = Conditions::new(&facts.previous.conditions, facts.generation, facts.now);
    if facts.problems.is_empty() {
        let engine = facts.engine.map(|engine| engine.name.as_str()).unwrap_or_default();
        conditions.push(READY, true, "Bound", format!("The group is bound to engine {engine}."));
        if let Some(waiting) = facts.waiting {
            conditions.push(RECONCILING, true, "Changing", waiting.to_owned());
        }
    } else {
        conditions.push_not_ready(facts.problems, |_| " ");
    }
    let (has_quorum, reason, message) = match (facts.no_quorum, facts.led) {
        (Some((reason, message)), _) => (false, reason, message.to_owned()),
        (None, Some((view, _))) => {
            (true, "Led", format!("Pod {} is the leader and has a quorum.", view.pod.name))
        }
        (None, None) => (false, "Unknown", "The state of the group's members is unknown.".to_owned()),
    };
    conditions.push(QUORUM, has_quorum, reason, message);
    conditions.finish(facts.problems, facts.alerts, |_| " ")
}

/// Returns `previous` with one condition added or replaced.
pub(crate) fn with_condition(
    previous: &ConsensusGroupStatus,
    type_: &str,
    message: &str,
    generation: Option<i64>,
    now: Timestamp,
) -> ConsensusGroupStatus {
    let mut status = previous.clone();
    if status.conditions.iter().any(|c| c.type_ == type_ && c.message == message) {
        return status;
    }
    status.conditions.retain(|condition| condition.type_ != type_);
    let mut conditions = Conditions::new(&status.conditions, generation, now);
    conditions.push(type_, true, type_, message.into());
    ConsensusGroupStatus { conditions: conditions.merge(), ..status }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::raft::facts::RecordedMember;
    use crate::backend::raft::plan::tests::group;
    use crate::controller::conditions::summary;

    fn facts<'a>(previous: &'a ConsensusGroupStatus, engine: &'a EngineStatus) -> Facts<'a> {
        Facts {
            previous,
            generation: Some(1),
            engine: Some(engine),
            voters: 3,
            led: None,
            no_quorum: None,
            problems: &[],
            alerts: &[],
            waiting: None,
            numbers: true,
            now: Timestamp::from_second(1000).unwrap(),
        }
    }

    #[test]
    fn a_group_is_ready_when_referenced_and_has_a_quorum_when_it_has_a_leader() {
        let empty_status = ConsensusGroupStatus::default();
        let engine = EngineStatus::default();
        let unreferenced = [Problem::transient("NotNamed", "no engine references it".into())];
        let alone = Facts { problems: &unreferenced, engine: None, ..facts(&empty_status, &engine) };
        assert_eq!(
            summary(
                &status(&Facts { no_quorum: Some(("NotNamed", "no engine references it")), ..alone })
                    .conditions
            ),
            [
                ("NotNamed", "True", "NotNamed"),
                ("Quorum", "False", "NotNamed"),
                ("Ready", "False", "NotNamed"),
                ("Reconciling", "True", "NotNamed")
            ]
        );
        let empty = Facts { no_quorum: Some(("NoMembers", "no pod")), ..facts(&empty_status, &engine) };
        assert_eq!(
            summary(&status(&empty).conditions),
            [("Quorum", "False", "NoMembers"), ("Ready", "True", "Bound")]
        );
        let group_facts = group(&[1, 2, 3], &[]);
        let genesis = group_facts.genesis.as_ref().unwrap();
        let view = View::of(&group_facts, genesis).unwrap();
        let led = status(&Facts { led: Some((&view, genesis)), ..facts(&empty_status, &engine) });
        assert_eq!(summary(&led.conditions), [("Quorum", "True", "Led"), ("Ready", "True", "Bound")]);
        assert_eq!((led.leader.as_deref(), led.term, led.committed), (Some("opa-1"), Some(2), Some(5000)));
        assert_eq!((led.voters.as_deref(), led.members.len()), (Some("3/3"), 3));
        assert!(led.members.iter().all(|member| member.role == Role::Voter && member.matched == Some(5000)));
    }

    #[test]
    fn positions_are_updated_periodically_and_members_only_when_committed() {
        let empty_status = ConsensusGroupStatus::default();
        let engine = EngineStatus::default();
        let status_at = |group_facts: &crate::backend::raft::facts::Facts,
                         previous: &ConsensusGroupStatus,
                         progress_due,
                         second| {
            let genesis = group_facts.genesis.as_ref().unwrap();
            let view = View::of(group_facts, genesis).unwrap();
            let now = Timestamp::from_second(second).unwrap();
            status(&Facts {
                led: Some((&view, genesis)),
                numbers: progress_due,
                now,
                ..facts(previous, &engine)
            })
        };
        let first = status_at(&group(&[1, 2, 3], &[]), &empty_status, true, 1000);
        let mut more = group(&[1, 2, 3], &[]);
        for pod in &mut more.pods {
            let response = pod.answer.as_mut().unwrap();
            response.last = Some(6000);
            response.committed = Some(6000);
        }
        assert_eq!(status_at(&more, &first, false, 1010), first);
        assert_eq!(status_at(&more, &first, true, 1030).committed, Some(6000));
        let mut uncommitted = group(&[1, 2], &[3]);
        let membership = uncommitted.pods[0].answer.as_mut().unwrap().membership.as_mut().unwrap();
        membership.committed = false;
        assert_eq!(status_at(&uncommitted, &first, true, 1030).members, first.members);
        let lost = status(&Facts { no_quorum: Some(("NoLeader", "none")), ..facts(&first, &engine) });
        assert_eq!((lost.leader.clone(), lost.voters.as_deref()), (None, Some("0/3")));
        assert_eq!(
            (lost.members, lost.committed),
            (first.members, first.committed),
            "the last values are kept"
        );
    }

    #[test]
    fn a_removed_member_that_will_return_with_its_disk_stays_in_the_status() {
        let empty_status = ConsensusGroupStatus::default();
        let engine = EngineStatus::default();
        let status_of = |group_facts: &crate::backend::raft::facts::Facts,
                         previous: &ConsensusGroupStatus| {
            let genesis = group_facts.genesis.as_ref().unwrap();
            let view = View::of(group_facts, genesis).unwrap();
            status(&Facts { led: Some((&view, genesis)), ..facts(previous, &engine) })
        };
        let mut both = group(&[1, 2], &[]);
        for pod in &mut both.pods {
            pod.claim = Some(format!("state-{}", pod.name));
        }
        let earlier = status_of(&both, &empty_status);
        let mut alone = group(&[1], &[]);
        let member = RecordedMember {
            id: MemberId(2),
            pod: "opa-2".into(),
            votes: true,
            claim: Some("state-opa-2".into()),
        };
        alone.remembered.push(member);
        alone.wanted = ["opa-1", "opa-2"].map(str::to_owned).into();
        let gone = status_of(&alone, &earlier);
        assert_eq!(gone.members.len(), 1, "its volume was deleted");
        alone.claims.insert("state-opa-2".into());
        let unavailable = status_of(&alone, &earlier);
        assert_eq!((unavailable.members.len(), unavailable.members[1].role), (2, Role::Learner));
        assert_eq!(status_of(&alone, &unavailable), unavailable, "the member is kept until it returns");
        assert!(alone.wanted.remove("opa-2"));
        assert_eq!(status_of(&alone, &unavailable).members.len(), 1, "no pod will use the volume");
    }
}
