//! Runs a dedicated voter: a member of the Raft group that has no application and no replica.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::backend::{Error, OpenBackend};
use super::raft;
use crate::agent::Agent;
use crate::backend::heartbeat::Publish;
use crate::config::Locations;
use crate::runtime::features;

/// Waits for a configuration with a group, then runs the member until `stop` is canceled and its vote is not needed.
pub(super) async fn run(
    agent: &Agent,
    locations: &Locations,
    publisher: watch::Sender<Option<Arc<dyn Publish>>>,
    stop: CancellationToken,
) -> Result<(), Error> {
    let mut configs = agent.config_updates();
    let configured = async {
        let has_group = configs.wait_for(|state| state.current.iter().any(|config| config.group.is_some()));
        has_group.await.is_ok()
    };
    if stop.run_until_cancelled(configured).await != Some(true) {
        return Ok(());
    }
    tracing::info!(engine = %agent.features().document().engine, "starting a dedicated voter");
    features::open_snapshots(agent, locations);
    let opened = raft::open(agent, locations, None, publisher, stop).await?;
    let Some(OpenBackend { log, keep }) = opened else { return Ok(()) };
    let features = agent.features();
    features.snapshots.attach(log.clone());
    let following = async {
        tokio::join!(
            features.snapshots.keep_copies(),
            features.control_reader.run(&*log, &features.snapshots)
        );
    };
    tokio::select! {
        result = keep => result,
        () = Box::pin(following) => Ok(()),
    }
}
