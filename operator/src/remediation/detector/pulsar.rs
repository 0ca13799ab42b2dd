//! Reads the heartbeats topics of Pulsar engines, and feeds the failure detectors.

use std::collections::HashMap;
use std::convert::Infallible;
use std::slice;
use std::time::{Duration, Instant};

use decree_pulsar::{Connection, Error, Subscription};
use decree_wire::heartbeat::Heartbeat;
use decree_wire::position::EngineName;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::heartbeats::Heartbeats;

/// Interval between checks for changes to the set of topics.
const TICK: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs one task for each engine until `stop` is cancelled.
pub async fn run(heartbeats: Heartbeats, stop: CancellationToken) {
    let mut running = HashMap::<EngineName, (_, AbortOnDropHandle<()>)>::new();
    while stop.run_until_cancelled(tokio::time::sleep(TICK)).await.is_some() {
        let wanted = heartbeats.pulsar_topics();
        running.retain(|name, (source, task)| wanted.get(name) == Some(source) && !task.is_finished());
        for (name, source) in wanted {
            running.entry(name.clone()).or_insert_with(|| {
                let (connection, topic) = source.clone();
                let task = tokio::spawn(keep_reading(name, connection, topic, heartbeats.clone()));
                (source, AbortOnDropHandle::new(task))
            });
        }
    }
}

async fn keep_reading(name: EngineName, connection: Connection, topic: String, heartbeats: Heartbeats) {
    loop {
        let Err(error) = read(&name, &connection, &topic, &heartbeats).await;
        tracing::debug!(engine = %name, %error, "cannot read heartbeats");
        if let Error::Refused(_) | Error::Invalid(_) = error {
            heartbeats.record_read_error(slice::from_ref(&name), &error.to_string(), Instant::now());
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn read(
    name: &EngineName,
    connection: &Connection,
    topic: &str,
    heartbeats: &Heartbeats,
) -> Result<Infallible, Error> {
    let mut subscription = Subscription::to_new_messages(connection, topic).await?;
    heartbeats.interrupt_engine(name, Instant::now());
    loop {
        match Heartbeat::read(&subscription.next_record().await?.value.unwrap_or_default()) {
            Ok(heartbeat) => heartbeats.record_heartbeat(slice::from_ref(name), &heartbeat, Instant::now()),
            Err(error) => tracing::debug!(topic, %error, "ignoring an invalid heartbeat"),
        }
    }
}
