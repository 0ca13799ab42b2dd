//! The interface to the application's hook, which knows the process that serves and its running handlers.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::position::Position;

use crate::app::HealthError;
use crate::app::http::HttpApp;
use crate::app::http::hook::clock::ReplayClock;
use crate::app::http::hook::report::Report;
use crate::protocol::calls::Recording;

#[derive(Debug)]
pub(crate) struct HookAccess {
    pub(crate) hook: Arc<dyn Hook>,
    /// A file that lasts as long as the pod.
    pub(crate) file: PathBuf,
    /// The file of the [handler table](crate::hook::table), and the directory of the hook's warnings.
    pub(crate) table: PathBuf,
    pub(crate) status: PathBuf,
    /// The file of the [blocked commands](crate::hook::blocked).
    pub(crate) blocked: PathBuf,
    pub(crate) clock: Arc<ReplayClock>,
    /// The state is in a snapshot volume, so it outlives a worker process.
    pub(crate) has_volume: bool,
}

#[async_trait]
pub(crate) trait Hook: Send + Sync + fmt::Debug {
    /// Asks which process serves, and whether the `other` one still runs. Returns `None` if the hook is too old to know.
    ///
    /// It needs a connection of its own, and the application may serve only one at a time.
    async fn probe(&self, other: Option<&str>, limit: Duration) -> Result<Option<Report>, HealthError>;

    /// Appends `fields` to the hook's header in the next delivery of `position`.
    fn guard(&self, position: Position, fields: String);

    /// Passes the routes of `recording` to the hook in the next delivery of `position`.
    fn route(&self, position: Position, recording: Recording<'_>);

    /// The hook's token, if the loaded hook can set a read's clock.
    fn read_clock_token(&self) -> Option<&str> {
        None
    }
}

#[async_trait]
impl Hook for HttpApp {
    async fn probe(&self, other: Option<&str>, limit: Duration) -> Result<Option<Report>, HealthError> {
        self.probe_hook(other, limit).await
    }

    fn guard(&self, position: Position, fields: String) {
        self.guard_delivery(position, fields);
    }

    fn route(&self, position: Position, recording: Recording<'_>) {
        self.route_delivery(position, recording);
    }

    fn read_clock_token(&self) -> Option<&str> {
        self.hook_token_for_reads()
    }
}
