//! Planner unit tests and their shared fixtures.

mod archive;
mod import;
mod published;
mod recovery;
mod recreate;
mod restart;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_wire::group::{Durability, Genesis, LogId, MemberId};
use decree_wire::member::{Leads, Member, Membership, Other, Place, Role};
use decree_wire::position::{Incarnation, Position};

use super::plan;
use crate::backend::raft::facts::{Facts, Pod};
use crate::backend::raft::name::GroupName;
use crate::backend::raft::step::{LeaderRequest, Plan, Step};

const SEEN: LogId = LogId { term: 2, index: 40 };

fn genesis(incarnation: &str) -> Genesis {
    Genesis {
        incarnation: Incarnation(incarnation.into()),
        base: Position(0),
        first: MemberId(1),
        durability: Durability::Quorum,
        ancestors: vec![],
    }
}

/// A pod without a genesis. `id` is both its member id and its node number.
fn blank(id: u64) -> Pod {
    let name = format!("opa-{id}");
    let place = Place { pod: name.clone(), address: format!("10.0.0.{id}:7073"), zone: format!("node-{id}") };
    let response = Member {
        level: decree_wire::PROTOCOL_LEVEL,
        id: MemberId(id),
        pod: name.clone(),
        ..Member::default()
    };
    Pod {
        name,
        place: Some(place),
        ending: false,
        begun: true,
        elder: true,
        open: false,
        claim: None,
        answer: Some(response),
    }
}

fn facts(pods: Vec<Pod>) -> Facts {
    Facts {
        name: GroupName { namespace: "shop".into(), name: "policy".into() },
        voters: 3,
        election_timeout: Duration::from_secs(1),
        pods,
        fresh: Incarnation("fresh".into()),
        ..Facts::default()
    }
}

/// A fully caught-up group with one pod per member. The first voter is the leader.
pub(crate) fn group(voters: &[u64], learners: &[u64]) -> Facts {
    let all = || voters.iter().chain(learners);
    let pods: Vec<Pod> = all().map(|id| blank(*id)).collect();
    let members: BTreeMap<MemberId, Place> =
        pods.iter().zip(all()).map(|(pod, id)| (MemberId(*id), pod.place.clone().unwrap())).collect();
    let voting = voters.iter().map(|id| MemberId(*id)).collect();
    let membership = Membership { at: SEEN, committed: true, voters: vec![voting], members };
    let mut facts = Facts { genesis: Some(genesis("one")), ..facts(pods) };
    for (pod, id) in facts.pods.iter_mut().zip(all()) {
        let response = pod.answer.as_mut().unwrap();
        response.genesis = Some(genesis("one"));
        response.role = if voters.contains(id) { Role::Follower } else { Role::Learner };
        response.term = 2;
        response.last = Some(5000);
        response.committed = Some(5000);
        response.last_term = Some(2);
        response.membership = Some(membership.clone());
    }
    let leader = facts.pods[0].answer.as_mut().unwrap();
    leader.role = Role::Leader;
    let others = all().skip(1).map(|id| (MemberId(*id), Other { matched: Some(5000), seen_ms: Some(20) }));
    leader.leads = Some(Leads { quorum_seen_ms: Some(20), others: others.collect() });
    facts
}

impl Facts {
    fn member(&mut self, id: u64) -> &mut Member {
        let member = self.pods.iter_mut().find_map(|pod| pod.answer.as_mut().filter(|a| a.id.0 == id));
        member.unwrap()
    }

    fn pod(&mut self, id: u64) -> &mut Pod {
        self.pods.iter_mut().find(|pod| pod.name == format!("opa-{id}")).unwrap()
    }

    fn without_pod(mut self, id: u64) -> Self {
        self.pods.retain(|pod| pod.name != format!("opa-{id}"));
        self
    }

    /// The leader's view of another member. The leader must be in the first pod.
    fn other(&mut self, id: u64) -> &mut Other {
        let leader = self.pods[0].answer.as_mut().unwrap();
        leader.leads.as_mut().unwrap().others.get_mut(&MemberId(id)).unwrap()
    }

