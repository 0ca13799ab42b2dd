//! A group that Kafka feeds and mirrors, under the same random faults as groups without Kafka and with brokers that are killed and
//! restarted: what stands on the topic of proposals, and what is proposed over HTTP beside it, is decided once, and what is
//! decided is published once and in order.
//!
//! The gate has each kind of fault, which takes less than two minutes; `DECREE_LONG=1` makes it twenty.

mod commands;

use std::thread::ScopedJoinHandle;

use anyhow::{Result, anyhow};
use decree_e2e::util::random::{SeededRng, seed};
use decree_e2e::workload::kafka_pipeline::Mirrored;

use super::group_faults::injector::{AGENTS, Injector, Target};
use super::repair;
use commands::Commands;

const TARGET: Target = Target { name: "mirrored", container: "recorder" };
/// One takes 50 ms and more.
const SHORT: usize = 1500;
const LONG: usize = 20_000;
/// So many answers come between the end of a fault and what takes a disk away.
const ANSWERS: usize = 5;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn whatever_fails_no_proposal_is_lost_and_no_decision_repeated() -> Result<()> {
    repair::in_namespace("group-brokers", |namespace| {
        let (seed, count) = (seed(), if std::env::var_os("DECREE_LONG").is_some() { LONG } else { SHORT });
        println!("seed {seed}: {count} proposals on Kafka");
        let mirrored = Mirrored::start(namespace, TARGET.name, AGENTS, count)?;
        let mut injector = Injector::new(namespace, &[TARGET], SeededRng::new(seed)).with_brokers();
        let kinds = injector.kinds();
        let commands = Commands::new(namespace, TARGET.name);
        let acknowledged = std::thread::scope(|scope| {
            let producer = scope.spawn(|| mirrored.propose_to_all());
            let beside = scope.spawn(|| commands.propose());
            // On a slow machine, too, no kind is left out.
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
