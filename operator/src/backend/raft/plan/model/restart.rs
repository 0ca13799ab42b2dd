//! Models a StatefulSet with a volume per pod, and tests every combination of graceful restarts and scaling.

use decree_wire::group::MemberId;

use super::is_whole;
use super::world::World;

impl World {
    pub(super) fn gone(&mut self, name: &str) {
        let gone = self.pods.remove(name).unwrap();
        self.leader = self.leader.filter(|leader| *leader != gone.id);
        if self.set.is_some() {
            self.disks.insert(name.to_owned(), gone);
        }
    }

    /// Scales the StatefulSet, terminating all surplus pods at once.
    pub(super) fn scale(&mut self, size: u8) {
        self.set = Some(size);
        let more: Vec<String> = self.pods.keys().filter(|pod| !self.wants(pod)).cloned().collect();
        more.iter().for_each(|pod| self.pods.get_mut(pod).unwrap().ending = true);
    }

    /// Whether a pod with this name should exist.
    pub(super) fn wants(&self, pod: &str) -> bool {
        match self.set {
            Some(size) => (0..size).any(|number| pod == format!("set-{number}")),
            None => self.pods.get(pod).is_some_and(|agent| !agent.ending),
        }
    }

    pub(super) fn claim(&self, pod: &str) -> Option<String> {
        self.set.map(|_| format!("state-{pod}"))
    }

    /// Whether a voter's next pod reuses its disk and the voter count is not being reduced. Even-sized sets
    /// are excluded, because they may need a demotion to keep a quorum.
    pub(super) fn returns(&self, id: MemberId) -> bool {
        let odd = |set: &Vec<MemberId>| set.len() % 2 == 1 && set.len() <= self.voters;
        let votes = self.sets().last().is_some_and(|set| set.contains(&id) && odd(set));
        let pod = self.pods.iter().chain(&self.disks).find(|(_, agent)| agent.id == id);
        let nobody = self.pods.keys().all(|pod| !self.wants(pod));
        votes && self.set.is_some() && pod.is_some_and(|(pod, _)| self.wants(pod) || nobody)
    }

    /// Re-creates the pod of every volume.
    pub(super) fn return_all(&mut self) {
        self.set = self.set.map(|_| 6);
        for number in 0..6 {
            if self.disks.contains_key(&format!("set-{number}")) {
                self.create(number, number);
            }
        }
    }
}

/// A stable group of three voters on volumes.
pub(super) fn three() -> World {
    let mut world = World { voters: 3, set: Some(3), ..World::default() };
    (0..3).for_each(|number| world.create(number, number));
    world.rests();
    is_whole(&world);
    world.set = Some(3);
    world
}

struct Restarted {
    world: World,
    /// `OrderedReady` pod management: a pod is created only when all others are ready and none is
    /// terminating.
    ordered: bool,
}

impl Restarted {
    /// Runs one round: the operator reconciles, released pods exit and the StatefulSet creates pods. Returns
    /// whether anything changed.
    fn passes(&mut self) -> bool {
        let world = &mut self.world;
        world.elect(0);
        (0..3).for_each(|of| world.advance(of));
        let seen = world.facts();
        let plan = world.act(&seen, false);
        world.remember();
        let votes = world.sets().concat();
        let waits = |name: &String| {
            let agent = &world.pods[name];
            !agent.ending || votes.contains(&agent.id) && !agent.let_go
        };
        let goes: Vec<String> = world.pods.keys().filter(|name| !waits(name)).cloned().collect();
        goes.iter().for_each(|name| world.gone(name));
        let made = self.make();
        plan.step.is_some() || !plan.opens.is_empty() || !plan.let_go.is_empty() || !goes.is_empty() || made
    }

    fn make(&mut self) -> bool {
        let (before, size) = (self.world.pods.len(), self.world.set.unwrap());
        for number in 0..size {
            if self.ordered && self.world.pods.values().any(|agent| agent.ending || !agent.open) {
                break;
            }
            if !self.world.pods.contains_key(&format!("set-{number}")) {
                self.world.create(number, number);
            }
        }
        self.world.pods.len() > before
    }

    /// Runs until nothing changes. Returns how many pods must wait out their grace period.
    fn settles(&mut self) -> usize {
        for _ in 0..100 {
            if !self.passes() {
                return self.world.pods.values().filter(|agent| agent.ending).count();
            }
        }
        panic!("the group does not converge");
    }

    /// Scales one pod at a time from the highest ordinal, or all at once. Returns how many pods must wait out
    /// their grace period.
    fn scale(&mut self, size: u8) -> usize {
        if !self.ordered {
            self.world.scale(size);
            return self.settles();
        }
        self.world.set = Some(size);
        let one = |number: u8| {
            self.delete(&[number]);
            self.settles()
        };
        let waits = (size..3).rev().map(one).sum();
        self.settles();
        waits
    }

    fn delete(&mut self, pods: &[u8]) {
        for number in pods {
            self.world.pods.get_mut(&format!("set-{number}")).unwrap().ending = true;
        }
    }
}

const SOME: [&[u8]; 7] = [&[0], &[1], &[2], &[0, 1], &[0, 2], &[1, 2], &[0, 1, 2]];

/// The group after these pods were deleted and have all returned.
fn restarted(pods: &[u8], ordered: bool) -> World {
    let mut group = Restarted { world: three(), ordered };
    let before = group.world.sets();
    group.delete(pods);
    let waits = group.settles();
    // No pod is created while another is terminating, and one of the two is needed for the quorum until then.
    assert_eq!(waits, usize::from(ordered && pods.len() == 2), "{pods:?}, ordered: {ordered}");
    let ending = group.world.pods.iter().filter(|(_, agent)| agent.ending).map(|(name, _)| name.clone());
    ending.collect::<Vec<_>>().iter().for_each(|name| group.world.gone(name));
    assert_eq!(group.settles(), 0);
    assert_eq!(group.world.sets(), before, "{pods:?}, ordered: {ordered}");
    is_whole(&group.world);
    group.world
}

#[test]
fn whoever_is_restarted_votes_afterwards_so_that_any_two_disks_go_on() {
    for (pods, ordered) in SOME.into_iter().flat_map(|pods| [(pods, false), (pods, true)]) {
        for lost in 0..3 {
            let mut world = restarted(pods, ordered);
            world.gone(&format!("set-{lost}"));
            world.elect(0);
            assert!(world.leader.is_some(), "{pods:?} were restarted, and {lost} does not come back");
        }
    }
}

#[test]
fn who_is_scaled_away_loses_its_vote_before_it_goes() {
    for (size, ordered) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut group = Restarted { world: three(), ordered };
        assert_eq!(group.scale(size), 0, "{size}, ordered: {ordered}");
        is_whole(&group.world);
        assert_eq!(group.world.pods.len(), usize::from(size));
        group.scale(3);
        is_whole(&group.world);
        assert_eq!(group.world.sets()[0].len(), 3);
    }
}

#[test]
fn a_set_that_is_scaled_to_nothing_comes_back_with_all_its_votes() {
    for ordered in [false, true] {
        let mut group = Restarted { world: three(), ordered };
        let before = group.world.sets();
        assert_eq!((group.scale(0), group.world.pods.len()), (0, 0), "ordered: {ordered}");
        group.scale(3);
        assert_eq!(group.world.sets(), before);
        is_whole(&group.world);
    }
}