    fn update_membership(&mut self, change: impl Fn(&mut Membership)) {
        change(self.pods[0].answer.as_mut().unwrap().membership.as_mut().unwrap());
    }
}

/// The plan's request to the leader, if any.
fn leader_request(plan: &Plan) -> Option<LeaderRequest> {
    match plan.step.clone() {
        Some(Step::Lead { order: request, .. }) => Some(request),
        _ => None,
    }
}

fn promote(id: u64, instead_of: Option<u64>) -> Option<LeaderRequest> {
    Some(LeaderRequest::Promote { seen: SEEN, id: MemberId(id), instead_of: instead_of.map(MemberId) })
}

fn remove(id: u64, as_learner: bool) -> Option<LeaderRequest> {
    Some(LeaderRequest::Remove { seen: SEEN, id: MemberId(id), stays: as_learner })
}

fn record_step(genesis: Genesis) -> Option<Step> {
    Some(Step::Remember { genesis, lost: None })
}

fn resume(genesis: Genesis) -> Option<Step> {
    Some(Step::Resume { genesis, last: None })
}

fn reasons(plan: &Plan) -> Vec<&'static str> {
    plan.problems.iter().map(|problem| problem.reason).collect()
}

#[test]
fn a_new_group_stores_its_genesis_before_the_first_member_starts() {
    let mut facts = facts(vec![blank(2), blank(1)]);
    let Some(Step::Remember { genesis, .. }) = plan(&facts).step else { panic!("no genesis is recorded") };
    assert_eq!((genesis.incarnation.0.as_str(), genesis.first), ("fresh", MemberId(1)));
    facts.genesis = Some(genesis.clone());
    facts.fresh = Incarnation("fresher".into());
    let initialize = plan(&facts).step;
    let Some(Step::Initialize { pod, genesis: planned_genesis, .. }) = &initialize else {
        panic!("{initialize:?}")
    };
    assert_eq!((pod.as_str(), planned_genesis), ("opa-1", &genesis));
    // The request was sent, but the operator crashed before it saw the result.
    facts.member(1).genesis = Some(genesis);
    assert_eq!(plan(&facts).step, initialize);
}

#[test]
fn no_group_starts_while_an_unresponsive_pod_may_hold_an_earlier_log() {
    let mut facts = facts(vec![blank(1), blank(2)]);
    facts.pods[1].answer = None;
    assert_eq!((plan(&facts).step, plan(&facts).waiting.is_some()), (None, true));
    facts.pods[1].begun = false;
    facts.pods[1].claim = Some("state-opa-2".into());
    assert_eq!(plan(&facts).step, None, "its volume predates the group, and its sidecar has not started");
    let (_, message) = plan(&facts).no_quorum.unwrap();
    assert!(message.contains("opa-2, on volume state-opa-2, may"), "{message}");
    facts.pods[1].elder = false;
    assert!(plan(&facts).step.is_some(), "a pod that is newer than the group holds no earlier log");
    let no_quorum = plan(&Facts { pods: vec![], ..facts });
    assert_eq!((no_quorum.step, no_quorum.no_quorum.unwrap().0), (None, "NoMembers"));
}

#[test]
fn an_unreachable_sidecar_is_reported_with_its_port() {
    let no_quorum = |predates_group, started| {
        let silent = Pod { answer: None, elder: predates_group, begun: started, ..blank(1) };
        plan(&facts(vec![silent])).no_quorum.unwrap()
    };
    for (predates_group, reason) in [(true, "Beginning"), (false, "NoMembers")] {
        let (actual, message) = no_quorum(predates_group, true);
        assert_eq!(actual, reason);
        assert!(message.contains("port 7073 of pod opa-1") && message.contains("NetworkPolicy"), "{message}");
        assert!(
            !no_quorum(predates_group, false).1.contains("NetworkPolicy"),
            "the sidecar has not started yet"
        );
    }
}

#[test]
fn a_recreated_group_resumes_the_genesis_that_its_pods_report() {
    let recreated = Facts { genesis: None, ..group(&[1, 2, 3], &[]) };
    assert_eq!(plan(&recreated).step, resume(genesis("one")));
    let mut two = recreated;
    two.member(2).genesis = Some(genesis("two"));
    assert_eq!((plan(&two).step, reasons(&plan(&two))), (None, vec!["SeveralHistories"]));
}

