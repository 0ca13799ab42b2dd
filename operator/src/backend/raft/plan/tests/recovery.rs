//! Planner tests for a group that lost its quorum or whose pods all changed address.

use decree_wire::ancestor::{MARGIN, WIDE_MARGIN};
use k8s_openapi::jiff::Timestamp;

use super::*;
use crate::backend::raft::facts::{Lost, RecordedMember};

fn incarnation(name: &str) -> Incarnation {
    Incarnation(name.into())
}

/// A group of three voters, led by the first, of which only `ids` survive. The loss is accepted.
fn with_survivors(ids: &[u64]) -> Facts {
    let lost_ids = (1..=3).filter(|id| !ids.contains(id));
    let facts = lost_ids.fold(group(&[1, 2, 3], &[]), Facts::without_pod);
    Facts { recover: Some(incarnation("one")), asked: true, ..facts }
}

/// Adds a surviving learner.
fn with_learner(mut facts: Facts, id: u64) -> Facts {
    let mut learner = group(&[1], &[id]).without_pod(1).pods;
    for response in learner.iter_mut().filter_map(|pod| pod.answer.as_mut()) {
        response.membership = None;
    }
    facts.pods.extend(learner);
    facts
}

fn set_last_entry(facts: &mut Facts, id: u64, term: u64, last: u64) {
    let response = facts.member(id);
    response.last_term = Some(term);
    response.last = Some(last);
}

fn hold(facts: &mut Facts) {
    for response in facts.pods.iter_mut().filter_map(|pod| pod.answer.as_mut()) {
        response.held = true;
    }
}

fn record_voters(facts: &mut Facts, claims: bool) {
    let claim = |id: u64| claims.then(|| format!("state-opa-{id}"));
    let member =
        |id| RecordedMember { id: MemberId(id), pod: format!("opa-{id}"), votes: true, claim: claim(id) };
    facts.remembered = (1..=3).map(member).collect();
    facts.claims = (1..=3).filter_map(claim).collect();
}

fn alerts(plan: &Plan) -> Vec<&'static str> {
    plan.alerts.iter().map(|alert| alert.reason).filter(|reason| *reason != "LogEphemeral").collect()
}

#[test]
fn recovery_needs_both_quorum_loss_and_a_matching_annotation() {
    for named in [None, Some("other"), Some("")] {
        let facts = Facts { recover: named.map(incarnation), ..with_survivors(&[3]) };
        let plan = plan(&facts);
        assert_eq!((plan.step.clone(), reasons(&plan)), (None, vec!["QuorumLost"]), "{named:?}");
        assert_eq!(alerts(&plan).contains(&"RecoverUnknown"), named.is_some());
        assert!(plan.problems[0].message.contains("decree.dev/recover=one"), "{plan:?}");
    }
    let healthy = Facts { recover: Some(incarnation("one")), ..group(&[1, 2, 3], &[]) };
    assert_eq!((plan(&healthy).step, alerts(&plan(&healthy))), (None, vec!["RecoverTooEarly"]));
    let electing = Facts { pods: with_survivors(&[2, 3]).pods, ..healthy };
    assert_eq!((plan(&electing).step, reasons(&plan(&electing))), (None, vec![]));
}

#[test]
fn survivors_are_held_before_the_most_up_to_date_one_is_chosen() {
    let mut facts = with_learner(with_survivors(&[2]), 4);
    let epoch = incarnation("one");
    let pods = vec![("opa-2".to_owned(), epoch.clone()), ("opa-4".to_owned(), epoch)];
    assert_eq!(plan(&facts).step, Some(Step::Hold { pods }));
    hold(&mut facts);
    set_last_entry(&mut facts, 2, 2, 6000);
    set_last_entry(&mut facts, 4, 3, 5500);
    facts.committed = Some(Position(5400));
    facts.heard = Some(Position(5600));
    let step = plan(&facts).step;
    let Some(Step::Remember { genesis, lost }) = &step else { panic!("{step:?}") };
    assert_eq!((genesis.first, &genesis.incarnation), (MemberId(4), &incarnation("fresh")), "a later term");
    assert_eq!(genesis.parent().unwrap().fork, Some(Position(5500)));
    assert_eq!(genesis.position(5501), Position(5601 + MARGIN));
    assert_eq!(*lost, Some(Lost { from: Position(5501), known: Position(5600) }));
}

#[test]
fn recovery_waits_for_an_unresponsive_member_that_may_hold_more_entries() {
    let mut facts = with_survivors(&[2]);
    hold(&mut facts);
    facts.pods.push(Pod { answer: None, ..blank(9) });
    let waiting = plan(&facts);
    assert_eq!((waiting.step.clone(), waiting.waiting.is_some()), (None, true));
    facts.pod(9).begun = false;
    assert!(
        matches!(plan(&facts).step, Some(Step::Remember { .. })),
        "a sidecar that never started has an empty disk"
    );
    record_voters(&mut facts, true);
    facts.claims = ["state-opa-1".to_owned()].into();
    let unavailable = plan(&facts);
    assert_eq!((unavailable.step.clone(), reasons(&unavailable)), (None, vec![]), "its volume still exists");
}

