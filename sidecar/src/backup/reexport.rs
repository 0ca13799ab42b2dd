//! Exports an engine that was itself imported, from a copy of its group's log that no replica reads.
//!
//! If the export starts before the engine's own entries, the import is unpacked again, into temporary files.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::sleep;

use super::error::Error;
use super::export::Export;
use super::export::request::Request;
use super::export::source::Source;
use super::import::{self, Import, Target};
use super::overlay::Overlay;
use crate::features::events::Events;
use crate::snapshot::Snapshots;
use crate::snapshot::staging::StagingArea;
use crate::snapshot::store::Store;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const UNPACK_TIMEOUT: Duration = Duration::from_secs(1800);

/// Plans an export of a group's log that starts at `first` with the frames of an import. `exhausted` completes if
/// the log turns out to end before they do.
pub(crate) async fn plan(
    source: Source,
    first: Position,
    area: &StagingArea,
    request: Request,
    exhausted: impl Future<Output = ()>,
) -> Result<Export, Error> {
    let folder = area.create()?;
    let snapshots = Snapshots::temporary(source.engine.clone(), &folder.path("store"), area);
    snapshots.attach(Arc::clone(&source.log));
    let stores =
        source.snapshots.iter().map(|(store, _)| Arc::clone(store)).chain([snapshots.store()?]).collect();
    let import = Import::new(Target {
        engine: source.engine.clone(),
        agent: String::new(),
        class: String::new(),
        backend: Arc::clone(&source.log),
        starts_at_zero: false,
        snapshots,
        events: Events::default(),
    });
    import.configure(import::Settings { first_position: Some(first), ..import::Settings::default() });
    let store: Arc<dyn Store> = Arc::new(Overlay { stores, _folder: Some(folder) });
    let source = Source { log: import.log(), snapshots: Some((store, area.clone())), ..source };
    match Box::pin(Export::plan(source.clone(), request.clone())).await {
        // Reading the imported entries fails until they are unpacked.
        Err(Error::Unavailable(_)) => {}
        planned => return planned,
    }
    tokio::select! {
        biased;
        unpacked = wait_until_unpacked(&import) => unpacked?,
        () = exhausted => {
            return Err(Error::Refused("the engine's own import is not complete, so it has no history yet".into()));
        }
        () = Box::pin(import.run()) => {}
        () = sleep(UNPACK_TIMEOUT) => {
            return Err(Error::Unavailable(format!("the engine's own import was not unpacked in {UNPACK_TIMEOUT:?}")));
        }
    }
    Box::pin(Export::plan(source, request)).await
}

async fn wait_until_unpacked(import: &Import) -> Result<(), Error> {
    let log = import.log();
    while log.read(Position(0)).await.is_err_and(|error| error.import_message().is_some()) {
        if let Some(trouble) = import.trouble() {
            return Err(Error::Unavailable(trouble.message));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
