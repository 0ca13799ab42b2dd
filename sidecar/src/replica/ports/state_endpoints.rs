//! The interface to the application's endpoints that export and import its whole state.

use std::fmt;
use std::io::Write;
use std::time::Duration;

use async_trait::async_trait;

use crate::app::App;
use crate::app::http::HttpApp;
use crate::app::http::state::{StateConnection, StateHeaders};
use crate::snapshot::part::PartReader;

/// An application whose state can be exported and imported.
#[async_trait]
pub(crate) trait StateEndpoints: Send + Sync + fmt::Debug {
    async fn open_transfer(&self) -> Result<Box<dyn StateTransfer>, String>;

    /// How long a state check may take.
    fn timeout(&self) -> Duration;
}

/// A connection for one export or import. It reaches only one application instance.
#[async_trait]
pub(crate) trait StateTransfer: Send {
    /// Streams the response to `GET path` into `out`.
    async fn save(self: Box<Self>, path: &str, out: &mut (dyn Write + Send)) -> Result<StateHeaders, String>;

    /// Streams `state` to `POST path`. After an error, the application may hold any part of it.
    async fn load(
        self: Box<Self>,
        path: &str,
        headers: StateHeaders,
        state: PartReader,
    ) -> Result<(), String>;
}

#[async_trait]
impl StateEndpoints for HttpApp {
    async fn open_transfer(&self) -> Result<Box<dyn StateTransfer>, String> {
        Ok(Box::new(self.connect_for_state().await?))
    }

    fn timeout(&self) -> Duration {
        self.overdue_after()
    }
}

#[async_trait]
impl StateTransfer for StateConnection {
    async fn save(
        self: Box<Self>,
        path: &str,
        mut out: &mut (dyn Write + Send),
    ) -> Result<StateHeaders, String> {
        Self::save(*self, path, &mut out).await
    }

    async fn load(
        self: Box<Self>,
        path: &str,
        headers: StateHeaders,
        state: PartReader,
    ) -> Result<(), String> {
        Self::load(*self, path, headers, state).await
    }
}
