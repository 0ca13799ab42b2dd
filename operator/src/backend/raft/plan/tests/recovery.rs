//! Planner tests for a group that lost its quorum or whose pods all changed address.

use decree_wire::ancestor::{MARGIN, WIDE_MARGIN};
use k8s_openapi::jiff::Timestamp;

use super::*;
use crate::backend::raft::facts::{Lost, RecordedMember};

fn incarnation(name: &str) -> Incarnation {
    Incarnation(name.into())
}

/// A group of three voters, led by the first, of which only `of` survive. The loss is accepted.
fn left(of: &[u64]) -> Facts {
    let gone = (1..=3).filter(|id| !of.contains(id));
    let facts = gone.fold(group(&[1, 2, 3], &[]), Facts::gone);
    Facts { recover: Some(incarnation("one")), asked: true, ..facts }
}

/// Adds a surviving learner.
fn with_learner(mut facts: Facts, id: u64) -> Facts {
    let mut learner = group(&[1], &[id]).gone(1).pods;
    learner.iter_mut().filter_map(|pod| pod.answer.as_mut()).for_each(|answer| answer.membership = None);
    facts.pods.extend(learner);
    facts
}

fn has(facts: &mut Facts, id: u64, term: u64, last: u64) {
    let answer = facts.member(id);
    (answer.last_term, answer.last) = (Some(term), Some(last));
}

fn hold(facts: &mut Facts) {
    facts.pods.iter_mut().filter_map(|pod| pod.answer.as_mut()).for_each(|answer| answer.held = true);
}

