//! Models a StatefulSet with a volume per pod, and tests every combination of graceful restarts and scaling.

use decree_wire::group::MemberId;

use super::assert_complete;
use super::world::World;

impl World {
    pub(super) fn remove_pod(&mut self, name: &str) {
        let removed = self.pods.remove(name).unwrap();
        self.leader = self.leader.filter(|leader| *leader != removed.id);
        if self.claim(name).is_some() {
            self.disks.insert(name.to_owned(), removed);
        }
    }

    /// Scales the StatefulSet, terminating all surplus pods at once.
    pub(super) fn scale(&mut self, size: u8) {
        self.replicas = Some(size);
        let more: Vec<String> = self.pods.keys().filter(|pod| !self.wants(pod)).cloned().collect();
        for pod in &more {
            self.pods.get_mut(pod).unwrap().terminating = true;
        }
    }

    /// Whether a pod with this name should exist.
    pub(super) fn wants(&self, pod: &str) -> bool {
        match self.replicas {
            Some(size) => (0..size).any(|number| pod == format!("set-{number}")),
            None => self.pods.get(pod).is_some_and(|agent| !agent.terminating),
        }
    }

    pub(super) fn claim(&self, pod: &str) -> Option<String> {
        (self.replicas.is_some() || Self::voter_set().contains(pod)).then(|| format!("state-{pod}"))
    }

    /// Whether a voter's next pod reuses its disk and the voter count is not being reduced. Even-sized sets
    /// are excluded, because they may need a demotion to keep a quorum.
    pub(super) fn will_return(&self, id: MemberId) -> bool {
        let odd = |set: &Vec<MemberId>| set.len() % 2 == 1 && set.len() <= self.voters;
        let is_voter = self.voter_sets().last().is_some_and(|set| set.contains(&id) && odd(set));
        let pod = self.pods.iter().chain(&self.disks).find(|(_, agent)| agent.id == id);
        let scaled_to_zero = self.pods.keys().all(|pod| !self.wants(pod));
        is_voter && self.replicas.is_some() && pod.is_some_and(|(pod, _)| self.wants(pod) || scaled_to_zero)
    }

    /// Re-creates the pod of every volume.
    pub(super) fn recreate_pods(&mut self) {
        self.replicas = self.replicas.map(|_| 6);
        for number in 0..6 {
            if self.disks.contains_key(&format!("set-{number}")) {
                self.create(number, number);
            }
        }
    }
}

/// A stable group of three voters on volumes.
pub(super) fn three_voters() -> World {
    let mut world = World { voters: 3, replicas: Some(3), ..World::default() };
    for number in 0..3 {
        world.create(number, number);
    }
    world.converge();
    assert_complete(&world);
    world.replicas = Some(3);
    world
}

struct StatefulSet {
    world: World,
    /// `OrderedReady` pod management: a pod is created only when all others are ready and none is
    /// terminating.
    ordered: bool,
}

impl StatefulSet {
    /// Runs one round: the operator reconciles, released pods exit and the StatefulSet creates pods. Returns
    /// whether anything changed.
    fn run_round(&mut self) -> bool {
        let world = &mut self.world;
        world.elect(0);
        for choice in 0..3 {
            world.advance(choice);
        }
        let observation = world.facts();
        let plan = world.act(&observation, false);
        world.record_members();
        let voters = world.voter_sets().concat();
        let must_stay = |name: &String| {
            let agent = &world.pods[name];
            !agent.terminating || voters.contains(&agent.id) && !agent.released
        };
        let exiting: Vec<String> = world.pods.keys().filter(|name| !must_stay(name)).cloned().collect();
        for name in &exiting {
            world.remove_pod(name);
        }
        let created = self.create_pods();
        plan.step.is_some()
            || !plan.opens.is_empty()
            || !plan.let_go.is_empty()
            || !exiting.is_empty()
            || created
    }

