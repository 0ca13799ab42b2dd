//! A deterministic simulation of an engine with two classes.
//!
//! The replicas, their journals, the snapshot rounds, the handovers, the subscriptions, a voter's purge bound and the
//! operator's skip and trim planners are the real code. The log, the applications, the bucket, the events topic, the
//! endpoints, Kubernetes and time are simulated. One seed decides the settings, the faults and the order of all tasks, so
//! a run can be repeated exactly.
//!
//! For 30 simulated seconds, sidecars crash around their effects, and applications abort responses, restart or silently
//! lose their state. A disputed pod loses its peers. Deliveries end in doubt, loads, state checks and an upstream fail,
//! snapshots are damaged, and poison commands are skipped. Then the agents must recover, and every pod is replaced. After
//! every step, the run checks that:
//!
//! - A Ready replica equals a model of the log at its position.
//! - No disputed agent sends a wrong event or stores a snapshot, and no agent is disputed without a difference.
//! - No application instance receives a command twice, unless it is idempotent. Each event is emitted once.
//! - Every replica and replay gets the same response to a recorded call, and none reaches the upstream after that.
//! - Every class can be rebuilt from the log, or from an intact snapshot that includes no skipped command.
//!
//! **From every halt, the remedy that Decree prints must lead back to a ready engine.** To test that, poison commands
//! remain after the faults end. A simulated administrator reads the operator's and the agents' messages, and does only what
//! they advise, such as skipping the command, releasing a fix or deleting a diverged pod.
//!
//! **Once the copies are equal, snapshots and events must resume and disputes must end, without a remedy.**
//!
//! The log has the newest protocol level, so hashes and votes are up to 25 seconds late, and checks are paced.
//!
//! Some seeds add a feature, with its own faults and checks:
//!
//! | Seeds | Feature | Checks |
//! | --- | --- | --- |
//! | Odd | Handovers, for 60 seconds | No two revisions acknowledge one command, and the rollout finishes. Every acknowledged decision survives. |
//! | The last 100 of every 300 | 3 to 40 keys | Every result equals the serial model's, in the guaranteed order. Every exported state is a prefix of the log. |
//! | 300 to 399 of every 600 | Subscriptions | The log has exactly the model's events. Each is delivered or listed as refused, and no trim deletes an unsent one. |
//! | 400 to 499 of every 600, and all from 1,000,000 | All three | Also with events that are poison for the receiving class |
//! | 600 to 699 of every 1,200 | Origins, and resyncs from any pod | Each migration draws a secret, which all Ready agents of an activation must share. Another pod loads and checks a resync's snapshot first, and none serves that of an aborted one. Afterward, no agent applies a command with its old state. |
//! | 1,350 to 1,449 of every 2,400 | Streamed calls, whose upstream breaks off or whose caller crashes or stops. The application reacts to errors, leaves streams and exceeds time limits. | Every replica and replay gets the same lines and the same end, and applies a command with the same. No incomplete stream ends without an error. |
//! | 1,950 to 2,049 | The same, and turns are canceled at any point | Only calls to the model are cut, none follows, and the command's 503 is its outcome. |
//! | 2,400 to 2,499 of every 4,800 | In place of the other faults, one pod or every pod fails a write that another acknowledges. Then its sidecar restarts, its journal is damaged, or its peers go away. | It stores no snapshot, and sends no event once it reports that. Deleting it, or a resync, repairs the class. |
//! | 2,600 to 2,603 | In place of the faults, turns of 150 seconds with keys | Each snapshot stops the keys only once, is stored, and reports its wait for the pacing. |
//! | 2,700 to 3,199 | Three dedicated voters trim the log in place of the operator, and wait for no agent. They crash and learn of skips late, and sidecars stay down until a trim has overtaken them. | All of the above, in the features that these seeds have |
//! | The last 1,200 of every 4,800 | An old protocol level, which is raised under load in two thirds of them | All of the above |
//!
//! **If a seed fails, fix the product.** A check may exempt only what docs/guarantees.md states as a limit:
//!
//! | Exempt | Limit |
//! | --- | --- |
//! | The results of the one instance that was damaged. It must still get exactly the model's commands. | A diverged agent keeps serving. |
//! | Its events and snapshots until the log contradicts it, and the results of pods that restore such a snapshot | A difference is not known before it is compared. |
//! | The results of a wrong pod that a resync has chosen, and the trial load if no other pod serves | A resync keeps the chosen pod's outcomes. |
//! | A reset of the digests, if they differ, if every pod's replay gave other responses, or if the only pod is disputed | Such pods take no snapshot, and only a second agent ends a dispute. |
//! | A rebuild from a class's only snapshot, until its damaged file is put back | Damage is found when a file is read. |
//! | Decisions in an accepted replay, and the calls of a command that another revision has replayed | Other code can apply a command. |
//! | The calls of a skipped command, and the acknowledged decisions after it | Limits of skipping |
//! | A turn that one pod alone rejects after its calls | Such a pod may repeat a failed call that the others have accepted. |
//! | A client that gets no outcome, and a call after a trim, if the agent is rebuilt or halts | The client must retry. |
//! | A second delivery, and an event without data | Idempotent commands and aborted responses |

use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use std::{fmt, thread};

use parking_lot::Mutex;

mod administrator;
mod application;
mod bucket;
mod cancellations;
mod clients;
mod cluster;
mod damage;
mod differing_calls;
mod disputes;
mod divergence;
mod edits;
mod endpoint;
mod event_requests;
mod events;
mod failed_writes;
mod faults;
mod feed;
mod handover_crashes;
mod handovers;
mod instance;
mod invariants;
mod liveness;
mod log;
mod long_turns;
mod missing_writes;
mod model;
mod operator;
mod overlap;
mod pod;
mod process;
mod reads;
mod resyncs;
mod run;
mod scenario;
mod scheduler;
mod shared_states;
mod sharing;
mod sharing_crashes;
mod streams;
mod subscriptions;
mod turns;
mod upstream;
mod voters;
mod window;
mod workload;
mod world;

pub use divergence::STATE_LOSSES;
pub use handover_crashes::HANDOVER_CRASHES;
pub use scenario::{
    CANCEL_SEEDS, COMBINED_SEEDS, DIFFERING_CALL_SEEDS, FAILED_WRITE_SEEDS, KEYED_SEEDS, LONG_TURN_SEEDS,
    OLD_LEVEL_SEEDS, READ_SEEDS, SHARING_SEEDS, STREAM_SEEDS, SUBSCRIPTION_SEEDS, VOTER_SEEDS,
};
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
