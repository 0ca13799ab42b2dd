//! Requests and hashes the application's state, for `app.stateCheck`.

use std::io::{self, Write};
use std::sync::Arc;

use decree_wire::document::StateCheck;
use decree_wire::json_order;
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tokio::time::timeout;

use super::state_endpoints::StateEndpoints;

/// A larger state is hashed as it arrives, so the order of its fields counts.
const MAX_SORTED_BYTES: usize = 8 << 20;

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

    pub(super) async fn hash(&self, path: &str, ignores_field_order: bool) -> Result<String, String> {
        let (limit, mut hash) = (self.app.timeout(), StateHasher::new(ignores_field_order));
        let request = self.app.open_transfer().await?.save(path, &mut hash);
        timeout(limit, request).await.map_err(|_| format!("GET {path} timed out after {limit:?}"))??;
        Ok(hash.finish())
    }
}

struct StateHasher {
    hash: Sha256,
    /// The state so far, while it is to be sorted.
    buffer: Option<Vec<u8>>,
}

impl StateHasher {
    fn new(ignores_field_order: bool) -> Self {
        Self { hash: Sha256::new(), buffer: ignores_field_order.then(Vec::new) }
    }

    fn finish(mut self) -> String {
        if let Some(state) = self.buffer {
            self.hash.update(json_order::sorted(&state).unwrap_or(state));
        }
        format!("{:x}", self.hash.finalize())
    }
}

impl Write for StateHasher {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if let Some(start) = self.buffer.take_if(|buffer| buffer.len() + data.len() > MAX_SORTED_BYTES) {
            self.hash.update(start);
        }
        match &mut self.buffer {
            Some(buffer) => buffer.extend_from_slice(data),
            None => self.hash.update(data),
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(state: &str, ignores_field_order: bool) -> String {
        let mut hasher = StateHasher::new(ignores_field_order);
        state.as_bytes().chunks(1000).for_each(|chunk| hasher.write_all(chunk).unwrap());
        hasher.finish()
    }

    #[test]
    fn only_a_small_state_is_sorted_and_only_with_the_setting() {
        let plain = |state: &str| format!("{:x}", Sha256::digest(state));
        let (small, large) =
            (r#"{"b":2,"a":1}"#, format!(r#"{{"b":"{}","a":1}}"#, "x".repeat(MAX_SORTED_BYTES)));
        assert_eq!(hash(small, true), plain(r#"{"a":1,"b":2}"#));
        assert_eq!(hash(small, false), plain(small));
        assert_eq!(hash(&large, true), plain(&large));
    }
}
