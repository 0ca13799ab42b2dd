//! A background monitor for what changes between deliveries: the application's health, the log's end and the
//! lag.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::diagnosis;
use super::state::ReplicaState;
use crate::app::{App, HealthError};
use crate::log::Log;

const TICK: Duration = Duration::from_secs(1);
/// How long the log's end may go unreported before it is queried. A busy or disconnected reader does not
/// report it.
const HEAD_REFRESH_AFTER: Duration = Duration::from_secs(5);

/// Runs until dropped.
pub(super) async fn run(state: Arc<ReplicaState>, app: Arc<dyn App>, log: Arc<dyn Log>) {
    loop {
        if let Err(error) = state.report_held() {
            tracing::warn!(%error, "cannot determine whether the held command was applied");
        }
        let started = Instant::now();
        match app.healthy().await {
            // The application may serve one request at a time, so a timeout while it is busy means nothing.
            Err(HealthError::Silent { .. })
                if state.worked_since(started) || state.responded_since(started, app.overdue_after()) =>
            {
                state.refresh();
            }
            health => state.set_health(health.map_err(|unhealthy| diagnosis::unhealthy(&unhealthy))),
        }
        if state.end_reported_at().is_some_and(|reported| reported.elapsed() >= HEAD_REFRESH_AFTER)
            && let Ok(head) = log.head().await
        {
            state.set_end(head);
        }
        tokio::time::sleep(TICK).await;
    }
}
