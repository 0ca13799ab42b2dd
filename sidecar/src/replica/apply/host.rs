//! Carries out what a handover asks of the replica.

use async_trait::async_trait;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::{EngineName, Position};
use tokio_util::sync::CancellationToken;

use crate::protocol::snapshot_key::SnapshotKey;
use crate::protocol::vote::Vote;
use crate::replica::capture::Round;
use crate::replica::context::Context;
use crate::replica::halt::Halt;
use crate::replica::pipeline::Pipeline;
use crate::replica::ports::host::{Extent, Host, Incoming, Outgoing, Saving};
use crate::replica::resume;
use crate::replica::status::publisher::Writer;
use crate::replica::status::{Halted, Halts};
use crate::snapshot::candidate::Candidate;
use crate::snapshot::error::Error;

pub(super) struct ReplicaHost<'a> {
    context: &'a Context,
    pipeline: &'a mut Pipeline,
    halts: &'a Writer<Halts>,
    stop: &'a CancellationToken,
}

impl<'a> ReplicaHost<'a> {
    pub(super) fn new(
        context: &'a Context,
        pipeline: &'a mut Pipeline,
        halts: &'a Writer<Halts>,
        stop: &'a CancellationToken,
    ) -> Self {
        Self { context, pipeline, halts, stop }
    }

    /// An application that has received no command counts as empty. Once it provides an origin, its state is unique, so
    /// its restart must be noticed.
    fn record_instance(&mut self) -> Result<(), Error> {
        let Pipeline { dispatcher, checkpointer, .. } = &mut *self.pipeline;
        let instance =
            dispatcher.connected().ok_or_else(|| Error::failed("the application is not connected"))?;
        checkpointer.set_instance(instance.clone()).map_err(Error::failed)?;
        dispatcher.report.set_instance(Some(instance));
        Ok(())
    }

    fn round(&mut self) -> Result<Round<'_>, Error> {
        Round::at_checkpoint(self.context, self.pipeline)
            .ok_or_else(|| Error::failed("the replica has processed no entry"))
    }
}

#[async_trait]
impl Host for ReplicaHost<'_> {
    fn has_state(&self) -> bool {
        self.pipeline.checkpointer.current().is_some() || self.context.is_volume_released()
    }

    fn has_hold(&self) -> bool {
        self.context.state.has_hold()
    }

    fn check_instance(&self) -> Result<(), Halt> {
        self.context.check_instance()
    }

    async fn verify_log(&mut self) -> Result<bool, Halt> {
        let lineage = self.pipeline.verify_log(self.context).await?;
        let stored = self.pipeline.checkpointer.revisions();
        let is_lost = stored.is_some_and(|stored| *lineage.epoch_of(stored.revisions.changed) != stored.log);
        let is_new_epoch = self.pipeline.dispatcher.lineage().is_some_and(|known| *known != lineage);
        self.pipeline.set_lineage(&lineage)?;
        Ok(is_lost || is_new_epoch)
    }

    async fn log_head(&self) -> Result<Position, Halt> {
        resume::start_head(&*self.context.log).await
    }

    fn save_revisions(&mut self) -> Result<(), Halt> {
        self.pipeline.save_revisions(&*self.context.admission)
    }

    fn set_waiting(&self, trouble: Option<Trouble>) {
        self.halts.set_waiting(trouble);
    }

    fn retire(&self) {
        self.pipeline.dispatcher.report.set_problem(None);
    }

    fn discard_state(&mut self, why: &str) -> Halt {
        match self.pipeline.checks.replay.forget_mismatch() {
            Ok(()) => self.pipeline.dispatcher.report.invalidate_state(why),
            Err(error) => Halt::Failed(error),
        }
    }
}

#[async_trait]
impl Incoming for ReplicaHost<'_> {
    fn engine(&self) -> &EngineName {
        &self.context.config.engine
    }

    fn position(&self) -> Option<Position> {
        self.pipeline.checkpointer.position()
    }

    fn has_volume(&self) -> bool {
        self.context.volume.is_some()
    }

    async fn prefetch(&mut self, snapshot: &Candidate) -> Result<(), Error> {
        let Some(access) = &self.context.snapshots else { return Ok(()) };
        let Some(volume) = &self.context.volume else { return Ok(()) };
        access.snapshots.prefetch_volume(snapshot, volume.clone()).await
    }

    async fn wait_for_application(&mut self) -> Result<(), Halt> {
        self.pipeline.dispatcher.wait_for_instance(self.stop).await.map(drop)
    }

    async fn save_origin(&mut self, key: SnapshotKey, extent: Extent) -> Result<(), Error> {
        self.record_instance()?;
        self.round()?.save(key, None, extent).await
    }

    fn set_start_head(&self, head: Position) {
        self.pipeline.checkpointer.set_start_head(head);
    }

    fn difference_up_to(&self, last: Position, is_strict: bool) -> Option<String> {
        self.pipeline.checks.replay.difference_up_to(last, is_strict)
    }

    fn set_inactive(&self, trouble: Option<Trouble>) {
        self.halts.update(|halts| halts.inactive = trouble);
    }

    fn set_halted(&self, trouble: Option<Trouble>) {
        self.halts.set_halted(trouble.map(Halted::Local));
    }
}

#[async_trait]
impl Outgoing for ReplicaHost<'_> {
    fn check_at_checkpoint(&mut self) -> Result<(), Halt> {
        self.context.check_instance()?;
        self.pipeline.check_past_skips()?;
        if !self.pipeline.dispatcher.is_at_checkpoint() {
            let why = "it may have applied a command after the handover's position";
            return Err(self.pipeline.dispatcher.report.invalidate_state(why));
        }
        Ok(())
    }

    async fn vote(&mut self, extent: Extent) -> Option<(Position, Vote)> {
        if self.pipeline.checks.replay.contradiction().is_some() && !self.context.admission.is_chosen() {
            return None;
        }
        let mut round = Round::at_checkpoint(self.context, self.pipeline)?;
        let vote = round.vote(extent).await;
        Some((round.last.position, vote))
    }

    fn dispute(&self) -> Option<String> {
        self.pipeline.checks.peers.objection()
    }

    async fn save(&mut self, vote: &Vote, key: SnapshotKey, extent: Extent) -> Result<(), Error> {
        if self.context.admission.is_chosen() {
            self.wait_for_application().await.map_err(|_| Error::failed("the application restarted"))?;
            self.record_instance()?;
        }
        self.round()?.save(key, Some(vote), extent).await
    }

    fn instance_tag(&self) -> Option<u32> {
        self.context.state.instance_tag()
    }

    fn forget_differences(&mut self) -> Result<(), Halt> {
        self.pipeline.checks.state.forget_results()?;
        self.pipeline.checks.peers.forget()?;
        Ok(self.pipeline.checks.replay.forget_differences()?)
    }
}

impl Saving for ReplicaHost<'_> {
    fn set_idle(&self) {
        self.pipeline.dispatcher.report.set_working(false);
    }
}
