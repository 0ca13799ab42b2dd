//! Copies the snapshots out of the previous buckets, and reports whether those are still needed.

use std::time::Duration;

use decree_wire::document::snapshots::Source;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;

use super::error::Error;
use super::{Active, Snapshots, candidate};
use crate::log;

const READ_TIMEOUT: Duration = Duration::from_secs(2);

impl Snapshots {
    /// Returns whether the current location is enough to rebuild every class.
    pub(super) async fn leave_previous_buckets(&self) -> bool {
        let Some(active) = self.active().filter(|active| !active.previous.is_empty()) else { return true };
        let copied = self.copy_previous(&active).await;
        let is_enough = self.is_self_sufficient(&active, copied.is_ok()).await.unwrap_or(false);
        let configured = &active.settings.configured;
        let previous = &active.settings.previous;
        let moving = (!is_enough).then(|| {
            let previous: Vec<_> = previous.iter().map(|bucket| bucket.s3.location()).collect();
            let failure = copied.err().map(|error| format!(" Cannot copy them: {error}.")).unwrap_or_default();
            format!(
                "New agents still need the snapshots in {}. Keep that bucket and its credentials until {} has a \
                 snapshot of every class.{failure}",
                previous.join(" and "),
                configured.location()
            )
        });
        // The settings may have changed meanwhile.
        if self.settings().as_ref() == Some(&active.settings) {
            self.report(reason::SNAPSHOTS_MOVING, moving);
            self.report(reason::SNAPSHOTS_MOVED, is_enough.then(|| configured.moved_report().message));
        }
        is_enough
    }

    /// Copies the snapshots that are newer than those in the current location. Tries every bucket.
    async fn copy_previous(&self, active: &Active) -> Result<(), Error> {
        let mut result = Ok(());
        for bucket in &active.previous {
            let copied = async {
                let current = self.refresh().await?;
                let previous = self.load(&**bucket, current.lineage.clone()).await?;
                let mut newer = Vec::new();
                for manifest in &previous.snapshots {
                    if current.of(&manifest.id.class).all(|existing| existing.key() < manifest.key()) {
                        if let Some(why) = previous.rejected.get(&manifest.name()) {
                            candidate::mark(&*self.store()?, &manifest.name(), why).await?;
                        }
                        newer.push(manifest);
                    }
                }
                self.import_all(&newer, &**bucket).await
            };
            result = result.and(copied.await);
        }
        result
    }

    /// Unless everything `is_copied`, a previous bucket may hold an origin, which no replay of the log produces.
    async fn is_self_sufficient(&self, active: &Active, is_copied: bool) -> Result<bool, Error> {
        let catalog = self.refresh().await?;
        let earliest = self.log()?.earliest().await.map_err(Error::failed)?;
        let is_covered =
            |class: &String| catalog.of(class).any(|manifest| manifest.id.position.next() >= earliest);
        let sources = &active.settings.configured.sources;
        let may_lack_origin = |class: &String| {
            !is_copied
                && matches!(sources.get(class), Some(Source::Http { .. } | Source::Volume {}))
                && !is_covered(class)
        };
        if active.settings.classes.iter().any(may_lack_origin) {
            return Ok(false);
        }
        Ok(active.settings.classes.iter().all(is_covered) || self.has_whole_log().await?)
    }

    /// Whether the log can still be replayed from its start.
    pub(super) async fn has_whole_log(&self) -> Result<bool, Error> {
        let log = self.log()?;
        // A group's log may start at any position, so only a read tells.
        match async { log.read(Position(0)).await?.next(READ_TIMEOUT).await }.await {
            Ok(_) => Ok(true),
            Err(log::Error::Trimmed { .. }) => Ok(false),
            Err(error) => Err(Error::failed(error)),
        }
    }
}
