//! Loads a verified snapshot into the application and the journal.

use std::sync::Arc;

use decree_wire::delivery::Place;
use decree_wire::document::snapshots::Source;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use super::restore_check::CommandCheck;
use crate::app::Delivery;
use crate::app::http::state::StateHeaders;
use crate::app::instance::InstanceId;
use crate::app::instance::verdict::Observation;
use crate::replica::delivery::RetryPolicy;
use crate::replica::diagnosis;
use crate::replica::halt::Halt;
use crate::replica::schema::Checkpoint;
use crate::replica::snapshot::{SnapshotAccess, Values};
use crate::snapshot::candidate::Candidate;
use crate::snapshot::command::StoredCommand;
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::manifest::{AppState, Lineage, Segment};
use crate::snapshot::part::{Part, PartReader};
use crate::snapshot::staging::Staging;

/// Why loading stopped.
enum Interrupted {
    /// This snapshot cannot be loaded.
    Rejected(String),
    Halt(Halt),
}

impl From<Halt> for Interrupted {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Poisoned(trouble) => Self::Rejected(trouble.message),
            halt => Self::Halt(halt),
        }
    }
}

impl From<Error> for Interrupted {
    fn from(error: Error) -> Self {
        Self::Rejected(error.to_string())
    }
}

impl ApplyLoop {
    /// Leaves the replica at the snapshot's position, with a contradiction if the snapshot failed its check. After an
    /// error, an application that received any of it is rebuilt.
    pub(super) async fn install(
        &mut self,
        access: &SnapshotAccess,
        (snapshot, staging): (&Candidate, Staging),
        lineage: &Lineage,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        let manifest = &snapshot.manifest;
        let (position, started) = (manifest.id.position, Instant::now());
        let values = PartReader::open(&staging, &manifest.values).map_err(Error::from).and_then(Values::read);
        let values = Arc::new(values.map_err(|error| self.reject(access, position, &error.to_string()))?);
        if let Some(version) = values.settings.version.filter(|version| *version > self.config.version) {
            return Err(Halt::For(diagnosis::version_behind(position, version, self.config.version)));
        }
        self.end_trimmed_halt();
        let import = {
            let (state, values, staging, manifest) =
                (self.board.clone(), values.clone(), staging.clone(), manifest.clone());
            blocking(move || {
                let window = manifest.window.iter().map(|segment| PartReader::open(&staging, &segment.part));
                state.store.import(&values, window, PartReader::open(&staging, &manifest.outcomes)?)
            })
        };
        let load = Box::pin(self.load(access, (&manifest.state, &staging), (&values, lineage), stop));
        let (imported, loaded) = tokio::join!(import, load);
        let commands = match loaded.and_then(|commands| Ok(imported.map(|()| commands)?)) {
            Ok(commands) => commands,
            Err(interrupted) => {
                if self.board.standing().life.is_some() {
                    self.board.invalidate_state(diagnosis::PARTLY_RESTORED.into());
                }
                return Err(match interrupted {
                    Interrupted::Rejected(why) => self.reject(access, position, &why),
                    Interrupted::Halt(halt) => halt,
                });
            }
        };
        let compacts = access.snapshots.settings().is_some_and(|settings| settings.compacts());
        self.compacted_snapshot =
            (compacts && matches!(manifest.state, AppState::Commands { .. })).then(|| snapshot.clone());
        self.check_restored_commands(commands)?;
        self.adopt(&values, lineage)?;
        if let Some(volume) = self.volume.as_ref().filter(|volume| !volume.is_released()) {
            volume.release().map_err(|error| Halt::For(diagnosis::volume_unusable(&error)))?;
        }
        access.snapshots.restarts_from(Some(position));
        tracing::info!(%position, bytes = manifest.bytes(), took = ?started.elapsed(), "restored a snapshot");
        Box::pin(self.check_restored_state(values.state_hash.as_ref(), stop)).await
    }

    /// Records the snapshot's values as the replica's own.
    fn adopt(&mut self, values: &Values, lineage: &Lineage) -> Result<(), Halt> {
        let Values { last, log_time, chain, floor, kept, settings, totals, state_hash: _ } = values.clone();
        let mut checkpoint = Checkpoint {
            last: Some(last),
            log_time,
            chain,
            floor,
            swept: floor,
            kept,
            life: self.board.standing().life,
            rebuilding: self.remembered.is_some(),
            ..Checkpoint::new(lineage.incarnation.clone())
        };
        // The snapshot has passed these positions, whatever happened to an earlier instance there.
        if self.remembered.take_if(|target| target.last.position <= last.position).is_some() {
            self.board.store.remember(None)?;
        }
        self.courier.forget_up_to(last.position);
        self.board.store.finish_restore(&mut checkpoint, values, &self.courier.attempts)?;
        self.board.set_totals(totals);
        self.board.holds(&settings, &self.config.class);
        self.board.starts_at(checkpoint.next());
        self.board.stands(&checkpoint, checkpoint.next(), false);
        self.events.outbox().restart(checkpoint.next(), settings.events);
        // The snapshot was stored only after the events up to it.
        self.events.outbox().advance(checkpoint.next());
        self.stands = Some((checkpoint, settings));
        self.rejected.clear();
        Ok(())
    }

