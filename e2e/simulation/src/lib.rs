//! A deterministic simulation of an engine with two classes.
//!
//! The replicas, their journals, the snapshot rounds, the handovers, the subscriptions and the operator's skip and trim
//! planners are the real code. The log, the applications, the bucket, the events topic, the endpoints, Kubernetes and time
//! are simulated. One seed decides the settings, the faults and the order of all tasks, so a run can be repeated
//! exactly.

use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use std::{fmt, thread};

use parking_lot::Mutex;

mod administrator;
mod application;
mod bucket;
mod clients;
mod cluster;
mod damage;
mod disputes;
mod divergence;
mod endpoint;
mod event_requests;
mod events;
mod faults;
mod feed;
mod handover_crashes;
mod handovers;
mod instance;
mod invariants;
mod log;
mod model;
mod operator;
mod overlap;
mod pod;
mod process;
mod resyncs;
mod run;
mod scenario;
mod scheduler;
mod shared_states;
mod sharing;
mod sharing_crashes;
mod subscriptions;
mod upstream;
mod workload;
mod world;

pub use divergence::STATE_LOSSES;
pub use handover_crashes::HANDOVER_CRASHES;
pub use scenario::{COMBINED_SEEDS, KEYED_SEEDS, SHARING_SEEDS, SUBSCRIPTION_SEEDS};
pub use sharing_crashes::SHARING_CRASHES;
pub use world::Report;

/// A run that broke an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub seed: u64,
    pub message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {0}: {1}. Replay it with: cargo simulate --seed {0}", self.seed, self.message)
    }
}

/// Runs one seed on this thread.
///
/// # Errors
/// The first invariant that was broken, or the panic that ended the run.
pub fn run(seed: u64) -> Result<Report, Failure> {
    let result = catch_unwind(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        // tokio's budget would make one simulated task yield because of the work of another.
        runtime.map_err(|error| error.to_string())?.block_on(tokio::task::unconstrained(run::run(seed)))
    });
    result.unwrap_or_else(|_| Err("a task panicked".into())).map_err(|message| Failure { seed, message })
}

/// Runs `seeds` on all cores, and starts none after `deadline`. Returns the sum of the reports, and the failures.
#[must_use]
pub fn run_all(seeds: Range<u64>, deadline: Option<Instant>) -> (Report, Vec<Failure>) {
    let next = AtomicU64::new(seeds.start);
    let results = Mutex::new((Report::default(), Vec::new()));
    let work = || {
        while deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if !seeds.contains(&seed) {
                break;
            }
            match run(seed) {
                Ok(report) => results.lock().0.add(&report),
                Err(failure) => results.lock().1.push(failure),
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let (report, mut failures) = results.into_inner();
    failures.sort_by_key(|failure: &Failure| failure.seed);
    (report, failures)
}
