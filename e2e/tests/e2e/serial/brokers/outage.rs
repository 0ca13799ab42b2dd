//! During a full Kafka outage, agents fail every request promptly and their memory stays bounded. They
//! recover automatically.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::BROKERS;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::util::usage::resident_kib;
use decree_e2e::workload::posting::Tally;
use decree_wire::pod::CONTAINER;

use super::{MOVED, PROGRESS_COMMANDS, RESPONSE_TIMEOUT, TIMEOUT, probe};

const SHORT: Duration = Duration::from_secs(20);
const LONG: Duration = Duration::from_secs(3600);
/// Delay before the baseline memory sample, so that it includes one-time allocations.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// Allowance for memory that the allocator retains.
const SLACK_KIB: u64 = 4 << 10;
/// Clients per agent, each with its own command.
const CLIENTS: usize = 32;
/// Delay between a response and the next attempt.
const PACE: Duration = Duration::from_millis(100);

pub(super) fn length() -> Duration {
    short_or_long(SHORT, LONG)
}

/// Returns the IDs of the commands sent during the outage, all of which are acknowledged afterward.
pub(super) fn kill_all_brokers(
    namespace: &Namespace,
    agents: &[Agent],
    tally: &Tally,
) -> Result<Vec<String>> {
    let cluster = namespace.cluster();
    for broker in 1..=BROKERS {
        cluster.kill_broker(broker)?;
    }
    let stop = AtomicBool::new(false);
    let refused = std::thread::scope(|scope| {
        let stop = &stop;
        let clients: Vec<_> = (0..agents.len() * CLIENTS)
            .map(|client| scope.spawn(move || retry_until_stopped(stop, &agents[client / CLIENTS], client)))
            .collect();
        let bounded = stop_after(stop, || ensure_bounded_memory(namespace, agents));
        let mut refused = BTreeMap::<u16, usize>::new();
        for client in clients {
            for (status, count) in join(client)?? {
                *refused.entry(status).or_default() += count;
            }
        }
        bounded.map(|()| refused)
    })?;
    println!("no broker for {} s: responses by status {refused:?}", length().as_secs());

    MOVED.into_iter().try_for_each(|broker| cluster.move_broker(broker))?;
    cluster.start_brokers()?;
    let start = Instant::now();
    tally.wait_more(PROGRESS_COMMANDS, TIMEOUT)?;
    println!(
        "all brokers are back, {MOVED:?} at another port: {PROGRESS_COMMANDS} more were acknowledged within {:.1?}",
        start.elapsed()
    );
    let mut ids = Vec::new();
    for client in 0..agents.len() * CLIENTS {
        let command = command_of(client);
        agents[client / CLIENTS].replicated().send_acknowledged(&command, TIMEOUT)?;
        ids.extend(command.id);
    }
    Ok(ids)
}

fn command_of(client: usize) -> Request {
    Request { id: Some(format!("meanwhile-{client}")), ..probe(client) }
}

/// Retries one command until `stop`, and returns the number of responses by status.
fn retry_until_stopped(stop: &AtomicBool, agent: &Agent, client: usize) -> Result<BTreeMap<u16, usize>> {
    let service = Client::with_timeout(agent.replicated_base(), RESPONSE_TIMEOUT);
    let command = command_of(client);
    let mut statuses = BTreeMap::new();
    while !stop.load(Ordering::SeqCst) {
        let reply = service.send(&command)?;
        ensure!(matches!(reply.status, 503 | 504), "{} returned {reply:?}", agent.pod);
        *statuses.entry(reply.status).or_default() += 1;
        std::thread::sleep(PACE);
    }
    Ok(statuses)
}

/// Waits out the outage and checks that the sidecars' memory does not grow.
fn ensure_bounded_memory(namespace: &Namespace, agents: &[Agent]) -> Result<()> {
    let process = |agent: &Agent| {
        namespace.cluster().container_process(&namespace.get_json("pod", &agent.pod)?, CONTAINER)
    };
    let sidecars = agents.iter().map(process).collect::<Result<Vec<_>>>()?;
    let resident = || sidecars.iter().map(|sidecar| resident_kib(sidecar.id())).collect::<Result<Vec<_>>>();
    std::thread::sleep(SETTLE_TIME);
    let before = resident()?;
    std::thread::sleep(length() - SETTLE_TIME);
    let after = resident()?;
    println!("sidecar memory: {before:?} KiB at first, {after:?} KiB at the end");
    let grew = before.iter().zip(&after).any(|(before, after)| *after > before + SLACK_KIB);
    ensure!(!grew, "sidecar memory grew during the outage: {before:?} KiB, then {after:?} KiB");
    Ok(())
}
