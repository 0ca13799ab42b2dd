//! The time limits of a call: the upstream's, and those that the hook has taken over from the application's client.

use std::time::Duration;

use tokio::time::Instant;

use super::error::Error;

/// Limit on a whole recorded call, unless its upstream's timeout is longer. A stream that never ends would stop the class.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(600);

/// The value of [`TIMEOUT_HEADER`](decree_wire::hook::TIMEOUT_HEADER).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientTimeouts {
    head: Option<Duration>,
    pause: Option<Duration>,
    total: Option<Duration>,
}

impl ClientTimeouts {
    /// Ignores what it does not know.
    pub(crate) fn parse(header: &str) -> Self {
        let field = |name: &str| {
            let mut fields = header.split(',').filter_map(|field| field.trim().split_once('='));
            let (_, milliseconds) = fields.find(|(found, _)| *found == name)?;
            milliseconds.parse().ok().map(Duration::from_millis)
        };
        Self { head: field("head"), pause: field("pause"), total: field("total") }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    upstream: Duration,
    client: ClientTimeouts,
    started: Instant,
}

impl Limits {
    pub(super) fn start(upstream: Duration, client: ClientTimeouts) -> Self {
        Self { upstream, client, started: Instant::now() }
    }

    /// How long to wait for the response's head, and the error after that.
    pub(super) fn head(&self) -> (Duration, Error) {
        self.shortest(self.client.head)
    }

    /// The same for the next piece of its body.
    pub(super) fn pause(&self) -> (Duration, Error) {
        self.shortest(self.client.pause)
    }

    fn shortest(&self, client: Option<Duration>) -> (Duration, Error) {
        let step = client.map(|limit| (limit, limit));
        let total = self.client.total.map(|limit| (limit.saturating_sub(self.started.elapsed()), limit));
        match step.into_iter().chain(total).min() {
            Some((left, limit)) if left <= self.upstream => (left, Error::Expired(limit)),
            _ => (self.upstream, Error::Timeout(self.upstream)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_nearest_limit_decides_which_error_follows() {
        let seconds = Duration::from_secs;
        let limits = Limits::start(seconds(30), ClientTimeouts::parse("head=5000, other=1, total=40000"));
        assert!(matches!(limits.head(), (wait, Error::Expired(_)) if wait == seconds(5)));
        assert!(matches!(limits.pause(), (wait, Error::Timeout(_)) if wait == seconds(30)));
        tokio::time::advance(seconds(38)).await;
        assert!(
            matches!(limits.pause(), (wait, Error::Expired(of)) if (wait, of) == (seconds(2), seconds(40)))
        );
    }
}
