//! Randomized model test of a group managed by two operators that read stale state, act late and crash
//! between steps.

mod raft;
mod recovery;
mod restart;
mod voters;
mod world;

use std::collections::BTreeSet;

use decree_wire::group::MemberId;
use proptest::prelude::*;
use world::{ModelEvent, Observation, World};

fn any_event() -> impl Strategy<Value = ModelEvent> {
    let which = any::<u8>;
    prop_oneof![
        3 => (which(), which()).prop_map(|(zone, name)| ModelEvent::Create { zone, name: name % 12 }),
        2 => which().prop_map(ModelEvent::Delete),
        1 => which().prop_map(ModelEvent::Remove),
        1 => which().prop_map(ModelEvent::Unresponsive),
        1 => which().prop_map(ModelEvent::Partition),
        3 => which().prop_map(ModelEvent::Heal),
        3 => (0u16..1500).prop_map(ModelEvent::Propose),
        6 => which().prop_map(ModelEvent::Advance),
        3 => which().prop_map(ModelEvent::Elect),
        2 => Just(ModelEvent::Commit),
        1 => which().prop_map(ModelEvent::Voters),
        1 => which().prop_map(ModelEvent::Scale),
        1 => Just(ModelEvent::AcceptLoss),
        1 => Just(ModelEvent::RecreateGroup),
        8 => any::<bool>().prop_map(ModelEvent::Observe),
        8 => (any::<bool>(), prop::bool::weighted(0.2)).prop_map(|(operator, joint)| ModelEvent::Act { operator, joint }),
    ]
}

proptest! {
    #[test]
    fn a_group_bootstraps_once_changes_one_voter_at_a_time_and_converges(
        published: bool,
        events in prop::collection::vec(any_event(), 0..120),
    ) {
        let mut world = World { voters: 3, published, ..World::default() };
        play(&mut world, events);
        if world.pods.is_empty() {
            world.create(0, 9);
        }
        let plan = world.converge();
        let lost = plan.problems.iter().any(|problem| problem.reason == "QuorumLost");
        let status = world.status.as_ref();
        let started = status.is_some_and(|status| world.epoch.as_ref() == Some(&status.incarnation));
        let first_is_gone = !started && world.start_requests > 0
            && status.is_some_and(|genesis| world.agent(genesis.first).is_none());
        // Every member is reachable in the final state, so a group without a leader can never elect one.
        let cannot_elect = started && world.leader.is_none();
        if world.topic.is_none() {
            prop_assert_eq!(lost, cannot_elect || first_is_gone);
        } else {
            prop_assert!(!lost || world.pods.is_empty(), "the group recovers automatically from the published entries");
        }
        if !lost && !world.pods.is_empty() {
            assert_complete(&world);
        }
    }

    #[test]
    fn a_group_on_volumes_keeps_returning_voters_and_is_complete_once_all_are_back(
        events in prop::collection::vec(any_event(), 0..120),
    ) {
        let mut world = restart::three_voters();
        // This scenario must not need an accepted loss.
        let events =
            events.into_iter().filter(|event| !matches!(event, ModelEvent::AcceptLoss | ModelEvent::RecreateGroup));
        play(&mut world, events);
        let plan = world.converge();
        prop_assert!(plan.problems.is_empty(), "{:?}", plan.problems);
        assert_complete(&world);
    }
}

/// Plays a sequence of events, including the two operators' reads and actions.
fn play(world: &mut World, events: impl IntoIterator<Item = ModelEvent>) {
    let mut observation: [Option<Observation>; 2] = [None, None];
    for event in events {
        match event {
            ModelEvent::Observe(operator) => observation[usize::from(operator)] = Some(world.facts()),
            ModelEvent::Act { operator, joint } => {
                if let Some(observation) = &observation[usize::from(operator)] {
                    world.act(observation, joint);
                    world.record_members();
                }
            }
            event => world.apply_event(event),
        }
    }
}

fn assert_complete(world: &World) {
    let membership = world.membership.clone().unwrap();
    assert_eq!(membership.voters.len(), 1);
    assert_eq!(membership.voters[0].len(), world.voters.min(world.pods.len()));
    let members: BTreeSet<MemberId> = membership.members.keys().copied().collect();
    assert_eq!(members, world.pods.values().map(|agent| agent.id).collect());
    assert!(world.pods.values().all(|agent| agent.open), "every gate is open");
}
