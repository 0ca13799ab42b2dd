//! The export from which a local run starts: verifies it, and uploads it to a sidecar.

use std::fs::File;
use std::io::BufReader;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_sidecar::backup::{self, Crossing, SnapshotSummary, Summary};
use decree_wire::entry::Entry;
use tokio::time::{Instant, sleep};

use crate::client::sidecar::{Connection, status_code};
use crate::manifest::stored_spec;
use crate::util::input::Input;

const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long failed uploads are repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// An attempt counts for at most this much of that time, because a long one has probably made progress.
const MAX_ATTEMPT_COST: Duration = Duration::from_secs(20);

/// A verified export.
#[derive(Debug)]
pub(super) struct Export {
    pub(super) file: Input,
    pub(super) summary: Summary,
}

impl Export {
    /// Reads the whole file, and passes each entry to `visit`.
    pub(super) fn open(path: &Path, visit: &mut dyn FnMut(Entry)) -> Result<Self> {
        let file = Input::new(path)?;
        let verify =
            || -> Result<Summary> { Ok(backup::inspect(BufReader::new(File::open(file.path())?), visit)?) };
        let mut summary = verify().with_context(|| format!("cannot read {}", file.name))?;
        if let Some(spec) = &mut summary.spec {
            stored_spec::migrate(spec);
        }
        Ok(Self { file, summary })
    }

    /// The name that the local class `class` has in the export. An only class may have another one.
    pub(super) fn class<'a>(&'a self, class: &'a str) -> &'a str {
        if let [only] = self.summary.classes.as_slice() { only } else { class }
    }

    /// The snapshot that the local class `class` starts from.
    pub(super) fn snapshot(&self, class: &str) -> Option<&SnapshotSummary> {
        let mut snapshots = self.summary.snapshots.iter();
        snapshots.find(|snapshot| snapshot.class.as_deref().is_none_or(|name| name == self.class(class)))
    }

    /// The changes of the state of the local class `class` that a replay does not repeat.
    pub(super) fn crossed(&self, class: &str) -> &[Crossing] {
        self.summary.revisions.get(self.class(class)).map_or(&[], |revisions| &revisions.crossed)
    }

    /// Returns once all of the export is in the log of the sidecar at `api`, which may still be starting.
    pub(super) async fn upload(&self, api: SocketAddr, config_dir: &Path) -> Result<()> {
        let mut spent = Duration::ZERO;
        loop {
            let started = Instant::now();
            let attempt = async { Connection::local(api, config_dir).await?.import(self.file.path()).await };
            let error = match Box::pin(attempt).await {
                Ok(summary) => {
                    ensure!(summary.id == self.summary.id, "{} has been replaced", self.file.name);
                    return Ok(());
                }
                Err(error) => error,
            };
            spent += started.elapsed().min(MAX_ATTEMPT_COST) + RETRY_DELAY;
            if status_code(&error).is_some_and(|status| status != 503) || spent > RETRY_TIMEOUT {
                return Err(error.context(format!("cannot import {}", self.file.name)));
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
