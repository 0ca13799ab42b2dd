//! Puts an export's snapshots into the new engine's store, under names of its own log.

use std::time::Duration;

use decree_wire::document::skips::Skips;
use decree_wire::position::Position;
use tokio::time::sleep;

use super::adapt::Adapter;
use super::state::Shared;
use crate::backup::error::{Error, blocking};
use crate::backup::format::header::{Content, Header};
use crate::replica::Values;
use crate::snapshot::Snapshots;
use crate::snapshot::error::Error as SnapshotError;
use crate::snapshot::manifest::{AppState, Lineage, LoggedEvents, Manifest, SnapshotId};
use crate::snapshot::part::{Part, PartReader, PartWriter};
use crate::snapshot::staged::{StagedFiles, rename};
use crate::snapshot::staging::Staging;

const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Moves the staged snapshots into the store, and retries until it has them. Every agent stores the same files.
pub(super) async fn store(
    shared: &Shared,
    header: &Header,
    adapter: &Adapter,
    staging: &Staging,
) -> Result<(), Error> {
    let backend = &shared.target.backend;
    let lineage =
        Lineage { incarnation: backend.incarnation().await?, ancestors: backend.ancestors().await? };
    let header = header.clone();
    let adapter = adapter.clone();
    let staged = staging.clone();
    let (manifests, original) =
        blocking(move || Ok((adapt_all(&header, &adapter, &lineage, &staged)?, header))).await?;
    for manifest in &manifests {
        while let Err(error) = store_one(&shared.target.snapshots, manifest, staging).await {
            shared.set_failure(format!("Cannot store the imported snapshot: {error}."));
            sleep(RETRY_DELAY).await;
        }
    }
    let original = original.parts().into_iter().map(|(part, _)| part);
    for part in manifests.iter().flat_map(Manifest::parts).chain(original) {
        // Most of the originals were renamed. Any leftover only wastes space.
        let _ = tokio::fs::remove_file(staging.path(&part.name)).await;
    }
    Ok(())
}

async fn store_one(
    snapshots: &Snapshots,
    manifest: &Manifest,
    staging: &Staging,
) -> Result<(), SnapshotError> {
    if snapshots.settings().is_none() {
        return Err(SnapshotError::failed("spec.snapshots is not set"));
    }
    let catalog = snapshots.refresh().await?;
    let SnapshotId { class, position, .. } = &manifest.id;
    if catalog.of(class).any(|manifest| manifest.id.position >= *position && catalog.is_trusted(manifest)) {
        return Ok(());
    }
    snapshots.import(manifest, &StagedFiles(staging.clone())).await
}

/// The snapshots of the new engine's classes, with their files staged.
fn adapt_all(
    header: &Header,
    adapter: &Adapter,
    lineage: &Lineage,
    staging: &Staging,
) -> Result<Vec<Manifest>, Error> {
    let id = |class: String, position| SnapshotId::new(class, lineage.epoch_of(position).clone(), position);
    let mut manifests = Vec::new();
    for original in header.snapshots() {
        let id = id(adapter.class(&original.id.class), original.id.position);
        if adapter.keeps(&original.id.class) {
            let mut values = Values::read(PartReader::open(staging, &original.values)?)?;
            adapter.settings(&mut values.settings);
            values.subscriptions.rename_classes(|class| adapter.class(class));
            let values = write_values(&values, staging)?;
            manifests
                .push(rename(Manifest { id, values, skips: Skips::default(), ..original.clone() }, staging)?);
        }
    }
    let Content::Seed { class: seeded, state: Some(state) } = &header.content else { return Ok(manifests) };
    let (first, settings) = adapter.seed_settings(header.created);
    let values = Values::initial(&first, settings);
    // The log starts after the snapshot, so every other class needs an empty one.
    let mut state = Some(state.clone());
    for class in adapter.own.classes.keys() {
        let is_seeded = seeded.as_ref().is_none_or(|seeded| seeded == class);
        let state = if is_seeded { state.take() } else { None };
        let manifest = Manifest {
            revisions: None,
            erasure: None,
            events: LoggedEvents::default(),
            id: id(class.clone(), Position(0)),
            time: header.created,
            agent: String::new(),
            skips: Skips::default(),
            values: write_values(&values, staging)?,
            outcomes: PartWriter::create(staging, "outcomes".into())?.finish()?,
            window: Vec::new(),
            state: state.unwrap_or(AppState::Commands { segments: Vec::new() }),
        };
        manifests.push(rename(manifest, staging)?);
    }
    Ok(manifests)
}

fn write_values(values: &Values, staging: &Staging) -> Result<Part, Error> {
    let mut out = PartWriter::create(staging, "values".into())?;
    serde_json::to_writer(&mut out, values).map_err(std::io::Error::from)?;
    Ok(out.finish()?)
}
