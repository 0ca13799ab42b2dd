//! A group with Kafka ingest and publishing, under the random group faults plus broker kills and restarts.
//! Each proposal from Kafka or HTTP is decided once, and each decision is published once and in order.
//!
//! The test injects every kind of fault in under two minutes, or runs for twenty with `DECREE_LONG=1`.

mod commands;

use anyhow::Result;
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::random::{SeededRng, seed};
use decree_e2e::util::threads::join;
use decree_e2e::workload::kafka_pipeline::KafkaPipeline;

use super::group_faults::injector::{AGENTS, Injector, Target};
use super::repair;
use commands::Commands;

const TARGET: Target = Target { name: "mirrored", container: "recorder" };
/// The number of proposals. Each takes at least 50 ms.
const SHORT: usize = 1500;
const LONG: usize = 20_000;
/// Responses required between the end of one fault and a fault that destroys a disk.
const RESPONSES: usize = 5;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn random_faults_lose_no_proposal_and_repeat_no_decision() -> Result<()> {
    repair::in_namespace("group-brokers", |namespace| {
        let seed = seed();
        let count = short_or_long(SHORT, LONG);
        println!("seed {seed}: {count} proposals on Kafka");
        let pipeline = KafkaPipeline::start(namespace, TARGET.name, AGENTS, count)?;
        let mut injector = Injector::new(namespace, &[TARGET], SeededRng::new(seed)).with_brokers();
        let kinds = injector.kinds();
        let commands = Commands::new(namespace, TARGET.name);
        let acknowledged = std::thread::scope(|scope| {
            let producer = scope.spawn(|| pipeline.propose_with_acks_all());
            let http_client = scope.spawn(|| commands.propose());
            // Inject every kind of fault, even on a slow machine.
            let should_continue = |faults: usize| faults < kinds || !producer.is_finished();
            let faults = injector.run(should_continue, |_| commands.wait_more(RESPONSES));
            let produced = join(producer).flatten();
            commands.stop();
            let acknowledged = join(http_client)??;
            println!("{}", injector.summary());
            faults?;
            produced.map(|()| acknowledged)
        })?;
        TARGET.wait_recovered(namespace)?;
        pipeline.verify(&acknowledged)
    })
}
