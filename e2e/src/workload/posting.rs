//! HTTP workload: clients post commands sequentially, each with a unique id, retry them, and record the
//! results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;

use crate::checkers::fold::Fold;
use crate::client::history::ClientResult;
use crate::client::{Client, Request};
use crate::fixtures::agents::Agent;
use crate::util::threads::{join, stop_after};
use crate::util::wait;

/// Configuration of the workload.
#[derive(Debug)]
pub struct Posting<'a> {
    pub service: &'a Client,
    pub path: &'static str,
    /// Prefix of all ids. It must differ between runs on the same log.
    pub name: &'static str,
    pub clients: usize,
    /// Delay between a response and the next command.
    pub pace: Duration,
    /// How long a client retries one command.
    pub retry_timeout: Duration,
}

/// Live count of acknowledged commands.
#[derive(Debug, Default)]
pub struct Tally {
    acknowledged: AtomicUsize,
}

/// Results of all clients.
#[derive(Debug, Default)]
pub struct Posted {
    /// Command ids, grouped by result.
    pub acknowledged: BTreeSet<String>,
    pub refused: BTreeMap<String, String>,
    pub unknown: BTreeMap<String, String>,
    /// Commands that were sent more than once.
    pub repeated: usize,
    /// Longest time from a first attempt to its final response.
    pub slowest: Duration,
}

impl Posting<'_> {
    /// Posts until `work` returns, then lets each client finish its current command.
    pub fn during<T>(&self, work: impl FnOnce(&Tally) -> Result<T>) -> Result<(T, Posted)> {
        let stop = AtomicBool::new(false);
        let tally = Tally::default();
        std::thread::scope(|scope| {
            let stop = &stop;
            let tally = &tally;
            let clients: Vec<_> = (0..self.clients)
                .map(|client| scope.spawn(move || self.post_until(stop, client, tally)))
                .collect();
            let done = stop_after(stop, || work(tally));
            let mut all = Posted::default();
            for client in clients {
                all.append(join(client)?);
            }
            Ok((done?, all))
        })
    }

    fn post_until(&self, stop: &AtomicBool, client: usize, tally: &Tally) -> Posted {
        let mut posted = Posted::default();
        for number in 0_usize.. {
            if stop.load(Ordering::SeqCst) {
                break;
            }
            let id = format!("{}-{client}-{number}", self.name);
            if self.post(id, &mut posted) == ClientResult::Acknowledged {
                tally.acknowledged.fetch_add(1, Ordering::SeqCst);
            }
            std::thread::sleep(self.pace);
        }
        posted
    }

    fn post(&self, id: String, posted: &mut Posted) -> ClientResult {
        let request = Request {
            method: "POST",
            path: self.path.to_owned(),
            headers: vec![("content-type", "application/json".to_owned())],
            body: json!({"token": id}).to_string(),
            id: Some(id.clone()),
        };
        let start = Instant::now();
        let outcome = self.service.send_with_retries(&request, self.retry_timeout);
        posted.slowest = posted.slowest.max(start.elapsed());
        posted.repeated += usize::from(outcome.attempts > 1);
        let result = outcome.result();
        let last = format!("{:?}", outcome.last);
        match result {
            ClientResult::Acknowledged => drop(posted.acknowledged.insert(id)),
            ClientResult::Refused => drop(posted.refused.insert(id, last)),
            ClientResult::Unknown => drop(posted.unknown.insert(id, last)),
        }
        result
    }
}

impl Tally {
    pub fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::SeqCst)
    }

    /// Waits for `count` more acknowledgments.
    pub fn wait_more(&self, count: usize, timeout: Duration) -> Result<()> {
        let goal = self.acknowledged() + count;
        wait::until(format!("{count} more acknowledged commands"), timeout, || {
            Ok((self.acknowledged() >= goal).then_some(()))
        })
    }
}

impl Posted {
    fn append(&mut self, other: Self) {
        let Self { acknowledged, refused, unknown, repeated, slowest } = other;
        self.acknowledged.extend(acknowledged);
        self.refused.extend(refused);
        self.unknown.extend(unknown);
        self.repeated += repeated;
        self.slowest = self.slowest.max(slowest);
    }

    /// Fails unless every command was acknowledged.
    pub fn ensure_all_acknowledged(&self) -> Result<()> {
        ensure!(self.refused.is_empty(), "rejected: {:?}", self.refused);
        ensure!(self.unknown.is_empty(), "no final response: {:?}", self.unknown);
        ensure!(!self.acknowledged.is_empty(), "nothing was posted");
        Ok(())
    }

    /// Fails unless every acknowledged command is in the log once, the log has no unexpected commands, and
    /// every agent's recorder received exactly the log.
    pub fn ensure_once(&self, fold: &Fold, agents: &[Agent]) -> Result<()> {
        for id in &self.acknowledged {
            ensure!(fold.times(id) == 1, "{id} was acknowledged and is in the log {} times", fold.times(id));
        }
        for command in &fold.commands {
            let posted = command
                .id
                .as_ref()
                .is_some_and(|id| self.acknowledged.contains(id) || self.unknown.contains_key(id));
            ensure!(posted, "unexpected command in the log: {command:?}");
        }
        agents.iter().try_for_each(|agent| fold.ensure_recorded(agent))
    }

    /// A one-line summary for test output.
    pub fn summary(&self, fold: &Fold) -> String {
        format!(
            "{} acknowledged, {} sent more than once, {} more than once in the log; the slowest took {:.1} s",
            self.acknowledged.len(),
            self.repeated,
            fold.duplicates,
            self.slowest.as_secs_f64()
        )
    }
}