    /// Gives the application its state. Returns how it responded to the stored commands, if there are any.
    async fn load(
        &mut self,
        access: &SnapshotAccess,
        (state, staging): (&AppState, &Staging),
        (values, lineage): (&Values, &Lineage),
        stop: &CancellationToken,
    ) -> Result<CommandCheck, Interrupted> {
        let open = |part: &Part| PartReader::open(staging, part).map_err(Error::from);
        match state {
            AppState::Volume { part } => {
                let (volume, files) = (self.volume.clone(), open(part)?);
                blocking(move || Ok(volume.ok_or_else(|| Error::failed("no volume"))?.reset(Some(files))?))
                    .await?;
            }
            AppState::Http { part, content_type, length } => {
                self.release_empty_volume().await?;
                let headers = StateHeaders { content_type: content_type.clone(), length: *length };
                self.post_state(access, headers, open(part)?, stop).await?;
            }
            AppState::Commands { segments } => {
                self.release_empty_volume().await?;
                let replayed = self.replay((segments, staging), (values, lineage), stop).await;
                self.streams.iter().for_each(|streams| streams.follow_log());
                return replayed;
            }
        }
        Ok(CommandCheck::default())
    }

    async fn post_state(
        &mut self,
        access: &SnapshotAccess,
        headers: StateHeaders,
        state: PartReader,
        stop: &CancellationToken,
    ) -> Result<(), Interrupted> {
        let Some(Source::Http { load, .. }) = access.snapshots.settings().map(|settings| settings.source())
        else {
            return Err(Interrupted::Rejected("agents[].snapshot.http is no longer set".into()));
        };
        let instance = self.courier.wait_for_instance(stop).await?;
        self.courier.disconnect().await;
        let connection = access.app.connect_for_state().await.map_err(|_| Halt::Unknown)?;
        if !instance.is_unseen()
            && Observation::of(self.board.life.current()) != Observation::Life(instance.clone())
        {
            return Err(Halt::Unknown.into());
        }
        self.holds_part(&instance)?;
        self.board.at_work(true);
        let loaded = stop.run_until_cancelled(connection.load(&load, headers, state)).await;
        self.board.at_work(false);
        loaded.ok_or(Halt::Stopped)?.map_err(Interrupted::Rejected)
    }

    /// Delivers stored commands, without deduplication, digests or outcomes.
    async fn replay(
        &mut self,
        (segments, staging): (&[Segment], &Staging),
        (values, lineage): (&Values, &Lineage),
        stop: &CancellationToken,
    ) -> Result<CommandCheck, Interrupted> {
        let class = self.config.class_in(&values.settings);
        let mut check = CommandCheck::default();
        for segment in segments {
            let mut reader = PartReader::open(staging, &segment.part).map_err(Error::from)?;
            while let Some(record) = reader.record().map_err(Error::from)? {
                let stored = StoredCommand::decode(&record).map_err(Error::from)?;
                let StoredCommand { position, log_time, ref identity, succeeded, stream_stop, ref command } =
                    stored;
                self.streams.iter().for_each(|streams| streams.follow_snapshot(stream_stop));
                let place = Place { incarnation: lineage.epoch_of(position), position, log_time };
                let delivery = Delivery { command, identity, place };
                // A command that succeeded before must not be dropped because of a refusal now.
                let final_statuses =
                    if succeeded == Some(true) { &[] } else { class.treatment(command).final_statuses };
                let policy =
                    RetryPolicy { max_attempts: class.max_attempts, idempotent: false, final_statuses };
                let outcome = self.courier.deliver(&delivery, policy, stop).await?.outcome;
                // Until this is recorded, the open delivery intent marks the instance.
                if let Some(instance) =
                    self.courier.connected().filter(|_| self.board.standing().life.is_none())
                {
                    self.holds_part(instance)?;
                }
                if !self.is_accepted(position) {
                    check.add(&stored, &class, outcome.status);
                }
            }
        }
        Ok(check)
    }

    fn holds_part(&self, instance: &InstanceId) -> Result<(), Halt> {
        self.board.store.begin_restore(instance)?;
        self.board.answered_by(instance);
        Ok(())
    }
}
