//! A simulated application, and its state endpoints.

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::app::App;
use crate::app::http::state::StateHeaders;
use crate::app::instance::InstanceDetector;
use crate::replica::{StateEndpoints, StateTransfer};
use crate::snapshot::part::PartReader;

/// The application in a simulated pod. Each call reaches the instance that is running when it starts.
#[async_trait]
pub trait Application: App + InstanceDetector {
    /// Responds to `GET path` with its state.
    async fn export(&self, path: &str) -> Result<Vec<u8>, String>;

    /// Replaces its state with an export.
    async fn import(&self, state: Vec<u8>) -> Result<(), String>;
}

#[derive(Clone, Debug)]
pub(super) struct Endpoints(pub(super) Arc<dyn Application>);

#[async_trait]
impl StateEndpoints for Endpoints {
    async fn open_transfer(&self) -> Result<Box<dyn StateTransfer>, String> {
        Ok(Box::new(self.clone()))
    }

    fn timeout(&self) -> Duration {
        self.0.overdue_after()
    }
}

#[async_trait]
impl StateTransfer for Endpoints {
    async fn save(self: Box<Self>, path: &str, out: &mut (dyn Write + Send)) -> Result<StateHeaders, String> {
        let state = self.0.export(path).await?;
        out.write_all(&state).map_err(|error| error.to_string())?;
        Ok(StateHeaders { content_type: None, length: state.len() as u64, hook: None })
    }

    async fn load(self: Box<Self>, _: &str, _: StateHeaders, mut content: PartReader) -> Result<(), String> {
        let mut state = Vec::new();
        content.read_to_end(&mut state).map_err(|error| error.to_string())?;
        self.0.import(state).await
    }
}
