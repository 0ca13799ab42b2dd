//! Keeps an issuer's keys current. One task fetches them, so clients can neither multiply nor cancel the fetches.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::keys::KeySet;
use crate::util::task;

/// Bounds how long a key stays valid after the issuer has removed it.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The shortest pause between fetches.
const COOLDOWN: Duration = Duration::from_secs(1);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long keys stay valid while fetches fail.
const MAX_AGE: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(super) struct KeyCache {
    state: watch::Receiver<State>,
    wanted: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The start and the result of the last successful fetch.
    keys: Option<(Instant, Arc<KeySet>)>,
    /// The start of the last finished fetch.
    attempted: Option<Instant>,
    /// Why that fetch failed.
    error: Option<String>,
}

impl KeyCache {
    pub(super) fn start<F>(fetch: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<KeySet, String>> + Send + 'static,
    {
        let (sender, state) = watch::channel(State::default());
        let wanted = Arc::new(Notify::new());
        let requests = Arc::clone(&wanted);
        let task = task::spawn(async move {
            loop {
                let _ = timeout(REFRESH_INTERVAL, requests.notified()).await;
                let started = Instant::now();
                let result = timeout(FETCH_TIMEOUT, Box::pin(fetch())).await.unwrap_or_else(|_| {
                    Err(format!("no response within {FETCH_TIMEOUT:?}; allow the pod's egress to the issuer or API server"))
                });
                sender.send_modify(|state| state.record(started, result));
                sleep(COOLDOWN).await;
            }
        });
        Self { state, wanted, _task: AbortOnDropHandle::new(task) }
    }

    pub(super) fn current(&self) -> Option<Arc<KeySet>> {
        let (fetched, keys) = self.state.borrow().keys.clone()?;
        (fetched.elapsed() < MAX_AGE).then_some(keys)
    }

    /// Returns the result of a fetch that starts after this call. Takes at most two fetches and one cooldown.
    pub(super) async fn refresh(&self) -> Result<Arc<KeySet>, String> {
        let now = Instant::now();
        let mut updates = self.state.clone();
        self.wanted.notify_one();
        let state = updates.wait_for(|state| state.attempted >= Some(now)).await;
        let state = state.map_err(|_| "the sidecar is shutting down".to_owned())?;
        match (&state.keys, &state.error) {
            (Some((_, keys)), None) => Ok(Arc::clone(keys)),
            (_, error) => Err(error.clone().unwrap_or_default()),
        }
    }
}

impl State {
    fn record(&mut self, started: Instant, result: Result<KeySet, String>) {
        self.attempted = Some(started);
        match result {
            Ok(keys) => {
                self.keys = Some((started, Arc::new(keys)));
                self.error = None;
            }
            Err(error) => {
                if self.error.as_ref() != Some(&error) {
                    tracing::warn!(%error, "cannot fetch the keys for replicate.authorize.jwt");
                }
                self.error = Some(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::super::keys::Jwks;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn fetches_are_shared_and_repeated_and_keys_expire_while_the_issuer_hangs() {
        let fetches = AtomicU32::new(1);
        let cache = KeyCache::start(move || {
            let number = fetches.fetch_add(1, Ordering::Relaxed);
            async move {
                if number > 3 {
                    std::future::pending::<()>().await;
                }
                Ok(KeySet::new(number.to_string(), Jwks::default()))
            }
        });
        assert_eq!(cache.refresh().await.unwrap().issuer, "1");
        sleep(COOLDOWN / 2).await;
        for keys in futures::future::join_all((0..20).map(|_| cache.refresh())).await {
            assert_eq!(keys.unwrap().issuer, "2");
        }
        sleep(MAX_AGE / 2).await;
        assert_eq!(cache.current().unwrap().issuer, "3");
        assert!(cache.refresh().await.unwrap_err().starts_with("no response"));
        assert!(cache.current().is_some());
        sleep(MAX_AGE).await;
        assert!(cache.current().is_none());
    }
}
