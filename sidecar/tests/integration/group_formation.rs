//! Operator-driven group formation. A group is initialized once, then grown and repaired one step at a time,
//! and only the operator's certificate is authorized to do so.
mod archive;
mod buckets;
mod conflict;
mod damage;
mod issued_certificates;
mod large_log;
mod recovery;
mod retention;
mod stale_disk;

use std::net::SocketAddr;

use decree_sidecar::backend::raft::transport::rpc::{RpcEnvelope, RpcRequest};
use decree_wire::group::{Durability, Genesis, LogId, MemberId};
use decree_wire::heartbeat::ReceivedHeartbeat;
use decree_wire::member::{
    HandOver, Initialize, Join, Learner, Member, Membership, Ordered, Place, Promote, Remove, Role, Scan,
    Scanned, Settle, Timings, path,
};
use decree_wire::position::{Incarnation, Position};

use crate::support::authority::{self, Authority, When};
use crate::support::client::request;
use crate::support::member::{self, Members};
use crate::support::operator::{Operator, Response};
use crate::support::s3::S3Server;
use crate::wait::{until, until_some};

/// The members and a client that acts as the operator.
pub(crate) struct Formation {
    pub(crate) members: Members,
    pub(crate) operator: Operator,
}

impl Formation {
    fn new(count: usize) -> Self {
        Self::start(Members::unformed(count))
    }

    /// Starts the members, and waits until each responds to the operator.
    pub(crate) fn start(mut members: Members) -> Self {
        let operator = Operator::new(&members.authority.sign_name("decree://c", When::Now));
        members.start();
        let formation = Self { members, operator };
        for n in 0..formation.members.all.len() {
            formation.member(n);
        }
        formation
    }

    /// Starts the members, and initializes a group of only the first.
    fn initialized(count: usize) -> (Self, Genesis) {
        let group = Self::new(count);
        let genesis = group.genesis(0, "one");
        assert_eq!(group.initialize(0, &genesis).0, 200);
        (group, genesis)
    }

    /// A ready group of one member that archives its log on `server`. `configure` runs while the member is stopped.
    fn archiving(server: &S3Server, configure: impl FnOnce(&member::Member)) -> Self {
        Self::of_one(|only| {
            server.configure(only);
            configure(only);
        })
    }

    /// A ready group of one member. `configure` runs while the member is stopped.
    fn of_one(configure: impl FnOnce(&mut member::Member)) -> Self {
        let mut group = Self::new(1);
        group.members.kill();
        // An only voter is never removed, so its shutdown takes nearly the whole grace period.
        group.members.all[0].environment.push((decree_wire::pod::env::GRACE, "10".into()));
        configure(&mut group.members.all[0]);
        group.members.start();
        assert_eq!(group.initialize(0, &group.genesis(0, "one")).0, 200);
        group.leader(&[0]);
        group.operator.post(group.at(0), path::SETTINGS, &member::settings()).read::<Ordered>();
        group.members.until_ready();
        group
    }

    pub(crate) fn at(&self, n: usize) -> SocketAddr {
        self.members.all[n].peers()
    }

    /// Waits for member `n` to respond and returns its state.
    pub(crate) fn member(&self, n: usize) -> Member {
        until_some("the member responds to the operator", || self.operator.member(self.at(n)))
    }

    pub(crate) fn id(&self, n: usize) -> MemberId {
        self.member(n).id
    }

    fn place(&self, n: usize) -> Place {
        let pod = self.members.all[n].pod.clone();
        Place { pod, address: self.at(n).to_string(), zone: format!("node-{n}") }
    }

    pub(crate) fn genesis(&self, first: usize, incarnation: &str) -> Genesis {
        Genesis {
            incarnation: Incarnation(incarnation.into()),
            base: Position(0),
            first: self.id(first),
            durability: Durability::Quorum,
            ancestors: vec![],
        }
    }

    pub(crate) fn initialize(&self, n: usize, genesis: &Genesis) -> Response {
        let body = Initialize { genesis: genesis.clone(), place: self.place(n) };
        self.post_until_open(n, path::INITIALIZE, &body)
    }

