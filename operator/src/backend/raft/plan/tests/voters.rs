//! The choice of dedicated voters, the start of their group, and their replacement.

use decree_wire::document::skips::Place as Skipped;

use super::*;
use crate::backend::raft::facts::Voting;
use crate::backend::raft::view::View;
use crate::backend::raft::voter_set::VoterSet;
use crate::backend::raft::voter_upkeep::{VoterPod, next_eviction};
use crate::backend::raft::voters::{Circumstances, choose, pod_count};

fn set() -> VoterSet {
    VoterSet::of("policy")
}

/// Turns members 1 to 3 into dedicated voters.
fn dedicated(mut facts: Facts) -> Facts {
    let rename = |name: &mut String| {
        let id: usize = name.trim_start_matches("opa-").parse().unwrap();
        if id <= 3 {
            *name = set().pod(id - 1);
        }
    };
    for pod in &mut facts.pods {
        rename(&mut pod.name);
        pod.place.iter_mut().for_each(|place| rename(&mut place.pod));
        let memberships = pod.answer.iter_mut().flat_map(|response| &mut response.membership);
        memberships.flat_map(|known| known.members.values_mut()).for_each(|place| rename(&mut place.pod));
    }
    Facts { voting: Voting::Dedicated, voter_set: set(), voter_pods: 3, ..facts }
}

fn new_group() -> Facts {
    Facts { voter_set: set(), ..facts(vec![blank(4)]) }
}

#[test]
fn a_new_group_gets_voters_unless_its_log_is_safe_or_may_be_lost() {
    let usual = Circumstances::default;
    assert_eq!(choose(&new_group(), &usual()), Voting::Dedicated);
    let changes: [fn(&mut Facts); 5] = [
        |facts| facts.pods.clear(),
        |facts| facts.pod(4).claim = Some("state".into()),
        |facts| facts.durability = Durability::Published,
        |facts| facts.member(4).level = 22,
        |facts| facts.pod(4).answer = None,
    ];
    for change in changes {
        let mut facts = new_group();
        change(&mut facts);
        assert_eq!(choose(&facts, &usual()), Voting::Pods, "{facts:?}");
        let resumed = Circumstances { last_bound_claim: Some(4), ..usual() };
        assert_eq!((choose(&facts, &resumed), pod_count(&facts, &resumed)), (Voting::Dedicated, 5));
    }
    for circumstances in
        [Circumstances { is_ephemeral: true, ..usual() }, Circumstances { max_level: Some(22), ..usual() }]
    {
        assert_eq!(choose(&new_group(), &circumstances), Voting::Pods);
    }
}

#[test]
fn a_running_group_moves_at_the_new_level_and_never_moves_back() {
    let at = |level| Circumstances { log_level: Some(level), ..Circumstances::default() };
    let running = Facts { voter_set: set(), ..group(&[1, 2, 3], &[]) };
    assert_eq!([choose(&running, &at(22)), choose(&running, &at(23))], [Voting::Pods, Voting::Moving]);
    let ephemeral = Circumstances { is_ephemeral: true, ..at(23) };
    assert_eq!(choose(&running, &ephemeral), Voting::Pods);
    assert_eq!(choose(&dedicated(group(&[4, 5, 1], &[2, 3])), &ephemeral), Voting::Dedicated);
}

#[test]
fn a_log_starts_on_a_voter_once_all_of_them_could_lead() {
    let mut facts = dedicated(facts((1..=4).map(blank).collect()));
    facts.pods[0].name = set().pod(2);
    facts.pods[2].name = set().pod(0);
    let Some(Step::Remember { genesis, .. }) = plan(&facts).step else { panic!("no genesis is recorded") };
    assert_eq!(genesis.first, MemberId(3));
    facts.member(2).cannot_lead = Some("no bucket".into());
    assert_eq!(plan(&facts).step, None);
    facts.pods.remove(1);
    assert_eq!(plan(&facts).step, None, "its claim may hold a log");
}

#[test]
fn neither_an_agent_nor_a_voter_that_cannot_lead_is_promoted() {
    let mut facts = dedicated(group(&[1, 2], &[3, 4]));
    assert_eq!(leader_request(&plan(&facts)), promote(3, None));
    facts.member(3).cannot_lead = Some("no bucket".into());
    assert_eq!(leader_request(&plan(&facts)), None);
}

#[test]
fn a_pod_joins_only_once_it_knows_the_skips_that_the_voters_have_stored() {
    let skipped = |log: &str| Skipped { log: Incarnation(log.into()), position: Position(7) };
    let mut facts = dedicated(group(&[1, 2, 3], &[]));
    facts.pods.push(blank(4));
    facts.member(2).skips.skipped = vec![skipped("one"), skipped("another log")];
    assert_eq!(facts.skips(&genesis("one")).skipped, [skipped("one")]);
    assert_eq!(plan(&facts).joins, [""; 0]);
    facts.member(4).skips.skipped = vec![skipped("one")];
    assert_eq!(plan(&facts).joins, ["opa-4"]);
}

/// The ordinal of the next voter to evict.
fn evicted(facts: &Facts, change: impl Fn(usize, &mut VoterPod)) -> Option<usize> {
    let pod = |ordinal| {
        let mut pod = VoterPod { name: set().pod(ordinal), is_ready: true, ..VoterPod::default() };
        change(ordinal, &mut pod);
        pod
    };
    let pods: Vec<_> = (0..facts.voter_pods).map(pod).collect();
    let genesis = genesis("one");
    set().ordinal(next_eviction(facts, View::of(facts, &genesis).as_ref(), &pods)?)
}

#[test]
fn outdated_voters_are_replaced_one_at_a_time_with_the_leader_last() {
    let healthy = || dedicated(group(&[1, 2, 3], &[4]));
    assert_eq!(evicted(&healthy(), |_, _| {}), None);
    assert_eq!(evicted(&healthy(), |_, pod| pod.is_outdated = true), Some(1));
    assert_eq!(evicted(&healthy(), |ordinal, pod| pod.is_outdated = ordinal == 0), Some(0));
    let mut facts = healthy();
    facts.pods[1].ending = true;
    assert_eq!(evicted(&facts, |_, pod| pod.is_outdated = true), None);
    // The first replacement has no access to the bucket.
    let mut facts = healthy();
    facts.member(2).cannot_lead = Some("no bucket".into());
    assert_eq!(evicted(&facts, |ordinal, pod| pod.is_outdated = ordinal != 1), None);
    assert_eq!(evicted(&facts, |_, pod| pod.is_outdated = true), Some(1));
    // The first replacement does not start.
    let mut facts = healthy();
    facts.pods[1].answer = None;
    let after = |is_repaired: bool| {
        evicted(&facts, |ordinal, pod| {
            pod.is_outdated = ordinal != 1 || is_repaired;
            pod.is_ready = ordinal != 1;
        })
    };
    assert_eq!([after(false), after(true)], [None, Some(1)]);
}

#[test]
fn a_deleted_claim_is_released_only_while_other_voters_have_the_log() {
    let loses_claim = |_, pod: &mut VoterPod| pod.loses_claim = true;
    assert_eq!(evicted(&dedicated(group(&[1, 2, 3], &[])), loses_claim), Some(1));
    assert_eq!(evicted(&dedicated(group(&[1, 2], &[])), |ordinal, pod| pod.loses_claim = ordinal < 2), None);
    let alone = Facts { voters: 1, voter_pods: 1, ..dedicated(group(&[1], &[4])) };
    assert_eq!(evicted(&alone, loses_claim), None);
}
