//! Pods that share a log, and their clients, in simulated milliseconds. All replicas have the same speed.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use super::super::{Capacity, Ending, Id, Policy, Request, Verdict};

const STEP: u64 = 50;
const DEFAULT_WAIT: u64 = 30_000;
const MAX_WAITING: usize = 512;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Client {
    pub(super) start: u64,
    pub(super) pod: usize,
    pub(super) key: Option<u64>,
    /// It leaves after this time, without having said so.
    pub(super) patience: Option<u64>,
    /// `Prefer: wait`.
    pub(super) wait: Option<u64>,
    /// Further attempts after a failure.
    pub(super) retries: u32,
    /// Further requests after a success.
    pub(super) repeats: u32,
}

#[derive(Clone, Debug)]
pub(super) struct Model {
    pub(super) delivery: u64,
    /// The average delivery that the pods assume until the first one has finished, if that is not `delivery`.
    pub(super) earlier_delivery: Option<u64>,
    pub(super) commit: u64,
    pub(super) batch: usize,
    pub(super) concurrency: usize,
    /// No delivery starts during this time.
    pub(super) pause: Range<u64>,
    /// When commands enter the log without passing a queue.
    pub(super) produced: Vec<u64>,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            delivery: 100,
            earlier_delivery: None,
            commit: STEP,
            batch: 1,
            concurrency: 1,
            pause: 0..0,
            produced: Vec::new(),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) served: Vec<Client>,
    /// The clients whose last attempt failed.
    pub(super) failed: Vec<Client>,
    pub(super) queued: usize,
    pub(super) shed: usize,
    pub(super) warned: bool,
    /// When the last command was applied.
    pub(super) end: u64,
}

/// A pod and its ID for a request.
type Origin = (usize, Id);

struct Command {
    origin: Option<Origin>,
    key: Option<u64>,
    committed: u64,
}

struct Run<'a> {
    model: &'a Model,
    epoch: Instant,
    time: u64,
    pods: Vec<Policy<u64>>,
    /// In order of their start.
    future: VecDeque<Client>,
    pending: BTreeMap<Origin, Client>,
    log: VecDeque<Command>,
    /// Each delivery, with the time of its end.
    running: Vec<(u64, Vec<Command>)>,
    report: Report,
}

impl Model {
    pub(super) fn run(&self, clients: impl IntoIterator<Item = Client>) -> Report {
        let mut future = Vec::from_iter(clients);
        future.sort_by_key(|client| client.start);
        let last_pod = future.iter().map(|client| client.pod).max().unwrap();
        let mut run = Run {
            model: self,
            epoch: Instant::now(),
            time: 0,
            pods: (0..=last_pod).map(|_| Policy::default()).collect(),
            future: future.into(),
            pending: BTreeMap::new(),
            log: VecDeque::new(),
            running: Vec::new(),
            report: Report::default(),
        };
        while run.future.len() + run.pending.len() + run.log.len() + run.running.len() > 0 {
            run.finish_deliveries();
            run.give_up();
            run.dispatch();
            run.arrive();
            run.start_deliveries();
            run.time += STEP;
        }
        for pod in &run.pods {
            assert!(pod.entries.is_empty() && pod.keys.is_empty(), "{pod:?}");
            assert_eq!((pod.keys_with_slots, pod.reserved_slots, pod.delayed), (0, 0, 0));
            assert!(!pod.warns(run.now() + Duration::from_secs(10)), "the warning clears");
        }
        run.report
    }
}

