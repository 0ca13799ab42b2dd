//! Faulty members: clocks that are hours off, another engine's certificate, a deleted pod's certificate and
//! a disk that rejects writes. The group stays available and reports rejected peers.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use decree_wire::group::MemberId;
use decree_wire::identity::Peer;
use decree_wire::member::{HandOver, path};
use jiff::Timestamp;

use crate::support::authority::{When, peer};
use crate::support::member::{Member, Members};
use crate::support::operator::Operator;
use crate::support::process::compile_library;
use crate::wait::{until, until_some};

/// Adds the seconds in `SKEW_FILE` to the wall clock only, so that durations are the same for all members.
const SKEWED_CLOCK: &str = r#"
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    const char *path = getenv("SKEW_FILE");
    if (result != 0 || clock != CLOCK_REALTIME || !path) return result;
    char skew[32] = {0};
    int file = open(path, O_RDONLY);
    if (read(file, skew, sizeof skew - 1) > 0) now->tv_sec += atol(skew);
    close(file);
    return 0;
}
"#;
const PER_LEADER: usize = 10;

/// The wall clocks of a group's members.
struct Clocks(tempfile::TempDir);

impl Clocks {
    /// The members must not be running yet.
    fn install(members: &mut Members) -> Self {
        let clocks = Self(tempfile::tempdir().unwrap());
        let library = compile_library(clocks.0.path(), SKEWED_CLOCK).display().to_string();
        for (n, member) in members.all.iter_mut().enumerate() {
            let file = clocks.0.path().join(n.to_string()).display().to_string();
            member.environment = vec![("LD_PRELOAD", library.clone()), ("SKEW_FILE", file)];
            clocks.set_hours_ahead(n, 0);
        }
        clocks
    }

    fn set_hours_ahead(&self, n: usize, hours: i64) {
        let new = self.0.path().join("new");
        std::fs::write(&new, (hours * 3600).to_string()).unwrap();
        std::fs::rename(new, self.0.path().join(n.to_string())).unwrap();
    }
}

/// Commits a command, and returns its log time.
fn stamp(member: &Member) -> Timestamp {
    let id = uuid::Uuid::new_v4().to_string();
    member.commit(&id, &id);
    until("the command is applied", || member.application.received().contains(&id));
    member.application.headers("decree-time").last().unwrap().parse().unwrap()
}

fn is_hours_ahead(time: Timestamp) -> bool {
    time.duration_since(Timestamp::now()).as_hours() > 0
}

#[test]
fn log_time_ignores_the_leaders_wrong_clock_and_follows_a_jump_of_all_clocks() {
    let mut members = Members::new(3);
    let clocks = Clocks::install(&mut members);
    for member in &members.all {
        // The founder must stay the leader.
        member.reconfigure_group(|group| group.election_timeout_ms = 120_000);
    }
    clocks.set_hours_ahead(0, 3);
    let members = members.running();
    let leader = &members.all[0];
    assert!(!is_hours_ahead(stamp(leader)), "the clock was wrong from the start");
    for (hours, expected) in [(8, "a-1 is about 8 hours behind"), (-8, "a-1 is about 8 hours ahead")] {
        clocks.set_hours_ahead(0, hours);
        let first = stamp(leader);
        assert!(!is_hours_ahead(first), "{first}");
        until("log time passes", || stamp(leader) > first);
        until("the report", || leader.trouble("ClockSkew").is_some_and(|why| why.contains(expected)));
    }
    for n in 0..3 {
        clocks.set_hours_ahead(n, 8);
    }
    until("log time jumps", || is_hours_ahead(stamp(leader)));
    until("the report ends", || leader.trouble("ClockSkew").is_none());
}

#[test]
fn log_time_that_is_ahead_is_reported_across_a_restart_until_the_clock_reaches_it() {
    const METRIC: &str = "decree_log_time_ahead_seconds";
    let mut members = Members::new(1);
    let clocks = Clocks::install(&mut members);
    let mut members = members.running();
    let member = &mut members.all[0];
    clocks.set_hours_ahead(0, 8);
    until("an only member follows its clock", || is_hours_ahead(stamp(member)));
    clocks.set_hours_ahead(0, 0);
    let report = until_some("the report", || member.trouble("LogTimeAhead"));
    assert!(report.contains("about 8 hours ahead"), "{report}");
    member.kill();
    member.start();
    until("the report after a restart", || !member.heal() && member.trouble("LogTimeAhead").is_some());
    assert!(member.metric(METRIC) > Some(7.0 * 3600.0));
    clocks.set_hours_ahead(0, 8);
    assert_eq!((member.trouble("LogTimeAhead"), member.metric(METRIC)), (None, Some(0.0)));
}

