//! Counts and logs rejected peers. Logging is rate-limited per address and reason, so a flood of connections
//! cannot flood the log.

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

/// One counter per value of the `reason` label.
pub(crate) type ByReason = Family<[(&'static str, &'static str); 1], Counter>;

/// Minimum interval between log lines for the same address and reason.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of address and reason pairs logged per interval.
const MAX_LOGGED: usize = 64;

/// Why a peer was rejected. Used as a metric label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// The TLS handshake failed or timed out.
    Handshake,
    /// The peer presented no certificate.
    NoCertificate,
    /// The certificate has expired.
    Expired,
    /// The certificate is not valid yet.
    NotYetValid,
    /// The certificate is not signed by a trusted CA.
    Authority,
    /// The certificate does not identify an agent.
    Name,
    /// The peer belongs to another engine, namespace or cluster.
    Engine,
    /// The peer's pod was deleted.
    Gone,
    /// A different pod is listening at the target address.
    Pod,
    /// There are too many connections or pending handshakes.
    Crowded,
    /// The route is restricted to the other kind of caller.
    Forbidden,
}

impl Reason {
    /// The metric label value.
    pub fn label(self) -> &'static str {
        match self {
            Self::Handshake => "handshake",
            Self::NoCertificate => "no_certificate",
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
            Self::Authority => "authority",
            Self::Name => "name",
            Self::Engine => "engine",
            Self::Gone => "gone",
            Self::Pod => "pod",
            Self::Crowded => "crowded",
            Self::Forbidden => "forbidden",
        }
    }
}

/// A rejected peer and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The category of the rejection.
    pub reason: Reason,
    /// The subject in the peer's certificate, if any. It may be unverified.
    pub claimed: Option<String>,
    /// A user-facing explanation.
    pub message: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.claimed {
            Some(claimed) => write!(f, "{} ({claimed})", self.message),
            None => f.write_str(&self.message),
        }
    }
}

/// Counts and logs rejections. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Refusals {
    counters: ByReason,
    logged: Arc<Mutex<HashMap<(IpAddr, Reason), LastLogged>>>,
}

#[derive(Debug)]
struct LastLogged {
    at: Instant,
    suppressed: u64,
}

impl Refusals {
    /// Counts rejections in `counters`.
    pub(crate) fn counted_in(counters: ByReason) -> Self {
        Self { counters, logged: Arc::default() }
    }

    /// Records that the peer at `remote` was rejected.
    pub fn record(&self, remote: SocketAddr, refusal: &Refusal) {
        self.counters.get_or_create(&[("reason", refusal.reason.label())]).inc();
        let Some(suppressed) = self.should_log((remote.ip(), refusal.reason), Instant::now()) else { return };
        let reason = refusal.reason.label();
        let claimed = refusal.claimed.as_deref().unwrap_or_default();
        tracing::warn!(%remote, reason, claimed, unsaid = suppressed, why = refusal.message, "rejected a peer");
    }

    /// Returns how many similar rejections were suppressed since the last log line, or `None` to suppress
    /// this one too.
    fn should_log(&self, key: (IpAddr, Reason), now: Instant) -> Option<u64> {
        let mut logged = self.logged.lock();
        let is_recent = |last: &LastLogged| now.saturating_duration_since(last.at) < LOG_INTERVAL;
        if !logged.contains_key(&key) && logged.len() >= MAX_LOGGED {
            logged.retain(|_, last| is_recent(last));
            if logged.len() >= MAX_LOGGED {
                return None;
            }
        }
        match logged.get_mut(&key) {
            Some(last) if is_recent(last) => {
                last.suppressed += 1;
                None
            }
            last => {
                let suppressed = last.map_or(0, |last| last.suppressed);
                logged.insert(key, LastLogged { at: now, suppressed: 0 });
                Some(suppressed)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::telemetry::metrics::Metrics;

    #[test]
    fn repeated_rejections_are_logged_once_per_interval_address_and_reason() {
        let refusals = Refusals::new(Metrics::default());
        let now = Instant::now();
        let should_log =
            |host, reason, at| refusals.should_log((Ipv4Addr::new(10, 0, 0, host).into(), reason), at);
        assert_eq!(should_log(1, Reason::Handshake, now), Some(0));
        for _ in 0..5 {
            assert_eq!(should_log(1, Reason::Handshake, now + LOG_INTERVAL / 2), None);
        }
        assert_eq!(should_log(1, Reason::Engine, now), Some(0), "a different reason is logged");
        assert_eq!(should_log(2, Reason::Handshake, now), Some(0), "a different address is logged");
        assert_eq!(should_log(1, Reason::Handshake, now + LOG_INTERVAL), Some(5));
        assert_eq!(should_log(1, Reason::Handshake, now + LOG_INTERVAL * 2), Some(0));
        let logged =
            (0..255).filter(|host| should_log(*host, Reason::Gone, now + LOG_INTERVAL * 2).is_some()).count();
        assert!((MAX_LOGGED - 3..=MAX_LOGGED).contains(&logged), "{logged}");
    }
}
