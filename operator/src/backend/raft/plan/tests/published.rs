//! Planner tests for quorum loss in a group that has published every acknowledged entry.

use decree_wire::member::Surveyed;

use super::*;
use crate::backend::raft::facts::{DecisionsTopic, RecordedMember};
use crate::model::conditions::Resolution;

/// The last entry on the topic.
const LAST: LogId = LogId { term: 2, index: 5000 };

/// Makes the group publish each entry exactly once before acknowledging it.
fn published(mut facts: Facts) -> Facts {
    let mut genesis = genesis("one");
    genesis.durability = Durability::Published;
    for response in facts.pods.iter_mut().filter_map(|pod| pod.answer.as_mut()) {
        response.genesis = response.genesis.as_ref().map(|_| genesis.clone());
    }
    Facts { genesis: Some(genesis), asked: true, published_once: true, ..facts }
}

/// Three voters as recorded in the status.
fn recorded_voters() -> Vec<RecordedMember> {
    let voter = |id| RecordedMember { id: MemberId(id), pod: format!("opa-{id}"), votes: true, claim: None };
    (1..=3).map(voter).collect()
}

/// All three voters are gone, and new pods have replaced them.
fn replaced() -> Facts {
    let facts = facts(vec![blank(8), blank(7)]);
    published(Facts {
        remembered: recorded_voters(),
        remembered_of: Some(Incarnation("one".into())),
        ..facts
    })
}

/// One of three voters survives and is held.
fn one_survivor(term: u64, last: u64) -> Facts {
    let mut facts = published(group(&[1, 2, 3], &[]).without_pod(1).without_pod(3));
    facts.pods.push(blank(7));
    let response = facts.member(2);
    response.held = true;
    response.last_term = Some(term);
    response.last = Some(last);
    response.committed = None;
    facts
}

fn set_survey(facts: &mut Facts, last: Option<LogId>, whole: bool) {
    facts.surveyed = Some(Surveyed { last, whole });
}

/// The genesis that the planner chooses without an accepted loss.
fn next_genesis(facts: &Facts) -> Genesis {
    let plan = plan(facts);
    let Some(Step::Remember { genesis, lost: None }) = plan.step else { panic!("{plan:?}") };
    assert_eq!(plan.problems[0].cure, Resolution::Time, "no administrator needs to act");
    genesis
}

/// Stores the genesis in the status, with no member asked to start it yet.
fn store_genesis(facts: &mut Facts, genesis: &Genesis) {
    facts.genesis = Some(genesis.clone());
    facts.asked = false;
    facts.surveyed = None;
    facts.remembered_of = Some(Incarnation("one".into()));
    facts.fresh = Incarnation("fresher".into());
}

fn needs_approval(facts: &Facts) -> bool {
    let plan = plan(facts);
    plan.step.is_none() && plan.problems[0].message.contains("decree.dev/recover=one")
}

fn survey(pod: &str, facts: &Facts) -> Option<Step> {
    Some(Step::Survey { pod: pod.into(), genesis: facts.genesis.clone().unwrap() })
}

#[test]
fn losing_a_voter_during_a_joint_configuration_recovers_automatically() {
    // The voters were changing from {1, 2} to {1, 3}. The status lists all three as voters.
    let mut facts = published(Facts { remembered: recorded_voters(), ..group(&[1, 2, 3], &[]) });
    let both = [[1, 2], [1, 3]].map(|set| set.map(MemberId).to_vec()).to_vec();
    for response in facts.pods.iter_mut().filter_map(|pod| pod.answer.as_mut()) {
        response.membership.as_mut().unwrap().voters = both.clone();
        response.role = Role::Follower;
        response.leads = None;
    }
    let facts = facts.without_pod(2);
    assert!(matches!(plan(&facts).step, Some(Step::Hold { .. })), "{:?}", plan(&facts));
}

#[test]
fn a_group_that_lost_all_pods_is_restored_from_the_decisions_topic() {
    let mut facts = replaced();
    let planned = plan(&facts);
    assert_eq!((planned.step.clone(), reasons(&planned)), (survey("opa-7", &facts), vec!["QuorumLost"]));
    set_survey(&mut facts, Some(LAST), true);
    let genesis = next_genesis(&facts);
    assert_eq!((genesis.first, genesis.parent().unwrap().fork), (MemberId(7), Some(Position(5000))));
    assert!(plan(&facts).problems[0].message.contains("No acknowledged entry is lost"));
    store_genesis(&mut facts, &genesis);
    let restoring = plan(&facts);
    let is_restore = |step: &Option<Step>| match step {
        Some(Step::Restore { pod, genesis: next, .. }) => pod == "opa-7" && *next == genesis,
        _ => false,
    };
    assert!(is_restore(&restoring.step) && reasons(&restoring) == ["QuorumLost"], "{restoring:?}");
    facts.asked = true;
    assert!(is_restore(&plan(&facts).step), "the request may not have arrived");
    facts.member(7).restores = Some(genesis.incarnation.clone());
    let waiting = plan(&facts);
    assert_eq!((waiting.step.clone(), waiting.waiting), (None, Some("Restoring the log from Kafka.")));
    let mut with_leader = group(&[7], &[]);
    with_leader.member(7).genesis = Some(genesis.clone());
    with_leader.pods.push(blank(8));
    let with_leader = plan(&Facts { genesis: Some(genesis), pods: with_leader.pods, ..facts });
    assert_eq!(
        (reasons(&with_leader), with_leader.joins, with_leader.alerts.len()),
        (vec![], vec!["opa-8".to_owned()], 1)
    );
}

