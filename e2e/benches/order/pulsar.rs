//! Measures ordering through the sidecar against the `pulsar` crate alone.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use decree_bench::clients::{Load, Sample, repeat_for, run_clients};
use decree_bench::rates::Rates;
use decree_bench::receiver::{self, Busy};
use decree_bench::rounds::PAYLOAD;
use decree_e2e::cluster::pulsar::SERVICE_URL;
use pulsar::{Producer, ProducerOptions, Pulsar, TokioExecutor};
use tokio::sync::Mutex;

use crate::agent::{Agent, Engine};

type Shared = Arc<Mutex<Producer<TokioExecutor>>>;

pub(crate) async fn run(rates: &Rates, sidecar: &Path, warm_up: Load) -> Result<()> {
    let (application, _) = receiver::start(Busy::default()).await?;
    let agent = Agent::start(&Engine::on_pulsar("propose").await?, sidecar, "bench-0", application).await?;
    let client = Box::pin(Pulsar::builder(SERVICE_URL, TokioExecutor).build()).await?;
    let options = ProducerOptions { block_queue_if_full: true, ..ProducerOptions::default() };
    let direct = client.producer().with_topic(Engine::on_pulsar("bare").await?.topic).with_options(options);
    let direct = Arc::new(Mutex::new(Box::pin(direct.build()).await?));
    let baseline = async |load| produce(Arc::clone(&direct), load).await;
    agent.order(warm_up).await?;
    rates
        .compare(
            "Ordered on Pulsar while applying",
            &[("Decree", agent)],
            Agent::order,
            "Producer alone",
            baseline,
        )
        .await
}

async fn produce(producer: Shared, load: Load) -> Result<Sample> {
    let send = move || {
        let producer = Arc::clone(&producer);
        async move {
            let receipt = Box::pin(producer.lock().await.send_non_blocking(vec![7_u8; PAYLOAD])).await?;
            receipt.await?;
            Ok(())
        }
    };
    run_clients(&[], (0..load.clients).map(|_| repeat_for(load.duration, send.clone()))).await
}