fn remembered(facts: &mut Facts, claims: bool) {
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
fn nothing_is_done_about_a_loss_that_nobody_has_accepted() {
    for named in [None, Some("other"), Some("")] {
        let facts = Facts { recover: named.map(incarnation), ..left(&[3]) };
        let plan = plan(&facts);
        assert_eq!((plan.step.clone(), reasons(&plan)), (None, vec!["QuorumLost"]), "{named:?}");
        assert_eq!(alerts(&plan).contains(&"RecoverUnknown"), named.is_some());
        assert!(plan.problems[0].message.contains("decree.dev/recover=one"), "{plan:?}");
    }
    let well = Facts { recover: Some(incarnation("one")), ..group(&[1, 2, 3], &[]) };
    assert_eq!((plan(&well).step, alerts(&plan(&well))), (None, vec!["RecoverTooEarly"]));
    let elects = Facts { pods: left(&[2, 3]).pods, ..well };
    assert_eq!((plan(&elects).step, reasons(&plan(&elects))), (None, vec![]));
}

#[test]
fn the_survivors_are_held_before_the_greatest_of_them_is_chosen() {
    let mut facts = with_learner(left(&[2]), 4);
    let life = incarnation("one");
    let pods = vec![("opa-2".to_owned(), life.clone()), ("opa-4".to_owned(), life)];
    assert_eq!(plan(&facts).step, Some(Step::Hold { pods }));
    hold(&mut facts);
    has(&mut facts, 2, 2, 6000);
    has(&mut facts, 4, 3, 5500);
    (facts.committed, facts.heard) = (Some(Position(5400)), Some(Position(5600)));
    let step = plan(&facts).step;
    let Some(Step::Remember { genesis, lost }) = &step else { panic!("{step:?}") };
    assert_eq!((genesis.first, &genesis.incarnation), (MemberId(4), &incarnation("fresh")), "a later term");
    assert_eq!(genesis.parent().unwrap().fork, Some(Position(5500)));
    assert_eq!(genesis.position(5501), Position(5601 + MARGIN));
    assert_eq!(*lost, Some(Lost { from: Position(5501), known: Position(5600) }));
}

#[test]
fn nobody_begins_while_one_that_does_not_answer_may_hold_more() {
    let mut facts = left(&[2]);
    hold(&mut facts);
    facts.pods.push(Pod { answer: None, ..blank(9) });
    let waits = plan(&facts);
    assert_eq!((waits.step.clone(), waits.waiting.is_some()), (None, true));
    facts.pod(9).begun = false;
    assert!(matches!(plan(&facts).step, Some(Step::Remember { .. })), "there is nothing on its disk");
    remembered(&mut facts, true);
    facts.claims = ["state-opa-1".to_owned()].into();
    let away = plan(&facts);
    assert_eq!((away.step.clone(), reasons(&away)), (None, vec![]), "its volume is there");
}

#[test]
fn no_life_is_decided_with_a_log_that_is_going_away() {
    let mut facts = with_learner(left(&[2]), 4);
    facts.pod(2).ending = true;
    assert!(matches!(plan(&facts).step, Some(Step::Hold { .. })), "it need not be replaced to end");
    hold(&mut facts);
    has(&mut facts, 2, 2, 6000);
    let waits = plan(&facts);
    assert_eq!((waits.step.clone(), waits.waiting.is_some()), (None, true), "{waits:?}");
    assert!(waits.problems[0].message.contains("opa-2 holds the log up to position 6000"), "{waits:?}");
    facts.pod(2).ending = false;
    let Some(Step::Remember { genesis, lost }) = plan(&facts).step else { panic!("{:?}", plan(&facts)) };
    (facts.genesis, facts.lost, facts.asked) = (Some(genesis), lost, false);
    facts.pod(2).ending = true;
    assert_eq!(plan(&facts).step, None, "nor is it decided anew until it is gone");
    let gone = plan(&facts.gone(2)).step;
    assert!(
        matches!(&gone, Some(Step::Remember { genesis, .. }) if genesis.first == MemberId(4)),
        "{gone:?}"
    );
}

#[test]
fn the_first_of_the_next_life_is_told_and_another_takes_its_place_only_if_it_was_not() {
    let mut facts = with_learner(left(&[2]), 4);
    hold(&mut facts);
    has(&mut facts, 2, 2, 6000);
    remembered(&mut facts, false);
    facts.remembered_of = Some(incarnation("one"));
    let Some(Step::Remember { genesis, lost }) = plan(&facts).step else { panic!("nothing is decided") };
    (facts.genesis, facts.lost, facts.asked) = (Some(genesis.clone()), lost, false);
    facts.fresh = incarnation("fresher");
    let told = plan(&facts).step;
    let is = |step: &Option<Step>| matches!(step, Some(Step::Recover { pod, genesis: with, .. }) if pod == "opa-2" && *with == genesis);
    assert!(is(&told), "{told:?}");
    assert_eq!(alerts(&plan(&facts)), ["Recovered"], "the annotation speaks of the life before");
    let gone = facts.clone().gone(2);
    let Some(Step::Remember { genesis: another, .. }) = plan(&gone).step else { panic!("{:?}", plan(&gone)) };
    assert_eq!((another.first, another.parent().unwrap().fork), (MemberId(4), None));
    assert_eq!(another.ancestors[0].fork, Some(Position(5000)));
    let asked = Facts { asked: true, ..gone };
    assert_eq!((plan(&asked).step, reasons(&plan(&asked))), (None, vec!["QuorumLost"]), "it may have begun");
    let accepted = Facts { recover: Some(genesis.incarnation.clone()), ..asked };
    assert!(
        matches!(plan(&accepted).step, Some(Step::Remember { genesis, .. }) if genesis.first == MemberId(4))
    );
}

#[test]
fn one_that_was_still_getting_the_log_begins_the_next_life_with_what_it_has() {
    let one = incarnation("one");
    let two = genesis("one").child(incarnation("two"), MemberId(1), Some((&one, 5000)), Position(0));
    let mut facts = group(&[1], &[2]).gone(1);
    facts.member(2).genesis = Some(two.clone());
    has(&mut facts, 2, 1, 3000);
    hold(&mut facts);
    (facts.genesis, facts.asked, facts.recover) = (Some(two), true, Some(incarnation("two")));
    let Some(Step::Remember { genesis, lost }) = plan(&facts).step else { panic!("{:?}", plan(&facts)) };
    let forks: Vec<_> = genesis.ancestors.iter().map(|life| life.fork).collect();
    assert_eq!(forks, [Some(Position(3000)), None]);
    (facts.genesis, facts.asked, facts.lost) = (Some(genesis), false, lost);
    let begins = plan(&facts).step;
    assert!(matches!(&begins, Some(Step::Recover { pod, .. }) if pod == "opa-2"), "{begins:?}");
}

#[test]
fn the_others_begin_anew_once_the_next_life_is_led() {
    let one = incarnation("one");
    let child = genesis("one").child(incarnation("two"), MemberId(1), Some((&one, 5000)), Position(0));
    let mut facts = with_learner(group(&[1], &[]), 4);
    facts.member(1).genesis = Some(child.clone());
    facts.member(4).held = true;
    facts.pods.push(blank(5));
    facts.genesis = Some(child);
    facts.recover = Some(one);
    let first = plan(&facts);
    assert_eq!((&first.renews, &first.joins), (&vec![], &vec!["opa-5".to_owned()]), "one copy is none");
    assert_eq!((alerts(&first), reasons(&first)), (vec!["BelowVoters"], vec![]));
    assert_eq!(plan(&facts.gone(5)).renews, ["opa-4"], "nobody else can have it");
}

#[test]
fn with_nothing_left_a_new_log_begins_only_where_that_is_accepted() {
    let mut facts = Facts { genesis: Some(genesis("one")), asked: true, ..facts(vec![blank(7), blank(8)]) };
    remembered(&mut facts, false);
    (facts.committed, facts.seen) = (Some(Position(900)), Some(Timestamp::UNIX_EPOCH));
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
        "much may have been ordered that nobody here has heard of"
    );
    (facts.genesis, facts.lost, facts.asked) = (Some(genesis), lost, false);
    facts.remembered_of = Some(incarnation("one"));
    assert!(matches!(plan(&facts).step, Some(Step::Initialize { pod, .. }) if pod == "opa-7"));
    facts.member(7).genesis = Some(super::genesis("one"));
    assert!(matches!(plan(&facts).step, Some(Step::Hold { .. })), "it came late to the life before");
    facts.member(7).held = true;
    assert!(matches!(plan(&facts).step, Some(Step::Recover { pod, .. }) if pod == "opa-7"));
}

