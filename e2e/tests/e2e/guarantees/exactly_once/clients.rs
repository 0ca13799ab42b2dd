//! Sixteen clients that post tokens and retry each until it gets a response. The fault injector sets their
//! pace.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use decree_e2e::client::Client;
use decree_e2e::client::history::ClientResult;
use decree_e2e::util::random::SeededRng;
use decree_e2e::util::wait;

use super::application::Application;

const CLIENTS: usize = 16;
/// How long a client retries a request.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// One in `DELAY_ONE_IN` responses is delayed by `RESPONSE_DELAY`, so that kills can interrupt a delivery.
const DELAY_ONE_IN: u64 = 10;
const RESPONSE_DELAY: Duration = Duration::from_millis(250);
const PACE: Duration = Duration::from_millis(20);

/// The workload shared by all clients. They only post tokens that have been released.
#[derive(Debug)]
pub(crate) struct Load<'a> {
    application: Application,
    service: &'a Client,
    seed: u64,
    total: usize,
    next_number: AtomicUsize,
    released: AtomicUsize,
    acknowledged: AtomicUsize,
    stop: AtomicBool,
}

/// The result of posting one token.
#[derive(Debug)]
pub(crate) struct Posted {
    pub(crate) token: String,
    pub(crate) result: ClientResult,
    pub(crate) attempts: usize,
    pub(crate) took: Duration,
    /// The last response or error.
    pub(crate) last: String,
}

impl<'a> Load<'a> {
    pub(crate) fn new(application: Application, service: &'a Client, seed: u64, total: usize) -> Self {
        let zero = || AtomicUsize::new(0);
        let next_number = zero();
        let released = zero();
        let acknowledged = zero();
        Self {
            application,
            service,
            seed,
            total,
            next_number,
            released,
            acknowledged,
            stop: AtomicBool::new(false),
        }
    }

    /// Starts the clients. They exit when all tokens are posted, or on [`Load::stop`].
    pub(crate) fn start<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
    ) -> Vec<ScopedJoinHandle<'scope, Vec<Posted>>> {
        (0..CLIENTS).map(|_| scope.spawn(|| self.post_all())).collect()
    }

    /// Lets the clients post up to `count` tokens in total.
    pub(crate) fn release(&self, count: usize) {
        self.released.store(count.min(self.total), Ordering::SeqCst);
    }

    /// Stops clients that are waiting for a release.
    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
    }

    /// Waits until `count` posts are acknowledged.
    pub(crate) fn wait_acknowledged(&self, count: usize) -> Result<()> {
        wait::until(format!("{count} acknowledged posts"), RETRY_TIMEOUT, || {
            let now = self.acknowledged.load(Ordering::SeqCst);
            if now >= count { Ok(Some(())) } else { Err(anyhow!("{now}")) }
        })
    }

    fn post_all(&self) -> Vec<Posted> {
        let mut posted = Vec::new();
        loop {
            let number = self.next_number.fetch_add(1, Ordering::SeqCst);
            if number >= self.total {
                return posted;
            }
            while number >= self.released.load(Ordering::SeqCst) {
                // The last release comes just before the stop, so it may have happened since the check above.
                if self.stop.load(Ordering::SeqCst) && number >= self.released.load(Ordering::SeqCst) {
                    return posted;
                }
                std::thread::sleep(PACE);
            }
            posted.push(self.post(number));
            std::thread::sleep(PACE);
        }
    }

    fn post(&self, number: usize) -> Posted {
        let token = format!("{:x}-{number}", self.seed);
        let is_delayed = SeededRng::new(self.seed ^ number as u64).below(DELAY_ONE_IN) == 0;
        let request =
            self.application.change(&token, if is_delayed { RESPONSE_DELAY } else { Duration::ZERO });
        let start = Instant::now();
        let outcome = self.service.send_with_retries(&request, RETRY_TIMEOUT);
        let result = outcome.result();
        if result == ClientResult::Acknowledged {
            self.acknowledged.fetch_add(1, Ordering::SeqCst);
        }
        let last = format!("{:?}", outcome.last);
        Posted { token, result, attempts: outcome.attempts, took: start.elapsed(), last }
    }
}
