//! Opens the Pulsar backend, and reconnects when its address or credentials change.

use std::sync::Arc;

use decree_pulsar::Connection;
use decree_wire::document::Pulsar;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::backend::OpenBackend;
use crate::agent::Agent;
use crate::backend::heartbeat::Publish;
use crate::backend::pulsar::{HeartbeatPublisher, PulsarLog};
use crate::config::watcher::ConfigUpdates;
use crate::log::switch::SwitchableLog;

/// Returns the log with the task that maintains its connection, or `None` on shutdown.
pub(super) async fn open(
    agent: &Agent,
    publisher: watch::Sender<Option<Arc<dyn Publish>>>,
    stop: CancellationToken,
) -> Option<OpenBackend> {
    let mut config_updates = agent.config_updates();
    let blocked = agent.blocked_operations().clone();
    let connect = move |(connection, pulsar): (Connection, Pulsar)| {
        let heartbeats = HeartbeatPublisher::new(connection.clone(), pulsar.heartbeats, blocked.clone());
        publisher.send_replace(Some(Arc::new(heartbeats)));
        Arc::new(PulsarLog::new(connection, pulsar.topic, pulsar.topic_id))
    };
    let mut current = stop.run_until_cancelled(next_settings(&mut config_updates, None)).await??;
    let log = Arc::new(SwitchableLog::new(connect(current.clone())));
    let switch = log.clone();
    let keep = Box::pin(async move {
        while let Some(Some(changed)) =
            stop.run_until_cancelled(next_settings(&mut config_updates, Some(&current))).await
        {
            tracing::info!(url = changed.0.service_url, "switching to the new Pulsar settings");
            switch.switch_to(connect(changed.clone()));
            current = changed;
        }
        stop.cancelled().await;
        Ok(())
    });
    Some(OpenBackend { log, keep })
}

/// Waits for settings that differ from `current`.
///
/// They count only once the operator has started the log. A broker would otherwise create the topics on first use,
/// possibly with partitions.
async fn next_settings(
    config_updates: &mut ConfigUpdates,
    current: Option<&(Connection, Pulsar)>,
) -> Option<(Connection, Pulsar)> {
    loop {
        let state = config_updates.borrow_and_update().clone();
        let pulsar = state.current.as_ref().and_then(|document| document.pulsar.clone());
        let settings =
            state.credentials.pulsar.clone().zip(pulsar.filter(|pulsar| pulsar.topic_id.is_some()));
        if settings.is_some() && settings.as_ref() != current {
            return settings;
        }
        config_updates.changed().await.ok()?;
    }
}