    fn join(&self, n: usize, genesis: &Genesis) -> Response {
        self.post_until_open(n, path::JOIN, &Join { genesis: genesis.clone() })
    }

    /// Retries while the log is opening, which can exceed the response timeout on a busy disk.
    fn post_until_open(&self, n: usize, path: &str, body: &impl serde::Serialize) -> Response {
        until_some("the log is open", || {
            let attempt = self.operator.post(self.at(n), path, body);
            (attempt.0 != 503).then_some(attempt)
        })
    }

    /// Waits for a leader in `among` whose membership is committed and not joint.
    pub(crate) fn leader(&self, among: &[usize]) -> (usize, Member) {
        until_some("there is a leader with a committed membership", || {
            let statuses = among.iter().filter_map(|n| Some((*n, self.operator.member(self.at(*n))?)));
            statuses.filter(|(_, member)| member.role == Role::Leader).find(|(n, member)| {
                let settled = |membership: &Membership| {
                    if membership.voters.len() > 1 {
                        // The previous leader was deposed during a membership change.
                        self.operator.post(self.at(*n), path::SETTLE, &Settle { seen: membership.at });
                    }
                    membership.committed && membership.voters.len() == 1
                };
                member
                    .leads
                    .as_ref()
                    .is_some_and(|current_leader| current_leader.quorum_seen_ms.is_some_and(|ms| ms < 2_000))
                    && member.membership.as_ref().is_some_and(settled)
            })
        })
    }

    /// Requests a change to the current membership from the leader, retrying until it succeeds.
    fn change<T: serde::Serialize>(&self, among: &[usize], path: &str, body: impl Fn(LogId) -> T) {
        until(path, || {
            let (leader, status) = self.leader(among);
            let response = self.operator.post(self.at(leader), path, &body(status.membership.unwrap().at));
            assert!(matches!(response.0, 0 | 200 | 409 | 421 | 503 | 504), "{path}: {response:?}");
            // The error means that an earlier attempt succeeded but its response was lost.
            response.0 == 200 || response.1.contains("so it cannot be replaced")
        });
    }

    /// Joins member `n` and adds it as a learner.
    pub(crate) fn add_learner(&self, among: &[usize], n: usize, genesis: &Genesis) {
        assert_eq!(self.join(n, genesis).0, 200);
        let id = self.id(n);
        let place = self.place(n);
        self.change(among, path::LEARNER, |expected| Learner { seen: expected, id, place: place.clone() });
    }

    /// Adds member `n` as a learner and promotes it to voter.
    pub(crate) fn grow(&self, among: &[usize], n: usize, genesis: &Genesis, instead_of: Option<MemberId>) {
        self.add_learner(among, n, genesis);
        let id = self.id(n);
        // Once it is a voter it may become the leader.
        self.change(&[among, &[n]].concat(), path::PROMOTE, |expected| Promote {
            seen: expected,
            id,
            instead_of,
        });
    }

    /// Commits the settings entry through the leader in `among`.
    pub(crate) fn settings(&self, among: &[usize]) -> Position {
        until_some("the settings are committed", || {
            let leader = self.at(self.leader(among).0);
            let response = self.operator.post(leader, path::SETTINGS, &member::settings());
            (!matches!(response.0, 421 | 503 | 504)).then(|| response.read::<Ordered>().position)
        })
    }
}