#[test]
fn the_topic_is_surveyed_only_after_survivors_are_held_and_by_a_running_pod() {
    let mut facts = one_survivor(2, 5000);
    facts.member(2).held = false;
    let pods = vec![("opa-2".to_owned(), Incarnation("one".into()))];
    assert_eq!(plan(&facts).step, Some(Step::Hold { pods }));
    facts.member(2).held = true;
    assert_eq!(plan(&facts).step, survey("opa-2", &facts));
    facts.pods.push(Pod { answer: None, ..blank(9) });
    assert_eq!(
        plan(&facts).step,
        survey("opa-2", &facts),
        "entries that only unresponsive members hold were never acknowledged"
    );
    for pod in &mut facts.pods {
        pod.ending = true;
    }
    let waiting = plan(&facts);
    assert_eq!(
        (waiting.step.clone(), waiting.waiting, reasons(&waiting)),
        (None, Some("Waiting for a pod to start the group."), vec!["QuorumLost"])
    );
}

#[test]
fn a_survivor_with_every_published_entry_starts_the_next_epoch_from_its_own_log() {
    let mut facts = one_survivor(2, 6000);
    set_survey(&mut facts, Some(LAST), true);
    let genesis = next_genesis(&facts);
    assert_eq!((genesis.first, genesis.parent().unwrap().fork), (MemberId(2), Some(Position(6000))));
    store_genesis(&mut facts, &genesis);
    assert!(matches!(plan(&facts).step, Some(Step::Recover { pod, .. }) if pod == "opa-2"));
    facts = one_survivor(3, 5001);
    facts.member(2).committed = Some(5000);
    set_survey(&mut facts, Some(LAST), true);
    assert_eq!(next_genesis(&facts).first, MemberId(2), "its commit index covers the last published entry");
    facts.pod(2).ending = true;
    assert_eq!(next_genesis(&facts).first, MemberId(7), "the survivor is terminating");
}

#[test]
fn a_survivor_that_may_lack_published_entries_does_not_start_from_its_own_log() {
    for (term, last) in [(2, 4999), (1, 6000), (3, 6000)] {
        let mut facts = one_survivor(term, last);
        set_survey(&mut facts, Some(LAST), true);
        let genesis = next_genesis(&facts);
        let fork = genesis.parent().unwrap().fork;
        assert_eq!((genesis.first, fork), (MemberId(7), Some(Position(5000))), "{term} {last}");
        facts = facts.without_pod(7);
        let alone = next_genesis(&facts);
        assert_eq!((alone.first, alone.parent().unwrap().fork), (MemberId(2), fork));
        store_genesis(&mut facts, &alone);
        assert!(matches!(plan(&facts).step, Some(Step::Restore { pod, .. }) if pod == "opa-2"));
    }
    let mut other = one_survivor(1, 5000).without_pod(7);
    set_survey(&mut other, Some(LAST), true);
    let waiting = plan(&other);
    assert_eq!(
        (waiting.step, waiting.waiting),
        (None, Some("Waiting for a pod to start the group.")),
        "its log would be mistaken for a complete one"
    );
}

#[test]
fn a_topic_that_ends_before_the_known_position_needs_an_accepted_loss() {
    let mut facts = Facts { heard: Some(Position(6000)), ..replaced() };
    set_survey(&mut facts, Some(LAST), true);
    let genesis = next_genesis(&facts);
    facts.dealt = Some(Position(6000));
    assert!(needs_approval(&facts), "processed entries must have been published");
    facts.heard = Some(Position(50_000));
    facts.dealt = None;
    assert!(needs_approval(&facts), "a newly configured topic may not be backfilled yet");
    facts.recover = Some(Incarnation("one".into()));
    let accepted = plan(&facts);
    assert!(accepted.problems[0].message.contains("accepted by annotation"), "{accepted:?}");
    let Some(Step::Remember { genesis: short, lost: Some(lost) }) = accepted.step else {
        panic!("{accepted:?}")
    };
    assert_eq!(short.parent().unwrap().fork, Some(Position(5000)), "the topic has more than any survivor");
    assert_eq!((lost.from, lost.known), (Position(5001), Position(50_000)));
    store_genesis(&mut facts, &genesis);
    facts.heard = Some(genesis.position(5004));
    facts.asked = true;
    facts.recover = None;
    facts = facts.without_pod(7);
    set_survey(&mut facts, Some(LAST), true);
    assert_eq!(
        next_genesis(&facts).ancestors[0].fork,
        Some(Position(5000)),
        "the gap between two epochs holds no entries"
    );
    set_survey(&mut facts, None, true);
    assert_eq!(plan(&facts).step, None, "an empty topic proves nothing");
}

