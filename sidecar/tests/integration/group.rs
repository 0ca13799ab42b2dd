//! Three sidecar processes on the Raft backend, without Kafka. All apply every acknowledged command once and
//! in the same order, whichever member is killed.

mod levels;
mod member_list;

use std::collections::BTreeSet;
use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use decree_wire::pod::env;
use parking_lot::Mutex;

use decree_wire::group::Durability;

use crate::support::client::request;
use crate::support::member::{self, Members};
use crate::support::{client, cpu};
use crate::wait::{Deadline, until};

#[test]
fn three_sidecars_form_a_group_and_all_apply_commands_proposed_to_any() {
    let mut members = Members::new(3);
    for member in &mut members.all {
        // A member that waits for its grace period to end does not exit during the test.
        member.environment.push((env::GRACE, "3600".into()));
    }
    let mut members = members.running();
    for n in 0..30 {
        members.all[n % 3].commit(&format!("id-{n}"), &n.to_string());
    }
    let expected: Vec<_> = (0..30).map(|n| n.to_string()).collect();
    for member in &members.all {
        until("all commands are applied", || member.application.received() == expected);
        until("the leader has its heartbeat", || {
            member.status()["heartbeats"]["sequence"].as_u64().is_some_and(|sequence| sequence > 0)
        });
        println!("{}: {} KiB at most", member.pod, member.peak_rss_kib());
    }
    members.certify(0);
    until("the group works with the new certificate", || {
        is_committed(&members.all[1].propose("after", "after")) && members.voters() == 3
    });

    let leader = members.until_leader();
    members.all[leader].terminate();
    let other = (leader + 1) % 3;
    until("another member commits a command", || {
        is_committed(&members.all[other].propose("handed", "handed"))
    });
}

#[test]
fn killing_the_leader_under_load_loses_and_duplicates_no_acknowledged_command() {
    let mut members = Members::new(3).running();
    let acknowledged = Mutex::new(BTreeSet::new());
    let stop = AtomicBool::new(false);
    let next = AtomicUsize::new(0);
    let proposed = || acknowledged.lock().len();
    let endpoints: Vec<_> = members.all.iter().map(member::Member::api).collect();
    let mut failovers = Vec::new();
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for _ in 0..6 {
            scope.spawn(|| {
                while !stop.load(Ordering::SeqCst) {
                    let n = next.fetch_add(1, Ordering::SeqCst);
                    propose(&endpoints, n);
                    acknowledged.lock().insert(n);
                }
            });
        }
        for _ in 0..2 {
            let before = proposed();
            until("proposals are committed", || proposed() > before + 60);
            let leader = members.until_leader();
            members.all[leader].kill();
            let killed = Instant::now();
            let before = proposed();
            until("another member is the leader", || proposed() > before + 6);
            failovers.push(killed.elapsed());
            members.all[leader].start();
            until("the restarted member is ready", || {
                members.all[leader].heal();
                members.all[leader].status()["ready"] == true
            });
        }
    });
    let acknowledged: BTreeSet<_> = acknowledged.into_inner();
    println!("{} acknowledged, failovers {failovers:?}", acknowledged.len());
    let all: Vec<_> = acknowledged.iter().map(ToString::to_string).collect();
    let has_all = |applied: &[String]| {
        let applied: BTreeSet<_> = applied.iter().collect();
        all.iter().all(|n| applied.contains(n))
    };
    for member in &mut members.all {
        until("all commands are applied", || !member.heal() && has_all(&member.application.received()));
    }
    let orders: Vec<_> = members.all.iter().map(|member| member.application.received()).collect();
    let unique: BTreeSet<_> = orders[0].iter().collect();
    assert_eq!(unique.len(), orders[0].len(), "nothing is applied twice");
    for order in &orders[1..] {
        assert_eq!(order, &orders[0], "all members have the same order");
    }
}

/// Stops the proposer threads on drop, even if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// A 200 means that an earlier attempt's response was lost and the command is already applied.
fn is_committed(response: &client::TestResponse) -> bool {
    matches!(response.status, 200 | 202)
}

/// Retries across the agents until one commits the command.
fn propose(endpoints: &[std::net::SocketAddr], n: usize) {
    let deadline = Deadline::start();
    for attempt in n.. {
        let headers = [("ce-id", &*format!("id-{n}")), ("prefer", "respond-async")];
        let response = client::request(
            endpoints[attempt % endpoints.len()],
            "POST",
            "/v1/commands",
            &headers,
            &n.to_string(),
        );
        if is_committed(&response) {
            return;
        }
        deadline.blocking_tick(&format!("command {n} is committed: {response:?}"));
    }
}

