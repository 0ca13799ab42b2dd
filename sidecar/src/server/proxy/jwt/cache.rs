//! Keeps an issuer's keys current. One task fetches them, so clients can neither multiply nor cancel the fetches.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::Trouble;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::keys::KeySet;
use super::report::{Reporter, quote};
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
    has_failed: bool,
    reporter: Reporter,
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

    /// Says why there is no usable key, once a fetch has shown that.
    pub(super) fn trouble(&self) -> Option<Trouble> {
        let (reason, message) = match self.current() {
            Some(keys) if !keys.has_usable_key() => (
                "TokenKeysUnusable",
                "The issuer in replicate.authorize.jwt has no supported signing key, so writes get 401. The \
                 sidecar's log names the keys.",
            ),
            None if self.state.borrow().has_failed => (
                "TokenKeysMissing",
                "The keys for replicate.authorize.jwt cannot be fetched, so writes get 502. The sidecar's log \
                 says why.",
            ),
            _ => return None,
        };
        Some(Trouble { reason: reason.into(), message: message.into() })
    }

    /// Returns the result of a fetch that starts after this call, or `None` if it fails. Takes at most two fetches
    /// and one cooldown.
    pub(super) async fn refresh(&self) -> Option<Arc<KeySet>> {
        let now = Instant::now();
        let mut updates = self.state.clone();
        self.wanted.notify_one();
        let state = updates.wait_for(|state| state.attempted >= Some(now)).await.ok()?;
        let (_, keys) = state.keys.as_ref()?;
        (!state.has_failed).then(|| Arc::clone(keys))
    }
}

impl State {
    fn record(&mut self, started: Instant, result: Result<KeySet, String>) {
        self.attempted = Some(started);
        self.has_failed = result.is_err();
        match result {
            Ok(keys) => {
                let reported = self.keys.as_ref().and_then(|(_, previous)| previous.problem());
                if let Some(problem) = keys.problem()
                    && reported.as_ref() != Some(&problem)
                {
                    let issuer = quote(&keys.issuer);
                    self.reporter.warn(format!("cannot use every key of the issuer {issuer}: {problem}"));
                }
                self.keys = Some((started, Arc::new(keys)));
            }
            Err(error) => {
                self.reporter.warn(format!("cannot fetch the keys for replicate.authorize.jwt: {error}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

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
                KeySet::parse(number.to_string(), &serde_json::json!({"keys": []}))
            }
        });
        assert_eq!(cache.refresh().await.unwrap().issuer, "1");
        sleep(COOLDOWN / 2).await;
        for keys in futures::future::join_all((0..20).map(|_| cache.refresh())).await {
            assert_eq!(keys.unwrap().issuer, "2");
        }
        sleep(MAX_AGE / 2).await;
        assert_eq!(cache.current().unwrap().issuer, "3");
        assert!(cache.refresh().await.is_none());
        assert!(cache.current().is_some());
        sleep(MAX_AGE).await;
        assert!(cache.current().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn missing_and_unusable_keys_are_reported_until_a_fetch_finds_a_usable_one() {
        let fetches = AtomicU32::new(0);
        let cache = KeyCache::start(move || {
            let usable = serde_json::json!({"kty": "RSA", "e": "AQAB", "n": "_".repeat(340) + "_w"});
            std::future::ready(match fetches.fetch_add(1, Ordering::Relaxed) {
                0 => Err("refused".into()),
                1 => KeySet::parse("issuer".into(), &serde_json::json!({"keys": []})),
                2 => KeySet::parse("issuer".into(), &serde_json::json!({"keys": [usable]})),
                _ => Err("refused".into()),
            })
        });
        assert_eq!(cache.trouble(), None);
        // The last fetch fails, but the keys before it are still valid.
        for expected in [Some("TokenKeysMissing"), Some("TokenKeysUnusable"), None, None] {
            sleep(COOLDOWN * 2).await;
            cache.refresh().await;
            assert_eq!(cache.trouble().map(|trouble| trouble.reason).as_deref(), expected);
        }
    }
}
