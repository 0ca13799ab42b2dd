//! Proposes commands sequentially through the sidecars' local API, retrying each with the same ID until a pod
//! responds.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use decree_e2e::Namespace;
use decree_e2e::util::wait;
use decree_e2e::workload::kafka_pipeline::{OVER_HTTP, propose_at};

const PAUSE: Duration = Duration::from_millis(100);
/// Time allowed for each command, under any fault.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(crate) struct Commands<'a> {
    namespace: &'a Namespace,
    engine: &'static str,
    acknowledged: AtomicUsize,
    stop: AtomicBool,
}

impl<'a> Commands<'a> {
    pub(crate) fn new(namespace: &'a Namespace, engine: &'static str) -> Self {
        Self { namespace, engine, acknowledged: AtomicUsize::new(0), stop: AtomicBool::new(false) }
    }

    /// Proposes until stopped, and returns the command numbers. All were acknowledged.
    pub(crate) fn propose(&self) -> Result<Vec<u64>> {
        let mut numbers = Vec::new();
        let mut pods = Vec::new();
        for number in OVER_HTTP.. {
            if self.stop.load(Ordering::SeqCst) {
                break;
            }
            wait::until(format!("a response to command {number}"), RETRY_TIMEOUT, || {
                if pods.is_empty() {
                    pods = self.namespace.agent_pods(self.engine)?;
                }
                let proposal = propose_at(self.namespace, pods.last().context("find a pod")?, number);
                if proposal.is_err() {
                    // Try the next pod. After the last one, list the pods again.
                    pods.pop();
                }
                proposal.map(Some)
            })?;
            numbers.push(number);
            self.acknowledged.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(PAUSE);
        }
        Ok(numbers)
    }

    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
    }

    /// Waits for `count` further acknowledgments.
    pub(crate) fn wait_more(&self, count: usize) -> Result<()> {
        let done = || self.acknowledged.load(Ordering::SeqCst);
        let goal = done() + count;
        wait::until(format!("{count} more acknowledged commands"), TIMEOUT, || {
            if done() >= goal { Ok(Some(())) } else { Err(anyhow!("{} of {goal}", done())) }
        })
    }
}
