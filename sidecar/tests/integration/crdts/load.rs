//! Three agents take 50,000 increments, with and without faults.

use std::io::BufReader;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use serde_json::{Value, json};

use super::fixture::{agents, send, until_connected, until_delivered, value};
use crate::support::cpu;
use crate::support::member::Members;
use crate::support::redis::Redis;
use crate::wait::until;

const INCREMENTS: u64 = 50_000;
const CLIENTS: usize = 96;

#[derive(Default)]
struct Counts {
    attempted: AtomicU64,
    acknowledged: AtomicU64,
    /// Acknowledged with 202.
    deferred: AtomicU64,
}

fn client(api: SocketAddr, counts: &Counts) {
    while counts.attempted.load(SeqCst) < INCREMENTS {
        let Ok(stream) = TcpStream::connect(api) else {
            std::thread::sleep(Duration::from_millis(50));
            continue;
        };
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let mut connection = BufReader::new(stream);
        while counts.attempted.fetch_update(SeqCst, SeqCst, |n| (n < INCREMENTS).then_some(n + 1)).is_ok() {
            let Some(status @ (200 | 202)) = send(&mut connection, "POST", "/v1/counters/n", r#"{"add":1}"#)
            else {
                break;
            };
            counts.acknowledged.fetch_add(1, SeqCst);
            counts.deferred.fetch_add(u64::from(status == 202), SeqCst);
        }
    }
}

/// Sends all increments while `faults` runs. It can wait for a number of attempts.
fn load(group: &mut Members, faults: impl FnOnce(&mut Members, &dyn Fn(u64))) -> Counts {
    let counts = Counts::default();
    let apis: Vec<_> = group.all.iter().map(|member| member.api()).collect();
    std::thread::scope(|scope| {
        let counts = &counts;
        for api in apis.iter().cycle().take(CLIENTS) {
            scope.spawn(move || client(*api, counts));
        }
        // In steps, so that a slow disk does not exhaust the timeout.
        let reach = |attempts: u64| {
            for step in (0..=attempts).step_by(500) {
                until("the load advances", || counts.attempted.load(SeqCst) >= step);
            }
        };
        faults(group, &reach);
    });
    counts
}

/// Checks that every application ends at `total`, and saw the same totals in an order that never decreases.
fn check_deliveries(group: &mut Members, total: u64) {
    until_delivered(group, &json!({"counters": {"n": total}, "sets": {}}));
    let first = group.all[0].application.received();
    let count =
        |body: &String| serde_json::from_str::<Value>(body).unwrap()["counters"]["n"].as_u64().unwrap();
    assert!(first.iter().map(count).is_sorted(), "{first:?}");
    until("all applications have the same totals", || {
        group.all.iter().all(|member| member.application.received() == group.all[0].application.received())
    });
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn without_faults_the_total_is_exact() {
    let _cpu = cpu::reserve();
    let redis = Redis::start();
    let mut group = agents(3, &redis);
    let counts = load(&mut group, |_, _| {});
    assert_eq!(counts.acknowledged.into_inner(), INCREMENTS);
    check_deliveries(&mut group, INCREMENTS);
    assert_eq!(redis.cli(&["HLEN", "gcounter"]), "3");
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn killing_redis_and_a_sidecar_loses_no_acknowledged_increment_and_doubles_none() {
    let _cpu = cpu::reserve();
    let mut redis = Redis::start();
    let mut group = agents(3, &redis);
    let counts = load(&mut group, |group, after| {
        after(5_000);
        group.all[0].kill();
        group.all[0].start();
        after(15_000);
        redis.kill();
        after(20_000);
        group.all[1].kill();
        group.all[1].start();
        after(25_000);
        redis.restart();
    });
    until_connected(&group);
    let total = value(&group.all[2]).unwrap();
    let acknowledged = counts.acknowledged.into_inner();
    println!("{acknowledged} acknowledged, {total} counted");
    assert!((acknowledged..=INCREMENTS).contains(&total), "{total} of {acknowledged} acknowledged");
    assert!(acknowledged > INCREMENTS - 1_000 && counts.deferred.into_inner() > 1_000);
    check_deliveries(&mut group, total);
    assert_eq!(redis.cli(&["HLEN", "gcounter"]), "3", "a restarted sidecar keeps its shard");
}
