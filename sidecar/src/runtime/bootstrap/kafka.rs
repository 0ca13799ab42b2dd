//! Opens the Kafka backend and reconnects when the configured brokers or credentials change.

use std::sync::Arc;
use std::time::Duration;

use decree_kafka::Connection;
use decree_wire::document::Kafka;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::backend::heartbeat::Publish;
use crate::backend::kafka::heartbeat::TopicPublisher;
use crate::backend::kafka::{KafkaLog, Settings};
use crate::config::watcher::State;
use crate::log::failures::{BlockedOperations, Operation};
use crate::log::switch::SwitchableLog;
use crate::log::{self, Log};

use super::backend::OpenBackend;

/// Delay between attempts to set up a connection.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The settings of the Kafka clients. A change replaces the clients.
#[derive(Clone, Debug, PartialEq)]
struct Clients {
    connection: Connection,
    /// Heartbeats get their own producer and client ID, so that a broker quota cannot delay them.
    isolate_heartbeats: bool,
}

/// Opens the log and the heartbeat topic. Succeeds even if the brokers are unavailable.
fn connect(
    Clients { connection, isolate_heartbeats }: Clients,
    kafka: &Kafka,
    blocked: &BlockedOperations,
) -> Result<(KafkaLog, TopicPublisher), log::Error> {
    let group = connection.client_id.clone();
    let log = KafkaLog::new(Settings {
        connection: connection.clone(),
        topic: kafka.topic.clone(),
        group,
        refusals: blocked.clone(),
    })?;
    let name = kafka.heartbeats.clone();
    let blocked = blocked.clone();
    let topic = match isolate_heartbeats {
        true => TopicPublisher::isolated(connection, name, blocked)?,
        false => TopicPublisher::new(log.producer(), name, blocked),
    };
    Ok((log, topic))
}

/// The Kafka settings and connection in the current configuration.
fn configured_connection(agent: &Agent, state: &State) -> Option<(Kafka, Clients)> {
    let document = state.current.as_ref()?;
    let kafka = document.kafka.clone()?;
    let name = format!("decree.{}.{}.{}", document.engine.namespace, document.engine.name, agent.pod().name);
    let connection = state.credentials.connection(&kafka, name);
    let isolate_heartbeats = document.features.quota.is_some_and(|quota| quota.bytes_per_second.is_some());
    Some((kafka, Clients { connection, isolate_heartbeats }))
}

/// Connects and returns the log with the task that maintains its connection. Returns `None` on shutdown.
pub(super) async fn open(
    agent: &Agent,
    publisher: watch::Sender<Option<Arc<dyn Publish>>>,
    stop: CancellationToken,
) -> Option<OpenBackend> {
    let (log, topic, connected) = connect_with_retry(agent, &stop).await?;
    let log = Arc::new(SwitchableLog::new(Arc::new(log)));
    publisher.send_replace(Some(Arc::new(topic)));
    let agent = agent.clone();
    let switch = log.clone();
    let keep = Box::pin(async move {
        reconnect_on_change(&agent, connected, &switch, &publisher, stop).await;
        Ok(())
    });
    Some(OpenBackend { log, keep })
}

/// Retries until a client can be created. Returns `None` on shutdown.
///
/// Exiting would not help: a bad setting, such as an invalid certificate, needs a configuration update, and a
/// thread shortage is transient.
async fn connect_with_retry(
    agent: &Agent,
    stop: &CancellationToken,
) -> Option<(KafkaLog, TopicPublisher, Clients)> {
    let mut config_updates = agent.config_updates();
    loop {
        let state = config_updates.borrow_and_update().clone();
        let wanted = configured_connection(agent, &state);
        let waiting = wanted.is_some();
        if let Some((kafka, clients)) = wanted {
            let connected = connect(clients.clone(), &kafka, agent.blocked_operations());
            agent
                .blocked_operations()
                .record(Operation::Connect, connected.as_ref().err().map(ToString::to_string));
            match connected {
                Ok((log, topic)) => return Some((log, topic, clients)),
                Err(why) => tracing::warn!(%why, "cannot connect to the brokers"),
            }
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return None,
            changed = config_updates.changed() => changed.ok()?,
            () = tokio::time::sleep(RETRY_DELAY), if waiting => {}
        }
    }
}

/// Switches to new brokers or credentials whenever the configuration changes, until `stop` is canceled.
async fn reconnect_on_change(
    agent: &Agent,
    mut current: Clients,
    switch: &SwitchableLog,
    publisher: &watch::Sender<Option<Arc<dyn Publish>>>,
    stop: CancellationToken,
) {
    let mut config_updates = agent.config_updates();
    loop {
        let state = config_updates.borrow_and_update().clone();
        let changed_settings =
            configured_connection(agent, &state).filter(|(_, clients)| *clients != current);
        let waiting = changed_settings.is_some();
        if let Some((kafka, clients)) = changed_settings {
            let switched = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                switched = switch_connection(agent, clients.clone(), &kafka, switch, publisher) => switched,
            };
            agent
                .blocked_operations()
                .record(Operation::Connect, switched.as_ref().err().map(ToString::to_string));
            match switched {
                Ok(()) => {
                    agent.blocked_operations().clear();
                    tracing::info!(
                        brokers = clients.connection.brokers(),
                        "switched to the new broker connection"
                    );
                    current = clients;
                    continue;
                }
                Err(why) => tracing::warn!(%why, "cannot switch brokers; keeping the previous connection"),
            }
        } else {
            agent.blocked_operations().record(Operation::Connect, None);
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = config_updates.changed() => if changed.is_err() { return stop.cancelled().await },
            () = tokio::time::sleep(RETRY_DELAY), if waiting => {}
        }
    }
}

/// Switches to a new connection, after verifying the topic id through it if the id is known. A topic of the
/// same name on another cluster is a different log, and a connection that the brokers reject should not
/// replace the current one.
async fn switch_connection(
    agent: &Agent,
    clients: Clients,
    kafka: &Kafka,
    switch: &SwitchableLog,
    publisher: &watch::Sender<Option<Arc<dyn Publish>>>,
) -> Result<(), log::Error> {
    let (log, topic) = connect(clients, kafka, agent.blocked_operations())?;
    if let Some(expected) = &kafka.topic_id {
        let found = log.incarnation().await?;
        if found.0 != *expected {
            return Err(log::Error::Replaced(format!(
                "topic {} has the id {found} on {}, not {expected}",
                kafka.topic,
                kafka.bootstrap_servers.join(",")
            )));
        }
    }
    switch.switch_to(Arc::new(log));
    publisher.send_replace(Some(Arc::new(topic)));
    Ok(())
}
