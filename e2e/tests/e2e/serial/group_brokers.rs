//! A group with Kafka ingest and publishing, under the random group faults plus broker kills and restarts.
//! Each proposal from Kafka or HTTP is decided once, and each decision is published once and in order.
//!
//! The test injects every kind of fault in under two minutes, or runs for twenty with `DECREE_LONG=1`.

mod commands;

use std::thread::ScopedJoinHandle;

use anyhow::{Result, anyhow};
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::random::{SeededRng, seed};
use decree_e2e::workload::kafka_pipeline::Mirrored;

use super::group_faults::injector::{AGENTS, Injector, Target};
use super::repair;
use commands::Commands;

const TARGET: Target = Target { name: "mirrored", container: "recorder" };
/// The number of proposals. Each takes at least 50 ms.
const SHORT: usize = 1500;
const LONG: usize = 20_000;
/// Responses required between the end of one fault and a fault that destroys a disk.
const ANSWERS: usize = 5;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn whatever_fails_no_proposal_is_lost_and_no_decision_repeated() -> Result<()> {
    repair::in_namespace("group-brokers", |namespace| {
        let (seed, count) = (seed(), short_or_long(SHORT, LONG));
        println!("seed {seed}: {count} proposals on Kafka");
        let mirrored = Mirrored::start(namespace, TARGET.name, AGENTS, count)?;
        let mut injector = Injector::new(namespace, &[TARGET], SeededRng::new(seed)).with_brokers();
        let kinds = injector.kinds();
        let commands = Commands::new(namespace, TARGET.name);
        let acknowledged = std::thread::scope(|scope| {
            let producer = scope.spawn(|| mirrored.propose_to_all());
            let beside = scope.spawn(|| commands.propose());
            // Inject every kind of fault, even on a slow machine.
            let goes_on = |faults: usize| faults < kinds || !producer.is_finished();
            let faults = injector.run(goes_on, |_| commands.wait_more(ANSWERS));
            let produced = joined(producer);
            commands.stop();
            let acknowledged = joined(beside)?;
            println!("{}", injector.summary());
            faults?;
            produced.map(|()| acknowledged)
        })?;
        TARGET.recovered(namespace)?;
        mirrored.judge(&acknowledged)
    })
}

fn joined<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a client panicked"))?
}