#[test]
fn no_second_log_starts_after_the_first_member_is_lost() {
    let mut first_lost =
        Facts { genesis: Some(genesis("one")), asked: true, ..facts(vec![blank(7), blank(8)]) };
    let planned = plan(&first_lost);
    assert_eq!((planned.step.clone(), reasons(&planned)), (None, vec!["QuorumLost"]));
    first_lost.pods[0].answer = None;
    assert_eq!(
        reasons(&plan(&first_lost)),
        Vec::<&str>::new(),
        "the unresponsive pod may be the first member"
    );
}

#[test]
fn a_genesis_that_no_member_was_asked_to_start_is_replaced() {
    let mut first_lost = Facts { genesis: Some(genesis("one")), ..facts(vec![blank(7), blank(8)]) };
    let Some(Step::Remember { genesis: another, .. }) = plan(&first_lost).step else {
        panic!("no genesis is recorded")
    };
    assert_eq!((another.incarnation.0.as_str(), another.first), ("fresh", MemberId(7)));
    first_lost.pods.push(Pod { ending: true, ..blank(1) });
    assert_eq!(plan(&first_lost).step, record_step(another), "its first member is terminating");
    first_lost.asked = true;
    assert!(
        matches!(plan(&first_lost).step, Some(Step::Initialize { pod, .. }) if pod == "opa-1"),
        "the epoch may have started"
    );
}

#[test]
fn quorum_loss_is_reported_with_the_surviving_log_and_the_recover_command() {
    let mut facts = group(&[1, 2, 3], &[]).without_pod(1).without_pod(2);
    facts.committed = Some(Position(4990));
    let lost = plan(&facts);
    assert_eq!((lost.step.clone(), reasons(&lost)), (None, vec!["QuorumLost"]));
    let message = &lost.problems[0].message;
    for part in [
        "2 of 3 voters",
        "opa-1, opa-2",
        "opa-3 holds the log up to position 5000",
        "last known position: 4990",
        "`kubectl -n shop annotate consensusgroup policy decree.dev/recover=one --overwrite`",
    ] {
        assert!(message.contains(part), "{part} in {message}");
    }
    let electing = plan(&group(&[1, 2, 3], &[]).without_pod(1));
    assert_eq!((reasons(&electing), electing.no_quorum.unwrap().0), (vec![], "NoLeader"));
}

#[test]
fn a_voter_that_the_leader_cannot_reach_is_replaced_by_a_learner() {
    let mut facts = group(&[1, 2, 3], &[4, 5]);
    facts.pod(3).answer = None;
    assert_eq!((plan(&facts).step, plan(&facts).opens.len()), (None, 4), "the leader can reach it");
    facts.other(3).seen_ms = Some(60_000);
    assert_eq!((leader_request(&plan(&facts)), plan(&facts).opens), (promote(4, Some(3)), vec![]));
}

#[test]
fn an_uncommitted_or_joint_change_completes_before_the_next_one() {
    let mut facts = group(&[1, 2], &[3]);
    facts.update_membership(|membership| membership.committed = false);
    assert_eq!((plan(&facts).step, plan(&facts).waiting.is_some()), (None, true));
    facts.update_membership(|membership| {
        membership.committed = true;
        membership.voters = vec![vec![MemberId(1), MemberId(2)], vec![MemberId(1), MemberId(2), MemberId(3)]];
    });
    assert_eq!(leader_request(&plan(&facts)), Some(LeaderRequest::Settle { seen: SEEN }));
}

