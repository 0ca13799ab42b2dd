//! Measures ordering through the sidecar against the `pulsar` crate alone.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use decree_bench::clients::{Load, Sample, repeat_for, run_clients};
use decree_bench::rates::Rates;
use decree_bench::receiver::{self, Busy};
use decree_bench::rounds::PAYLOAD;
use decree_bench::topic_agents::{Agent, Engine, settings};
use decree_e2e::cluster::pulsar::{ADMIN_URL, SERVICE_URL};
use decree_pulsar::{Admin, Connection, LogTopic, Retention};
use pulsar::{Producer, ProducerOptions, Pulsar, TokioExecutor};
use serde_json::json;
use tokio::sync::Mutex;

type Shared = Arc<Mutex<Producer<TokioExecutor>>>;

pub(crate) async fn run(rates: &Rates, sidecar: &Path, warm_up: Load) -> Result<()> {
    let (application, _) = receiver::start(Busy::default()).await?;
    let agent = Agent::start(&create_engine("propose").await?, sidecar, "bench-0", application).await?;
    let client = Box::pin(Pulsar::builder(SERVICE_URL, TokioExecutor).build()).await?;
    let options = ProducerOptions { block_queue_if_full: true, ..ProducerOptions::default() };
    let direct = client.producer().with_topic(create_engine("bare").await?.topic).with_options(options);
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

/// An engine on the test cluster's Pulsar.
async fn create_engine(name: &str) -> Result<Engine> {
    let topic = format!("persistent://public/default/{name}");
    let connection = Connection { service_url: SERVICE_URL.into(), ca: None, token: None };
    Admin::new(ADMIN_URL, &connection).await?.provision(&topic, Retention::Unlimited).await?;
    let id = LogTopic::start(&connection, &topic).await?.id;
    decree_pulsar::Producer::new(connection, topic.clone()).send(settings(|_| {})?).await?;
    let heartbeats = format!("{topic}.heartbeats");
    let pulsar = json!({"serviceUrl": SERVICE_URL, "topic": topic, "topicId": id, "heartbeats": heartbeats});
    Ok(Engine::existing(topic, json!({"pulsar": pulsar})))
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
