//! Probes the application's worker process between commands: whether it is the same, and whether its handlers have ended.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};

use super::check::Occasion;
use crate::app::http::hook::PROBE_TIMEOUT;
use crate::replica::context::Context;
use crate::replica::delivery::Dispatcher;
use crate::replica::diagnosis;
use crate::replica::state::handlers;
use crate::replica::state::worker::{Serving, Worker};

const MAX_DELAY: Duration = Duration::from_millis(250);
const DELAYS: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(5))
    .with_max_delay(MAX_DELAY)
    .without_max_times();

/// Returns once the handlers of all commands have ended. No command may be in flight.
pub(crate) async fn wait_for_handlers(
    context: &Context,
    dispatcher: &mut Dispatcher,
    occasion: Occasion,
) -> Result<(), String> {
    let Some(worker) = context.state.guarded_worker() else { return Ok(()) };
    if !occasion.is_for_snapshot() && worker.handlers.lock().have_ended {
        return Ok(());
    }
    let limit = dispatcher.overdue_after();
    let mut delays = DELAYS.build();
    loop {
        // A server with one thread responds only once its handler has ended.
        let probe_limit = if occasion == Occasion::Idle { PROBE_TIMEOUT } else { limit };
        let running = match lingering(context, dispatcher, worker)? {
            Some(running) => Some(running),
            None => probe(context, dispatcher, worker, probe_limit).await?,
        };
        let Some(running) = running else {
            worker.handlers.lock().have_ended = true;
            return Ok(());
        };
        if running.is_overdue || occasion == Occasion::Idle {
            return Err(format!("the handler of {} is still running", handlers::describe(&running.label)));
        }
        tokio::time::sleep(delays.next().unwrap_or(MAX_DELAY)).await;
    }
}

/// Whether a handler can still make recorded calls, which a snapshot of commands must include.
pub(crate) fn has_open_calls(context: &Context) -> bool {
    context.state.worker.get().is_some_and(|worker| worker.lingering.lock().calling().next().is_some())
}

/// Probes an idle application now and then, so that a replaced worker is rebuilt before a request finds it.
pub(crate) async fn poll(context: &Context, dispatcher: &mut Dispatcher, is_healthy: bool) {
    let Some(worker) = context.state.guarded_worker() else { return };
    if worker.handlers.lock().take_expired_warning() {
        dispatcher.report.clear_handler_overdue();
    }
    let is_due = || context.state.listening().is_some_and(|instance| worker.is_due(&instance));
    if (is_healthy || worker.is_contested()) && !dispatcher.is_overlapping() && is_due() {
        // The worker keeps what the probe has found, and the health check reports an application that does not respond.
        let _ = probe(context, dispatcher, worker, PROBE_TIMEOUT).await;
    }
}

struct Running {
    label: String,
    is_overdue: bool,
}

/// Returns a handler that is running in any worker. The table lacks a snapshot's load, and the handlers of an older hook.
fn lingering(context: &Context, dispatcher: &Dispatcher, worker: &Worker) -> Result<Option<Running>, String> {
    let running = {
        let mut lingering = worker.lingering.lock();
        lingering.reap();
        if let Some(why) = &lingering.lost {
            return Err(why.clone());
        }
        lingering.handlers().first().map(|handler| Running {
            label: handler.record.label.clone(),
            is_overdue: handler.is_overdue(dispatcher.overdue_after()),
        })
    };
    if running.is_some() && !context.is_instance_known() {
        return Err("the application restarted".into());
    }
    Ok(running)
}

/// Returns a handler that is running, and reports one that is overdue.
async fn probe(
    context: &Context,
    dispatcher: &mut Dispatcher,
    worker: &Worker,
    limit: Duration,
) -> Result<Option<Running>, String> {
    let instance = context.state.listening().ok_or("the application is not listening")?;
    // The application may serve only one connection at a time.
    dispatcher.disconnect().await;
    let _busy = context.state.traffic.track();
    let running = match context.state.check_worker(worker, &instance, limit).await {
        Ok(Serving::Intact(running)) => running,
        Ok(Serving::Several) => return Err("the application has several worker processes".into()),
        Ok(Serving::Replaced) => return Err(diagnosis::WORKER_REPLACED.into()),
        Err(unhealthy) => return Err(unhealthy.to_string()),
    };
    worker.handlers.lock().retain(&running);
    let overdue = worker.overdue(&running, dispatcher.overdue_after());
    if let Some(label) = overdue.first() {
        dispatcher.report.handler_overdue(label, dispatcher.overdue_after());
        return Ok(Some(Running { label: (*label).to_owned(), is_overdue: true }));
    }
    Ok(running.first().map(|label| Running { label: label.clone(), is_overdue: false }))
}
