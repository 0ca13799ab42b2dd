//! The apply loop: opens the log, hands its entries to the driver, and starts again after each halt.

use std::convert::Infallible;

use decree_wire::ancestor;
use decree_wire::heartbeat::reason::IMPORT_PENDING;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::context::Context;
use super::core::decision::ActiveSettings;
use super::diagnosis;
use super::halt::{Backoff, Halt};
use super::journal::Error;
use super::pipeline::Pipeline;
use super::restore::{self, Restorer};
use super::resume::{self, VerifiedLog};
use super::status::publisher::Writer;
use super::status::{Halts, LogEnd};

mod driver;
mod host;
mod recovery;

use driver::Driver;
use host::ReplicaHost;

/// Owns the replica's parts, and lends each step those that it needs.
#[derive(Debug)]
pub(super) struct ApplyLoop {
    pub(super) context: Context,
    pub(super) pipeline: Pipeline,
    pub(super) restorer: Restorer,
    pub(super) halts: Writer<Halts>,
    pub(super) end: Writer<LogEnd>,
}

impl ApplyLoop {
    /// Applies the log until `stop` is canceled, retrying after every recoverable failure.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), Error> {
        let mut backoff = Backoff::default();
        loop {
            let before = self.pipeline.checkpointer.position();
            let Err(mut halt) = self.apply_until_halt(&stop).await;
            if let Halt::Handover = halt {
                let mut host = ReplicaHost::new(&self.context, &mut self.pipeline, &self.halts, &stop);
                let Err(failed) = self.context.admission.at_limit(&mut host, &stop).await else {
                    continue;
                };
                halt = failed;
            }
            let awaits_import = matches!(&halt, Halt::Wait(trouble) if trouble.reason == IMPORT_PENDING);
            let recovered = match self.recover(halt, &stop).await {
                Ok(()) if self.pipeline.checkpointer.position() != before => {
                    backoff = Backoff::default();
                    Ok(())
                }
                Ok(()) if awaits_import => backoff.pause_briefly(&stop).await,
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
        let core = self.pipeline.checkpointer.current().ok_or(Halt::StateUnknown)?.core(role);
        let core = core.with_early_results(self.context.state.journal.early_results()?);
        let core = core.with_proposed_keys(self.context.options.proposed_keys());
        let driver = Driver::new(&self.context, &mut self.pipeline, core, stop);
        Err(driver.run(reader.as_mut(), ahead, &self.end).await)
    }

    /// Restores a snapshot if there is no checkpoint, verifies the log, and opens it at the checkpoint.
    async fn prepare(&mut self, stop: &CancellationToken) -> Result<VerifiedLog, Halt> {
        Box::pin(self.admit_and_restore(stop)).await?;
        let mut log = self.open_log(stop).await?;
        self.restorer.end_trimmed_halt(&self.context.state, &self.halts);
        self.pipeline.set_lineage(&log.lineage)?;
        self.pipeline.check_past_skips()?;
        self.context.queues.set_log(&self.context.config.class, &log.lineage);
        if self.pipeline.checkpointer.current().is_none() {
            self.find_settings(log, stop).await?;
            log = self.open_log(stop).await?;
        }
        let checkpointer = &self.pipeline.checkpointer;
        if checkpointer.position().is_none()
            && let Some(first) = log.ahead.first()
        {
            checkpointer.set_first_position(first.entry.position);
        }
        if checkpointer.start_head().is_none() {
            let head = resume::start_head(&*self.context.log).await?;
            self.end.lock().raise(head);
            self.end.lock().reported_at = Some(Instant::now());
            checkpointer.set_start_head(head);
        }
        self.halts.set_waiting(None);
        Ok(log)
    }

    /// Waits until this agent may apply the log, and gives an empty replica the state to start from.
    async fn admit_and_restore(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        let Self { context, pipeline, restorer, halts, .. } = self;
        if context.volume.is_none() {
            context.volume = restore::claim_volume(context, pipeline)?;
        }
        Box::pin(restore::start::provide_snapshot(context, pipeline, halts, stop)).await?;
        context.admission.admit(&mut ReplicaHost::new(context, pipeline, halts, stop), stop).await?;
        context.check_instance()?;
        if pipeline.checkpointer.current().is_none() {
            let restored = Box::pin(restorer.restore(context, pipeline, halts, stop)).await;
            let mut host = ReplicaHost::new(context, pipeline, halts, stop);
            context.admission.after_restore(&mut host, restored, stop).await?;
            Box::pin(restore::start::skip_earlier_entries(context, pipeline, halts, stop)).await?;
        }
        Ok(())
    }

    async fn open_log(&self, stop: &CancellationToken) -> Result<VerifiedLog, Halt> {
        let resume_point = self.pipeline.checkpointer.resume_point();
        let opened = resume::open(&*self.context.log, self.context.expected_log(), resume_point);
        stop.run_until_cancelled(opened).await.ok_or(Halt::Stopped)?
    }

    /// Scans the log for its first settings, then creates a checkpoint before the first entry.
    async fn find_settings(&mut self, log: VerifiedLog, stop: &CancellationToken) -> Result<(), Halt> {
        let VerifiedLog { lineage, mut reader, ahead: mut entries } = log;
        let config = &self.context.config;
        let settings = loop {
            let cluster =
                ancestor::last(&lineage.ancestors).is_none().then(|| config.cluster.borrow().clone());
            if let Some(settings) = resume::settings(&entries, &config.engine, cluster.as_deref())? {
                break settings;
            }
            let batch = resume::next_batch(reader.as_mut(), stop).await?;
            if batch.end.is_some_and(|end| batch.next >= end) {
                self.halts.set_waiting(Some(diagnosis::waiting_for_settings()));
            }
            entries = batch.entries;
        };
        Ok(self.pipeline.start(lineage.incarnation, ActiveSettings::new(settings, &config.class))?)
    }
}
