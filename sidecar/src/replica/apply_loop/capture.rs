//! Takes part in snapshot rounds: votes, and captures the replica and its application if this agent has won.

use decree_wire::comparison::StateHash;
use decree_wire::control::Control;
use decree_wire::document::snapshots::Source;
use decree_wire::entry::Body;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use crate::app::instance::verdict::Observation;
use crate::log::note::Note;
use crate::replica::export::ReplicaExport;
use crate::replica::schema::Checkpoint;
use crate::replica::snapshot::{SnapshotAccess, Values};
use crate::snapshot::capture::{Capture, CapturedState};
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::manifest::{AppState, Lineage, SnapshotId};
use crate::snapshot::observe::Task;
use crate::snapshot::part::PartWriter;
use crate::snapshot::staging::Staging;
use crate::snapshot::vote::Vote;

impl ApplyLoop {
    /// Reports a recorded entry to the snapshot scheduler, and votes or captures the state if it asks for that.
    pub(super) async fn note_for_snapshots(
        &mut self,
        (body, note): (&Body, Option<Note>),
        (checkpoint, settings): (&Checkpoint, &Settings),
        stop: &CancellationToken,
    ) {
        let (Some(access), Some(position)) = (&self.snapshots, checkpoint.position()) else { return };
        if let Some(note) = note {
            return access.snapshots.observe_note(note, checkpoint.log_time, self.is_live(position));
        }
        let entry = match body {
            Body::Command(command) => return access.snapshots.count(command.payload.len()),
            _ if Note::is_in(body) => return,
            Body::Void(_) | Body::Control(Control::Barrier(_)) => return access.snapshots.count(0),
            Body::Control(Control::Snapshot(entry)) => entry,
            Body::Control(Control::Settings(_) | Control::Unknown { .. }) => return,
        };
        // An agent that is catching up takes part in rounds that began after it started.
        let task = access.snapshots.observe((position, checkpoint.log_time), entry, self.is_live(position));
        let Some(task) = task else { return };
        let access = access.clone();
        // To the other agents, this is like a slow delivery.
        self.board.set_delivering(Some(Instant::now()));
        stop.run_until_cancelled(Box::pin(self.take_part(task, &access, (checkpoint, settings)))).await;
        self.board.set_delivering(None);
    }

    async fn take_part(
        &mut self,
        task: Task,
        access: &SnapshotAccess,
        (checkpoint, settings): (&Checkpoint, &Settings),
    ) {
        let Some(position) = checkpoint.position() else { return };
        let Task::Capture(sender) = task else {
            let state = self.hash_state(position).await;
            return access.snapshots.vote(position, self.vote(checkpoint, position, &state));
        };
        self.board.at_work(true);
        let captured = self.capture(access, checkpoint, settings).await;
        self.board.at_work(false);
        if let Ok(capture) = &captured {
            access.snapshots.vote(position, capture.vote.clone());
        }
        // The receiver is gone if the sidecar is stopping.
        let _ = sender.send(captured);
    }

    fn vote(
        &self,
        checkpoint: &Checkpoint,
        position: Position,
        state: &Result<Option<StateHash>, String>,
    ) -> Vote {
        let digest = checkpoint.chain.at(position).hash;
        match (state, self.state_checker.as_ref().and_then(|checker| checker.path())) {
            (Ok(Some(state)), _) => Vote::with_state(&digest, &state.path, &state.hash),
            // An agent that cannot check its state agrees with no other.
            (Err(_), Some(path)) => Vote::with_state(&digest, &path, &format!("failed-{}", self.agent)),
            (Ok(None) | Err(_), _) => Vote(digest),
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
        // After the copy, so that the hash also shows a loss of state during it.
        let state_hash = self.hash_state(last.position).await;
        let vote = self.vote(checkpoint, last.position, &state_hash);
        let state_hash = state_hash.map_err(|why| Error::Failed(format!("cannot check the state: {why}")))?;
        if self.board.has_warning(reason::STATE_CHANGED) {
            return Err(Error::failed("the application's state changed without a command"));
        }
        let totals = (*self.board.totals().applied).clone();
        let export = Box::new(ReplicaExport {
            values: Values {
                last,
                log_time,
                chain,
                floor,
                kept,
                settings: settings.clone(),
                totals,
                state_hash,
            },
            journal: self.board.store.freeze(),
            swept,
            config: self.config.clone(),
            lineage,
            log: self.log.clone(),
            events: self.events.clone(),
        });
        Ok(Capture { id, vote, skips, staging, state, export })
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
