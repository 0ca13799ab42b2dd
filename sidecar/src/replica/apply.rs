//! The apply loop: opens the log, hands its entries to the driver, and starts again after each halt.

use std::convert::Infallible;
use std::time::Duration;

use decree_wire::ancestor;
use decree_wire::position::Position;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::context::Context;
use super::core::decision::ActiveSettings;
use super::halt::{Backoff, Halt, POLL_INTERVAL, sleep_or_stop};
use super::journal::Error;
use super::ports::observer::Reset;
use super::restore::{self, Restorer};
use super::resume::{self, VerifiedLog};
use super::state::ReplicaState;
use super::status::{Halted, LogEnd};
use super::{diagnosis, rollout};
use crate::log::{Batch, Reader, StoredEntry};

pub(crate) mod driver;
pub(crate) mod recovery;

use driver::Driver;
use recovery;

/// Interval between checks of a log that has become shorter.
const SHORT_LOG_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum interval between commits of this agent's position to the backend.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct ApplyLoop {
    context: Context,
    restorer: Restorer,
}

impl ApplyLoop {
    pub(super) fn new(context: Context) -> Self {
        Self { context, restorer: Restorer::default() }
    }

    /// Applies the log until `stop` is canceled, retrying after every recoverable failure.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), Error> {
        let mut backoff = Backoff::default();
        loop {
            let before = self.context.checkpointer.position();
            let Err(mut halt) = self.apply_until_halt(&stop).await;
            if let Halt::Handover = halt {
                let Err(failed) = Box::pin(rollout::take_part(&mut self.context, &stop)).await else {
                    continue;
                };
                halt = failed;
            }
            let recovered = match self.recover(halt, &stop).await {
                Ok(()) if self.context.checkpointer.position() != before => {
                    backoff = Backoff::default();
                    Ok(())
                }
                Ok(()) => backoff.pause(&stop).await,
                Err(halt) => Err(halt),
            };
            match recovered {
                Ok(()) => {}
                Err(Halt::Failed(error)) => return Err(error),
                Err(_) => return Ok(()),
            }
        }
    }

    /// Applies the log from the checkpoint until something halts the replica.
    async fn apply_until_halt(&mut self, stop: &CancellationToken) -> Result<Infallible, Halt> {
        let VerifiedLog { lineage, mut reader, ahead } = Box::pin(self.prepare(stop)).await?;
        let role = self.context.config.role(lineage);
        let core = self.context.checkpointer.current().ok_or(Halt::StateUnknown)?.core(role);
        let core = core.with_early_results(self.context.state.journal.early_results()?);
        let key_check = if self.context.order_file.is_some() { self.context.backtest() } else { None };
        let core = core
            .with_proposed_keys(key_check.and_then(|settings| settings.class.extensions.concurrency.clone()));
        let mut driver = Driver::new(&mut self.context, core, stop);
        let Err(halt) = follow(&mut driver, reader.as_mut(), ahead, stop).await;
        Err(Box::pin(driver.drain(halt)).await)
    }

    /// Restores a snapshot if there is no checkpoint, verifies the log, and opens it at the checkpoint.
    async fn prepare(&mut self, stop: &CancellationToken) -> Result<VerifiedLog, Halt> {
        let Self { context, restorer } = self;
        restore::claim_volume(context)?;
        Box::pin(restore::start::provide_snapshot(context, stop)).await?;
        Box::pin(rollout::admit(context, stop)).await?;
        context.check_instance()?;
        if context.checkpointer.current().is_none() {
            let restored = Box::pin(restorer.restore(context, stop)).await;
            Box::pin(rollout::after_restore(context, restored, stop)).await?;
            Box::pin(restore::start::skip_earlier_entries(context, stop)).await?;
        }
        let mut log = open(context, stop).await?;
        restorer.end_trimmed_halt(context);
        context.set_lineage(&log.lineage)?;
        context.check_past_skips()?;
        context.observers.events.outbox().set_lineage(log.lineage.clone());
        context
            .observers
            .events
            .subscriptions()
            .change(|state| state.set_log(&context.config.class, &log.lineage.incarnation));
        if context.checkpointer.current().is_none() {
            find_settings(context, log, stop).await?;
            log = open(context, stop).await?;
        }
        if let (None, Some(first)) = (context.checkpointer.position(), log.ahead.first()) {
            context.checkpointer.set_first_position(first.entry.position);
        }
        if context.checkpointer.start_head().is_none() {
            let head = resume::start_head(&*context.log).await?;
            context.end.lock().raise(head);
            context.end.lock().reported_at = Some(Instant::now());
            context.checkpointer.set_start_head(head);
        }
        context.set_waiting(None);
        Ok(log)
    }

    /// Handles a halt. Returns `Ok` when the log can be followed again.
    async fn recover(&mut self, halt: Halt, stop: &CancellationToken) -> Result<(), Halt> {
        let Self { context, restorer } = self;
        let can_continue = match halt {
            Halt::Stopped | Halt::Failed(_) => return Err(halt),
            Halt::Local(trouble) => {
                context.set_halted(Some(Halted::Local(trouble)));
                stop.cancelled().await;
                return Err(Halt::Stopped);
            }
            Halt::Shared(trouble) => loop {
                // The halt stops being shared if the application restarts, or if an administrator accepts a new log
                // and other agents continue on it.
                let is_shared = context.is_instance_known() && !context.is_log_replaced();
                let halted = if is_shared { Halted::Shared } else { Halted::Local };
                context.set_halted(Some(halted(trouble.clone())));
                sleep_or_stop(stop, POLL_INTERVAL).await?;
            },
            Halt::LogShortened(trouble) => {
                context.set_halted(Some(Halted::Local(trouble)));
                while let Err(Halt::LogShortened(_) | Halt::Wait(_)) = open(context, stop).await {
                    sleep_or_stop(stop, SHORT_LOG_CHECK_INTERVAL).await?;
                }
                // The next pass detects any other problem with the log.
                context.set_halted(None);
                true
            }
            Halt::Poisoned(trouble) | Halt::Held(trouble) => {
                recovery::wait_at_command(context, trouble, stop).await?
            }
            Halt::Contradicted(trouble) => recovery::wait_for_acceptance(context, trouble, stop).await?,
            Halt::Trimmed(trouble) => {
                !Box::pin(restorer.handle_trimmed(context, trouble, stop)).await?
                    && context.is_instance_known()
            }
            Halt::LostEntries(lost) => recovery::handle_lost_entries(context, lost).await?,
            Halt::Wait(trouble) => {
                tracing::warn!(reason = trouble.reason, message = trouble.message, "the replica is waiting");
                context.end.update(LogEnd::clear);
                context.set_waiting(Some(trouble));
                let is_known = context.is_instance_known();
                if is_known {
                    context.halts.update(|halts| halts.unknown = None);
                }
                is_known
            }
            Halt::Handover | Halt::KeyBlocked => true,
            Halt::StateUnknown => false,
        };
        if can_continue { Ok(()) } else { recovery::wait_until_known(context, stop).await }
    }
}

