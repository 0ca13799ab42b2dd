//! Loads a verified snapshot into the application and the journal, and checks the result.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::snapshots::Source;
use decree_wire::file_state;
use decree_wire::hook::Capability;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::app::http::state::{StateHeaders, load_instruction};
use crate::app::instance::verdict::Observation;
use crate::replica::checks::check::Occasion;
use crate::replica::checks::hash_state;
use crate::replica::context::Context;
use crate::replica::core::decision::ActiveSettings;
use crate::replica::core::restore::{self, CommandCheck, Remaining};
use crate::replica::halt::{Halt, sleep_or_stop};
use crate::replica::pipeline::Pipeline;
use crate::replica::ports::observer::Observer as _;
use crate::replica::ports::snapshots::SnapshotAccess;
use crate::replica::schema::Contradiction;
use crate::replica::status::Halts;
use crate::replica::status::publisher::Writer;
use crate::replica::values::Values;
use crate::replica::{diagnosis, journal};
use crate::snapshot::blocks::restore::Restored;
use crate::snapshot::candidate::Candidate;
use crate::snapshot::command::StoredCommand;
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::manifest::{AppState, Lineage, Segment};
use crate::snapshot::part::{Part, PartReader};
use crate::snapshot::staging::Staging;

const STATE_CHECK_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The failed state checks after which a resync is aborted. Its class is paused meanwhile.
const MAX_TRIAL_CHECKS: u32 = 3;

/// Why loading stopped.
pub(super) enum Interrupted {
    /// This snapshot cannot be loaded.
    Unloadable(String),
    Halt(Halt),
}

impl From<Halt> for Interrupted {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Poisoned(trouble) => Self::Unloadable(trouble.message),
            halt => Self::Halt(halt),
        }
    }
}

impl From<Error> for Interrupted {
    fn from(error: Error) -> Self {
        Self::Unloadable(error.to_string())
    }
}

impl From<journal::Error> for Interrupted {
    fn from(error: journal::Error) -> Self {
        Self::Halt(error.into())
    }
}

/// Lets the application start on an empty volume, unless it has already started.
pub(super) async fn release_empty_volume(context: &Context) -> Result<(), Halt> {
    let Some(volume) = context.volume.clone().filter(|volume| !volume.is_released()) else { return Ok(()) };
    let released = blocking(move || Ok(volume.reset(None).and_then(|()| volume.release())?)).await;
    released.map_err(|error| Halt::Wait(diagnosis::volume_unusable(&error)))
}

/// A snapshot's verified parts. If it has a volume's files, those are in place.
pub(super) struct Fetched {
    staging: Staging,
    /// Set if the files were restored from blocks.
    volume: Option<Restored>,
    started: Instant,
}

impl Fetched {
    /// After an error, the volume may be partly restored. The application has not seen it.
    pub(super) async fn fetch(
        context: &Context,
        access: &SnapshotAccess,
        snapshot: &Candidate,
    ) -> Result<Self, Error> {
        let started = Instant::now();
        let staging = access.snapshots.stage(snapshot).await?;
        let mut restored = None;
        if snapshot.manifest.state.is_volume() {
            let volume = context.volume.clone().ok_or_else(|| Error::failed("the pod has no volume"))?;
            restored = access.snapshots.restore_volume(snapshot, volume).await?;
        }
        Ok(Self { staging, volume: restored, started })
    }
}

/// One attempt at restoring a fetched snapshot.
pub(super) struct Installation<'a> {
    pub(super) context: &'a Context,
    pub(super) pipeline: &'a mut Pipeline,
    pub(super) halts: &'a Writer<Halts>,
    pub(super) access: &'a SnapshotAccess,
    pub(super) snapshot: &'a Candidate,
    pub(super) fetched: Fetched,
    pub(super) lineage: &'a Lineage,
    pub(super) stop: &'a CancellationToken,
}

