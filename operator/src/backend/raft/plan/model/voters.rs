//! Models the dedicated voters beside an application's ephemeral pods, and the move to them.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::world::{ModelEvent, World};
use super::{any_event, play};
use crate::backend::raft::step::Plan;

/// Three pods that vote, with a log that may move to dedicated voters.
fn before_the_move() -> World {
    let mut world = World { voters: 3, ..World::default() };
    for number in 0..3 {
        world.create(number, 9);
    }
    world.converge();
    world.log_level = Some(decree_wire::PROTOCOL_LEVEL);
    world
}

/// Runs the operator and the voters' StatefulSet until neither has anything to do.
fn settle(world: &mut World) -> Plan {
    for _ in 0..2 {
        world.converge();
        world.scale_voters();
    }
    world.converge()
}

fn voting_pods(world: &World) -> BTreeSet<String> {
    let Some(membership) = &world.membership else { return BTreeSet::new() };
    membership.voters.iter().flatten().map(|id| membership.members[id].pod.clone()).collect()
}

fn assert_dedicated(world: &World) {
    let wanted: BTreeSet<String> = (0..world.voters).map(|ordinal| World::voter_set().pod(ordinal)).collect();
    assert_eq!(voting_pods(world), wanted);
    assert_eq!(world.membership.as_ref().unwrap().members.len(), world.pods.len());
    assert!(world.pods.values().all(|agent| agent.open), "every gate is open");
}

fn without_administrator(event: &ModelEvent) -> bool {
    !matches!(event, ModelEvent::AcceptLoss | ModelEvent::RecreateGroup)
}

#[test]
fn a_group_of_any_size_moves_to_its_voters() {
    for voters in [1, 3, 5] {
        let mut world = before_the_move();
        world.log_level = None;
        world.voters = voters;
        world.converge();
        world.log_level = Some(decree_wire::PROTOCOL_LEVEL);
        settle(&mut world);
        assert_dedicated(&world);
    }
}

#[test]
fn a_group_stays_as_it_is_until_all_its_voters_run() {
    let mut world = before_the_move();
    let before = voting_pods(&world);
    world.scale_voters();
    world.remove_pod(&World::voter_set().pod(2));
    world.converge();
    assert_eq!((voting_pods(&world), world.membership.as_ref().unwrap().members.len()), (before, 3));
}

proptest! {
    #[test]
    fn a_move_ends_with_dedicated_voters_unless_the_pods_lost_their_quorum(
        events in prop::collection::vec(any_event(), 0..120),
    ) {
        let mut world = before_the_move();
        world.scale_voters();
        play(&mut world, events.into_iter().filter(without_administrator));
        let plan = settle(&mut world);
        if plan.problems.iter().any(|problem| problem.reason == "QuorumLost") {
            prop_assert!(voting_pods(&world).iter().any(|pod| !World::voter_set().contains(pod)));
        } else {
            assert_dedicated(&world);
        }
    }

    #[test]
    fn dedicated_voters_keep_the_log_whatever_pods_come_and_go(
        events in prop::collection::vec(any_event(), 0..120),
    ) {
        let mut world = before_the_move();
        settle(&mut world);
        let epoch = world.epoch.clone();
        play(&mut world, events.into_iter().filter(without_administrator));
        prop_assert!(voting_pods(&world).iter().all(|pod| World::voter_set().contains(pod)));
        let plan = settle(&mut world);
        prop_assert!(plan.problems.is_empty(), "{:?}", plan.problems);
        prop_assert_eq!(&world.epoch, &epoch);
        assert_dedicated(&world);
    }
}
