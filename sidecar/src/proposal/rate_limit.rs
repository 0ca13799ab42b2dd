//! The agent's quota: token buckets for commands and for bytes.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::command::Command;
use decree_wire::document::features::Quota;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::error::Error;

/// Limits the rate of one agent's proposals. Admits everything until it is configured. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateLimit(Arc<Mutex<Buckets>>);

#[derive(Debug, Default)]
struct Buckets {
    commands: Option<Bucket>,
    bytes: Option<Bucket>,
}

/// Holds at most one second's worth of tokens.
#[derive(Debug)]
struct Bucket {
    per_second: u64,
    /// Negative after a command that is larger than the bucket.
    tokens: f64,
    refilled: Instant,
}

impl RateLimit {
    /// Applies a new quota. A bucket whose rate is unchanged keeps its tokens.
    pub(crate) fn configure(&self, quota: Quota) {
        let update = |bucket: &mut Option<Bucket>, rate: Option<u64>| {
            if bucket.as_ref().map(|bucket| bucket.per_second) != rate {
                *bucket = rate.map(Bucket::full);
            }
        };
        let mut buckets = self.0.lock();
        update(&mut buckets.commands, quota.commands_per_second);
        update(&mut buckets.bytes, quota.bytes_per_second);
    }

    /// Takes the tokens for `command` from both buckets, or from neither.
    pub(super) fn admit(&self, command: &Command) -> Result<(), Error> {
        let Buckets { commands, bytes } = &mut *self.0.lock();
        let mut charges = [
            commands.as_mut().map(|bucket| (bucket, 1.0, "commands")),
            bytes.as_mut().map(|bucket| (bucket, size(command) as f64, "bytes")),
        ];
        let waits = charges.iter_mut().flatten().map(|(b, cost, unit)| (b.wait(*cost), b.per_second, *unit));
        if let Some((retry_after, per_second, unit)) = waits.max().filter(|(wait, ..)| !wait.is_zero()) {
            return Err(Error::OverQuota { per_second, unit, retry_after });
        }
        for (bucket, cost, _) in charges.into_iter().flatten() {
            bucket.tokens -= cost;
        }
        Ok(())
    }

    /// Takes the tokens for bytes that were added to an admitted command. Later commands wait for any shortfall.
    pub(super) fn charge(&self, bytes: usize) {
        if let Some(bucket) = &mut self.0.lock().bytes {
            bucket.tokens -= bytes as f64;
        }
    }
}

impl Bucket {
    fn full(per_second: u64) -> Self {
        Self { per_second, tokens: per_second as f64, refilled: Instant::now() }
    }

    /// Refills the bucket and returns the time until it can pay `cost`. A full bucket pays any cost, or a
    /// large command would never be admitted.
    fn wait(&mut self, cost: f64) -> Duration {
        let rate = self.per_second as f64;
        let now = Instant::now();
        self.tokens = rate.min(self.tokens + (now - self.refilled).as_secs_f64() * rate);
        self.refilled = now;
        Duration::try_from_secs_f64((cost.min(rate) - self.tokens) / rate).unwrap_or_default()
    }
}

/// The bytes of a command's payload, attributes and headers.
fn size(command: &Command) -> usize {
    let Command { id, source, kind, time, content_type, traceparent, tracestate, .. } = command;
    let attributes = [id, source, kind, time, content_type, traceparent, tracestate];
    let attributes: usize = attributes.into_iter().flatten().map(String::len).sum();
    let extensions: usize = command.extensions.iter().map(|(name, value)| name.len() + value.len()).sum();
    let request = command.request.as_ref().map_or(0, |request| {
        request.target.len() + request.headers.iter().map(|(name, v)| name.len() + v.len()).sum::<usize>()
    });
    command.payload.len() + attributes + extensions + request
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn limit(commands_per_second: Option<u64>, bytes_per_second: Option<u64>) -> RateLimit {
        let limit = RateLimit::default();
        limit.configure(Quota { commands_per_second, bytes_per_second });
        limit
    }

    /// The unit that was exceeded and the wait in milliseconds, if the command is refused.
    fn refused(limit: &RateLimit, bytes: usize) -> Option<(&'static str, u128)> {
        match limit.admit(&Command { payload: vec![0; bytes].into(), ..Command::default() }) {
            Ok(()) => None,
            Err(Error::OverQuota { unit, retry_after, .. }) => Some((unit, retry_after.as_millis())),
            Err(other) => panic!("{other}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_limited_to_one_seconds_worth_of_commands() {
        let limit = limit(Some(4), None);
        advance(Duration::from_secs(60)).await;
        assert_eq!((0..100).map(|_| refused(&limit, 0)).filter(Option::is_none).count(), 4);
        assert_eq!(refused(&limit, 0), Some(("commands", 250)));
        limit.configure(Quota { commands_per_second: Some(4), bytes_per_second: Some(1024) });
        advance(Duration::from_millis(500)).await;
        assert_eq!((0..100).map(|_| refused(&limit, 0)).filter(Option::is_none).count(), 2);
        limit.configure(Quota::default());
        assert_eq!(refused(&limit, 1 << 20), None);
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_that_are_added_after_admission_delay_later_commands() {
        let limit = limit(None, Some(1024));
        limit.charge(1024);
        assert_eq!(refused(&limit, 512), Some(("bytes", 500)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_larger_than_the_bucket_is_admitted_and_delays_later_ones() {
        let limit = limit(Some(2), Some(1024));
        assert_eq!(refused(&limit, 4096), None);
        for _ in 0..10 {
            assert_eq!(refused(&limit, 512), Some(("bytes", 3500)), "a refusal costs no tokens");
        }
        advance(Duration::from_millis(3500)).await;
        assert_eq!(refused(&limit, 512), None);
    }
}
