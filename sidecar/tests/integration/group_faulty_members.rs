//! Faulty members: clocks that are an hour off, another engine's certificate, a deleted pod's certificate and
//! a disk that rejects writes. The group stays available and reports rejected peers.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use decree_wire::delivery::format_time;
use decree_wire::group::MemberId;
use decree_wire::identity::Peer;
use decree_wire::member::{HandOver, path};

use crate::support::authority::{When, peer};
use crate::support::client::until;
use crate::support::member::{Member, Members};
use crate::support::operator::Operator;

/// From Debian's libfaketime package.
const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1";
const PER_LEADER: usize = 10;
const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn members_an_hour_ahead_and_behind_order_and_apply_as_the_others_do() {
    let mut members = Members::new(3);
    for (n, clock) in [(0, "+1h"), (1, "-1h")] {
        members.all[n].environment = off(clock);
    }
    for n in 0..3 {
        members.certify_as(n, &peer(&members.all[n].pod), When::Today);
    }
    members.start();
    members.until_ready();
    until("all three vote", || members.voters() == 3);

    let operator = Operator::new(&members.authority.sign_name("decree://c", When::Today));
    let mut expected = Vec::new();
    // Each member leads in turn, and the fast clock comes before the slow one.
    for next in [2, 0, 1, 2] {
        lead(&members, &operator, next);
        for n in 0..PER_LEADER {
            let id = format!("{}-{n}", expected.len());
            members.all[n % 3].orders(&id, &id);
            expected.push(id);
        }
    }
    for member in &members.all {
        until("all is applied", || member.application.taken() == expected);
    }
    let logs: Vec<_> = members.all.iter().map(|member| decisions(member, expected.len())).collect();
    assert_eq!(logs[0], logs[1]);
    assert_eq!(logs[0], logs[2]);
    assert!(logs[0].is_sorted(), "log time runs backwards: {:?}", logs[0]);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + 50 * MINUTE;
    let ahead = format_time(i64::try_from(now.as_millis()).unwrap());
    assert!(logs[0].last().unwrap() > &ahead, "no clock was ahead: {:?}", logs[0]);

    // A killed member also rejoins with its skewed clock.
    members.all[0].kill();
    members.all[1].orders("without", "without");
    members.all[0].start();
    expected.push("without".into());
    let takes = &mut members.all[0];
    until("it is applied there too", || !takes.heal() && takes.application.taken() == expected);
}

fn off(clock: &str) -> Vec<(&'static str, String)> {
    assert!(Path::new(FAKETIME).exists(), "{FAKETIME} is missing: apt-get install libfaketime");
    let of = |name, value: &str| (name, value.to_owned());
    // Skew only the wall clock, so that durations are the same for all members.
    vec![of("LD_PRELOAD", FAKETIME), of("FAKETIME", clock), of("FAKETIME_DONT_FAKE_MONOTONIC", "1")]
}

/// Transfers leadership to member `next`.
fn lead(members: &Members, operator: &Operator, next: usize) {
    until("it leads", || {
        let leader = members.leader();
        let id = members.all[next].status()["group"]["member"].as_u64();
        if let (Some(leader), Some(id)) = (leader.filter(|leader| *leader != next), id) {
            let said =
                operator.post(members.all[leader].peers(), path::HAND_OVER, &HandOver { to: MemberId(id) });
            assert!(matches!(said.0, 200 | 409 | 421 | 503 | 504), "{said:?}");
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
fn another_engines_certificate_is_refused_and_named_whoever_has_it() {
    let mut members = Members::new(3);
    members.start();
    members.until_ready();
    until("all three vote", || members.voters() == 3);
    let other = Peer { engine: "other".into(), ..peer("a-2") };
    let stranger = Operator::new(&members.authority.sign(&other, When::Now));
    for member in &members.all {
        assert_eq!(stranger.get(member.peers(), path::MEMBER).0, 0);
        until("it is refused by name", || refused(member, "engine", "decree://c/shop/other/a-2"));
    }

    // A member given that certificate does not use it, and the others continue.
    members.all[2].kill();
    members.certify_as(2, &other, When::Now);
    members.all[2].start();
    members.all[0].orders("first", "first");
    let why = "the certificate identifies decree://c/shop/other/a-2";
    until("it says what is wrong", || members.all[2].said().contains(why));
    members.certify(2);
    for member in &mut members.all {
        until("with its own it belongs", || !member.heal() && member.application.taken() == ["first"]);
    }
}

#[test]
fn a_member_whose_disk_takes_nothing_ends_and_the_next_one_goes_on() {
    let mut members = Members::new(3);
    members.start();
    members.until_ready();
    until("all three vote", || members.voters() == 3);
    let follower = (members.until_led() + 1) % 3;
    let other = (follower + 1) % 3;
    members.all[follower].refuse_writes();
    members.all[other].orders("without", "it");
    until("its process ends, so that somebody starts it again", || members.all[follower].has_failed());
    members.all[follower].kill();
    members.all[follower].start();
    for member in &mut members.all {
        until("all is applied", || !member.heal() && member.application.taken() == ["it"]);
    }
}

#[test]
fn a_deleted_pods_certificate_is_refused_and_named() {
    let mut members = Members::new(3);
    members.start();
    members.until_ready();
    let stolen = Operator::new(&members.authority.sign(&peer("a-9"), When::Now));
    let knock = |member: &Member| stolen.get(member.peers(), path::MEMBER).0;
    assert_eq!(knock(&members.all[0]), 403, "an agent of the engine, though no member");
    for member in &members.all {
        member.amend(|group| group.gone = vec![peer("a-9").uid]);
    }
    for member in &members.all {
        until("it is refused", || knock(member) == 0);
        until("it is refused by name", || refused(member, "gone", "a-9"));
    }
    members.all[0].orders("still", "here");
}

/// Whether the member has both counted and logged a rejection for `reason`.
fn refused(member: &Member, reason: &str, claimed: &str) -> bool {
    let counted = member
        .metrics()
        .lines()
        .any(|line| line.contains(&format!("reason=\"{reason}\"")) && !line.ends_with(" 0"));
    let told = |line: &str| {
        line.contains("rejected a peer")
            && line.contains(&format!("\"reason\":\"{reason}\""))
            && line.contains(claimed)
    };
    counted && member.said().lines().any(told)
}