#[test]
fn recovery_waits_while_the_most_up_to_date_survivor_is_terminating() {
    let mut facts = with_learner(with_survivors(&[2]), 4);
    facts.pod(2).ending = true;
    assert!(matches!(plan(&facts).step, Some(Step::Hold { .. })), "a terminating survivor is held too");
    hold(&mut facts);
    set_last_entry(&mut facts, 2, 2, 6000);
    let waiting = plan(&facts);
    assert_eq!((waiting.step.clone(), waiting.waiting.is_some()), (None, true), "{waiting:?}");
    assert!(waiting.problems[0].message.contains("opa-2 holds the log up to position 6000"), "{waiting:?}");
    facts.pod(2).ending = false;
    let Some(Step::Remember { genesis, lost }) = plan(&facts).step else { panic!("{:?}", plan(&facts)) };
    facts.genesis = Some(genesis);
    facts.lost = lost;
    facts.asked = false;
    facts.pod(2).ending = true;
    assert_eq!(plan(&facts).step, None, "the epoch is not replanned until the pod is gone");
    let lost_first = plan(&facts.without_pod(2)).step;
    assert!(
        matches!(&lost_first, Some(Step::Remember { genesis, .. }) if genesis.first == MemberId(4)),
        "{lost_first:?}"
    );
}

#[test]
fn the_first_member_of_the_next_epoch_is_replaced_only_if_it_was_never_asked_to_start() {
    let mut facts = with_learner(with_survivors(&[2]), 4);
    hold(&mut facts);
    set_last_entry(&mut facts, 2, 2, 6000);
    record_voters(&mut facts, false);
    facts.remembered_of = Some(incarnation("one"));
    let Some(Step::Remember { genesis, lost }) = plan(&facts).step else { panic!("no genesis is recorded") };
    facts.genesis = Some(genesis.clone());
    facts.lost = lost;
    facts.asked = false;
    facts.fresh = incarnation("fresher");
    let step = plan(&facts).step;
    let is_recover = |step: &Option<Step>| match step {
        Some(Step::Recover { pod, genesis: next, .. }) => pod == "opa-2" && *next == genesis,
        _ => false,
    };
    assert!(is_recover(&step), "{step:?}");
    assert_eq!(alerts(&plan(&facts)), ["Recovered"], "the annotation names the previous epoch");
    let lost_first = facts.clone().without_pod(2);
    let Some(Step::Remember { genesis: another, .. }) = plan(&lost_first).step else {
        panic!("{:?}", plan(&lost_first))
    };
    assert_eq!((another.first, another.parent().unwrap().fork), (MemberId(4), None));
    assert_eq!(another.ancestors[0].fork, Some(Position(5000)));
    let requested = Facts { asked: true, ..lost_first };
    assert_eq!(
        (plan(&requested).step, reasons(&plan(&requested))),
        (None, vec!["QuorumLost"]),
        "the epoch may have started"
    );
    let accepted = Facts { recover: Some(genesis.incarnation.clone()), ..requested };
    assert!(
        matches!(plan(&accepted).step, Some(Step::Remember { genesis, .. }) if genesis.first == MemberId(4))
    );
}

#[test]
fn a_survivor_that_was_still_catching_up_starts_the_next_epoch_from_its_partial_log() {
    let one = incarnation("one");
    let two = genesis("one").child(incarnation("two"), MemberId(1), Some((&one, 5000)), Position(0));
    let mut facts = group(&[1], &[2]).without_pod(1);
    facts.member(2).genesis = Some(two.clone());
    set_last_entry(&mut facts, 2, 1, 3000);
    hold(&mut facts);
    facts.genesis = Some(two);
    facts.asked = true;
    facts.recover = Some(incarnation("two"));
    let Some(Step::Remember { genesis, lost }) = plan(&facts).step else { panic!("{:?}", plan(&facts)) };
    let forks: Vec<_> = genesis.ancestors.iter().map(|epoch| epoch.fork).collect();
    assert_eq!(forks, [Some(Position(3000)), None]);
    facts.genesis = Some(genesis);
    facts.asked = false;
    facts.lost = lost;
    let starting = plan(&facts).step;
    assert!(matches!(&starting, Some(Step::Recover { pod, .. }) if pod == "opa-2"), "{starting:?}");
}

