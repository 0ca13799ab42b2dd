//! What the log says at the replica's position.

use std::sync::Arc;

use decree_wire::command::Command;
use decree_wire::hook::route::Routes;
use decree_wire::key::Key;
use decree_wire::level::LogCapability;
use tokio::sync::watch;

use crate::replica::core::audience;
use crate::replica::core::decision::ActiveSettings;
use crate::replica::core::schedules::ActiveSchedules;
use crate::replica::core::totals::LogTotals;
use crate::replica::state::ReplicaState;
use crate::scale::Scale;

/// The settings, totals and schedules in effect. Each call reads them again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogView<'a> {
    pub(super) state: &'a ReplicaState,
}

impl LogView<'_> {
    pub(super) fn settings(&self) -> Option<Arc<ActiveSettings>> {
        self.state.status.read().log.settings.clone()
    }

    /// Log time at the replica's position, or 0 before the first entry.
    pub(crate) fn time(&self) -> i64 {
        let index = Arc::clone(&self.state.status.read().log.index);
        index.lock().latest().map_or(0, |latest| latest.state.log_time)
    }

    /// Whether the replica has found any of the log's settings.
    pub(crate) fn has_settings(&self) -> bool {
        self.settings().is_some()
    }

    /// Whether the class's commands may overlap at the replica's position.
    pub(crate) fn has_keys(&self) -> bool {
        self.settings().is_some_and(|settings| settings.class.extensions.concurrency.is_some())
    }

    /// Returns `false` only if the filter of `class` keeps the command from it, at the replica's position.
    pub(crate) fn may_receive(&self, class: &str, command: &Command) -> bool {
        self.settings().is_none_or(|settings| audience::may_receive(&settings.log, class, command))
    }

    /// Whether the class records calls at the replica's position. Each command is then delivered alone.
    pub(crate) fn records_calls(&self) -> bool {
        self.settings().is_some_and(|settings| settings.class.extensions.records_calls())
    }

    /// The key of a command, and how many commands may overlap, by the settings at the replica's position.
    pub(crate) fn key_and_concurrency(&self, command: &Command) -> (Option<Key>, usize) {
        let settings = self.settings();
        match settings.as_ref().and_then(|settings| settings.class.extensions.concurrency.as_ref()) {
            Some(concurrency) => (concurrency.key_of(command), concurrency.limit.max(1) as usize),
            None => (None, 1),
        }
    }

    /// How many commands this replica may overlap, now and after later settings.
    pub(crate) fn scale(&self) -> Scale {
        self.state.status.read().log.scale.clone()
    }

    /// The key of a read, by the settings at the replica's position.
    pub(crate) fn key_of_read(&self, target: &str, headers: &http::HeaderMap) -> Option<Key> {
        self.settings()?.class.extensions.concurrency.as_ref()?.key_of_read(target, headers)
    }

    /// Whether a call to `upstream` must name its command, at the replica's position.
    pub(crate) fn requires_call_mark(&self, upstream: &str) -> bool {
        self.has_keys()
            && self.settings().is_some_and(|settings| {
                settings.class.extensions.recorded.iter().any(|name| name == upstream)
            })
    }

    /// The prefixes under which the hook routes the class's calls, at the replica's position.
    pub(crate) fn routes(&self) -> Routes {
        self.settings().map(|settings| settings.class.extensions.routed.clone()).unwrap_or_default()
    }

    /// The counters and sets in the log, up to the replica's position.
    pub(crate) fn totals(&self) -> LogTotals {
        let facts = &self.state.status.read().log;
        let settings = facts.settings.as_ref().map(|settings| &settings.log);
        LogTotals {
            applied: Arc::clone(&facts.totals),
            enabled: settings.and_then(|settings| settings.enabled_totals()).cloned(),
            reclaims: settings.is_some_and(|settings| settings.has(LogCapability::SetReclamation)),
        }
    }

    /// Subscribes to the schedules in effect at the replica's position.
    pub(crate) fn schedules(&self) -> watch::Receiver<Arc<ActiveSchedules>> {
        self.state.status.read().log.schedules.subscribe()
    }

    /// Whether the log has a class with `startAt: Now` that is not among `known`, at the replica's position.
    pub(crate) fn has_added_class(&self, known: &[String]) -> bool {
        self.settings()
            .is_some_and(|settings| settings.log.classes_starting_now().any(|class| !known.contains(class)))
    }

    /// The default source of commands, if it was imported from another engine.
    pub(crate) fn imported_source(&self) -> Option<String> {
        Some(decree_wire::command::engine_source(&self.settings()?.engine.origin.as_ref()?.engine))
    }

    /// Whether the log is read-only at the replica's position.
    pub(crate) fn is_read_only(&self) -> bool {
        self.settings().is_some_and(|settings| settings.engine.read_only)
    }

    /// The log's protocol level, as far as the replica has read. `None` before the first settings.
    pub(crate) fn level(&self) -> Option<u32> {
        self.state.status.read().log.level
    }

    /// Whether the log has `capability`, as far as the replica has read.
    pub(crate) fn has(&self, capability: LogCapability) -> bool {
        self.level().is_some_and(|level| capability.is_in(level))
    }
}
