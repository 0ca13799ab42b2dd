//! Stores snapshots that no round has taken. Every agent gives them the same files, under the same names.

use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use decree_wire::document::skips::Skips;

use super::Snapshots;
use super::candidate::Candidate;
use super::catalog::Catalog;
use super::error::{Error, blocking};
use super::manifest::{AppState, LoggedEvents, Manifest, START_AGENT, SnapshotId};
use super::part::{Part, PartReader, PartWriter};
use super::staging::Staging;
use super::store::{Files, Store, fetch_or_mark};
use crate::protocol::revisions::StoredRevisions;

/// These methods may be called from any runtime.
impl Snapshots {
    /// Lists the snapshots of all classes.
    pub(crate) async fn list(&self) -> Result<Arc<Catalog>, Error> {
        let snapshots = self.clone();
        self.on_main_runtime(async move { snapshots.refresh().await }).await
    }

    /// The content of a snapshot's values. Returns `None` if they are damaged or were just pruned.
    pub(crate) async fn read_values(&self, manifest: &Manifest) -> Result<Option<Vec<u8>>, Error> {
        self.read_values_in(self.store()?, manifest).await
    }

    /// Like [`Self::read_values`], for a snapshot that may be in a previous bucket.
    pub(crate) async fn read_values_of(&self, snapshot: &Candidate) -> Result<Option<Vec<u8>>, Error> {
        self.read_values_in(Arc::clone(&snapshot.store), &snapshot.manifest).await
    }

    async fn read_values_in(
        &self,
        store: Arc<dyn Store>,
        manifest: &Manifest,
    ) -> Result<Option<Vec<u8>>, Error> {
        let staging = self.staging()?.create()?;
        let part = manifest.values.clone();
        let read = self.on_main_runtime(async move {
            fetch_or_mark(&*store, &part, &staging).await?;
            blocking(move || {
                let mut content = Vec::new();
                PartReader::open(&staging, &part)?.read_to_end(&mut content)?;
                Ok(content)
            })
            .await
        });
        match read.await {
            Err(Error::Missing(_) | Error::Damaged(_)) => Ok(None),
            content => content.map(Some),
        }
    }

    /// Stores the empty snapshot of a class at the entry that added it, whose log time is `time`.
    pub(crate) async fn store_start(
        &self,
        id: SnapshotId,
        time: i64,
        events: LoggedEvents,
        revisions: Option<Box<StoredRevisions>>,
        values: Vec<u8>,
    ) -> Result<Manifest, Error> {
        let snapshots = self.clone();
        let staging = self.staging()?.create()?;
        let files = StagedFiles(staging.clone());
        let manifest = blocking(move || {
            let mut out = PartWriter::create(&staging, "values".into())?;
            out.write_all(&values)?;
            let manifest = Manifest {
                id,
                time,
                agent: START_AGENT.into(),
                skips: Skips::default(),
                values: out.finish()?,
                outcomes: PartWriter::create(&staging, "outcomes".into())?.finish()?,
                window: Vec::new(),
                state: AppState::Commands { segments: Vec::new() },
                revisions,
                events,
                erasure: None,
            };
            Ok(rename(manifest, &staging)?)
        })
        .await?;
        self.on_main_runtime(async move {
            Box::pin(snapshots.import(&manifest, &files)).await?;
            Ok(manifest)
        })
        .await
    }
}

#[derive(Debug)]
pub(crate) struct StagedFiles(pub(crate) Staging);

#[async_trait]
impl Files for StagedFiles {
    async fn download(&self, part: &Part, to: &Path) -> Result<(), Error> {
        Ok(tokio::fs::hard_link(self.0.path(&part.name), to).await?)
    }

    fn is_remote(&self) -> bool {
        false
    }
}

/// Names the staged files after the snapshot, because the store deletes those of other logs.
pub(crate) fn rename(mut manifest: Manifest, staging: &Staging) -> io::Result<Manifest> {
    let Manifest { id, values, outcomes, window, state, events, .. } = &mut manifest;
    let mut parts = vec![("values", values), ("outcomes", outcomes)];
    parts.extend(window.iter_mut().map(|segment| ("window", &mut segment.part)));
    parts.extend(events.pending.iter_mut().map(|part| ("events", part)));
    match state {
        AppState::Http { part, .. } | AppState::Volume { part } => parts.push(("state", part)),
        AppState::Blocks(blocks) => {
            parts.push(("index", &mut blocks.index));
            for pack in &mut blocks.packs {
                // Two packs can have the same content.
                let name = id.part_name_by_content("pack", &format!("{}-{}", pack.id, pack.part.sha256));
                rename_part(&mut pack.part, name, staging)?;
            }
        }
        AppState::Commands { segments } => {
            parts.extend(segments.iter_mut().map(|segment| ("commands", &mut segment.part)))
        }
    }
    for (kind, part) in parts {
        let name = id.part_name_by_content(kind, &part.sha256);
        rename_part(part, name, staging)?;
    }
    Ok(manifest)
}

fn rename_part(part: &mut Part, name: String, staging: &Staging) -> io::Result<()> {
    fs::rename(staging.path(&part.name), staging.path(&name))?;
    part.name = name;
    Ok(())
}