#[test]
fn an_application_that_outlives_its_member_s_disk_is_restarted_before_the_replay() {
    let mut members = Members::new(3).running();
    members.all[1].commit("first", "first");
    members.until_applied(&["first"]);
    let member = &mut members.all[2];
    member.kill();
    member.lose_disk();
    member.start();
    until("it demands a restart", || member.status()["replica"]["callsFor"] == "ContainerRestart");
    assert!(!member.is_ready());
    assert_eq!(member.application.received(), ["first"]);
    members.until_applied(&["first"]);
    members.until_ready();
}

#[test]
fn the_local_api_needs_a_token_by_default_and_says_how_to_create_one() {
    let members =
        Members::fixed(1, Durability::Quorum, |document| document.restrict_local_api = None).running();
    let member = &members.all[0];
    member.commit("first", "first");
    let refused = member.call("GET", "/v1/inspect/commands", "");
    assert!(
        refused.status == 401 && refused.body.contains("openssl rand -hex 32 > local-api-token"),
        "{refused:?}"
    );

    let token = "ab".repeat(32);
    member.put("local-api-token", &format!("{token}\n"));
    let bearer = format!("Bearer {token}");
    until("the token is accepted", || {
        request(member.api(), "GET", "/v1/inspect/commands", &[("authorization", &bearer)], "").status == 200
    });
    assert_eq!(member.call("GET", "/v1/inspect/commands", "").status, 401);
}

#[test]
fn a_member_that_lost_its_disk_rejoins_with_a_new_id_and_does_not_bootstrap() {
    let mut members = Members::new(3).running();
    for n in 0..10 {
        members.all[1].commit(&format!("id-{n}"), &n.to_string());
    }
    let lost = members.all[0].status()["group"]["member"].clone();
    members.all[0].kill();
    members.all[0].lose_disk();
    members.all[0].start_as_new_pod();
    until("the pod has a new member ID, and the old one is removed", || {
        let Some(leader) = members.leader() else { return false };
        let listed = members.all[leader].status()["group"]["members"].as_array().cloned().unwrap_or_default();
        let votes = |pod: &str| {
            listed.iter().filter(|member| member["pod"] == pod && member["voter"] == true).count()
        };
        listed.len() == 3 && votes("a-0") == 1 && listed.iter().all(|member| member["id"] != lost)
    });
    members.all[2].commit("after", "after");
    let mut expected: Vec<_> = (0..10).map(|n| n.to_string()).collect();
    expected.push("after".into());
    for member in &members.all {
        until("all commands are applied", || member.application.received() == expected);
    }
}

#[test]
fn a_gigabyte_of_garbage_on_the_peer_port_uses_little_memory_and_is_counted() {
    let _cpu = cpu::reserve();
    let mut members = Members::new(3);
    members.start();
    members.until_ready();
    let member = &members.all[0];
    let before = member.peak_rss_kib();
    let garbage = vec![0xd6; 1 << 20];
    let mut offered = 0_usize;
    while offered < 1 << 30 {
        let mut stream = TcpStream::connect(member.peers()).unwrap();
        stream.set_write_timeout(Some(Duration::from_secs(5))).unwrap();
        while offered < 1 << 30
            && let Ok(written) = stream.write(&garbage)
        {
            offered += written;
        }
    }
    let grown = member.peak_rss_kib().saturating_sub(before);
    assert!(grown < 16 << 10, "{grown} KiB");
    until("the rejection is counted", || member.metrics().contains("reason=\"handshake\""));
    member.commit("still", "here");
}

#[test]
fn a_restarted_application_gets_no_replay_until_its_state_is_declared_to_be_in_memory() {
    let mut members = Members::new(1);
    members.all[0].environment = vec![("DECREE_STATE_IN_MEMORY", "false".into())];
    let mut members = members.running();
    members.all[0].commit("a", "1");
    members.until_applied(&["1"]);
    let member = &mut members.all[0];
    member.restart_application();
    until("the advice", || {
        let advice = member.trouble("ApplicationStateUnknown").unwrap_or_default();
        advice.contains("--state-in-memory") && advice.contains("--volume")
    });
    assert!(!member.is_ready() && member.application.received().is_empty());

    member.terminate();
    member.environment.clear();
    member.start();
    members.until_applied(&["1"]);
    members.until_ready();
}
