//! Exports from the state directory of `decree dev`: through an agent while it runs, and otherwise from the files.

use std::fs::{File, TryLockError};
use std::io::PipeWriter;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use decree_sidecar::backup::{self, AgentDirs, Request};
use serde::Deserialize;

use crate::client::sidecar::Connection;
use crate::client::sidecar::backup::Download;
use crate::manifest::stored_spec;
use crate::util::input::read_json;

/// An entry of `agents.json`.
#[derive(Deserialize)]
struct Agent {
    name: String,
    api: SocketAddr,
}

pub(super) async fn export(root: &Path, mut request: Request, scratch: &Path, out: PipeWriter) -> Result<()> {
    ensure!(root.join("decree.json").is_file(), "{} is not a state directory of decree dev", root.display());
    request.spec = read_json(&root.join("spec.json"))?;
    if let Some(spec) = &mut request.spec {
        stored_spec::migrate(spec);
    }
    // The lock tells whether `decree dev` runs. One that was killed leaves agents.json behind, and its ports may belong
    // to another engine by now.
    let lock = File::open(root)?;
    match lock.try_lock() {
        Ok(()) => Ok(Box::pin(backup::export_from_agents(&agent_dirs(root)?, request, scratch, out)).await?),
        Err(TryLockError::WouldBlock) => {
            let attempt = async || furthest(root).await?.export(&request).await;
            Download::start(attempt).await?.copy_to(out).await
        }
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("cannot lock {}", root.display()))
        }
    }
}

/// Connects to the agent that has processed the most, preferring active and then ready ones.
async fn furthest(root: &Path) -> Result<Connection> {
    let agents: Vec<Agent> = read_json(&root.join("agents.json"))?.unwrap_or_default();
    let mut responding = Vec::new();
    for Agent { name, api } in agents {
        if let Ok(mut connection) = Connection::to(api).await
            && let Ok(status) = connection.status().await
        {
            responding.push((status.rank(), api, name));
        }
    }
    let (_, api, name) = responding.into_iter().max().with_context(|| {
        format!(
            "{} is in use, but no agent responds. Wait until decree dev is ready, or stop it.",
            root.display()
        )
    })?;
    Connection::local(api, &root.join(name).join("config")).await
}

fn agent_dirs(root: &Path) -> Result<Vec<AgentDirs>> {
    let mut paths = root.read_dir()?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.join("config").is_dir() && path.join("state").is_dir());
    paths.sort();
    ensure!(!paths.is_empty(), "{} has no log", root.display());
    Ok(paths.iter().map(|path| AgentDirs::new(path.join("config"), path.join("state"))).collect())
}