#[test]
fn old_members_are_reset_once_the_inherited_log_is_safe_or_cannot_be_copied() {
    let one = incarnation("one");
    let child = genesis("one").child(incarnation("two"), MemberId(1), Some((&one, 5000)), Position(0));
    let mut facts = with_learner(group(&[1], &[]), 4);
    facts.member(1).genesis = Some(child.clone());
    facts.member(4).held = true;
    facts.pods.push(blank(5));
    facts.genesis = Some(child);
    facts.recover = Some(one);
    let first = plan(&facts);
    assert_eq!(
        (&first.renews, &first.joins),
        (&vec![], &vec!["opa-5".to_owned()]),
        "the inherited log has only one other copy"
    );
    assert_eq!((alerts(&first), reasons(&first)), (vec!["BelowVoters"], vec![]));
    assert_eq!(plan(&facts.without_pod(5)).renews, ["opa-4"], "no other pod can receive the log first");
}

#[test]
fn an_empty_log_replaces_a_fully_lost_one_only_after_approval() {
    let mut facts = Facts { genesis: Some(genesis("one")), asked: true, ..facts(vec![blank(7), blank(8)]) };
    record_voters(&mut facts, false);
    facts.committed = Some(Position(900));
    facts.seen = Some(Timestamp::UNIX_EPOCH);
    let lost = plan(&facts);
    assert_eq!((lost.step.clone(), reasons(&lost)), (None, vec!["QuorumLost"]));
    let message = &lost.problems[0].message;
    assert!(
        message.contains("No responding pod has a copy of the log") && message.contains("with an empty log"),
        "{message}"
    );
    assert!(message.contains("last known position: 900, at about 1970-01-01T00"), "{message}");
    facts.recover = Some(incarnation("one"));
    let Some(Step::Remember { genesis, lost }) = plan(&facts).step else { panic!("{:?}", plan(&facts)) };
    assert_eq!((genesis.first, genesis.parent().unwrap().fork), (MemberId(7), None));
    assert_eq!(
        (genesis.position(0), lost.unwrap().from),
        (Position(900 + WIDE_MARGIN), Position(0)),
        "entries may have been ordered that the operator never saw"
    );
    facts.genesis = Some(genesis);
    facts.lost = lost;
    facts.asked = false;
    facts.remembered_of = Some(incarnation("one"));
    assert!(matches!(plan(&facts).step, Some(Step::Initialize { pod, .. }) if pod == "opa-7"));
    facts.member(7).genesis = Some(super::genesis("one"));
    assert!(matches!(plan(&facts).step, Some(Step::Hold { .. })), "it joined the previous epoch late");
    facts.member(7).held = true;
    assert!(matches!(plan(&facts).step, Some(Step::Recover { pod, .. }) if pod == "opa-7"));
}

#[test]
fn the_group_waits_for_missing_pods_whose_volumes_exist() {
    let mut facts = Facts { pods: vec![], asked: true, ..group(&[1, 2, 3], &[]) };
    record_voters(&mut facts, true);
    let waiting = plan(&facts);
    assert_eq!((waiting.step.clone(), reasons(&waiting), waiting.waiting.is_some()), (None, vec![], true));
    let (reason, message) = waiting.no_quorum.unwrap();
    assert!(reason == "NoLeader" && message.contains("opa-1, opa-2, opa-3"), "{message}");
    facts.claims = BTreeSet::new();
    assert_eq!(reasons(&plan(&facts)), ["QuorumLost"]);
}

#[test]
fn unresponsive_voters_are_reported_with_their_nodes_and_the_remedy() {
    // The pods in `ids`, which include the leader, do not respond.
    let silent = |ids: &[u64]| {
        let mut facts = Facts { recover: Some(incarnation("one")), asked: true, ..group(&[1, 2, 3], &[]) };
        for id in ids {
            let pod = facts.pod(*id);
            pod.ending = true;
            pod.answer = None;
        }
        let plan = plan(&facts);
        let early = plan.alerts.into_iter().find(|alert| alert.reason == "RecoverTooEarly").unwrap();
        [plan.no_quorum.unwrap().1, early.message]
    };
    for message in silent(&[1, 2]) {
        let command = "`kubectl -n shop delete pod opa-1 opa-2 --force --grace-period=0`";
        for part in ["opa-1 on node node-1, opa-2 on node node-2", "delete the Node", command] {
            assert!(message.contains(part), "{part} in {message}");
        }
    }
    assert!(silent(&[1]).iter().all(|message| !message.contains("--force")), "the others elect a leader");
}

