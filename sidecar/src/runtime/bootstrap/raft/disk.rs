//! Opens the member's disk, after setting a stale or damaged store aside.

use std::io;
use std::path::Path;

use tokio_util::sync::CancellationToken;

use super::quarantine;
use crate::agent::Agent;
use crate::backend::raft::stopped::RAFT_DIR;
use crate::backend::raft::storage::disk::Disk;
use crate::backend::raft::storage::{damage, log_store, stale};
use crate::config::Locations;
use crate::runtime::bootstrap::backend::Error;
use crate::util::task::spawn_blocking;
use crate::{log, replica};

/// Returns `None` on shutdown.
pub(super) async fn open(
    agent: &Agent,
    locations: &Locations,
    stop: &CancellationToken,
) -> Result<Option<Disk>, Error> {
    let folder = locations.state.join(RAFT_DIR);
    let open = || Disk::open(folder.clone(), agent.metrics().raft().clone());
    let opened = match in_directory(&locations.state, run_pending).await {
        Ok(None) => open().await.map(Ok),
        Ok(Some(cause)) => Ok(Err(cause)),
        Err(error) => Err(error),
    };
    let cause = match opened {
        Ok(Ok(disk)) => return Ok(Some(disk)),
        Ok(Err(cause)) => cause,
        Err(error) => match log_store::damage_in(&error.to_string()) {
            Some(cause) => cause.to_owned(),
            None => return Err(error.into()),
        },
    };
    if !Box::pin(quarantine::wait_for_leader(agent, locations, &cause, stop)).await? {
        return Ok(None);
    }
    in_directory(&locations.state, set_damaged_store_aside).await?;
    Ok(Some(open().await?))
}

/// Carries out what the previous process has decided. Returns the cause if it found the store too damaged to use.
///
/// The replica's journal is as old as a stale store, and the application may hold later commands, so it is rebuilt too.
fn run_pending(state: &Path) -> io::Result<Option<String>> {
    let folder = state.join(RAFT_DIR);
    let rebuild = || replica::invalidate_journals(state);
    let unusable = damage::run_pending(&folder, rebuild)?;
    if unusable.is_none() {
        stale::set_aside(&folder, rebuild)?;
    }
    Ok(unusable)
}

/// The application is rebuilt, because a store that cannot be opened may also be stale.
fn set_damaged_store_aside(state: &Path) -> io::Result<()> {
    damage::set_aside(&state.join(RAFT_DIR), || replica::invalidate_journals(state))
}

async fn in_directory<T: Send + 'static>(
    directory: &Path,
    work: fn(&Path) -> io::Result<T>,
) -> Result<T, log::Error> {
    let directory = directory.to_owned();
    let result = spawn_blocking(move || work(&directory)).await.unwrap_or_else(|error| Err(error.into()));
    result.map_err(|error| log::Error::Invalid(format!("set the Raft log aside: {error}")))
}
