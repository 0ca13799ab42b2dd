//! Exports from a Raft group's snapshots and log archive in a bucket.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use decree_kafka::Tls;
use decree_wire::document::skips::Skips;
use decree_wire::document::snapshots::{AccessKey, S3};
use decree_wire::position::EngineName;

use super::write;
use crate::backend::raft::archive::read::Archive;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backup::error::Error;
use crate::backup::export::request::Request;
use crate::backup::export::source::{Agents, Source};
use crate::backup::overlay::Overlay;
use crate::snapshot::catalog::Catalog;
use crate::snapshot::manifest::Lineage;
use crate::snapshot::s3::S3Store;

/// How to reach a bucket, beyond what the provider's variables say.
#[derive(Debug, Default)]
pub struct BucketAccess {
    /// Replaces the credentials of the environment.
    pub key: Option<AccessKey>,
    /// A PEM bundle that replaces the system's CAs.
    pub ca: Option<String>,
}

/// Exports an engine on the Raft backend from its bucket alone, up to the last upload of its log.
///
/// Without a key, the credentials come from variables such as `AWS_*`. They need only read access. Temporary files go
/// to `scratch`.
///
/// # Errors
/// Fails if the bucket is unavailable, or lacks the history that `request` asks for.
pub async fn export_from_bucket(
    s3: &S3,
    BucketAccess { key, ca }: BucketAccess,
    engine: &EngineName,
    request: Request,
    scratch: &Path,
    out: impl Write + Send + 'static,
) -> Result<(), Error> {
    let (_folder, area) = write::staging_in(scratch)?;
    let s3 = Arc::new(S3Store::new(s3, engine, key.as_ref(), &Tls { ca, client: None })?);
    let Some(archive) = Archive::open(Arc::clone(&s3), area.clone()).await? else {
        return Err(Error::Refused(format!(
            "{} has no log archive; check the bucket, prefix, namespace and engine name. Only a Raft group that the \
             operator runs archives its log, so export any other engine from its agents",
            s3.url()
        )));
    };
    let log = Arc::new(archive.into_log());
    let store = Overlay::of(s3);
    let Genesis { incarnation, ancestors, .. } = log.genesis().clone();
    let skips = newest_skips(&Catalog::load(&*store, Lineage { incarnation, ancestors }).await?);
    let source = Source {
        engine: engine.clone(),
        log: log.clone(),
        snapshots: Some((store, area.clone())),
        skips,
        unaffected: Default::default(),
        accepted_replay: None,
        agents: Agents::Unknown,
    };
    write::export(source, log, &area, request, Box::new(out)).await
}

/// The commands that were skipped when each class took its newest snapshot.
fn newest_skips(catalog: &Catalog) -> Skips {
    let mut classes = BTreeSet::new();
    let mut skips = Skips::default();
    let newest = catalog.snapshots.iter().rev().filter(|manifest| classes.insert(manifest.id.class.clone()));
    for place in newest.flat_map(|manifest| &manifest.skips.skipped) {
        if !skips.skipped.contains(place) {
            skips.skipped.push(place.clone());
        }
    }
    skips
}
