//! Sixteen clients that write and read. Writes are retried with the same ID until they get a response. Reads
//! are sent once.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use decree_e2e::client::Client;
use decree_e2e::client::history::ClientResult;
use decree_e2e::util::random::SeededRng;
use decree_e2e::util::wait;

use super::replicated::{Deed, Replicated};

const CLIENTS: usize = 16;
/// How long a client retries a request.
const PATIENCE: Duration = Duration::from_secs(300);
/// Mean delay between a response and the next operation.
const PACE_MS: u64 = 200;
/// `KEYS` keys are in use at a time, and each is retired after about `DEEDS_A_KEY` operations. This keeps
/// each key's history short while it still spans several faults.
const KEYS: u64 = 8;
const DEEDS_A_KEY: u64 = 500;

/// The workload of one application.
#[derive(Debug)]
pub(crate) struct Load<'a> {
    pub(crate) which: Replicated,
    service: &'a Client,
    seed: u64,
    origin: Instant,
    taken: AtomicU64,
    acknowledged: AtomicUsize,
    over: AtomicBool,
}

/// The result of one operation.
#[derive(Debug)]
pub(crate) struct Heard {
    pub(crate) deed: Deed,
    /// The time of the first attempt and of the response, on the clock shared by all clients.
    pub(crate) begun: Duration,
    pub(crate) ended: Duration,
    pub(crate) fate: ClientResult,
    pub(crate) number: Option<u64>,
    pub(crate) attempts: usize,
    /// The last response or error.
    pub(crate) last: String,
}

impl<'a> Load<'a> {
    pub(crate) fn new(which: Replicated, service: &'a Client, seed: u64) -> Self {
        Self {
            which,
            service,
            seed,
            origin: Instant::now(),
            taken: AtomicU64::new(0),
            acknowledged: AtomicUsize::new(0),
            over: AtomicBool::new(false),
        }
    }

    pub(crate) fn start<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
    ) -> Vec<ScopedJoinHandle<'scope, Vec<Heard>>> {
        (0..CLIENTS).map(|_| scope.spawn(|| self.act())).collect()
    }

    /// Stops each client after its current operation.
    pub(crate) fn stop(&self) {
        self.over.store(true, Ordering::SeqCst);
    }

    /// Waits for `count` further acknowledged operations.
    pub(crate) fn wait_more(&self, count: usize, limit: Duration) -> Result<()> {
        let done = || self.acknowledged.load(Ordering::SeqCst);
        let goal = done() + count;
        wait::until(format!("{count} more responses from {}", self.which.name()), limit, || {
            if done() >= goal { Ok(Some(())) } else { Err(anyhow!("{} of {goal}", done())) }
        })
    }

    /// The current time on the clock shared by all clients.
    pub(crate) fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn act(&self) -> Vec<Heard> {
        let mut heard = Vec::new();
        while !self.over.load(Ordering::SeqCst) {
            let number = self.taken.fetch_add(1, Ordering::SeqCst);
            let mut dice = SeededRng::new(self.seed ^ (number << 8));
            heard.push(self.do_one(number, self.deed(number, &mut dice)));
            std::thread::sleep(Duration::from_millis(dice.throw(2 * PACE_MS)));
        }
        heard
    }

    fn deed(&self, number: u64, dice: &mut SeededRng) -> Deed {
        let generation = number / (KEYS * DEEDS_A_KEY);
        let mut key = || format!("k{}", generation * KEYS + dice.throw(KEYS));
        match (self.which, number % 8) {
            (Replicated::Opa, 0..3) => Deed::Put { key: key(), value: number + 1 },
            (Replicated::Opa, 3..6) => Deed::Get { key: key() },
            (Replicated::Counter, 4..) => Deed::Count,
            _ => Deed::Append { token: format!("{:x}-{number}", self.seed) },
        }
    }

    fn do_one(&self, number: u64, deed: Deed) -> Heard {
        let request = self.which.request(&deed, &format!("{:x}-{number}", self.seed));
        let is_read = matches!(deed, Deed::Get { .. } | Deed::Count);
        let begun = self.now();
        let patience = if is_read { Duration::ZERO } else { PATIENCE };
        let outcome = self.service.send_until_answered(&request, patience);
        let (ended, mut fate) = (self.now(), outcome.fate());
        let read = outcome.last.as_ref().map(|reply| self.which.number(reply));
        let number = match read {
            Ok(Ok(number)) if fate == ClientResult::Acknowledged => number,
            Ok(Err(_)) if fate == ClientResult::Acknowledged => {
                fate = ClientResult::Unknown;
                None
            }
            _ => None,
        };
        if fate == ClientResult::Acknowledged {
            self.acknowledged.fetch_add(1, Ordering::SeqCst);
        }
        let last = format!("{:?}", outcome.last);
        Heard { deed, begun, ended, fate, number, attempts: outcome.attempts, last }
    }
}
