//! Randomized model test of a group managed by two operators that read stale state, act late and crash
//! between steps.

mod raft;
mod recovery;
mod restart;
mod world;

use std::collections::BTreeSet;

use decree_wire::group::MemberId;
use proptest::prelude::*;
use world::{ModelEvent, Seen, World};

fn happens() -> impl Strategy<Value = ModelEvent> {
    let which = any::<u8>;
    prop_oneof![
        3 => (which(), which()).prop_map(|(zone, name)| ModelEvent::Create { zone, name: name % 12 }),
        2 => which().prop_map(ModelEvent::Delete),
        1 => which().prop_map(ModelEvent::Gone),
        1 => which().prop_map(ModelEvent::Deaf),
        1 => which().prop_map(ModelEvent::Cut),
        3 => which().prop_map(ModelEvent::Heal),
        3 => (0u16..1500).prop_map(ModelEvent::Propose),
        6 => which().prop_map(ModelEvent::Advance),
        3 => which().prop_map(ModelEvent::Elect),
        2 => Just(ModelEvent::Agree),
        1 => which().prop_map(ModelEvent::Voters),
        1 => which().prop_map(ModelEvent::Scale),
        1 => Just(ModelEvent::Accept),
        1 => Just(ModelEvent::Again),
        8 => any::<bool>().prop_map(ModelEvent::Look),
        8 => (any::<bool>(), prop::bool::weighted(0.2)).prop_map(|(operator, joint)| ModelEvent::Act { operator, joint }),
    ]
}

proptest! {
    #[test]
    fn a_group_begins_once_changes_one_by_one_and_comes_to_rest(
        published: bool,
        story in prop::collection::vec(happens(), 0..120),
    ) {
        let mut world = World { voters: 3, published, ..World::default() };
        tell(&mut world, story);
        if world.pods.is_empty() {
            world.create(0, 9);
        }
        let plan = world.rests();
        let lost = plan.problems.iter().any(|problem| problem.reason == "QuorumLost");
        let status = world.status.as_ref();
        let begun = status.is_some_and(|status| world.life.as_ref() == Some(&status.incarnation));
        let first_is_gone = !begun
            && world.asked > 0
            && status.is_some_and(|genesis| world.agent(genesis.first).is_none());
        // Every member is reachable in the final state, so a group without a leader can never elect one.
        let hopeless = begun && world.leader.is_none();
        if world.topic.is_none() {
            prop_assert_eq!(lost, hopeless || first_is_gone);
        } else {
            prop_assert!(!lost || world.pods.is_empty(), "it goes on by itself with what was published");
        }
        if !lost && !world.pods.is_empty() {
            is_whole(&world);
        }
    }

    #[test]
    fn a_group_on_volumes_keeps_the_votes_of_those_that_return_and_is_whole_when_all_have(
        story in prop::collection::vec(happens(), 0..120),
    ) {
        let mut world = restart::three();
        // This scenario must not need an accepted loss.
        let story = story.into_iter().filter(|what| !matches!(what, ModelEvent::Accept | ModelEvent::Again));
        tell(&mut world, story);
        let plan = world.rests();
        prop_assert!(plan.problems.is_empty(), "{:?}", plan.problems);
        is_whole(&world);
    }
}

/// Plays a sequence of events, including the two operators' reads and actions.
fn tell(world: &mut World, story: impl IntoIterator<Item = ModelEvent>) {
    let mut seen: [Option<Seen>; 2] = [None, None];
    for what in story {
        match what {
            ModelEvent::Look(operator) => seen[usize::from(operator)] = Some(world.facts()),
            ModelEvent::Act { operator, joint } => {
                if let Some(seen) = &seen[usize::from(operator)] {
                    world.act(seen, joint);
                    world.remember();
                }
            }
            what => world.happens(what),
        }
    }
}

fn is_whole(world: &World) {
    let membership = world.membership.clone().unwrap();
    assert_eq!(membership.voters.len(), 1);
    assert_eq!(membership.voters[0].len(), world.voters.min(world.pods.len()));
    let members: BTreeSet<MemberId> = membership.members.keys().copied().collect();
    assert_eq!(members, world.pods.values().map(|agent| agent.id).collect());
    assert!(world.pods.values().all(|agent| agent.open), "every gate is open");
}
