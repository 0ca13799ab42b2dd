//! Keeps the optional features in line with the sidecar configuration.

use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::config::Locations;

/// Applies the current configuration, if one is loaded.
pub(super) async fn configure(agent: &Agent) {
    let state = agent.config_updates().borrow().clone();
    if let Some(document) = &state.current {
        agent.features().configure(agent.pod(), document, &state.credentials.features).await;
    }
}

/// Prepares snapshots before the backend opens. The replica must not start without knowing that they are on.
pub(super) fn open_snapshots(agent: &Agent, locations: &Locations) {
    let state = agent.config_updates().borrow().clone();
    agent.features().snapshots.locate(&locations.state, locations.effective_state_limit());
    if let Some(document) = &state.current {
        agent.features().configure_snapshots(agent.pod(), document, &state.credentials.features);
    }
}

/// Applies each configuration change until `stop` is canceled, then exports the remaining spans.
pub(super) async fn run(agent: Agent, stop: CancellationToken) {
    let mut config_updates = agent.config_updates();
    while let Some(Ok(())) = stop.run_until_cancelled(config_updates.changed()).await {
        configure(&agent).await;
    }
    agent.features().tracing.configure(None).await;
}