#[test]
fn a_new_pod_joins_as_a_learner_and_is_promoted_once_caught_up() {
    let mut facts = group(&[1, 2], &[]);
    facts.pods.push(blank(3));
    assert_eq!((plan(&facts).joins, leader_request(&plan(&facts))), (vec!["opa-3".to_owned()], None));
    facts.member(3).genesis = Some(genesis("one"));
    assert!(matches!(
        leader_request(&plan(&facts)),
        Some(LeaderRequest::Learner { id: MemberId(3), seen: SEEN, .. })
    ));
    let mut facts = group(&[1, 2], &[3]);
    facts.other(3).matched = Some(100);
    let behind = plan(&facts);
    assert_eq!((leader_request(&behind), behind.waiting), (None, Some("Waiting for learners to catch up.")));
    facts.other(3).matched = Some(4100);
    assert_eq!(leader_request(&plan(&facts)), promote(3, None));
    facts.other(3).seen_ms = Some(10_000);
    assert_eq!(leader_request(&plan(&facts)), None, "the leader cannot reach it");
}

#[test]
fn a_changed_member_address_is_updated_in_the_membership() {
    let mut facts = group(&[1, 2, 3], &[]);
    let moved = Place { address: "10.9.9.9:7073".into(), ..facts.pod(2).place.clone().unwrap() };
    facts.pod(2).place = Some(moved.clone());
    assert_eq!(
        leader_request(&plan(&facts)),
        Some(LeaderRequest::Learner { seen: SEEN, id: MemberId(2), place: moved })
    );
}

#[test]
fn an_unreachable_member_is_sent_the_leaders_new_pod() {
    let mut facts = group(&[1, 2, 3], &[]);
    let current = facts.pod(1).place.clone().unwrap();
    let membership = facts.member(3).membership.as_mut().unwrap();
    membership.members.get_mut(&MemberId(1)).unwrap().pod = "before".into();
    assert_eq!(plan(&facts).tells, [], "a reachable member learns addresses from the log");
    facts.other(3).seen_ms = None;
    let places = BTreeMap::from([(MemberId(1), current)]);
    assert_eq!(plan(&facts).tells, [("opa-3".to_owned(), places.clone())]);
    facts.member(3).places = places;
    assert_eq!(plan(&facts).tells, [], "the member already has the addresses");
}

#[test]
fn an_unreachable_member_is_sent_a_leader_that_its_restored_log_lacks() {
    let mut facts = group(&[1, 2, 3], &[]);
    facts.member(3).membership.as_mut().unwrap().members.remove(&MemberId(1));
    assert_eq!(plan(&facts).tells, [], "it is only catching up");
    facts.other(3).seen_ms = Some(10_000);
    let places = BTreeMap::from([(MemberId(1), facts.pod(1).place.clone().unwrap())]);
    assert_eq!(plan(&facts).tells, [("opa-3".to_owned(), places)]);
    assert!(plan(&facts).alerts.iter().any(|alert| alert.reason == "BelowVoters"));
}

#[test]
fn a_terminating_voter_keeps_voting_until_a_learner_replaces_it() {
    let mut facts = group(&[1, 2, 3], &[4]);
    facts.pod(3).ending = true;
    assert_eq!(leader_request(&plan(&facts)), promote(4, Some(3)));
    facts.other(4).matched = Some(0);
    assert_eq!(leader_request(&plan(&facts)), None, "it keeps voting while the learner catches up");
    let mut alone = group(&[1, 2, 3], &[]);
    alone.pod(3).ending = true;
    assert_eq!(leader_request(&plan(&alone)), remove(3, true), "there is no replacement");
    alone.pods.push(Pod { answer: None, begun: false, ..blank(5) });
    assert_eq!(leader_request(&plan(&alone)), None, "a starting pod may replace it");
    alone.pod(2).ending = true;
    assert_eq!(leader_request(&plan(&alone)), remove(2, true), "the remaining voter would have no quorum");
    let mut first = group(&[1, 2, 3], &[]);
    first.pod(1).ending = true;
    first.pod(2).ending = true;
    first.other(3).matched = Some(0);
    assert_eq!(leader_request(&plan(&first)), None, "the leader stays until it has a transfer target");
    first.other(3).matched = Some(5000);
    first.voters = 1;
    assert_eq!(leader_request(&plan(&first)), Some(LeaderRequest::HandOver { to: MemberId(3) }));
    first
        .pod(1)
        .answer
        .as_mut()
        .unwrap()
        .leads
        .as_mut()
        .unwrap()
        .others
        .get_mut(&MemberId(3))
        .unwrap()
        .seen_ms = None;
    assert_eq!(leader_request(&plan(&first)), None);
}