#[test]
fn members_with_clocks_an_hour_off_agree_on_order_and_log_times() {
    let mut members = Members::new(3);
    let clocks = Clocks::install(&mut members);
    clocks.set_hours_ahead(0, 1);
    clocks.set_hours_ahead(1, -1);
    for n in 0..3 {
        members.certify_as(n, &peer(&members.all[n].pod), When::Today);
    }
    let mut members = members.running();

    let operator = Operator::new(&members.authority.sign_name("decree://c", When::Today));
    let mut expected = Vec::new();
    // Each member leads in turn, and the fast clock comes before the slow one.
    for next in [2, 0, 1, 2] {
        transfer_leadership(&members, &operator, next);
        for n in 0..PER_LEADER {
            let id = format!("{}-{n}", expected.len());
            members.all[n % 3].commit(&id, &id);
            expected.push(id);
        }
    }
    for member in &members.all {
        until("all commands are applied", || member.application.received() == expected);
    }
    let logs: Vec<_> = members.all.iter().map(|member| decisions(member, expected.len())).collect();
    assert_eq!(logs[0], logs[1]);
    assert_eq!(logs[0], logs[2]);
    assert!(logs[0].is_sorted(), "log time runs backwards: {:?}", logs[0]);
    until_some("the skew is reported", || members.all[members.leader()?].trouble("ClockSkew"));

    // A killed member also rejoins with its skewed clock.
    members.all[0].kill();
    members.all[1].commit("without", "without");
    members.all[0].start();
    expected.push("without".into());
    let restarted = &mut members.all[0];
    until("the restarted member applies it", || {
        !restarted.heal() && restarted.application.received() == expected
    });
}

/// Transfers leadership to member `next`.
fn transfer_leadership(members: &Members, operator: &Operator, next: usize) {
    until("the member is the leader", || {
        let leader = members.leader();
        let id = members.all[next].status()["group"]["member"].as_u64();
        if let (Some(leader), Some(id)) = (leader.filter(|leader| *leader != next), id) {
            let response =
                operator.post(members.all[leader].peers(), path::HAND_OVER, &HandOver { to: MemberId(id) });
            assert!(matches!(response.0, 200 | 409 | 421 | 503 | 504), "{response:?}");
        }
        leader == Some(next)
    });
}

/// The log time of each command in a member's log.
fn decisions(member: &Member, count: usize) -> Vec<String> {
    let mut stream = TcpStream::connect(member.api()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let request =
        "GET /v1/decisions?from=earliest HTTP/1.1\r\nhost: test\r\naccept: application/x-ndjson\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let mut times = Vec::new();
    for line in BufReader::new(stream).lines() {
        // Skip the chunk-size lines.
        let Ok(entry) = serde_json::from_str::<serde_json::Value>(&line.unwrap()) else { continue };
        if entry["id"].is_string() {
            times.push(entry["time"].as_str().unwrap().to_owned());
        }
        if times.len() == count {
            break;
        }
    }
    times
}

#[test]
fn another_engines_certificate_is_rejected_from_a_caller_and_as_a_members_own() {
    let mut members = Members::new(3).running();
    let other = Peer { engine: "other".into(), ..peer("a-2") };
    let foreign = Operator::new(&members.authority.sign(&other, When::Now));
    for member in &members.all {
        assert_eq!(foreign.get(member.peers(), path::MEMBER).0, 0);
        until("the rejection is logged with the name", || {
            was_rejected(member, "engine", "decree://c/shop/other/a-2")
        });
    }

    // A member given that certificate does not use it, and the others continue.
    members.all[2].kill();
    members.certify_as(2, &other, When::Now);
    members.all[2].start();
    members.all[0].commit("first", "first");
    let why = "the certificate identifies decree://c/shop/other/a-2";
    until("the member logs the mismatch", || members.all[2].output().contains(why));
    members.certify(2);
    for member in &mut members.all {
        until("the member catches up with its own certificate", || {
            !member.heal() && member.application.received() == ["first"]
        });
    }
}

#[test]
fn a_member_whose_writes_fail_exits_and_catches_up_after_a_restart() {
    let mut members = Members::new(3).running();
    let follower = (members.until_leader() + 1) % 3;
    let other = (follower + 1) % 3;
    members.all[follower].refuse_writes();
    members.all[other].commit("without", "it");
    until("the process exits with an error", || members.all[follower].has_failed());
    members.all[follower].kill();
    members.all[follower].start();
    for member in &mut members.all {
        until("all commands are applied", || !member.heal() && member.application.received() == ["it"]);
    }
}

#[test]
fn a_deleted_pods_certificate_is_rejected_and_logged() {
    let mut members = Members::new(3);
    members.start();
    members.until_ready();
    let stolen = Operator::new(&members.authority.sign(&peer("a-9"), When::Now));
    let status = |member: &Member| stolen.get(member.peers(), path::MEMBER).0;
    assert_eq!(status(&members.all[0]), 403, "an agent is authenticated but may not use the route");
    for member in &members.all {
        member.reconfigure_group(|group| group.gone = vec![peer("a-9").uid]);
    }
    for member in &members.all {
        until("the peer is rejected", || status(member) == 0);
        until("the rejection is logged with the name", || was_rejected(member, "gone", "a-9"));
    }
    members.all[0].commit("still", "here");
}

/// Whether the member has both counted and logged a rejection for `reason`.
fn was_rejected(member: &Member, reason: &str, claimed: &str) -> bool {
    let counted = member
        .metrics()
        .lines()
        .any(|line| line.contains(&format!("reason=\"{reason}\"")) && !line.ends_with(" 0"));
    let is_logged = |line: &str| {
        line.contains("rejected a peer")
            && line.contains(&format!("\"reason\":\"{reason}\""))
            && line.contains(claimed)
    };
    counted && member.output().lines().any(is_logged)
}
