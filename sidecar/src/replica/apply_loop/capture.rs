//! Captures the replica and its application between two entries, when this agent has won a snapshot round.

use decree_wire::control::Control;
use decree_wire::document::snapshots::Source;
use decree_wire::entry::Body;
use decree_wire::settings::Settings;
use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use crate::app::instance::verdict::Observation;
use crate::replica::export::ReplicaExport;
use crate::replica::schema::Checkpoint;
use crate::replica::snapshot::{SnapshotAccess, Values};
use crate::snapshot::capture::{Capture, CapturedState};
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::manifest::{AppState, Lineage, SnapshotId};
use crate::snapshot::part::PartWriter;
use crate::snapshot::staging::Staging;

impl ApplyLoop {
    /// Reports a recorded entry to the snapshot scheduler, and captures the state if it asks for that.
    pub(super) async fn note_for_snapshots(
        &mut self,
        body: &Body,
        (checkpoint, settings): (&Checkpoint, &Settings),
        stop: &CancellationToken,
    ) {
        let (Some(access), Some(position)) = (&self.snapshots, checkpoint.position()) else { return };
        let entry = match body {
            Body::Command(command) => return access.snapshots.count(command.payload.len()),
            Body::Void(_) | Body::Control(Control::Barrier(_)) => return access.snapshots.count(0),
            Body::Control(Control::Snapshot(entry)) => entry,
            Body::Control(Control::Settings(_) | Control::Unknown { .. }) => return,
        };
        // An agent that is catching up takes part in rounds that began after it started.
        let is_live = self.board.known_start_head().is_some_and(|head| position >= head);
        let digest = is_live.then(|| checkpoint.chain.at(position).hash);
        let Some(sender) = access.snapshots.observe(position, entry, digest) else { return };
        let access = access.clone();
        self.board.at_work(true);
        let captured = stop.run_until_cancelled(Box::pin(self.capture(&access, checkpoint, settings))).await;
        self.board.at_work(false);
        // The receiver is gone if the sidecar is stopping.
        if let Some(captured) = captured {
            let _ = sender.send(captured);
        }
    }

    async fn capture(
        &mut self,
        access: &SnapshotAccess,
        checkpoint: &Checkpoint,
        settings: &Settings,
    ) -> Result<Capture, Error> {
        let Checkpoint { incarnation, last: Some(last), log_time, chain, floor, swept, kept, .. } =
            checkpoint.clone()
        else {
            return Err(Error::failed("the replica has processed no entry"));
        };
        if self.skips_changed() {
            return Err(Error::failed("the skipped commands have just changed"));
        }
        let skips = self.config.skips.borrow().clone();
        let lineage = Lineage { incarnation, ancestors: self.ancestors.clone() };
        let log = lineage.epoch_of(last.position).clone();
        let id = SnapshotId { class: self.config.class.clone(), log, position: last.position };
        let staging = access.snapshots.staging()?.create()?;
        let state = match access.snapshots.settings().map(|settings| settings.source()).unwrap_or_default() {
            Source::Commands { rules } => CapturedState::Commands(rules),
            source => {
                CapturedState::Copied(self.copy_state(access, source, &staging, id.part_name("state")).await?)
            }
        };
        let digest = chain.at(last.position).hash;
        let totals = (*self.board.totals().applied).clone();
        let export = Box::new(ReplicaExport {
            values: Values { last, log_time, chain, floor, kept, settings: settings.clone(), totals },
            journal: self.board.store.freeze(),
            swept,
            config: self.config.clone(),
            lineage,
            log: self.log.clone(),
            events: self.events.clone(),
        });
        Ok(Capture { id, digest, skips, staging, state, export })
    }

    async fn copy_state(
        &mut self,
        access: &SnapshotAccess,
        source: Source,
        staging: &Staging,
        name: String,
    ) -> Result<AppState, Error> {
        let state = if let Source::Http { save, .. } = source {
            // The application may serve only one connection at a time.
            self.courier.disconnect().await;
            let mut out = PartWriter::create(staging, name)?;
            let connection = access.app.connect_for_state().await.map_err(Error::Failed)?;
            let headers = connection.save(&save, &mut out).await.map_err(Error::Failed)?;
            AppState::Http { part: out.finish()?, content_type: headers.content_type, length: headers.length }
        } else {
            let missing =
                || Error::failed("this pod was created before agents[].snapshot.volume was set; restart it");
            let (volume, staging) = (self.volume.clone().ok_or_else(missing)?, staging.clone());
            AppState::Volume { part: blocking(move || volume.capture(&staging, &name)).await? }
        };
        // A restarted application would have exported an empty state.
        let is_listening = matches!(Observation::of(self.board.life.current()), Observation::Life(_));
        match is_listening && self.check_instance().is_ok() {
            true => Ok(state),
            false => Err(Error::failed("the application restarted during the snapshot")),
        }
    }
}
