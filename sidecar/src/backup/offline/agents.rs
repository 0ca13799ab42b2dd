//! Exports from the directories of a static group's stopped members.

use std::fmt::Display;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use decree_kafka::{ClientCertificate, Tls};
use decree_wire::document::snapshots::{AccessKey, S3};
use decree_wire::document::{self, Document};
use decree_wire::position::EngineName;

use super::write;
use crate::backend::raft::read_only::ReadOnlyLog;
use crate::backend::raft::stopped;
use crate::backend::raft::types::LogId;
use crate::backup::error::{Error, blocking};
use crate::backup::export::request::Request;
use crate::backup::export::source::{Agents, Source};
use crate::backup::overlay::Overlay;
use crate::snapshot::local::LocalStore;
use crate::snapshot::s3::S3Store;
use crate::snapshot::staging::StagingArea;
use crate::snapshot::store::Store;

/// The directories of one stopped agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentDirs {
    /// The directory with the sidecar configuration and the files that it references.
    pub config: PathBuf,
    /// The sidecar's state directory.
    pub state: PathBuf,
}

impl AgentDirs {
    /// Names the directories that the sidecar had as `--document` and `--state`.
    pub fn new(config: PathBuf, state: PathBuf) -> Self {
        Self { config, state }
    }
}

/// Exports a static group from the member with the most up-to-date log, which has every acknowledged command.
///
/// Each member's log store is opened as its sidecar would open it. Temporary files go to `scratch`.
///
/// # Errors
/// Fails if an agent is running, if a directory is unreadable, or if they lack the history that `request` asks for.
pub async fn export_from_agents(
    agents: &[AgentDirs],
    request: Request,
    scratch: &Path,
    out: impl Write + Send + 'static,
) -> Result<(), Error> {
    let (_folder, area) = write::staging_in(scratch)?;
    let agents = agents.to_vec();
    let staging = area.clone();
    let (source, log) = blocking(move || open(&agents, staging)).await?;
    write::export(source, log, &area, request, Box::new(out)).await
}

fn open(agents: &[AgentDirs], area: StagingArea) -> Result<(Source, Arc<ReadOnlyLog>), Error> {
    let (AgentDirs { config, state }, log) = most_up_to_date(agents)?;
    let path = config.join(document::FILE);
    let bytes = fs::read(&path).map_err(|error| unreadable(&path, error))?;
    let document = Document::read(&bytes).map_err(|error| unreadable(&path, error))?;
    let store: Arc<dyn Store> = match document.features.snapshots.and_then(|snapshots| snapshots.s3) {
        Some(s3) => Arc::new(open_bucket(&s3, &document.engine, config)?),
        None => Arc::new(LocalStore::new(state, area.clone())),
    };
    let log = Arc::new(log);
    let source = Source {
        engine: document.engine,
        log: log.clone(),
        snapshots: Some((Overlay::of(store), area)),
        skips: document.skips,
        unaffected: document.unaffected_by_skips,
        accepted_replay: document.accept_replay,
        agents: Agents::Stopped,
    };
    Ok((source, log))
}

/// Compares the logs as a Raft election does: by the last entry's term, then by its index.
fn most_up_to_date(agents: &[AgentDirs]) -> Result<(&AgentDirs, ReadOnlyLog), Error> {
    let mut best: Option<(LogId, &AgentDirs, ReadOnlyLog)> = None;
    for agent in agents {
        let opened = stopped::open(&agent.state).map_err(|error| unreadable(&agent.state, error))?;
        let Some((last, log)) = opened else { continue };
        match &best {
            Some((_, other, known)) if known.genesis() != log.genesis() => {
                let one = other.state.display();
                let other = agent.state.display();
                return Err(Error::Refused(format!("{one} and {other} belong to different groups")));
            }
            Some((known, ..)) if *known >= last => {}
            Some(_) | None => best = Some((last, agent, log)),
        }
    }
    let best = best.map(|(_, agent, log)| (agent, log));
    best.ok_or_else(|| {
        Error::Refused("none of the agents has a Raft log, so there is nothing to export".into())
    })
}

fn open_bucket(s3: &S3, engine: &EngineName, config: &Path) -> Result<S3Store, Error> {
    let text = |name: &String| {
        let path = config.join(name);
        fs::read_to_string(&path).map_err(|error| unreadable(&path, error))
    };
    let mut key: Option<AccessKey> = None;
    if let Some(name) = &s3.access_key {
        let invalid = |_| unreadable(&config.join(name), "expected a JSON object with id and secret");
        key = Some(serde_json::from_str(&text(name)?).map_err(invalid)?);
    }
    let mut tls = Tls::default();
    if let Some(files) = &s3.tls {
        if let Some(client) = &files.client {
            tls.client =
                Some(ClientCertificate { certificate: text(&client.certificate)?, key: text(&client.key)? });
        }
        tls.ca = files.ca.as_ref().map(text).transpose()?;
    }
    Ok(S3Store::new(s3, engine, key.as_ref(), &tls)?)
}

fn unreadable(path: &Path, why: impl Display) -> Error {
    Error::Refused(format!("cannot read {}: {why}", path.display()))
}