impl Installation<'_> {
    fn open(&self, part: &Part) -> Result<PartReader, Error> {
        Ok(PartReader::open(&self.fetched.staging, part)?)
    }

    pub(super) fn read_values(&self) -> Result<Arc<Values>, Interrupted> {
        let manifest = &self.snapshot.manifest;
        let own_version = self.context.config.version;
        let values = Values::read(self.open(&manifest.values)?)?;
        match values.settings.version.filter(|version| *version > own_version) {
            Some(version) => {
                Err(Halt::Local(diagnosis::version_behind(manifest.id.position, version, own_version)).into())
            }
            None => Ok(Arc::new(values)),
        }
    }

    /// Moves the replica to the snapshot's position. After an error, an application that received any of it is rebuilt.
    pub(super) async fn load(&mut self, values: &Arc<Values>) -> Result<(), Interrupted> {
        let manifest = &self.snapshot.manifest;
        if let Some(part) = manifest.events.pending.clone() {
            let queues = self.context.queues.clone();
            let staging = self.fetched.staging.clone();
            queues.set_log(&self.context.config.class, self.lineage);
            let position = manifest.id.position;
            blocking(move || queues.load_pending(position, &staging, &part)).await?;
        }
        let import = {
            let state = self.context.state.clone();
            let values = values.clone();
            let staging = self.fetched.staging.clone();
            let manifest = manifest.clone();
            blocking(move || {
                let window = manifest.window.iter().map(|segment| PartReader::open(&staging, &segment.part));
                state.journal.import(&values, window, PartReader::open(&staging, &manifest.outcomes)?)
            })
        };
        let (imported, loaded) = tokio::join!(import, Box::pin(self.load_application(values)));
        let commands = loaded.and_then(|commands| Ok(imported.map(|()| commands)?)).inspect_err(|_| {
            if self.context.state.recorded().life.is_some() {
                self.pipeline.dispatcher.report.invalidate_state(diagnosis::PARTLY_RESTORED);
            }
        })?;
        self.adopt(values, commands)?;
        let restored = self.fetched.volume.take();
        let written_bytes = restored.as_ref().map(|restored| restored.effort.written_bytes);
        if let Some(volume) = self.context.volume.as_ref().filter(|volume| !volume.is_released()) {
            // If the application's start changes no byte, the next check then need not hash any rows.
            if let Some(hash) = &values.state_hash {
                self.pipeline
                    .checks
                    .state
                    .restored(hash, restored.map(|restored| restored.fingerprints))
                    .await;
            }
            volume.release().map_err(|error| Halt::Local(diagnosis::volume_unusable(&error)))?;
        }
        let position = manifest.id.position;
        let took = self.fetched.started.elapsed();
        tracing::info!(%position, bytes = manifest.bytes(), written_bytes, ?took, "restored a snapshot");
        Ok(())
    }

    fn adopt(&mut self, values: &Values, mut commands: CommandCheck) -> Result<(), journal::Error> {
        let Pipeline { dispatcher, checks, .. } = &mut *self.pipeline;
        let compacts = self.access.snapshots.settings().is_some_and(|settings| settings.compacts());
        let has_commands = matches!(self.snapshot.manifest.state, AppState::Commands { .. });
        checks.replay.compacted_snapshot = (compacts && has_commands).then(|| self.snapshot.clone());
        checks.replay.saved_snapshot = (!has_commands).then_some(self.snapshot.manifest.id.position);
        let journal = self.context.state.journal.freeze();
        for candidate in commands.unverified.drain(..) {
            if journal.delivered(candidate.position)?.and_then(|original| original.succeeded) == Some(false) {
                commands.first_difference.get_or_insert(candidate);
            }
        }
        drop(journal);
        checks.replay.check_restored_commands(commands)?;
        // The snapshot has passed these positions, whatever happened to an earlier instance there.
        dispatcher.report.clear_in_flight();
        dispatcher.failures.forget_up_to(values.last.position);
        self.pipeline.adopt(values, &self.context.config, self.lineage)
    }

    /// Gives the application its state. Returns how it responded to the stored commands, if there are any.
    async fn load_application(&mut self, values: &Values) -> Result<CommandCheck, Interrupted> {
        match &self.snapshot.manifest.state {
            // The files are already in place.
            AppState::Volume { .. } | AppState::Blocks(_) => {}
            AppState::Http { part, content_type, length } => {
                release_empty_volume(self.context).await?;
                let settings = ActiveSettings::new(values.settings.clone(), &self.context.config.class);
                let hook = load_instruction(&settings.class, values.last.position, values.log_time);
                let headers = StateHeaders { content_type: content_type.clone(), length: *length, hook };
                let generator = settings.class.extensions.deterministic.as_ref().map(|hook| hook.generator);
                let is_guarded = generator.is_some_and(|generator| Capability::Handlers.is_in(generator));
                if let Some(worker) = self.context.state.worker.get() {
                    worker.begin_state(&settings.class, values.log_time);
                }
                self.post_state(headers, self.open(part)?, is_guarded).await?;
            }
            AppState::Commands { segments } => {
                release_empty_volume(self.context).await?;
                let replayed = self.replay(segments, values).await;
                if let Some(streams) = &self.access.streams {
                    streams.follow_log();
                }
                return replayed;
            }
        }
        Ok(CommandCheck::default())
    }

    async fn post_state(
        &mut self,
        headers: StateHeaders,
        content: PartReader,
        is_guarded: bool,
    ) -> Result<(), Interrupted> {
        let Some(Source::Http { load, .. }) =
            self.access.snapshots.settings().map(|settings| settings.source())
        else {
            return Err(Interrupted::Unloadable("agents[].snapshot.http is no longer set".into()));
        };
        let dispatcher = &mut self.pipeline.dispatcher;
        let instance = match is_guarded {
            true => dispatcher.wait_for_worker(self.stop).await?,
            false => dispatcher.wait_for_instance(self.stop).await?,
        };
        dispatcher.disconnect().await;
        let transfer = self.access.app.open_transfer().await.map_err(|_| Halt::StateUnknown)?;
        if !instance.is_unidentified() && self.context.state.observe() != Observation::Life(instance.clone())
        {
            return Err(Halt::StateUnknown.into());
        }
        dispatcher.mark_partly_restored(&instance)?;
        dispatcher.report.set_working(true);
        let loaded = self.stop.run_until_cancelled(transfer.load(&load, headers, content)).await;
        dispatcher.report.set_working(false);
        loaded.ok_or(Halt::Stopped)?.map_err(Interrupted::Unloadable)
    }

    async fn replay(&mut self, segments: &[Segment], values: &Values) -> Result<CommandCheck, Interrupted> {
        let settings = ActiveSettings::new(values.settings.clone(), &self.context.config.class);
        let mut check = CommandCheck::default();
        let mut remaining = Remaining::up_to(values.last.position);
        for segment in segments {
            let mut reader = self.open(&segment.part)?;
            let Pipeline { dispatcher, checks, .. } = &mut *self.pipeline;
            while let Some(record) = reader.record().map_err(Error::from)? {
                let stored = StoredCommand::decode(&record).map_err(Error::from)?;
                if !remaining.take(stored.position) {
                    continue;
                }
                if let Some(streams) = &self.access.streams {
                    streams.follow_snapshot(stored.stream_stop);
                }
                let (delivery, policy) = restore::delivery(&stored, self.lineage, &settings);
                let mut recording = stored.recording();
                // A command with responses may predate `concurrency`, and have made its calls without marks.
                recording.requires_mark =
                    settings.class.extensions.concurrency.is_some() && stored.calls.responses.is_empty();
                let outcome = dispatcher.deliver(&delivery, policy, recording, self.stop).await?;
                // Until this is recorded, the open delivery intent marks the instance.
                if let Some(instance) = dispatcher.connected()
                    && self.context.state.recorded().life.is_none()
                {
                    dispatcher.mark_partly_restored(instance)?;
                }
                if !checks.replay.is_accepted(stored.position) {
                    check.add(&stored, &settings.class, &outcome);
                }
            }
        }
        Ok(check)
    }

    /// Records a contradiction if the application's state does not have the snapshot's hash. Waits for as long as the
    /// state cannot be requested. In the trial of a resync, either is an error instead.
    pub(super) async fn check_state(&mut self, values: &Values) -> Result<(), Halt> {
        let Pipeline { dispatcher, checks, .. } = &mut *self.pipeline;
        let Some(expected) = &values.state_hash else { return Ok(()) };
        let is_contradicted = checks.replay.first_contradiction().is_some();
        if is_contradicted || self.context.admission.is_foreign(&self.snapshot.manifest) {
            return Ok(());
        }
        let is_trial = self.context.admission.is_tentative(&self.snapshot.manifest);
        let mut failures = 0;
        while checks.state.path().as_ref() == Some(&expected.path)
            && !checks.replay.is_accepted(expected.position)
        {
            let admission = &self.context.admission;
            let aborted = async {
                while !admission.is_interrupted() {
                    sleep(STATE_CHECK_RETRY_DELAY).await;
                }
            };
            let instance = tokio::select! {
                biased;
                () = aborted, if is_trial => return Err(Halt::Handover),
                instance = dispatcher.wait_for_instance(self.stop) => instance?,
            };
            checks.state.delivering();
            // A volume's snapshot has exactly the files that were hashed. Only the application's start can have changed
            // them, so another snapshot would not help.
            let is_volume = expected.path == file_state::VOLUME;
            if is_volume {
                checks.state.expect(instance, expected.clone());
            }
            let started = Instant::now();
            let hashing = hash_state(self.context, dispatcher, checks, expected.position, Occasion::Snapshot);
            let hashed = self.stop.run_until_cancelled(hashing).await;
            if let Some(Ok(_)) = hashed {
                tracing::info!(position = %expected.position, took = ?started.elapsed(), "checked the restored state");
            }
            if is_volume {
                return hashed.map(drop).ok_or(Halt::Stopped);
            }
            match hashed.ok_or(Halt::Stopped)? {
                Ok(Some(found)) if found.path == expected.path && found.hash != expected.hash => {
                    let what = diagnosis::state_differs_after_restore(expected);
                    if is_trial {
                        return Err(Halt::Wait(diagnosis::resync_check_failed(&what)));
                    }
                    let contradiction = Contradiction { position: expected.position, what };
                    return Ok(checks.replay.add_contradiction(contradiction)?);
                }
                Ok(_) => break,
                Err(why) if is_trial && failures + 1 == MAX_TRIAL_CHECKS => {
                    return Err(Halt::Wait(diagnosis::state_check_failed(&why)));
                }
                Err(why) => self.halts.set_waiting(Some(diagnosis::state_check_failed(&why))),
            }
            failures += u32::from(is_trial);
            self.context.check_instance()?;
            sleep_or_stop(self.stop, STATE_CHECK_RETRY_DELAY).await?;
        }
        Ok(())
    }
}
