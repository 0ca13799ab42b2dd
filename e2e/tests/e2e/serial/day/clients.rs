//! Clients that write at a fixed rate through the Service, and retry each write with its ID.
//!
//! A write's time counts from when it was due, so a pause also counts against the writes that queue behind it.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::{Client, Reply, Request};
use decree_e2e::util::threads::stop_after;
use decree_e2e::util::wait;
use parking_lot::Mutex;

use super::application::{Payment, hash};
use super::engine::{ENGINE, TIMEOUT};
use crate::serial::server::EVENT_STREAM;

const CLIENTS: usize = 128;
const ACCOUNTS: u32 = 200;
const STREAM_EVERY: u32 = 5;
const UPLOAD_EVERY: u32 = 100;
const UPLOAD_BYTES: usize = 1_000_000;
const MAX_BACKLOG: usize = 100_000;

/// An acknowledged write.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) is_streamed: bool,
    pub(super) due: Instant,
    pub(super) answered: Instant,
    pub(super) position: u64,
    pub(super) payment: Payment,
}

pub(super) struct Clients {
    service: Client,
    authorization: String,
    rate: AtomicU32,
    /// The number of the next write.
    next: AtomicU32,
    unanswered: Mutex<BTreeSet<u32>>,
    writes: Mutex<Vec<Write>>,
    failures: Mutex<Vec<String>>,
    stop: AtomicBool,
}

impl Clients {
    pub(super) fn new(namespace: &Namespace, rate: u32) -> Result<Self> {
        let audience = format!("--audience={ENGINE}.{}", namespace.name());
        let token = namespace.kubectl(&[
            "create",
            "token",
            &format!("{ENGINE}-writer"),
            &audience,
            "--duration=3h",
        ])?;
        let service = namespace.service_client(&format!("{ENGINE}-decree"))?;
        namespace.wait("the Service", TIMEOUT, || service.get_json("/payments").map(Some))?;
        Ok(Self {
            service,
            authorization: format!("Bearer {}", token.trim()),
            rate: rate.into(),
            next: AtomicU32::default(),
            unanswered: Mutex::default(),
            writes: Mutex::default(),
            failures: Mutex::default(),
            stop: AtomicBool::default(),
        })
    }

    /// Writes while `work` runs. Fails unless every write that was sent is acknowledged.
    pub(super) fn during(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let (sender, receiver) = sync_channel(MAX_BACKLOG);
        let receiver = Mutex::new(receiver);
        std::thread::scope(|scope| {
            scope.spawn(move || self.schedule(&sender));
            for _ in 0..CLIENTS {
                scope.spawn(|| self.send_all(&receiver));
            }
            stop_after(&self.stop, || work().and_then(|()| self.wait_for_backlog()))
        })?;
        self.ensure_no_failure()
    }

    /// Retries until the write is acknowledged.
    pub(super) fn post(&self, request: &Request) -> Result<Reply> {
        let mut request = request.clone();
        request.headers.push(("authorization", self.authorization.clone()));
        let reply = self.service.send_with_retries(&request, TIMEOUT).last?;
        ensure!(reply.status == 200, "{reply:?}");
        Ok(reply)
    }

    pub(super) fn set_rate(&self, rate: u32) {
        self.rate.store(rate, SeqCst);
    }

    /// Waits until the next write, and every earlier one, is acknowledged.
    pub(super) fn wait_for_backlog(&self) -> Result<()> {
        let last = self.next.load(SeqCst);
        wait::until_or_fail("the clients' backlog", TIMEOUT, || {
            self.ensure_no_failure()?;
            let is_due = self.next.load(SeqCst) > last;
            let waiting = self.unanswered.lock().range(..=last).count();
            if is_due && waiting == 0 {
                return Ok(ControlFlow::Break(()));
            }
            Ok(ControlFlow::Continue(format!("{waiting} writes wait")))
        })
    }

    /// The acknowledged writes, in log order.
    pub(super) fn writes(&self) -> Vec<Write> {
        let mut writes = self.writes.lock().clone();
        writes.sort_by_key(|write| write.position);
        writes
    }

    fn ensure_no_failure(&self) -> Result<()> {
        let failures = self.failures.lock();
        ensure!(failures.is_empty(), "{} writes failed, first {}", failures.len(), failures[0]);
        Ok(())
    }

    fn schedule(&self, queue: &SyncSender<(u32, Instant)>) {
        let mut due = Instant::now();
        while !self.stop.load(SeqCst) {
            let number = self.next.load(SeqCst);
            self.unanswered.lock().insert(number);
            self.next.store(number + 1, SeqCst);
            if queue.try_send((number, due)).is_err() {
                self.failures.lock().push(format!("write {number}: the backlog is full"));
                return;
            }
            due += Duration::from_secs(1) / self.rate.load(SeqCst);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
    }

    fn send_all(&self, queue: &Mutex<Receiver<(u32, Instant)>>) {
        while !self.stop.load(SeqCst) {
            let Ok((number, due)) = queue.lock().recv() else { return };
            match self.send(number, due) {
                Ok(write) => self.writes.lock().push(write),
                Err(error) => self.failures.lock().push(format!("write {number}: {error:#}")),
            }
            self.unanswered.lock().remove(&number);
        }
    }

    fn send(&self, number: u32, due: Instant) -> Result<Write> {
        let id = format!("payment-{number}");
        let mut request = Request::post_token(&format!("/accounts/{}", number % ACCOUNTS), &id);
        let is_streamed = number % STREAM_EVERY == 1;
        if is_streamed {
            request.headers.push(("accept", EVENT_STREAM.to_owned()));
        }
        if number.is_multiple_of(UPLOAD_EVERY) {
            let mut random = fastrand::Rng::with_seed(number.into());
            request.body.push('\n');
            request.body.extend((0..UPLOAD_BYTES).map(|_| random.alphanumeric()));
        }
        let reply = self.post(&request)?;
        let payment = Payment::of_response(&reply.body)?;
        ensure!(payment.id == id, "got the response of {payment:?}");
        ensure!(payment.request_hash == hash(&request.body), "the application got another body");
        Ok(Write { is_streamed, due, answered: Instant::now(), position: reply.position()?, payment })
    }
}
