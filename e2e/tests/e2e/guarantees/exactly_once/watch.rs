//! Polls all agents during fault injection to record which deliveries were in doubt and how each was
//! resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use decree_e2e::Namespace;
use decree_e2e::fixtures::agents::{Agent, status_of};
use parking_lot::Mutex;
use serde_json::Value;

use super::faults::Fault;

const LIST_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A sample of a sidecar's status. Only changes are recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Sample {
    /// Counted since the pod started.
    in_doubt: u64,
    rebuilds: u64,
    requested_action: Option<String>,
    ready: bool,
}

/// A delivery in doubt and its resolution.
#[derive(Debug)]
pub(crate) struct InDoubtDelivery {
    pub(crate) pod: String,
    pub(crate) resolution: Resolution,
    pub(crate) took: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resolution {
    /// The application had exited, and its next instance was rebuilt from the log.
    Rebuilt,
    /// The liveness probe restarted the container before the rebuild.
    RestartedAndRebuilt,
    Evicted,
    /// The test deleted the pod before any other resolution.
    PodDeleted,
    PodGone,
    Open,
}

/// The agents' status history, by pod.
#[derive(Debug)]
pub(crate) struct Watch<'a> {
    namespace: &'a Namespace,
    engine: &'a str,
    stop: AtomicBool,
    samples: Mutex<BTreeMap<String, Vec<(Instant, Sample)>>>,
    gone: Mutex<BTreeMap<String, Instant>>,
    diverged: Mutex<Option<Value>>,
}

impl<'a> Watch<'a> {
    pub(crate) fn new(namespace: &'a Namespace, engine: &'a str) -> Self {
        let stop = AtomicBool::new(false);
        let samples = Mutex::default();
        let gone = Mutex::default();
        let diverged = Mutex::default();
        Self { namespace, engine, stop, samples, gone, diverged }
    }

    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
    }

    /// Polls all of the engine's pods, including new ones, until [`Watch::stop`].
    pub(crate) fn run(&self) {
        let mut known: BTreeSet<String> = BTreeSet::new();
        std::thread::scope(|scope| {
            while !self.stop.load(Ordering::SeqCst) {
                if let Ok(pods) = self.namespace.agent_pods(self.engine) {
                    let agents: Vec<Agent> = pods.iter().filter_map(|pod| Agent::of_pod(pod).ok()).collect();
                    for agent in &agents {
                        if known.insert(agent.pod.clone()) {
                            let agent = agent.clone();
                            scope.spawn(move || self.poll_agent(&agent));
                        }
                    }
                    let mut gone = self.gone.lock();
                    for pod in known.iter().filter(|pod| agents.iter().all(|agent| agent.pod != **pod)) {
                        gone.entry(pod.clone()).or_insert_with(Instant::now);
                    }
                }
                self.poll_engine();
                std::thread::sleep(LIST_INTERVAL);
            }
        });
    }

    fn poll_engine(&self) {
        let Ok(engine) = self.namespace.get_json("decisionengine", self.engine) else { return };
        if engine["status"]["digests"] == "diverged" || status_of(&engine, "Diverged") == Some("True") {
            let mut diverged = self.diverged.lock();
            diverged.get_or_insert_with(|| engine["status"].clone());
        }
    }

    fn poll_agent(&self, agent: &Agent) {
        let is_gone = || self.gone.lock().contains_key(&agent.pod);
        let mut is_last = false;
        while !is_last && !is_gone() {
            // One sample follows the stop, so that the history ends with the recovered agent.
            is_last = self.stop.load(Ordering::SeqCst);
            // The sidecar has no replica status until it has opened its journal.
            if let Some(status) = agent.status().ok().filter(|status| status["replica"].is_object()) {
                let sample = Sample::of(&status);
                let mut all = self.samples.lock();
                let history = all.entry(agent.pod.clone()).or_default();
                if history.last().is_none_or(|(_, last)| *last != sample) {
                    history.push((Instant::now(), sample));
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Fails if the engine ever reported divergence.
    pub(crate) fn ensure_never_diverged(&self) -> Result<()> {
        match &*self.diverged.lock() {
            Some(status) => bail!("agents diverged: {status}"),
            None => Ok(()),
        }
    }

    /// Every delivery that was in doubt, with its resolution.
    pub(crate) fn in_doubt(&self, faults: &[Fault]) -> Result<Vec<InDoubtDelivery>> {
        let samples = self.samples.lock();
        let gone = self.gone.lock();
        let mut in_doubt = Vec::new();
        for (pod, history) in samples.iter() {
            let deleted = faults.iter().any(|fault| fault.deleted_pod() && fault.pod == *pod);
            let mut before = 0;
            let mut rebuilds = 0;
            for (number, (at, now)) in history.iter().enumerate() {
                let (resolution, until) = resolved(&history[number..], rebuilds, gone.get(pod), deleted);
                let took = until.map_or(Duration::ZERO, |until| until.saturating_duration_since(*at));
                for _ in before..now.in_doubt {
                    in_doubt.push(InDoubtDelivery { pod: pod.clone(), resolution, took });
                }
                before = now.in_doubt;
                rebuilds = now.rebuilds;
            }
        }
        let open: Vec<&InDoubtDelivery> =
            in_doubt.iter().filter(|delivery| delivery.resolution == Resolution::Open).collect();
        ensure!(open.is_empty(), "unresolved in-doubt deliveries: {open:?}");
        Ok(in_doubt)
    }
}

/// Determines how and when the doubt in the first sample of `later` was resolved. `rebuilds` is the count
/// before that sample, because one sample can contain both the doubt and the rebuild.
fn resolved(
    later: &[(Instant, Sample)],
    rebuilds: u64,
    gone: Option<&Instant>,
    deleted: bool,
) -> (Resolution, Option<Instant>) {
    let recovered = later.iter().position(|(_, sample)| sample.ready && sample.rebuilds > rebuilds);
    let requested = |what: &str| {
        later[..recovered.unwrap_or(later.len())]
            .iter()
            .any(|(_, sample)| sample.requested_action.as_deref() == Some(what))
    };
    match (recovered.map(|recovered| later[recovered].0), gone) {
        (Some(until), _) if requested("ContainerRestart") => (Resolution::RestartedAndRebuilt, Some(until)),
        (Some(until), _) => (Resolution::Rebuilt, Some(until)),
        (None, Some(until)) if deleted => (Resolution::PodDeleted, Some(*until)),
        (None, Some(until)) if requested("Eviction") => (Resolution::Evicted, Some(*until)),
        (None, Some(until)) => (Resolution::PodGone, Some(*until)),
        (None, None) => (Resolution::Open, None),
    }
}

impl fmt::Display for Resolution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rebuilt => "application had exited, its next instance was rebuilt from the log",
            Self::RestartedAndRebuilt => "application was alive, restarted by its liveness probe and rebuilt",
            Self::Evicted => "pod was evicted",
            Self::PodDeleted => "pod was deleted by this test before anything else",
            Self::PodGone => "pod disappeared",
            Self::Open => "never resolved",
        })
    }
}

impl Sample {
    fn of(status: &Value) -> Self {
        let replica = &status["replica"];
        Self {
            in_doubt: replica["tally"]["doubts"].as_u64().unwrap_or(0),
            rebuilds: replica["tally"]["rebuilds"].as_u64().unwrap_or(0),
            requested_action: replica["callsFor"].as_str().map(str::to_owned),
            ready: status["ready"] == true,
        }
    }
}