impl Run<'_> {
    fn now(&self) -> Instant {
        self.epoch + Duration::from_millis(self.time)
    }

    fn capacity(&self) -> Capacity {
        let Model { delivery, batch, concurrency, .. } = *self.model;
        let delivery = self.model.earlier_delivery.filter(|_| self.report.end == 0).unwrap_or(delivery);
        let is_working = !self.model.pause.contains(&self.time);
        Capacity { delivery: Duration::from_millis(delivery), batch, concurrency, is_working }
    }

    fn append(&mut self, origin: Option<Origin>) {
        let key = origin.and_then(|origin| self.pending[&origin].key);
        self.log.push_back(Command { origin, key, committed: self.time + self.model.commit });
    }

    fn fail(&mut self, client: Client) {
        match client.retries.checked_sub(1) {
            Some(retries) => self.future.push_front(Client { start: self.time, retries, ..client }),
            None => self.report.failed.push(client),
        }
    }

    fn arrive(&mut self) {
        let now = self.now();
        let capacity = self.capacity();
        for _ in 0..self.model.produced.iter().filter(|time| **time == self.time).count() {
            self.append(None);
        }
        let due = self.future.partition_point(|client| client.start <= self.time);
        for client in Vec::from_iter(self.future.drain(..due)) {
            let pod = &mut self.pods[client.pod];
            if pod.waiting() >= MAX_WAITING && !pod.admits_when_full(client.key, capacity, now) {
                pod.record_overflow(capacity, now);
                self.fail(client);
                continue;
            }
            let limit = Duration::from_millis(client.wait.unwrap_or(DEFAULT_WAIT));
            let request = Request {
                key: client.key,
                limit,
                has_default_wait: client.wait.is_none(),
                is_enriched: false,
            };
            let id = pod.arrive(request, capacity, now);
            self.pending.insert((client.pod, id), client);
            if pod.is_waiting(id) {
                self.report.queued += 1;
            } else {
                self.append(Some((client.pod, id)));
            }
        }
    }

    fn dispatch(&mut self) {
        let now = self.now();
        let capacity = self.capacity();
        for pod in 0..self.pods.len() {
            for (id, verdict) in self.pods[pod].dispatch(capacity, now) {
                if verdict == Verdict::Admit {
                    self.append(Some((pod, id)));
                } else {
                    self.report.shed += 1;
                    let client = self.pending.remove(&(pod, id)).unwrap();
                    self.fail(client);
                }
            }
            self.report.warned |= self.pods[pod].warns(now);
        }
    }

    fn give_up(&mut self) {
        let now = self.now();
        let capacity = self.capacity();
        let end = |client: &Client| client.start + client.patience.or(client.wait).unwrap_or(DEFAULT_WAIT);
        let expired = Vec::from_iter(self.pending.extract_if(.., |_, client| end(client) <= self.time));
        for ((pod, id), client) in expired {
            let ending = if client.patience.is_some() { Ending::Left } else { Ending::TimedOut };
            self.pods[pod].end_wait(id, ending, capacity, now);
            if self.pods[pod].is_waiting(id) {
                self.pods[pod].remove(id);
            }
            self.fail(client);
        }
    }

    fn start_deliveries(&mut self) {
        while self.running.len() < self.model.concurrency && self.capacity().is_working {
            let is_ready = |command: &Command| {
                command.committed <= self.time
                    && self.running.iter().all(|(_, batch)| batch[0].key != command.key)
            };
            let next = || self.log.remove(self.log.iter().position(is_ready)?);
            let batch: Vec<_> = std::iter::from_fn(next).take(self.model.batch).collect();
            if batch.is_empty() {
                break;
            }
            self.running.push((self.time + self.model.delivery, batch));
        }
    }

    fn finish_deliveries(&mut self) {
        let now = self.now();
        let capacity = self.capacity();
        let finished = self.running.extract_if(.., |(end, _)| *end <= self.time);
        for (pod, id) in finished.flat_map(|(_, batch)| batch).filter_map(|command| command.origin) {
            if let Some(client) = self.pending.remove(&(pod, id)) {
                self.pods[pod].end_wait(id, Ending::Served, capacity, now);
                self.report.served.push(client);
                if let Some(repeats) = client.repeats.checked_sub(1) {
                    self.future.push_front(Client { start: self.time, repeats, ..client });
                }
            }
            self.pods[pod].resolve(id, now);
            self.report.end = self.time;
        }
    }
}
