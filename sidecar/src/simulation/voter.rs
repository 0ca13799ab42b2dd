//! The part of a dedicated voter that decides how far the log is purged.

use std::path::Path;
use std::sync::Arc;

use decree_wire::document::skips::{Skips, UnaffectedClasses};
use decree_wire::document::snapshots;

use decree_wire::position::{EngineName, Position};
use futures::future::LocalBoxFuture;

use super::bucket::{Bucket, BucketStore};
use crate::log::Log;
use crate::snapshot::Snapshots;
use crate::snapshot::control_reader::ControlReader;
use crate::snapshot::settings::Settings;

/// The configuration of a dedicated voter.
#[derive(Clone, Debug)]
pub struct VoterConfiguration {
    pub engine: EngineName,
    pub classes: Vec<String>,
    pub snapshots: snapshots::Snapshots,
}

/// A voter's process.
#[derive(Debug)]
pub struct Voter {
    snapshots: Snapshots,
    reader: ControlReader,
}

impl Voter {
    /// Starts a process. Dropping its task kills it.
    pub fn start(
        config: VoterConfiguration,
        log: Arc<dyn Log>,
        bucket: Arc<dyn Bucket>,
        directory: &Path,
    ) -> (Self, LocalBoxFuture<'static, String>) {
        let VoterConfiguration { engine, classes, snapshots: configured } = config;
        let snapshots = Snapshots::in_bucket(Arc::new(BucketStore(bucket)));
        snapshots.locate(directory, None);
        snapshots.attach(log.clone());
        snapshots.configure(Some(Settings { engine, classes, configured, ..Settings::default() }));
        let reader = ControlReader::default();
        let voter = Self { snapshots: snapshots.clone(), reader: reader.clone() };
        let task = Box::pin(async move {
            tokio::join!(snapshots.keep_copies(), reader.run(&*log, &snapshots));
            "the voter's task ended".into()
        });
        (voter, task)
    }

    /// Applies the skips of a new or changed configuration.
    pub fn set_skips(&self, skips: &Skips, unaffected: &UnaffectedClasses) {
        self.snapshots.set_skips(skips, unaffected);
    }

    /// The position before which the voter would purge its log now.
    pub fn purge_bound(&self) -> Option<Position> {
        let settings = self.snapshots.settings()?;
        let catalog = self.snapshots.catalog()?;
        let trusted: Vec<_> =
            catalog.snapshots.iter().filter(|manifest| catalog.is_trusted(manifest)).collect();
        let bound = settings.purge_bound(&trusted, settings.copies())?;
        Some(bound.min(self.reader.needed_from(&settings.classes)))
    }
}