#[test]
fn a_group_is_initialized_once_grows_and_replaces_a_killed_leader() {
    let mut group = Formation::new(4);
    let unassigned = group.member(0);
    let ready = request(group.members.all[0].health(), "GET", "/readyz", &[], "");
    assert_eq!(ready.status, 503, "{ready:?}");
    assert_eq!((unassigned.role, &unassigned.genesis, unassigned.last), (Role::Outside, &None, None));
    until("readiness reports the wait for the group", || {
        request(group.members.all[0].health(), "GET", "/readyz", &[], "").body.contains("WaitingForGroup")
    });
    let early_scan = group.operator.post(group.at(0), path::SCAN, &Scan { from: None });
    assert_eq!(early_scan.0, 409, "{early_scan:?}");

    let genesis = group.genesis(0, "one");
    let other = group.genesis(0, "other");
    assert_eq!(group.initialize(1, &genesis).0, 409, "it is not the founding member");
    assert_eq!(group.initialize(0, &genesis).0, 200);
    assert_eq!(group.initialize(0, &genesis).0, 200, "the request is idempotent");
    assert_eq!((group.initialize(0, &other).0, group.join(0, &other).0), (409, 409));
    let (_, leader) = group.leader(&[0]);
    assert_eq!(leader.leads.unwrap().quorum_seen_ms, Some(0), "it is a quorum by itself");
    assert_eq!((leader.id, leader.genesis), (genesis.first, Some(genesis.clone())));
    let timings = Timings { election_timeout_ms: 1000, heartbeat_interval_ms: 100 };
    assert_eq!(
        (unassigned.timings, leader.timings),
        (None, Some(timings)),
        "timings are reported once the log is open"
    );

    let scan = |from| group.operator.post(group.at(0), path::SCAN, &Scan { from }).read::<Scanned>();
    let Scanned::Nothing { next } = scan(None) else { panic!("there are settings already") };
    let position = group.settings(&[0]);
    assert!(position >= next, "{position} {next}");
    assert_eq!(scan(None), Scanned::Settings { position, settings: Box::new(member::settings()) });
    assert!(matches!(scan(Some(position.next())), Scanned::Nothing { .. }));

    for n in 1..3 {
        group.grow(&[0, 1, 2][..n], n, &genesis, None);
        assert_eq!((group.join(n, &genesis).0, group.join(n, &other).0), (200, 409));
    }
    let current_leader = || group.leader(&[0, 1, 2]);
    assert_eq!(current_leader().1.membership.unwrap().voters[0].len(), 3);
    for n in 0..30 {
        group.members.all[n % 3].commit(&format!("id-{n}"), &n.to_string());
    }
    let heartbeats = |n| group.operator.get(group.at(n), path::HEARTBEATS);
    until("the leader returns all members' heartbeats", || {
        let response = heartbeats(current_leader().0);
        response.0 != 421 && response.read::<Vec<ReceivedHeartbeat>>().len() == 3
    });
    until("a follower redirects the request", || heartbeats((current_leader().0 + 1) % 3).0 == 421);

    let (leader, _) = current_leader();
    let dead = group.id(leader);
    group.members.all[leader].kill();
    let rest: Vec<_> = (0..3).filter(|n| *n != leader).collect();
    group.grow(&rest, 3, &genesis, Some(dead));
    let voters = [&rest[..], &[3]].concat();
    group.change(&voters, path::REMOVE, |expected| Remove { seen: expected, id: dead, stays: false });
    let (_, status) = group.leader(&voters);
    let membership = status.membership.unwrap();
    assert!(!membership.members.contains_key(&dead), "{membership:?}");
    assert_eq!((membership.voters[0].len(), membership.members.len()), (3, 3));

    group.members.all[3].commit("after", "after");
    let mut expected: Vec<_> = (0..30).map(|n| n.to_string()).collect();
    expected.push("after".into());
    for n in [rest[0], rest[1], 3] {
        until("all commands are applied", || group.members.all[n].application.received() == expected);
    }
}