#[test]
fn a_terminating_learner_is_removed_only_after_its_sidecar_exits() {
    let mut facts = group(&[1, 2, 3], &[4]);
    facts.pod(4).ending = true;
    assert_eq!(leader_request(&plan(&facts)), None, "it serves its last clients");
    facts.other(4).seen_ms = None;
    assert_eq!(leader_request(&plan(&facts)), None, "a new leader may not have reached it yet");
    facts.pod(4).answer = None;
    assert_eq!(leader_request(&plan(&facts)), remove(4, false));
}

#[test]
fn a_lost_member_is_replaced_or_removed() {
    assert_eq!(leader_request(&plan(&group(&[1, 2, 3], &[4]).without_pod(3))), promote(4, Some(3)));
    let facts = group(&[1, 2, 3], &[]).without_pod(3);
    assert_eq!(leader_request(&plan(&facts)), remove(3, false));
    let mut alone = group(&[1, 2, 3], &[]).without_pod(3);
    alone.other(2).seen_ms = None;
    assert_eq!(leader_request(&plan(&alone)), None, "there is no quorum to commit the change");
    assert_eq!(leader_request(&plan(&group(&[1, 2, 3], &[4]).without_pod(4))), remove(4, false));
    // A replacement pod with the same name has a different disk.
    let mut recreated = group(&[1, 2, 3], &[]);
    let next = recreated.member(3);
    next.id = MemberId(9);
    next.genesis = None;
    assert_eq!(plan(&recreated).joins, ["opa-3"]);
    assert_eq!(
        leader_request(&plan(&recreated)),
        remove(3, false),
        "the removal does not wait for the new member"
    );
    recreated.member(9).genesis = Some(genesis("one"));
    assert_eq!(leader_request(&plan(&recreated)), remove(3, false));
    recreated.pod(3).answer = None;
    assert_eq!(leader_request(&plan(&recreated)), None, "the unresponsive pod may be the old member");
    recreated.pod(3).begun = false;
    assert_eq!(leader_request(&plan(&recreated)), remove(3, false));
}

#[test]
fn a_terminating_leader_transfers_leadership_first() {
    let mut facts = group(&[1, 2, 3], &[4]);
    facts.pod(1).ending = true;
    facts.other(2).matched = Some(4900);
    assert_eq!(leader_request(&plan(&facts)), Some(LeaderRequest::HandOver { to: MemberId(3) }));
    let mut alone = group(&[1], &[4]);
    alone.voters = 1;
    alone.pod(1).ending = true;
    assert_eq!(leader_request(&plan(&alone)), promote(4, Some(1)));
}

#[test]
fn voters_match_the_desired_count_and_are_spread_across_nodes() {
    let mut fewer = group(&[1, 2, 3], &[]);
    fewer.voters = 1;
    assert_eq!(leader_request(&plan(&fewer)), remove(3, true));
    let colocate = |facts: &mut Facts| {
        let zone = |place: &mut Place| place.zone = "node-1".into();
        facts.update_membership(|membership| zone(membership.members.get_mut(&MemberId(3)).unwrap()));
        zone(facts.pod(3).place.as_mut().unwrap());
    };
    let mut colocated = group(&[1, 2, 3], &[4]);
    colocate(&mut colocated);
    assert_eq!(leader_request(&plan(&colocated)), promote(4, Some(3)));
    let mut growing = group(&[1], &[3, 4]);
    colocate(&mut growing);
    assert_eq!(
        leader_request(&plan(&growing)),
        promote(4, None),
        "a learner on a node without a voter is preferred"
    );
    let mut no_learner = group(&[1, 2, 3], &[]);
    colocate(&mut no_learner);
    assert_eq!(plan(&no_learner).step, None);
}