    fn create_pods(&mut self) -> bool {
        let before = self.world.pods.len();
        let size = self.world.replicas.unwrap();
        for number in 0..size {
            if self.ordered && self.world.pods.values().any(|agent| agent.terminating || !agent.open) {
                break;
            }
            if !self.world.pods.contains_key(&format!("set-{number}")) {
                self.world.create(number, number);
            }
        }
        self.world.pods.len() > before
    }

    /// Runs until nothing changes. Returns how many pods must wait out their grace period.
    fn run_until_stable(&mut self) -> usize {
        for _ in 0..100 {
            if !self.run_round() {
                return self.world.pods.values().filter(|agent| agent.terminating).count();
            }
        }
        panic!("the group does not converge");
    }

    /// Scales one pod at a time from the highest ordinal, or all at once. Returns how many pods must wait out
    /// their grace period.
    fn scale(&mut self, size: u8) -> usize {
        if !self.ordered {
            self.world.scale(size);
            return self.run_until_stable();
        }
        self.world.replicas = Some(size);
        let scale_down = |number: u8| {
            self.delete(&[number]);
            self.run_until_stable()
        };
        let timed_out = (size..3).rev().map(scale_down).sum();
        self.run_until_stable();
        timed_out
    }

    fn delete(&mut self, pods: &[u8]) {
        for number in pods {
            self.world.pods.get_mut(&format!("set-{number}")).unwrap().terminating = true;
        }
    }
}

const POD_SUBSETS: [&[u8]; 7] = [&[0], &[1], &[2], &[0, 1], &[0, 2], &[1, 2], &[0, 1, 2]];

/// The group after these pods were deleted and have all returned.
fn restarted(pods: &[u8], ordered: bool) -> World {
    let mut group = StatefulSet { world: three_voters(), ordered };
    let before = group.world.voter_sets();
    group.delete(pods);
    let timed_out = group.run_until_stable();
    // No pod is created while another is terminating, and one of the two is needed for the quorum until then.
    assert_eq!(timed_out, usize::from(ordered && pods.len() == 2), "{pods:?}, ordered: {ordered}");
    let terminating =
        group.world.pods.iter().filter(|(_, agent)| agent.terminating).map(|(name, _)| name.clone());
    for name in terminating.collect::<Vec<_>>() {
        group.world.remove_pod(&name);
    }
    assert_eq!(group.run_until_stable(), 0);
    assert_eq!(group.world.voter_sets(), before, "{pods:?}, ordered: {ordered}");
    assert_complete(&group.world);
    group.world
}

#[test]
fn restarted_members_keep_their_votes_so_that_any_two_disks_form_a_quorum() {
    for (pods, ordered) in POD_SUBSETS.into_iter().flat_map(|pods| [(pods, false), (pods, true)]) {
        for lost in 0..3 {
            let mut world = restarted(pods, ordered);
            world.remove_pod(&format!("set-{lost}"));
            world.elect(0);
            assert!(world.leader.is_some(), "{pods:?} were restarted, and pod {lost} does not return");
        }
    }
}

#[test]
fn a_scaled_down_voter_is_demoted_before_it_exits() {
    for (size, ordered) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut group = StatefulSet { world: three_voters(), ordered };
        assert_eq!(group.scale(size), 0, "{size}, ordered: {ordered}");
        assert_complete(&group.world);
        assert_eq!(group.world.pods.len(), usize::from(size));
        group.scale(3);
        assert_complete(&group.world);
        assert_eq!(group.world.voter_sets()[0].len(), 3);
    }
}

#[test]
fn a_stateful_set_scaled_to_zero_returns_with_all_its_voters() {
    for ordered in [false, true] {
        let mut group = StatefulSet { world: three_voters(), ordered };
        let before = group.world.voter_sets();
        assert_eq!((group.scale(0), group.world.pods.len()), (0, 0), "ordered: {ordered}");
        group.scale(3);
        assert_eq!(group.world.voter_sets(), before);
        assert_complete(&group.world);
    }
}
