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

use super::application::{Application, ClientOperation};

const CLIENTS: usize = 16;
/// How long a client retries a request.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// Mean delay between a response and the next operation.
const PACE_MS: u64 = 200;
/// `KEYS` keys are in use at a time, and each is retired after about `OPERATIONS_PER_KEY` operations. This keeps
/// each key's history short while it still spans several faults.
const KEYS: u64 = 8;
const OPERATIONS_PER_KEY: u64 = 500;

/// The workload of one application.
#[derive(Debug)]
pub(crate) struct Load<'a> {
    pub(crate) application: Application,
    service: &'a Client,
    seed: u64,
    origin: Instant,
    next_number: AtomicU64,
    acknowledged: AtomicUsize,
    stop: AtomicBool,
}

/// The result of one operation.
#[derive(Debug)]
pub(crate) struct Observation {
    pub(crate) operation: ClientOperation,
    /// The time of the first attempt and of the response, on the clock shared by all clients.
    pub(crate) started: Duration,
    pub(crate) ended: Duration,
    pub(crate) result: ClientResult,
    pub(crate) number: Option<u64>,
    pub(crate) attempts: usize,
    /// The last response or error.
    pub(crate) last: String,
}

impl<'a> Load<'a> {
    pub(crate) fn new(application: Application, service: &'a Client, seed: u64) -> Self {
        Self {
            application,
            service,
            seed,
            origin: Instant::now(),
            next_number: AtomicU64::new(0),
            acknowledged: AtomicUsize::new(0),
            stop: AtomicBool::new(false),
        }
    }

    pub(crate) fn start<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
    ) -> Vec<ScopedJoinHandle<'scope, Vec<Observation>>> {
        (0..CLIENTS).map(|_| scope.spawn(|| self.run_client())).collect()
    }

    /// Stops each client after its current operation.
    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
    }

    /// Waits for `count` further acknowledged operations.
    pub(crate) fn wait_more(&self, count: usize, timeout: Duration) -> Result<()> {
        let done = || self.acknowledged.load(Ordering::SeqCst);
        let goal = done() + count;
        wait::until(format!("{count} more responses from {}", self.application.name()), timeout, || {
            if done() >= goal { Ok(Some(())) } else { Err(anyhow!("{} of {goal}", done())) }
        })
    }

    /// The current time on the clock shared by all clients.
    pub(crate) fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn run_client(&self) -> Vec<Observation> {
        let mut observations = Vec::new();
        while !self.stop.load(Ordering::SeqCst) {
            let number = self.next_number.fetch_add(1, Ordering::SeqCst);
            let mut rng = SeededRng::new(self.seed ^ (number << 8));
            observations.push(self.execute(number, self.operation(number, &mut rng)));
            let pause = match self.application {
                // OPA responds so quickly that commands overlap only if the clients send at the same moment.
                Application::KeyedOpa => PACE_MS - u64::from(self.now().subsec_millis()) % PACE_MS,
                Application::Opa | Application::Counter => rng.below(2 * PACE_MS),
            };
            std::thread::sleep(Duration::from_millis(pause));
        }
        observations
    }

    fn operation(&self, number: u64, rng: &mut SeededRng) -> ClientOperation {
        let generation = number / (KEYS * OPERATIONS_PER_KEY);
        let mut key = || format!("k{}", generation * KEYS + rng.below(KEYS));
        match (self.application, number % 8) {
            (Application::Opa, 0..3) | (Application::KeyedOpa, 0..4) => {
                ClientOperation::Put { key: key(), value: number + 1 }
            }
            (Application::Opa, 3..6) | (Application::KeyedOpa, 4..7) => ClientOperation::Get { key: key() },
            (Application::Counter, 4..) => ClientOperation::Count,
            _ => ClientOperation::Append { token: format!("{:x}-{number}", self.seed) },
        }
    }

    fn execute(&self, number: u64, operation: ClientOperation) -> Observation {
        let request = self.application.request(&operation, &format!("{:x}-{number}", self.seed));
        let is_read = matches!(operation, ClientOperation::Get { .. } | ClientOperation::Count);
        let started = self.now();
        let retry_timeout = if is_read { Duration::ZERO } else { RETRY_TIMEOUT };
        let outcome = self.service.send_with_retries(&request, retry_timeout);
        let ended = self.now();
        let mut result = outcome.result();
        let read = outcome.last.as_ref().map(|reply| self.application.number(reply));
        let number = match read {
            Ok(Ok(number)) if result == ClientResult::Acknowledged => number,
            Ok(Err(_)) if result == ClientResult::Acknowledged => {
                result = ClientResult::Unknown;
                None
            }
            _ => None,
        };
        if result == ClientResult::Acknowledged {
            self.acknowledged.fetch_add(1, Ordering::SeqCst);
        }
        let last = format!("{:?}", outcome.last);
        Observation { operation, started, ended, result, number, attempts: outcome.attempts, last }
    }
}
