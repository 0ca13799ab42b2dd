//! Finds the log's start-up seed, and gives it to the hook.
//!
//! The application may need the seed before it can listen. The replica may in turn wait for the application before it has
//! any settings, in order to load a snapshot or to take over. So this looks at the snapshots and the log by itself.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::ancestor;
use decree_wire::settings::Settings;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::config::Config;
use super::context::Context;
use super::resume::{self, VerifiedLog};
use super::state::ReplicaState;
use super::values::Values;
use crate::hook::Installed;
use crate::log::Log;
use crate::snapshot::Snapshots;

/// Interval between looks at the replica's settings.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The replica usually has the settings sooner than this, which saves the search.
const SEARCH_DELAY: Duration = Duration::from_millis(100);
const MAX_SEARCH_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct StartupSeed {
    hook: Installed,
    config: Config,
    state: Arc<ReplicaState>,
    log: Arc<dyn Log>,
    snapshots: Snapshots,
}

impl StartupSeed {
    pub(super) fn new(hook: Installed, context: &Context) -> Self {
        Self {
            hook,
            config: context.config.clone(),
            state: Arc::clone(&context.state),
            log: Arc::clone(&context.log),
            snapshots: context.snapshots.as_ref().map(|access| access.snapshots.clone()).unwrap_or_default(),
        }
    }

    /// Returns once the hook has the seed.
    pub(super) async fn publish(self) {
        let settings = tokio::select! {
            biased;
            settings = self.of_replica() => settings,
            settings = self.search() => settings,
        };
        while let Err(error) = self.hook.publish_seed(settings.startup_seed.as_ref()) {
            tracing::error!(%error, "cannot give the hook its start-up seed; the application may be waiting for it");
            sleep(MAX_SEARCH_DELAY).await;
        }
    }

    async fn of_replica(&self) -> Settings {
        loop {
            let known = self.state.status.read().log.settings.clone();
            if let Some(settings) = known {
                return settings.log.clone();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Failures are not reported here, because the replica meets them too.
    async fn search(&self) -> Settings {
        let mut delay = SEARCH_DELAY;
        loop {
            sleep(delay).await;
            // Snapshots come first, because reading an imported log from its start unpacks the export.
            if let Some(settings) = Box::pin(self.of_snapshot()).await {
                return settings;
            }
            if let Some(settings) = Box::pin(self.first_in_log()).await {
                return settings;
            }
            delay = (delay + SEARCH_DELAY).min(MAX_SEARCH_DELAY);
        }
    }

    async fn of_snapshot(&self) -> Option<Settings> {
        let expected = self.config.expected.borrow().clone();
        let lineage = resume::verify(&*self.log, expected, None).await.ok()?;
        let candidates = self.snapshots.candidates().await.ok()?;
        for candidate in candidates.iter().filter(|candidate| lineage.includes(&candidate.manifest.id)) {
            if let Ok(Some(content)) = self.snapshots.read_values_of(candidate).await {
                return Some(Values::read(content.as_slice()).ok()?.settings);
            }
        }
        None
    }

    async fn first_in_log(&self) -> Option<Settings> {
        let expected = self.config.expected.borrow().clone();
        let VerifiedLog { lineage, mut reader, ahead: mut entries } =
            resume::open(&*self.log, expected, None).await.ok()?;
        let is_original = ancestor::last(&lineage.ancestors).is_none();
        loop {
            let cluster = is_original.then(|| self.config.cluster.borrow().clone());
            if let Some(settings) =
                resume::settings(&entries, &self.config.engine, cluster.as_deref()).ok()?
            {
                return Some(settings);
            }
            entries = resume::next_batch(reader.as_mut(), &CancellationToken::new()).await.ok()?.entries;
        }
    }
}

/// Publishes the seed if there is a hook, and never returns.
pub(super) async fn run<T>(seed: Option<StartupSeed>) -> T {
    if let Some(seed) = seed {
        seed.publish().await;
    }
    pending().await
}
