//! Notes in the log which responses two agents have agreed on, and compares a replay with those notes. No I/O.
//!
//! A history record has only its writer's digest. An agent with the same digest therefore appends an [`Agreement`].
//! The digest is a chain, so one old or accepted difference changes all later ones. An agreement also has a hash of only
//! its own commands' responses, and a replay is held to that.

use std::collections::VecDeque;
use std::time::Duration;

use decree_wire::comparison::ResponseFingerprint;
use decree_wire::position::Position;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::schedule::{LAST_RESORT_DELAY, Schedule};
use crate::protocol::note::Agreement;

/// How long an agreement waits for further records while commands keep arriving.
const BUSY_INTERVAL: Duration = Duration::from_secs(3);
/// How long an agent leaves the next agreement to the one that appended the last, plus its jitter.
const TAKEOVER_DELAY: Duration = Duration::from_millis(400);
/// The most spans in one agreement.
const MAX_AGREED_SPANS: usize = 64;
/// The spans that are kept for late agreements.
const MAX_SPANS: usize = 256;

/// The commands that one history record has added, with this instance's results.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) first: Position,
    pub(super) last: Position,
    pub(super) digest: u32,
    /// The sum of their [`response_hash`]es.
    pub(super) responses: u32,
    pub(super) skips: usize,
    /// This instance knows every command in it. Otherwise it began, or has forgotten, within the span.
    pub(super) is_whole: bool,
    pub(super) is_replayed: bool,
    /// These are the responses of a serving agent, and not only those of a replay.
    pub(super) was_served: bool,
}

/// What an agreement says about this instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Two agents had all of its responses up to the agreement's end.
    Confirmed,
    /// It has replayed one of the agreement's commands with another response.
    Differs,
}

pub(super) fn response_hash(position: Position, response: ResponseFingerprint) -> u32 {
    xxh3_64_with_seed(&response.to_be_bytes(), position.0) as u32
}

#[derive(Debug, Default)]
pub(crate) struct Agreements {
    spans: VecDeque<Span>,
    /// The snapshot whose digest this instance continues.
    pub(crate) restored: Option<Position>,
    /// The end of the furthest agreement that has this instance's digest.
    agreed: Option<Position>,
    /// The end of the last span after that whose digest another agent shares, and since when there is one.
    shared: Option<(Position, Instant)>,
    /// Whether this agent appended the last agreement. `None` if it has seen none.
    is_writer: Option<bool>,
}

impl Agreements {
    pub(super) fn push(&mut self, span: Span) {
        if self.spans.len() == MAX_SPANS {
            self.spans.pop_front();
        }
        self.spans.push_back(span);
    }

    /// Whether a recent record has the command at `position`, from an agent that skipped the same commands as this one.
    pub(crate) fn covers(&self, position: Position) -> bool {
        self.spans.iter().any(|span| (span.first..=span.last).contains(&position))
    }

    /// Takes the digest that another agent had after `position`.
    pub(super) fn compare_digest(&mut self, position: Position, digest: u32) {
        let Some(span) = self.spans.iter_mut().rfind(|span| span.last == position) else { return };
        if span.digest != digest {
            return;
        }
        span.was_served = true;
        if span.is_whole && Some(position) > self.agreed {
            let (last, _) = self.shared.get_or_insert_with(|| (position, Instant::now()));
            *last = position.max(*last);
        }
    }

    /// Takes an agreement from the log. `skips` is the number of commands up to its end that this replica skips.
    pub(crate) fn observe(&mut self, agreement: &Agreement, is_own: bool, skips: usize) -> Option<Verdict> {
        let last = self.spans.iter().rfind(|span| span.last == agreement.last)?;
        if agreement.skips != skips {
            return None;
        }
        if last.digest == agreement.digest {
            self.settle(agreement.last, is_own);
            return Some(Verdict::Confirmed);
        }
        // Two groups of agents can each agree among themselves.
        if Some(agreement.last) <= self.agreed {
            return None;
        }
        let spans =
            || self.spans.iter().filter(|span| (agreement.first..=agreement.last).contains(&span.last));
        let first = spans().next().filter(|first| first.is_replayed)?;
        let differs = if first.first == agreement.first && spans().all(|span| span.is_whole) {
            sum(spans()) != agreement.responses
        } else {
            // The snapshot has provided the digest of the first commands, so only a later one can have changed it.
            Some(agreement.first) <= self.restored
        };
        differs.then_some(Verdict::Differs)
    }

    /// Notes that the log has an agreement on this instance's responses up to `last`.
    pub(crate) fn settle(&mut self, last: Position, is_own: bool) {
        if Some(last) > self.agreed {
            self.agreed = Some(last);
            self.is_writer = Some(is_own);
            self.shared =
                self.shared.filter(|(shared, _)| *shared > last).map(|(shared, _)| (shared, Instant::now()));
        }
    }

    /// The agreement that this agent should append now. It `is_busy` if another record is about to follow.
    pub(super) fn due(&self, schedule: Schedule, is_busy: bool) -> Option<Agreement> {
        let (last, since) = self.shared.filter(|_| !schedule.is_outvoted)?;
        let turn = match self.is_writer {
            Some(true) => Duration::ZERO,
            _ if schedule.is_last_resort => LAST_RESORT_DELAY,
            Some(false) => TAKEOVER_DELAY + schedule.jitter,
            None => schedule.jitter,
        };
        let delay = if is_busy { BUSY_INTERVAL + turn } else { turn };
        if since.elapsed() < delay && !schedule.is_draining {
            return None;
        }
        let newest_first = self.spans.iter().rev().skip_while(|span| span.last > last);
        let end = newest_first.clone().next()?;
        let is_new = |span: &&Span| {
            Some(span.last) > self.agreed && span.is_whole && span.was_served && span.skips == end.skips
        };
        let spans = newest_first.take_while(is_new).take(MAX_AGREED_SPANS);
        let first = spans.clone().last()?.first;
        Some(Agreement { first, last, digest: end.digest, responses: sum(spans), skips: end.skips })
    }

    /// Since when the log lacks an agreement that this agent could append.
    pub(super) fn pending_since(&self) -> Option<Instant> {
        self.shared.map(|(_, since)| since)
    }
}

fn sum<'a>(spans: impl Iterator<Item = &'a Span>) -> u32 {
    spans.fold(0, |sum, span| sum.wrapping_add(span.responses))
}