#[test]
fn volumes_whose_pods_are_gone_are_waited_for() {
    let mut facts = Facts { pods: vec![], asked: true, ..group(&[1, 2, 3], &[]) };
    remembered(&mut facts, true);
    let waits = plan(&facts);
    assert_eq!((waits.step.clone(), reasons(&waits), waits.waiting.is_some()), (None, vec![], true));
    let (reason, message) = waits.no_quorum.unwrap();
    assert!(reason == "NoLeader" && message.contains("opa-1, opa-2, opa-3"), "{message}");
    facts.claims = BTreeSet::new();
    assert_eq!(reasons(&plan(&facts)), ["QuorumLost"]);
}

#[test]
fn voters_whose_nodes_may_be_gone_are_named_with_what_to_do_about_them() {
    // The pods in `of`, which include the leader, do not respond.
    let silent = |of: &[u64]| {
        let mut facts = Facts { recover: Some(incarnation("one")), asked: true, ..group(&[1, 2, 3], &[]) };
        for id in of {
            let pod = facts.pod(*id);
            (pod.ending, pod.answer) = (true, None);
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
fn who_comes_back_first_is_let_be_ready_where_the_others_are_made_only_then() {
    // Three voters and a learner, all on volumes, of which only `of` have returned.
    let back = |of: &[u64], voters: &[u64], learner: u64| {
        let mut facts = Facts { asked: true, ..group(voters, &[learner]) };
        remembered(&mut facts, true);
        facts.remembered.push(RecordedMember {
            id: MemberId(4),
            pod: "opa-4".into(),
            votes: false,
            claim: Some("state-opa-4".into()),
        });
        facts.claims.insert("state-opa-4".into());
        facts.pods.retain(|pod| of.iter().any(|id| pod.name == format!("opa-{id}")));
        for pod in &mut facts.pods {
            pod.claim = Some(format!("state-{}", pod.name));
            let answer = pod.answer.as_mut().unwrap();
            (answer.role, answer.leads) = (Role::Follower, None);
        }
        facts
    };
    let first = back(&[1], &[1, 2, 3], 4);
    assert_eq!((plan(&first).opens, plan(&first).step), (vec!["opa-1".to_owned()], None));
    let mut changed = first.clone();
    changed.pod(1).open = true;
    assert_eq!(plan(&changed).opens, [""; 0]);
    changed = first.clone();
    changed.pod(1).claim = None;
    assert_eq!(plan(&changed).opens, [""; 0], "its controller may take away what ends with its pod");
    changed = first.clone();
    changed.claims.clear();
    assert_eq!(plan(&changed).opens, [""; 0], "the quorum is lost, and nobody comes back");
    assert_eq!(plan(&back(&[1, 2], &[1, 2, 3], 4)).opens, [""; 0], "these two elect a leader");

    let mut learner = back(&[1], &[2, 3, 4], 1);
    learner.committed = Some(Position(5900));
    assert_eq!(plan(&learner).opens, ["opa-1"], "whoever has the lowest number is made first");
    learner.committed = Some(Position(6100));
    assert_eq!(plan(&learner).opens, [""; 0], "it lacks much of what was certain");
}

#[test]
fn members_that_were_all_started_anew_are_told_where_the_others_are() {
    let mut facts = group(&[1, 2, 3], &[]);
    for pod in &mut facts.pods {
        let answer = pod.answer.as_mut().unwrap();
        (answer.role, answer.leads) = (Role::Follower, None);
        let place = pod.place.as_mut().unwrap();
        place.address = format!("10.1.0.{}:7073", answer.id.0);
    }
    let there = |id: u64, facts: &Facts| {
        let pod = facts.pods.iter().find(|pod| pod.name == format!("opa-{id}")).unwrap();
        (MemberId(id), pod.place.clone().unwrap())
    };
    let tells = plan(&facts).tells;
    assert_eq!(tells.len(), 3);
    assert_eq!(tells[0], ("opa-1".to_owned(), [there(2, &facts), there(3, &facts)].into()));
    for (pod, places) in tells {
        let id = pod.trim_start_matches("opa-").parse().unwrap();
        facts.member(id).places = places;
    }
    assert_eq!(plan(&facts).tells, [], "they know");
}

#[test]
fn disks_that_end_with_their_pods_are_named_before_they_do() {
    let named = |facts: &Facts| {
        let alert = plan(facts).alerts.into_iter().find(|alert| alert.reason == "LogEphemeral");
        alert.map(|alert| alert.message)
    };
    let mut facts = group(&[1, 2, 3], &[]);
    let message = named(&facts).unwrap();
    assert!(message.contains("opa-1, opa-2, opa-3") && message.contains("2 of 3"), "{message}");
    assert!(!message.contains("spec.publish"), "there is no Kafka: {message}");
    facts.published_once = true;
    assert!(named(&facts).unwrap().contains("spec.publish"));
    for (id, told) in [(1, true), (2, false)] {
        facts.pod(id).claim = Some(format!("state-{id}"));
        assert_eq!(named(&facts).is_some(), told, "{id} has a volume");
    }
}

#[test]
fn who_knows_the_voters_of_long_ago_says_nothing_of_a_loss() {
    // A learner is replicating from the start of the log while the only voter is briefly unresponsive.
    let mut facts = group(&[2], &[3]);
    remembered(&mut facts, false);
    facts.remembered.retain(|member| member.id == MemberId(2));
    let place = group(&[1], &[]).pods[0].place.clone().unwrap();
    let old = facts.member(3).membership.as_mut().unwrap();
    (old.voters, old.members) = (vec![vec![MemberId(1)]], BTreeMap::from([(MemberId(1), place)]));
    facts.pod(2).answer = None;
    assert_eq!(reasons(&plan(&facts)), [""; 0]);
    let mut three = facts.clone();
    remembered(&mut three, false);
    (three.remembered[2].id, three.remembered[2].pod) = (MemberId(4), "opa-4".into());
    assert_eq!(reasons(&plan(&three)), ["QuorumLost"], "one of three is no quorum, whatever it knows");
    assert_eq!(reasons(&plan(&facts.gone(2))), ["QuorumLost"]);
}
