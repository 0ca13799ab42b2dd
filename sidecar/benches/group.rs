//! Benchmarks an in-process Raft group with real disks and no network: appends, failover, leadership transfer
//! and memory. This separates the group's own cost from network and process overhead.
//!
//! `cargo bench --profile dist -p decree-sidecar --bench group` needs neither brokers nor a cluster.

#![allow(clippy::unwrap_used, clippy::panic)] // a benchmark panics on failure
#![allow(dead_code)] // shared with the tests

#[path = "../tests/integration/raft/group.rs"]
mod group;
#[path = "../tests/integration/raft/network.rs"]
mod network;
#[path = "../tests/integration/wait.rs"]
mod wait;

use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::log::Log;
use tokio::time::Instant;

use group::{Group, append, command, shared};

fn percentile(sorted: &[Duration], share: f64) -> Duration {
    sorted[((sorted.len() - 1) as f64 * share) as usize]
}

fn print(what: &str, mut times: Vec<Duration>) {
    times.sort();
    let [p50, p90, p99] = [0.5, 0.9, 0.99].map(|share| percentile(&times, share));
    println!("{what}: {} times, p50 {p50:.1?}, p90 {p90:.1?}, p99 {p99:.1?}", times.len());
}

async fn appends() {
    for size in [1, 3] {
        let group = Group::of(size).await;
        let leader = group.leader().await;
        for (role, member) in [("leader", leader), ("follower", (leader + 1) % size)] {
            for clients in [1, 64, 256] {
                let started = Instant::now();
                let tasks = (0..clients).map(|client| {
                    let log: Arc<dyn Log> = shared(group.at(member));
                    tokio::spawn(async move {
                        let mut times = Vec::new();
                        while started.elapsed() < Duration::from_secs(3) {
                            let id = format!("{client:0>190}-{}", times.len());
                            let started = Instant::now();
                            log.append(&command(id)).await.unwrap();
                            times.push(started.elapsed());
                        }
                        times
                    })
                });
                let mut times = Vec::new();
                for task in tasks.collect::<Vec<_>>() {
                    times.extend(task.await.unwrap());
                }
                let rate = times.len() as f64 / started.elapsed().as_secs_f64();
                print(&format!("{size} members, at the {role}, {clients} clients: {rate:.0}/s"), times);
            }
        }
        group.close().await;
    }
}

async fn failover() {
    let mut group = Group::of(3).await;
    let mut times = Vec::new();
    for n in 0..20 {
        let leader = group.leader().await;
        append(group.at((leader + 1) % 3), format!("before-{n}")).await;
        let started = Instant::now();
        let other = shared(group.at((leader + 1) % 3));
        group.kill(leader);
        append(&*other, format!("after-{n}")).await;
        times.push(started.elapsed());
        drop(other);
        group.restart(leader).await;
        append(group.at(leader), format!("revived-{n}")).await;
    }
    print("from a kill to the next append, at a timeout of 500 ms", times);
    let mut times = Vec::new();
    for _ in 0..20 {
        let leader = group.leader().await;
        let started = Instant::now();
        assert!(group.at(leader).transfer_leadership(Duration::from_secs(10)).await);
        append(group.at(leader), "handed over").await;
        times.push(started.elapsed());
    }
    print("from a leadership transfer to the next append", times);
    group.close().await;
}

async fn memory() {
    let resident = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = |name: &str| status.lines().find(|line| line.starts_with(name)).unwrap().to_owned();
        format!("{} {}", line("VmRSS"), line("RssAnon"))
    };
    println!("before: {}", resident());
    let group = Group::of(1).await;
    println!("one member, idle: {}", resident());
    for n in 0..20_000 {
        append(group.at(0), format!("{n:0>190}")).await;
    }
    println!("after 20,000 entries: {}", resident());
    group.close().await;
}

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        appends().await;
        failover().await;
        memory().await;
    });
}
