//! Detects overload from what becomes of queued requests, and learns how long their clients wait.
//!
//! A long queue is not overload, because its clients may be patient. Overload begins once clearly more of them fail than
//! succeed. It ends when the queue has drained, or when no client has failed for a while.

use std::ops::Range;
use std::time::{Duration, Instant};

/// Failures must outnumber successes by this much, and by the queue's length divided by [`QUEUE_DIVISOR`].
const MIN_FAILURES: usize = 3;
const QUEUE_DIVISOR: usize = 8;
/// How long evidence counts. Shedding keeps clients from leaving, so their patience is measured again after this time.
const EVIDENCE_TTL: Duration = Duration::from_secs(30);
/// How long the warning lasts after the latest evidence, once the overload is over.
const WARNING_TTL: Duration = Duration::from_secs(10);
/// The part of its client's patience that a request may spend in the queue. The rest is for enrichment and the log.
const QUEUE_SHARE: f64 = 1.0 / 3.0;
/// How much the waits of clients with the same timeout may differ, as a part of it.
const PATIENCE_JITTER: f64 = 0.05;
/// Allows for a command that stays in the log for longer than the previous one.
const DELAY_MARGIN: f64 = 1.5;

/// Why a request is shed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shed {
    /// Its result would come after its deadline.
    Deadline,
    /// Its result would come after the time at which other clients have been leaving.
    ClientsLeaving,
}

/// The time after which clients leave.
#[derive(Debug)]
struct Patience {
    wait: Duration,
    /// It begins after a delay, in which other clients of the same burst can prove to be more patient.
    valid: Range<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Detector {
    /// Recent failures minus successes.
    excess_failures: usize,
    /// The number of clients among those failures that left.
    departures: usize,
    longest_departure: Duration,
    patience: Option<Patience>,
    last_evidence: Option<Instant>,
    has_drained: bool,
    /// The time from the latest command's admission to its resolution.
    log_delay: Duration,
    throughput: f64,
}

impl Detector {
    pub(super) fn record_success(&mut self) {
        self.excess_failures = self.excess_failures.saturating_sub(1);
    }

    /// Records a client that got no result, while `waiting` requests are in the queue.
    pub(super) fn record_failure(&mut self, left_after: Option<Duration>, waiting: usize, now: Instant) {
        if self.excess_failures == 0 {
            self.departures = 0;
            self.longest_departure = Duration::ZERO;
        }
        self.excess_failures += 1;
        if let Some(waited) = left_after {
            self.departures += 1;
            self.longest_departure = self.longest_departure.max(waited);
        }
        if self.excess_failures >= MIN_FAILURES.max(waiting / QUEUE_DIVISOR) {
            if self.departures >= MIN_FAILURES {
                self.learn_patience(self.longest_departure, now);
            }
            self.excess_failures = 0;
            self.confirm(now);
        }
    }

    /// Records that the replica took `delay` to resolve this many of the pod's commands, one after another.
    pub(super) fn record_resolution(&mut self, delay: Duration, commands: f64) {
        self.log_delay = delay;
        self.throughput = commands / delay.as_secs_f64();
    }

    /// Begins or prolongs the overload.
    pub(super) fn confirm(&mut self, now: Instant) {
        self.last_evidence = Some(now);
        self.has_drained = false;
    }

    /// Ends the overload. The next clients may be different ones.
    pub(super) fn reset(&mut self) {
        *self = Self { last_evidence: self.last_evidence, has_drained: true, ..Self::default() };
    }

    pub(super) fn is_overloaded(&self, now: Instant) -> bool {
        !self.has_drained && self.last_evidence.is_some_and(|time| now < time + EVIDENCE_TTL)
    }

    pub(super) fn warns(&self, now: Instant) -> bool {
        self.is_overloaded(now) || self.last_evidence.is_some_and(|time| now < time + WARNING_TTL)
    }

    /// The pod's commands per second, for each concurrent delivery.
    pub(super) fn throughput(&self) -> f64 {
        self.throughput
    }

    /// Judges a request that has `waited` for a part of its `limit`.
    pub(super) fn reason_to_shed(
        &self,
        waited: Duration,
        limit: Duration,
        has_default_wait: bool,
        now: Instant,
    ) -> Option<Shed> {
        // Beyond the limit, recorded calls have extended the wait.
        if !self.is_overloaded(now) || waited > limit {
            return None;
        }
        // A young request is ordered anyway, because the delay may be outdated or that of another key.
        if waited > limit.mul_f64(QUEUE_SHARE) && waited + self.log_delay.mul_f64(DELAY_MARGIN) > limit {
            return Some(Shed::Deadline);
        }
        let patience = self.patience.as_ref().filter(|patience| patience.valid.contains(&now))?;
        // A client that has outlasted the others is evidently more patient.
        let is_doomed =
            (QUEUE_SHARE..1.0 + PATIENCE_JITTER).contains(&waited.div_duration_f64(patience.wait));
        (has_default_wait && is_doomed).then_some(Shed::ClientsLeaving)
    }

    fn learn_patience(&mut self, wait: Duration, now: Instant) {
        let start = match &self.patience {
            Some(known) if now < known.valid.end => known.valid.start,
            _ => now + wait.mul_f64(2.0 * PATIENCE_JITTER),
        };
        self.patience = Some(Patience { wait, valid: start..now + EVIDENCE_TTL });
    }
}