#[test]
fn a_membership_change_needs_the_leader_and_the_current_configuration() {
    let (group, genesis) = Formation::initialized(2);
    let (_, expected) = group.leader(&[0]);
    let old = expected.membership.unwrap().at;
    let id = group.id(1);
    let place = group.place(1);
    let learner = |expected, place: &Place| {
        group.operator.post(group.at(0), path::LEARNER, &Learner { seen: expected, id, place: place.clone() })
    };
    assert_eq!(group.join(1, &genesis).0, 200);
    let promote = Promote { seen: old, id, instead_of: None };
    let not_a_member = group.operator.post(group.at(0), path::PROMOTE, &promote);
    assert!(not_a_member.0 == 409 && not_a_member.1.contains("does not belong"), "{not_a_member:?}");
    assert_eq!(learner(old, &place).0, 200);
    let stale = learner(old, &place);
    assert!(stale.0 == 409 && stale.1.contains("has changed since it was read"), "{stale:?}");
    let now = || group.leader(&[0, 1]).1.membership.unwrap();
    assert_eq!(learner(now().at, &place).0, 200, "the current configuration is accepted");
    let moved = Place { zone: "elsewhere".into(), ..place.clone() };
    assert_eq!(learner(now().at, &moved).0, 200);
    assert_eq!(now().members[&id], moved);

    let leader = genesis.first.to_string();
    until("the learner names the leader", || {
        let follower = group.operator.post(group.at(1), path::SETTLE, &Settle { seen: now().at });
        assert_eq!(follower.0, 421, "{follower:?}");
        follower.1.contains(&leader)
    });
    assert_eq!(group.operator.post(group.at(0), path::SETTLE, &Settle { seen: now().at }).0, 200);
    group.change(&[0, 1], path::PROMOTE, |expected| Promote { seen: expected, id, instead_of: None });
    assert_eq!(now().voters[0].len(), 2);
    until("the other member is the leader", || {
        let leader = group.at(group.leader(&[0, 1]).0);
        let response = group.operator.post(leader, path::HAND_OVER, &HandOver { to: id });
        assert!(matches!(response.0, 200 | 421 | 504), "{response:?}");
        response.0 == 200 && group.leader(&[0, 1]).0 == 1
    });
    let first = genesis.first;
    group.change(&[0, 1], path::REMOVE, |expected| Remove { seen: expected, id: first, stays: true });
    let membership = now();
    assert_eq!((membership.voters, membership.members.len()), (vec![vec![id]], 2));
    until("the demoted member reports itself as a learner", || group.member(0).role == Role::Learner);
    assert_eq!(group.operator.post(group.at(1), path::REMOVE, &"nonsense").0, 400);
}

#[test]
fn a_founding_member_killed_before_its_first_entry_can_still_be_initialized() {
    let mut group = Formation::new(1);
    let genesis = group.genesis(0, "one");
    let id = genesis.first;
    // Simulate a kill after the genesis is stored but before the first log entry.
    assert_eq!(group.join(0, &genesis).0, 200);
    group.members.all[0].kill();
    group.members.all[0].start();
    let again = group.member(0);
    assert_eq!((again.id, again.genesis.as_ref(), again.role), (id, Some(&genesis), Role::Outside));
    assert_eq!(group.initialize(0, &genesis).0, 200);
    group.settings(&[0]);
    group.members.all[0].commit("a", "a");
    group.members.all[0].kill();
    group.members.all[0].start();
    assert_eq!(group.member(0).genesis.as_ref(), Some(&genesis));
    assert_eq!(group.initialize(0, &genesis).0, 200, "the request is idempotent");
    assert_eq!(group.leader(&[0]).1.id, id);
}

#[test]
fn an_agent_cannot_send_rpcs_as_another_pods_member() {
    let (group, genesis) = Formation::initialized(1);
    group.leader(&[0]);
    let MemberId(to) = genesis.first;
    let send_as = |pod: &str, from| {
        let send_as = RpcEnvelope { incarnation: "one".into(), from, to, question: RpcRequest::Head };
        let peer = Operator::new(&group.members.authority.sign(&authority::peer(pod), When::Now));
        peer.post_bytes(group.at(0), "/raft/v1/head", postcard::to_stdvec(&send_as).unwrap())
    };
    assert_eq!(send_as("a-1", 7).0, 200, "an unknown member ID is accepted");
    let other = send_as("a-1", to);
    assert!(other.0 == 409 && other.1.contains("pod a-1 is not authorized to act as"), "{other:?}");
    assert_eq!(send_as("a-0", to).0, 200);
}

#[test]
fn a_terminating_voter_keeps_voting_until_it_is_removed() {
    let (mut group, genesis) = Formation::initialized(2);
    group.grow(&[0], 1, &genesis, None);
    group.settings(&[0, 1]);
    let leaving = group.id(0);
    group.members.all[0].signal();
    until("the member has drained and is a follower", || {
        let handed_over = group.members.all[0].status()["shutdown"] == "handedOver";
        handed_over && group.member(0).role == Role::Follower
    });
    // With two voters, a quorum needs both.
    group.members.all[1].commit("a", "a");
    assert_eq!(group.members.all[0].propose("b", "b").status, 503);
    assert!(!group.members.all[0].has_exited());
    group.change(&[0, 1], path::REMOVE, |expected| Remove { seen: expected, id: leaving, stays: false });
    until("the member exits", || group.members.all[0].has_exited());
    group.members.all[1].commit("c", "c");
}

