//! Operator-driven recovery. A group that lost its quorum continues from a surviving member, and a group
//! whose members all changed address reconnects.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::ancestor::MARGIN;
use decree_wire::member::{Hold, Places, Recover};

use super::*;
use crate::wait::until;

impl Formation {
    fn freeze(&self, n: usize, incarnation: &str) -> Response {
        let body = Hold { incarnation: Incarnation(incarnation.into()) };
        self.operator.post(self.at(n), path::HOLD, &body)
    }

    fn recover(&self, n: usize, genesis: &Genesis) -> Response {
        let body = Recover { genesis: genesis.clone(), place: self.place(n) };
        self.operator.post(self.at(n), path::RECOVER, &body)
    }

    /// Forms a group with the given numbers of voters, learners and commands. Learners have the highest
    /// indexes.
    fn formed(voters: usize, learners: usize, commands: usize) -> (Self, Genesis) {
        let (group, genesis) = Self::initialized(voters + learners);
        group.settings(&[0]);
        let all: Vec<_> = (0..voters).collect();
        for n in 1..voters {
            group.grow(&all[..n], n, &genesis, None);
        }
        for n in voters..voters + learners {
            group.add_learner(&all, n, &genesis);
        }
        for n in 0..commands {
            group.members.all[n % voters].commit(&format!("id-{n}"), &n.to_string());
        }
        (group, genesis)
    }

    /// The genesis of a new epoch that continues from member `n`.
    fn child(&self, parent: &Genesis, name: &str, n: usize) -> Genesis {
        let survivor = self.member(n);
        let log = (&survivor.genesis.as_ref().unwrap().incarnation, survivor.last.unwrap());
        parent.child(Incarnation(name.into()), survivor.id, Some(log), Position(0))
    }
}

fn tokens(count: usize) -> Vec<String> {
    (0..count).map(|n| n.to_string()).collect()
}

#[test]
fn members_that_all_moved_reconnect_once_the_operator_sends_their_addresses() {
    let (mut group, genesis) = Formation::formed(3, 0, 5);
    for member in &mut group.members.all {
        member.kill();
        member.restart_application(); // the last delivery may be in doubt
        member.change_peer_port();
        member.start();
    }
    let has_leader = |group: &Formation| (0..3).any(|n| group.member(n).role == Role::Leader);
    std::thread::sleep(Duration::from_secs(4));
    assert!(!has_leader(&group), "no leader is elected with stale addresses");
    let places: BTreeMap<MemberId, Place> = (0..3).map(|n| (group.id(n), group.place(n))).collect();
    let send_addresses = |operator: &Operator, n, incarnation: &str| {
        let body = Places { incarnation: Incarnation(incarnation.into()), places: places.clone() };
        operator.post(group.at(n), path::PLACES, &body).0
    };
    let peer = Operator::new(&group.members.authority.sign(&authority::peer("a-1"), When::Now));
    assert_eq!((send_addresses(&peer, 0, "one"), send_addresses(&group.operator, 0, "other")), (403, 409));
    for n in 0..3 {
        until("the member accepts the addresses", || send_addresses(&group.operator, n, "one") == 200);
        assert_eq!(group.member(n).places, places, "{n} reports the overrides");
    }
    group.leader(&[0, 1, 2]);
    // Make the new addresses permanent by committing them to the log.
    for n in 0..3 {
        let id = group.id(n);
        let place = group.place(n);
        group.change(&[0, 1, 2], path::LEARNER, |expected| Learner {
            seen: expected,
            id,
            place: place.clone(),
        });
    }
    group.members.all[0].commit("after", "5");
    for n in 0..3 {
        until("all commands are applied", || group.members.all[n].application.received() == tokens(6));
        until("the configuration has the new addresses", || group.member(n).places.is_empty());
    }
    assert_eq!(group.leader(&[0, 1, 2]).1.genesis, Some(genesis));
}

#[test]
fn the_first_member_to_restart_becomes_ready_from_its_own_log_without_a_quorum() {
    let (mut group, _) = Formation::formed(3, 0, 20);
    for member in &mut group.members.all {
        // All pods are replaced at once, and the new ones reuse the volumes.
        member.kill();
        member.restart_application();
        member.environment.push(("DECREE_POD_UID", format!("next-{}", member.pod)));
    }
    let first = &mut group.members.all[0];
    first.start();
    until("it is ready", || first.is_ready());
    let applied = first.application.received();
    assert!(!applied.is_empty() && tokens(20).starts_with(&applied), "{applied:?}");
    for member in &mut group.members.all[1..] {
        member.start();
    }
    group.members.all[0].commit("after", "20");
    for n in 0..3 {
        until("all commands are applied once", || group.members.all[n].application.received() == tokens(21));
    }
}