#[test]
fn no_gate_opens_while_a_promotion_is_outstanding() {
    let mut rollout = group(&[1, 2, 3], &[4]);
    assert_eq!(
        plan(&rollout).opens,
        ["opa-1", "opa-2", "opa-3", "opa-4"],
        "a caught-up learner can replace a voter"
    );
    rollout.pod(3).ending = true;
    assert_eq!(plan(&rollout).opens, Vec::<String>::new());
    rollout.other(4).matched = Some(0);
    assert_eq!(plan(&rollout).opens, ["opa-1", "opa-2"], "a lagging learner blocks no other gate");
    let mut first = group(&[1], &[]);
    assert_eq!(plan(&first).opens, ["opa-1"], "missing pods block no gate");
    first.pod(1).open = true;
    assert_eq!(plan(&first).opens, Vec::<String>::new());
}

#[test]
fn each_closed_gate_has_a_reason() {
    let closed_gates = |facts: &Facts| {
        let closed = plan(facts).closed.into_iter();
        closed.map(|(pod, (reason, _))| (pod, reason)).collect::<Vec<_>>()
    };
    let gate = |id: u64, reason| (format!("opa-{id}"), reason);
    let mut facts = group(&[1, 2, 3], &[4, 5]);
    assert_eq!(closed_gates(&facts), [], "all gates open now");
    facts.pods.push(blank(6));
    facts.other(5).matched = Some(0);
    assert_eq!(closed_gates(&facts), [gate(5, "CatchingUp"), gate(6, "Joining")]);
    facts.pod(3).ending = true;
    facts.pod(1).open = true;
    let expected = [gate(2, "Promoting"), gate(4, "Promoting"), gate(5, "CatchingUp"), gate(6, "Joining")];
    assert_eq!(closed_gates(&facts), expected);
    facts.pod(2).answer = None;
    let alone = facts.without_pod(1);
    assert_eq!(
        closed_gates(&alone),
        [4, 5, 6].map(|id| gate(id, "NoLeader")),
        "an unresponsive pod gets no reason"
    );
}

#[test]
fn requests_go_to_the_newest_leader_only_while_it_has_a_quorum() {
    let mut facts = group(&[1, 2, 3], &[4]).without_pod(4);
    let mut elected = facts.member(1).clone();
    elected.id = MemberId(2);
    elected.pod = "opa-2".into();
    elected.term = 3;
    *facts.member(2) = elected;
    let step = plan(&facts).step;
    assert!(matches!(&step, Some(Step::Lead { pod, .. }) if pod == "opa-2"), "{step:?}");
    facts.member(2).leads.as_mut().unwrap().quorum_seen_ms = Some(9000);
    let cut_off = plan(&facts);
    assert_eq!((cut_off.step, cut_off.no_quorum.unwrap().0), (None, "NoLeader"));
}

#[test]
fn a_pod_with_a_foreign_log_is_excluded_with_a_warning() {
    let mut facts = group(&[1, 2, 3], &[]);
    facts.pods.push(blank(4));
    facts.member(4).genesis = Some(genesis("other"));
    let plan = plan(&facts);
    assert_eq!(plan.step, None);
    let alert = plan.alerts.iter().find(|alert| alert.reason == "OtherHistory").unwrap();
    assert!(alert.message.contains("opa-4"), "{}", alert.message);
}

#[test]
fn fewer_healthy_voters_than_desired_raises_a_warning() {
    let mut facts = group(&[1, 2], &[]);
    let warns = |facts: &Facts| plan(facts).alerts.iter().any(|alert| alert.reason == "BelowVoters");
    assert!(warns(&facts));
    let mut busy = group(&[1, 2, 3], &[]);
    busy.pod(3).answer = None;
    assert!(!warns(&busy), "the leader can reach it");
    facts.voters = 1;
    assert!(!warns(&facts));
    assert!(!warns(&group(&[1, 2, 3], &[])));
    let mut on_volumes = group(&[1, 2, 3], &[]);
    for pod in &mut on_volumes.pods {
        pod.claim = Some(format!("state-{}", pod.name));
    }
    assert_eq!(
        plan(&on_volumes),
        Plan { opens: vec!["opa-1".into(), "opa-2".into(), "opa-3".into()], ..Plan::default() }
    );
}