#[test]
fn a_fenced_epoch_is_ended_even_if_all_members_respond() {
    let mut facts = published(group(&[1, 2, 3], &[]));
    assert!(!reasons(&plan(&facts)).contains(&"QuorumLost"));
    facts.ending = true;
    assert!(matches!(plan(&facts).step, Some(Step::Hold { .. })));
    for id in 1..=3 {
        facts.member(id).held = true;
    }
    assert!(matches!(plan(&facts).step, Some(Step::Survey { .. })));
}

#[test]
fn an_outdated_membership_report_does_not_trigger_recovery() {
    let mut facts = one_survivor(2, 6000);
    let voter = |id| RecordedMember { id: MemberId(id), pod: format!("opa-{id}"), votes: true, claim: None };
    facts.remembered = vec![voter(2), voter(4), voter(5)];
    facts.remembered_of = Some(Incarnation("one".into()));
    for id in [4, 5] {
        facts.pods.push(Pod { answer: None, begun: true, ..blank(id) });
    }
    let waiting = plan(&facts);
    assert!(waiting.step.is_none() && reasons(&waiting).is_empty(), "{waiting:?}");
}

#[test]
fn approval_is_required_if_the_topic_may_lack_acknowledged_entries() {
    let mut facts = replaced();
    set_survey(&mut facts, Some(LAST), false);
    assert!(needs_approval(&facts) && plan(&facts).problems[0].message.contains("lacks the start or end"));
    assert!(needs_approval(&Facts { published_once: false, surveyed: None, ..replaced() }));
    let mut quorum = Facts { published_once: true, ..group(&[1, 2, 3], &[]).without_pod(1).without_pod(2) };
    assert!(needs_approval(&quorum), "acknowledged entries may have been only on disks");
    quorum.surveyed = Some(Surveyed { last: Some(LAST), whole: true });
    assert!(needs_approval(&quorum));
}

#[test]
fn at_least_once_publishing_is_flagged_before_and_after_quorum_loss() {
    let warning = |facts: &Facts| plan(facts).alerts.into_iter().find(|alert| alert.reason == "LogEphemeral");
    assert_eq!(warning(&replaced()), None);
    let decisions = Some(DecisionsTopic { topic: "d".into(), found: None, due: false, why: None });
    let at_least_once = Facts { published_once: false, decisions, ..replaced() };
    assert!(warning(&at_least_once).unwrap().message.contains("spec.publish.guarantee"));
    assert!(needs_approval(&at_least_once));
    let message = &plan(&at_least_once).problems[0].message;
    for part in ["to ExactlyOnce", "on topic d.", "with an empty log"] {
        assert!(message.contains(part), "{part} in {message}");
    }
}

#[test]
fn an_accepted_loss_discards_entries_only_if_the_topic_is_unusable() {
    let accepted = |facts| Facts { recover: Some(Incarnation("one".into())), ..facts };
    let discards_entries =
        |facts: &Facts| matches!(plan(facts).step, Some(Step::Remember { lost: Some(_), .. }));
    let mut facts = accepted(replaced());
    assert_eq!(plan(&facts).step, survey("opa-7", &facts));
    assert!(discards_entries(&Facts { unread: true, ..facts.clone() }));
    set_survey(&mut facts, Some(LAST), false);
    assert!(discards_entries(&facts));
    set_survey(&mut facts, Some(LAST), true);
    assert_eq!(next_genesis(&facts).parent().unwrap().fork, Some(Position(5000)));
    let unread = Facts { unread: true, ..replaced() };
    assert_eq!(plan(&unread).step, survey("opa-7", &unread), "no loss was accepted");
}

#[test]
fn the_next_published_epoch_is_replanned_if_its_first_member_is_lost() {
    let mut facts = replaced();
    set_survey(&mut facts, Some(LAST), true);
    let genesis = next_genesis(&facts);
    store_genesis(&mut facts, &genesis);
    for requested in [false, true] {
        let mut first_lost = Facts { asked: requested, ..facts.clone().without_pod(7) };
        assert_eq!(
            plan(&first_lost).step,
            survey("opa-8", &first_lost),
            "the lost member may have published more"
        );
        set_survey(&mut first_lost, Some(LogId { term: 3, index: 5010 }), true);
        let another = next_genesis(&first_lost);
        let forks: Vec<_> = another.ancestors.iter().map(|epoch| epoch.fork).collect();
        assert_eq!((another.first, forks[0]), (MemberId(8), Some(Position(5000))));
        assert_eq!(forks[1], Some(genesis.position(5010)));
        set_survey(&mut first_lost, Some(LAST), true);
        assert_eq!(next_genesis(&first_lost).ancestors[1].fork, None);
        set_survey(&mut first_lost, Some(LAST), false);
        assert_eq!(
            (plan(&first_lost).step, reasons(&plan(&first_lost))),
            (None, vec!["QuorumLost"]),
            "no loss was accepted"
        );
    }
}