#[test]
fn a_survivor_founds_a_new_epoch_from_its_log_and_the_others_rejoin_empty() {
    let (mut group, genesis) = Formation::formed(3, 1, 20);
    for n in [2, 3] {
        until("the member has applied all commands", || {
            group.members.all[n].application.received() == tokens(20)
        });
    }
    for n in [0, 1] {
        // The pod is gone, including its application.
        group.members.all[n].kill();
        group.members.all[n].lose_disk();
        group.members.all[n].restart_application();
    }
    let child = group.child(&genesis, "two", 2);
    assert_eq!(group.recover(2, &child).0, 409, "it is not frozen yet");
    assert_eq!(
        (group.freeze(2, "other").0, group.freeze(2, "one").0, group.freeze(2, "one").0),
        (409, 200, 200)
    );
    assert_eq!(group.freeze(3, "one").0, 200);
    let frozen = group.member(2);
    assert!(frozen.held && frozen.last == Some(child.parent().unwrap().fork.unwrap().0), "{frozen:?}");
    // The member stays frozen after a restart.
    group.members.all[2].kill();
    group.members.all[2].start();
    let again = group.member(2);
    assert_eq!((again.held, again.last, again.last_term), (true, frozen.last, frozen.last_term));
    let shorter = group.child(&genesis, "two", 2);
    let shorter = Genesis {
        ancestors: vec![decree_wire::ancestor::Ancestor { fork: None, ..shorter.ancestors[0].clone() }],
        ..shorter
    };
    assert_eq!(group.recover(2, &shorter).0, 409, "its log extends past the fork point");
    let foreign = Genesis { ancestors: vec![], ..child.clone() };
    assert_eq!(group.recover(2, &foreign).0, 409, "its epoch is not an ancestor");

    assert_eq!(group.recover(2, &child).0, 200);
    group.members.all[2].restart_after_exit();
    let (_, leader) = group.leader(&[2]);
    assert_eq!((leader.genesis, leader.id, leader.held), (Some(child.clone()), child.first, false));
    assert_eq!(group.recover(2, &child).0, 200, "the request is idempotent");
    assert_eq!((group.freeze(2, "one").0, group.recover(2, &foreign).0), (409, 409));
    let old = group.id(3);
    assert_eq!(group.recover(3, &child).0, 200);
    group.members.all[3].restart_after_exit();
    let renewed = group.member(3);
    assert_eq!((renewed.genesis.as_ref(), renewed.last), (Some(&child), None));
    assert_ne!(renewed.id, old, "a member with a new log has a new ID");

    group.grow(&[2], 3, &child, None);
    for n in [0, 1] {
        group.members.all[n].start();
        group.member(n);
    }
    group.grow(&[2, 3], 0, &child, None);
    let response = group.members.all[0].commit("after", "20");
    let position = response.position();
    let fork = child.parent().unwrap().fork.unwrap();
    assert!(
        position > fork.0 + MARGIN,
        "{position} must be past all that the previous epoch may have assigned"
    );
    let again = group.members.all[3].propose("id-7", "7");
    assert_eq!((again.status, again.header("decree-duplicate")), (200, Some("true")), "{again:?}");
    for n in [0, 2, 3] {
        until("all commands are applied once", || group.members.all[n].application.received() == tokens(21));
    }
    let digest = |n: usize| group.members.all[n].status()["replica"]["digest"].clone();
    until("all members have the same digest", || {
        digest(0) == digest(2) && digest(2) == digest(3) && !digest(0).is_null()
    });
}

#[test]
fn a_recovery_interrupted_by_kills_completes_at_the_next_start() {
    let (mut group, genesis) = Formation::formed(1, 1, 3);
    let child = group.child(&genesis, "two", 0);
    for n in [0, 1] {
        assert_eq!(group.freeze(n, "one").0, 200);
        assert_eq!(group.recover(n, &child).0, 200);
        // Kill it immediately, then at several points during startup.
        group.members.all[n].kill();
        for pause in [0, 5, 20, 60] {
            group.members.all[n].start();
            std::thread::sleep(Duration::from_millis(pause));
            group.members.all[n].kill();
        }
        group.members.all[n].restart_application();
        group.members.all[n].start();
    }
    assert_eq!(group.leader(&[0]).1.genesis, Some(child.clone()));
    assert_eq!(group.member(1).genesis, Some(child.clone()));
    group.grow(&[0], 1, &child, None);
    group.members.all[1].commit("after", "3");
    for n in [0, 1] {
        until("all commands are applied", || group.members.all[n].application.received() == tokens(4));
    }
}