#[test]
fn a_returning_members_gate_opens_without_a_leader_if_the_other_pods_wait_for_it() {
    // Three voters and a learner, all on volumes, of which only `ids` have returned.
    let returned = |ids: &[u64], voters: &[u64], learner: u64| {
        let mut facts = Facts { asked: true, ..group(voters, &[learner]) };
        record_voters(&mut facts, true);
        facts.remembered.push(RecordedMember {
            id: MemberId(4),
            pod: "opa-4".into(),
            votes: false,
            claim: Some("state-opa-4".into()),
        });
        facts.claims.insert("state-opa-4".into());
        facts.pods.retain(|pod| ids.iter().any(|id| pod.name == format!("opa-{id}")));
        for pod in &mut facts.pods {
            pod.claim = Some(format!("state-{}", pod.name));
            let response = pod.answer.as_mut().unwrap();
            response.role = Role::Follower;
            response.leads = None;
        }
        facts
    };
    let first = returned(&[1], &[1, 2, 3], 4);
    assert_eq!((plan(&first).opens, plan(&first).step), (vec!["opa-1".to_owned()], None));
    let mut changed = first.clone();
    changed.pod(1).open = true;
    assert_eq!(plan(&changed).opens, [""; 0]);
    changed = first.clone();
    changed.pod(1).claim = None;
    assert_eq!(plan(&changed).opens, [""; 0], "its controller may delete a pod with an ephemeral disk");
    changed = first.clone();
    changed.claims.clear();
    assert_eq!(plan(&changed).opens, [""; 0], "the quorum is lost, and no voter returns");
    assert_eq!(plan(&returned(&[1, 2], &[1, 2, 3], 4)).opens, [""; 0], "these two elect a leader");

    let mut learner = returned(&[1], &[2, 3, 4], 1);
    learner.committed = Some(Position(5900));
    assert_eq!(plan(&learner).opens, ["opa-1"], "the pod with the lowest ordinal is created first");
    learner.committed = Some(Position(6100));
    assert_eq!(plan(&learner).opens, [""; 0], "it lacks too many committed entries");
}

#[test]
fn members_whose_addresses_all_changed_are_sent_the_new_ones() {
    let mut facts = group(&[1, 2, 3], &[]);
    for pod in &mut facts.pods {
        let response = pod.answer.as_mut().unwrap();
        response.role = Role::Follower;
        response.leads = None;
        let place = pod.place.as_mut().unwrap();
        place.address = format!("10.1.0.{}:7073", response.id.0);
    }
    let place_of = |id: u64, facts: &Facts| {
        let pod = facts.pods.iter().find(|pod| pod.name == format!("opa-{id}")).unwrap();
        (MemberId(id), pod.place.clone().unwrap())
    };
    let updates = plan(&facts).tells;
    assert_eq!(updates.len(), 3);
    assert_eq!(updates[0], ("opa-1".to_owned(), [place_of(2, &facts), place_of(3, &facts)].into()));
    for (pod, places) in updates {
        let id = pod.trim_start_matches("opa-").parse().unwrap();
        facts.member(id).places = places;
    }
    assert_eq!(plan(&facts).tells, [], "the members already have the addresses");
}

#[test]
fn a_quorum_on_ephemeral_storage_raises_a_warning() {
    let warning = |facts: &Facts| {
        let alert = plan(facts).alerts.into_iter().find(|alert| alert.reason == "LogEphemeral");
        alert.map(|alert| alert.message)
    };
    let mut facts = group(&[1, 2, 3], &[]);
    let message = warning(&facts).unwrap();
    assert!(message.contains("opa-1, opa-2, opa-3") && message.contains("2 of 3"), "{message}");
    assert!(!message.contains("spec.publish"), "there is no Kafka: {message}");
    facts.published_once = true;
    assert!(warning(&facts).unwrap().contains("spec.publish"));
    for (id, warns) in [(1, true), (2, false)] {
        facts.pod(id).claim = Some(format!("state-{id}"));
        assert_eq!(warning(&facts).is_some(), warns, "{id} has a volume");
    }
}

#[test]
fn a_learners_outdated_membership_is_not_taken_for_quorum_loss() {
    // A learner is replicating from the start of the log while the only voter is briefly unresponsive.
    let mut facts = group(&[2], &[3]);
    record_voters(&mut facts, false);
    facts.remembered.retain(|member| member.id == MemberId(2));
    let place = group(&[1], &[]).pods[0].place.clone().unwrap();
    let old = facts.member(3).membership.as_mut().unwrap();
    old.voters = vec![vec![MemberId(1)]];
    old.members = BTreeMap::from([(MemberId(1), place)]);
    facts.pod(2).answer = None;
    assert_eq!(reasons(&plan(&facts)), [""; 0]);
    let mut three = facts.clone();
    record_voters(&mut three, false);
    three.remembered[2].id = MemberId(4);
    three.remembered[2].pod = "opa-4".into();
    assert_eq!(reasons(&plan(&three)), ["QuorumLost"], "one of three recorded voters is no quorum");
    assert_eq!(reasons(&plan(&facts.without_pod(2))), ["QuorumLost"]);
}
