//! Requests and hashes the application's state, for `app.stateCheck`.

use std::sync::Arc;

use decree_wire::document::StateCheck;
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tokio::time::timeout;

use super::state_endpoints::StateEndpoints;

/// The application's state endpoints, and the current configuration of state checks.
#[derive(Debug)]
pub(crate) struct StateChecker {
    app: Arc<dyn StateEndpoints>,
    config: watch::Receiver<Option<StateCheck>>,
}

impl StateChecker {
    pub(crate) fn new(app: Arc<dyn StateEndpoints>, config: watch::Receiver<Option<StateCheck>>) -> Self {
        Self { app, config }
    }

    pub(super) fn path(&self) -> Option<String> {
        self.config.borrow().as_ref().map(|check| check.path.clone())
    }

    pub(super) fn interval_ms(&self) -> Option<u64> {
        self.config.borrow().as_ref().map(|check| check.every_ms)
    }

    pub(super) async fn hash(&self, path: &str) -> Result<String, String> {
        let (limit, mut hash) = (self.app.timeout(), Sha256::new());
        let request = self.app.open_transfer().await?.save(path, &mut hash);
        timeout(limit, request).await.map_err(|_| format!("GET {path} timed out after {limit:?}"))??;
        Ok(format!("{:x}", hash.finalize()))
    }
}
