//! Writes an export from a log that no agent serves.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use decree_wire::position::Position;
use futures::future::BoxFuture;
use tempfile::TempDir;

use crate::backend::raft::read_only::ReadOnlyLog;
use crate::backup::error::{Error, blocking};
use crate::backup::export::Export;
use crate::backup::export::request::Request;
use crate::backup::export::source::Source;
use crate::backup::reexport;
use crate::snapshot::staging::StagingArea;

/// Creates a private directory in `scratch`, and the staging area in it.
pub(super) fn staging_in(scratch: &Path) -> Result<(TempDir, StagingArea), Error> {
    let folder = std::fs::create_dir_all(scratch).and_then(|()| tempfile::tempdir_in(scratch));
    let folder = folder.map_err(|error| {
        Error::Unavailable(format!("cannot create a directory in {}: {error}", scratch.display()))
    })?;
    let area = StagingArea::new(folder.path(), None);
    Ok((folder, area))
}

/// Exports `source`, whose log is `log`.
///
/// Boxed and not generic, so that it is compiled here instead of in each crate that awaits it.
#[inline(never)]
pub(super) fn export(
    source: Source,
    log: Arc<ReadOnlyLog>,
    area: &StagingArea,
    request: Request,
    out: Box<dyn Write + Send>,
) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        // Only an import makes the first epoch start above 0. A later epoch that started empty has lost that import.
        let genesis = log.genesis();
        let first = log.genesis().position(0);
        let is_imported = first > Position(0)
            && first == genesis.ancestors.first().map_or(genesis.base, |epoch| epoch.base);
        let export = match is_imported {
            true => Box::pin(reexport::plan(source, first, area, request, log.exhausted())).await?,
            false => Box::pin(Export::plan(source, request)).await?,
        };
        blocking(move || export.write(out)).await
    })
}
