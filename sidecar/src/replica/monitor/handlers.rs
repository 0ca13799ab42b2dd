//! Follows the handlers that go on after their responses: notices their ends, and workers that die within them.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::app::App;
use crate::app::http::hook::clock::Replay;
use crate::protocol::calls::span::CallSpan;
use crate::protocol::note::{Content, EndedHandlers, Note};
use crate::replica::core::applied::Applied;
use crate::replica::delivery::report::Reporter;
use crate::replica::journal::Error;
use crate::replica::ports::hook::HookAccess;
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::state::ReplicaState;
use crate::replica::state::worker::Worker;
use crate::replica::status::publisher::Publisher;

const REAP_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between the probes for a worker whose handler has run for as long.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between the looks for a failed handler, and how long the log is then read for it at a time.
const FAILURE_INTERVAL: Duration = Duration::from_millis(250);
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(10);

impl Replay for Publisher {
    fn is_replaying(&self) -> bool {
        !self.progress().reached
    }
}

/// Gives `state` its worker, once its status has the journal's instance. The result must follow the replica.
pub(in crate::replica) fn attach(state: &Arc<ReplicaState>, access: HookAccess) -> Box<dyn Observer> {
    let is_empty = state.recorded().life.is_none();
    let worker = state.worker.get_or_init(|| Worker::new(access));
    worker.clock().follow(state.status.clone());
    // Outside Kubernetes, the table can outlive its pod.
    if is_empty {
        worker.lingering.lock().reset();
    }
    Box::new(WorkerObserver(Arc::clone(state)))
}

/// Tells the worker about rebuilds, and which calls the log has closed.
#[derive(Debug)]
struct WorkerObserver(Arc<ReplicaState>);

impl Observer for WorkerObserver {
    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        if let Some(Note { content: Content::HandlersEnded(ended), .. }) = &applied.note
            && ended.before <= applied.entry.position()
            && let Some(worker) = self.0.worker.get()
        {
            worker.lingering.lock().closing.observe(ended);
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        let Some(worker) = self.0.worker.get() else { return };
        let Some(current) = reset.current() else {
            worker.lingering.lock().reset();
            worker.handler_lingers.notify_one();
            worker.clock().reset();
            worker.clear_blocked();
            return;
        };
        let Some(last) = current.checkpoint.last else { return };
        let class = &current.settings.class;
        worker.begin_state(class, current.checkpoint.log_time);
        let closing = &mut worker.lingering.lock().closing;
        if matches!(reset, Reset::Restored(_)) {
            closing.observe(&EndedHandlers::up_to(last.position));
        } else if CallSpan::of_class(class) == CallSpan::Handler && class.extensions.records_calls() {
            // The previous sidecar process may have ended before its note.
            closing.end(last.position, Duration::ZERO);
        }
    }
}

/// Runs until dropped.
pub(super) async fn watch(state: &ReplicaState, app: &dyn App, report: &Reporter) -> Infallible {
    let Some(worker) = state.worker.get() else { return std::future::pending().await };
    tokio::select! {
        biased;
        never = reap(state, worker, app, report) => never,
        never = probe_processes(state, worker, app) => never,
        never = follow_failed(worker) => never,
    }
}

async fn reap(state: &ReplicaState, worker: &Worker, app: &dyn App, report: &Reporter) -> Infallible {
    loop {
        if !reap_once(state, worker, app.overdue_after(), report) {
            worker.handler_lingers.notified().await;
        }
        sleep(REAP_INTERVAL).await;
    }
}

/// Returns whether any handler is still running, or has failed and keeps its calls open.
fn reap_once(state: &ReplicaState, worker: &Worker, limit: Duration, report: &Reporter) -> bool {
    let mut lingering = worker.lingering.lock();
    lingering.reap();
    if !lingering.closing.is_idle() {
        state.history.changed.notify_one();
    }
    let unrecorded = lingering.unrecorded_call.take();
    let was_reset = std::mem::take(&mut lingering.was_reset);
    let missed_call = lingering.failed.missed_call.take();
    let overdue =
        lingering.find(|handler| handler.is_overdue(limit)).map(|handler| handler.record.label.clone());
    let is_any_left = !lingering.handlers().is_empty() || !lingering.failed.is_empty();
    drop(lingering);

    if let Some(call) = unrecorded {
        report.call_not_recorded(call.position, &call.request, &call.call);
    }
    if was_reset {
        report.clear_missed_call();
    }
    if let Some(suspicion) = missed_call {
        report.missed_call(suspicion);
    }
    // The handlers of an application that has died stay in the table until it is rebuilt.
    if let Some(label) = overdue
        && state.status.read().halts.unknown.is_none()
    {
        worker.handlers.lock().note_overdue();
        report.handler_overdue(&label, limit);
    }
    is_any_left
}

/// Reads the notes about the calls of failed handlers. The replica may reach those only much later.
async fn follow_failed(worker: &Worker) -> Infallible {
    loop {
        let oldest = worker.lingering.lock().failed.oldest_open();
        match oldest {
            Some(watch) => _ = timeout(FOLLOW_TIMEOUT, watch.read_until_closed()).await,
            None => sleep(FAILURE_INTERVAL).await,
        }
    }
}

async fn probe_processes(state: &ReplicaState, worker: &Worker, app: &dyn App) -> Infallible {
    loop {
        sleep(PROBE_INTERVAL).await;
        for process in busy_processes(worker) {
            // A restart of the whole application is noticed, and better described, elsewhere.
            if worker.is_gone(&process, app.overdue_after()).await
                && state.listening() == state.recorded().life
            {
                worker.lingering.lock().process_ended(&process);
            }
        }
    }
}

fn busy_processes(worker: &Worker) -> BTreeSet<String> {
    let lingering = worker.lingering.lock();
    let old = lingering.handlers().iter().filter(|handler| handler.age() >= PROBE_INTERVAL);
    old.map(|handler| handler.record.process.clone()).collect()
}