#[test]
fn a_released_voter_exits_and_is_still_a_voter_after_a_restart() {
    let (mut group, genesis) = Formation::initialized(2);
    group.grow(&[0], 1, &genesis, None);
    group.settings(&[0, 1]);
    group.members.all[0].signal();
    until("the member has transferred leadership", || {
        group.members.all[0].status()["shutdown"] == "handedOver"
    });
    assert_eq!((group.member(0).let_go, group.members.all[0].has_exited()), (false, false));
    assert_eq!(group.operator.post(group.at(0), path::LET_GO, &()).0, 200);
    until("the member exits", || group.members.all[0].has_exited());
    group.members.all[0].start();
    let (_, leader) = group.leader(&[0, 1]);
    assert_eq!(leader.membership.unwrap().voters[0].len(), 2, "both are still voters");
    group.members.all[1].commit("a", "a");
}

#[test]
fn a_disk_of_another_incarnation_is_kept_and_reported_with_a_remedy() {
    let mut group = Formation::new(1);
    let genesis = group.genesis(0, "one");
    let other = group.genesis(0, "other");
    assert_eq!(group.initialize(0, &genesis).0, 200);
    group.leader(&[0]);
    group.members.all[0].kill();
    group.members.all[0].configure_group(|group| group.genesis = Some(other.clone()));
    group.members.all[0].start();
    let restarted = group.member(0);
    assert_eq!((restarted.genesis, restarted.role), (Some(genesis.clone()), Role::Outside));
    until("readiness reports the mismatch", || {
        let body = request(group.members.all[0].health(), "GET", "/readyz", &[], "").body;
        body.contains("OtherHistory") && body.contains("delete the pod")
    });
    assert_eq!(group.initialize(0, &other).0, 409);
    group.members.all[0].configure_group(|group| group.genesis = Some(genesis.clone()));
    assert_eq!(group.leader(&[0]).1.genesis, Some(genesis));
}

#[test]
fn operator_and_peer_routes_reject_other_callers() {
    let group = Formation::new(1);
    let genesis = group.genesis(0, "one");
    let authority = &group.members.authority;
    let rejections = |reason: &str| {
        let metrics = group.members.all[0].metrics();
        let line = metrics.lines().find(|line| line.contains(&format!("reason=\"{reason}\"")));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0_u64)
    };
    let peer = Operator::new(&authority.sign(&authority::peer("a-1"), When::Now));
    let join = Join { genesis };
    for path in [path::JOIN, path::INITIALIZE, path::LEARNER, path::SETTINGS] {
        assert_eq!(peer.post(group.at(0), path, &join).0, 403, "{path}");
    }
    assert_eq!(peer.get(group.at(0), path::MEMBER).0, 403);
    assert_eq!(peer.get(group.at(0), path::HEARTBEATS).0, 403);
    assert_eq!(rejections("forbidden"), 6);
    let vote = group.operator.post(group.at(0), "/raft/v1/vote", &join);
    assert_eq!(vote.0, 403, "{vote:?}");
    assert_eq!(group.operator.post(group.at(0), "/v1/heartbeat", &join).0, 403);
    assert_eq!(group.operator.get(group.at(0), "/nothing").0, 404);
    for (material, reason) in [
        (authority.sign_name("decree://other", When::Now), "engine"),
        (Authority::new("stranger").sign_name("decree://c", When::Now), "authority"),
        (authority.sign_name("decree://c", When::LongAgo), "expired"),
    ] {
        let before = rejections(reason);
        assert_eq!(Operator::new(&material).get(group.at(0), path::MEMBER).0, 0, "{reason}");
        until(reason, || rejections(reason) == before + 1);
    }
    assert_eq!(group.member(0).genesis, None);
}
