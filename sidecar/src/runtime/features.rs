//! Keeps the optional features in line with the sidecar configuration.

use std::sync::Arc;

use decree_wire::document::{Class, Document};
use tokio_util::sync::CancellationToken;

use super::resources;
use crate::agent::Agent;
use crate::backup::import::{Import, Target};
use crate::config::Locations;
use crate::log::Log;

/// Applies the current configuration, if one is loaded.
pub(super) async fn configure(agent: &Agent) {
    let state = agent.config_updates().borrow().clone();
    if let Some(document) = &state.current {
        agent.features().configure(agent.pod(), document, &state.credentials.features).await;
    }
    let max_body = agent.class().map_or(0, |class| class.proxy.max_body());
    agent.features().scale.set_resources(resources::read(max_body));
}

/// Prepares snapshots before the backend opens. The replica must not start without knowing that they are on.
pub(super) fn open_snapshots(agent: &Agent, locations: &Locations) {
    let state = agent.config_updates().borrow().clone();
    agent.features().snapshots.locate(&locations.state, locations.effective_state_limit());
    if let Some(document) = &state.current {
        agent.features().configure_snapshots(agent.pod(), document, &state.credentials.features);
    }
}

/// Returns the engine's log: `backend`, preceded by the imported entries if the engine starts from an export.
pub(super) fn open_import(
    agent: &Agent,
    document: &Document,
    class: &Class,
    backend: Arc<dyn Log>,
) -> Arc<dyn Log> {
    let features = agent.features();
    let latest = features.document();
    // The configuration may be newer than the last one that was applied, and no write may pass meanwhile.
    features.write_gate.set_closed(latest.read_only);
    if latest.import.is_none() {
        return backend;
    }
    let import = features.import.get_or_init(|| {
        Import::new(Target {
            engine: document.engine.clone(),
            agent: agent.pod().name.clone(),
            class: class.name.clone(),
            backend,
            starts_at_zero: document.group.is_none(),
            snapshots: features.snapshots.clone(),
            events: features.events.clone(),
        })
    });
    import.configure(features.credentials().features.import.clone());
    import.log()
}

/// Applies each configuration change until `stop` is canceled, then exports the remaining spans.
pub(super) async fn run(agent: Agent, stop: CancellationToken) {
    let mut config_updates = agent.config_updates();
    while let Some(Ok(())) = stop.run_until_cancelled(config_updates.changed()).await {
        configure(&agent).await;
    }
    agent.features().tracing.configure(None).await;
}

/// Hands over what the rest of the class needs from this agent. Call it after the drain, and before the engine stops.
pub(super) async fn leave(agent: &Agent) {
    let features = agent.features();
    // The subscriptions come first, because the agent is inactive after a final snapshot.
    features.webhooks.stop();
    if let Some(engine) = agent.engine()
        && features.has_subscriptions()
    {
        let is_terminated = agent.shutdown().current().terminated_at.is_some();
        features.subscription_host(&engine.replica).flush(is_terminated).await;
    }
    let deadline = agent.shutdown().current().flush_deadline();
    if let Some(deadline) = deadline
        && !agent.application_exited()
    {
        features.handover.leave(deadline).await;
    }
}