/// Applies the entries that were read `ahead`, and then those from `reader`.
async fn follow(
    driver: &mut Driver<'_>,
    reader: &mut dyn Reader,
    ahead: Vec<StoredEntry>,
    stop: &CancellationToken,
) -> Result<Infallible, Halt> {
    driver.context.check_replay().await?;
    driver.apply(ahead).await?;
    let mut committed = (Instant::now(), None);
    let mut polled = Instant::now();
    loop {
        let (entries, next) = match driver.deliver_during(read(reader, stop)).await? {
            Some(batch) => {
                publish_backlog(driver.context, &batch);
                (batch.entries, batch.next)
            }
            None => Default::default(),
        };
        driver.apply(entries).await?;
        driver.read_up_to(next)?;
        let context = &mut *driver.context;
        context.check_replay().await?;
        // Not after every batch: a busy log has many small ones, and each new connection is checked anyway.
        if polled.elapsed() >= POLL_INTERVAL {
            Box::pin(poll(context, stop)).await?;
            polled = Instant::now();
        }
        commit(&context.state, reader, &mut committed).await;
    }
}

async fn open(context: &Context, stop: &CancellationToken) -> Result<VerifiedLog, Halt> {
    let expected = context.config.expected.borrow().clone();
    let opened = resume::open(&*context.log, expected, context.checkpointer.resume_point());
    stop.run_until_cancelled(opened).await.ok_or(Halt::Stopped)?
}

async fn read(reader: &mut dyn Reader, stop: &CancellationToken) -> Result<Batch, Halt> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Err(Halt::Stopped),
        batch = reader.next(POLL_INTERVAL) => batch.map_err(|error| Halt::Wait(diagnosis::unreachable(&error))),
    }
}

/// Scans the log for its first settings, then creates a checkpoint before the first entry.
async fn find_settings(
    context: &mut Context,
    log: VerifiedLog,
    stop: &CancellationToken,
) -> Result<(), Halt> {
    let VerifiedLog { lineage, mut reader, ahead: mut entries } = log;
    let Context { config, halts, checkpointer, observers, .. } = context;
    let settings = loop {
        let cluster = ancestor::last(&lineage.ancestors).is_none().then(|| config.cluster.borrow().clone());
        if let Some(settings) = resume::settings(&entries, &config.engine, cluster.as_deref())? {
            break settings;
        }
        let batch = read(reader.as_mut(), stop).await?;
        if batch.end.is_some_and(|end| batch.next >= end) {
            halts.update(|halts| halts.waiting = Some(diagnosis::waiting_for_settings()));
        }
        entries = batch.entries;
    };
    let current = checkpointer.start(lineage.incarnation, ActiveSettings::new(settings, &config.class))?;
    observers.reset(Reset::Resumed(current));
    checkpointer.publish_checkpoint();
    Ok(())
}

/// Publishes how far the replica is behind, before it processes `batch`.
fn publish_backlog(Context { end, checkpointer, .. }: &Context, batch: &Batch) {
    // Do this before updating the end, or the lag would be the age of the last processed entry.
    if let Some(first) = batch.entries.first() {
        if checkpointer.position().is_none() {
            checkpointer.set_first_position(first.entry.position);
        }
        checkpointer.set_log_time(first.entry.log_time);
    }
    match batch.end {
        Some(reported) => end.update(|end| end.set(reported)),
        None => end.update(|end| end.raise(batch.next)),
    }
}

/// The checks that no entry triggers.
async fn poll(context: &mut Context, stop: &CancellationToken) -> Result<(), Halt> {
    context.check_instance()?;
    context.check_outcomes_needed()?;
    if context.have_skips_changed() {
        context.check_past_skips()?;
    }
    context.observers.streams.expire_warning();
    if context.observers.state_checks.poll(context.checkpointer.position()) && context.state.reached() {
        context.check_state(stop).await;
    }
    Ok(())
}

/// Reports the replica's position to the backend. `committed` is when that was last done, and with which position.
async fn commit(state: &ReplicaState, reader: &mut dyn Reader, committed: &mut (Instant, Option<Position>)) {
    if committed.0.elapsed() < COMMIT_INTERVAL {
        return;
    }
    let next = state.status.progress().next;
    if committed.1 == Some(next) {
        return;
    }
    *committed = (Instant::now(), Some(next));
    if let Err(error) = reader.commit(next).await {
        tracing::debug!(%error, "cannot commit the position; will commit the next one");
    }
}
