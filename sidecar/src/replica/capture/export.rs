//! Exports a replica's journal into a snapshot, and derives the delivered commands from the log.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::document::skips::Place;
use decree_wire::entry::Body;
use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use futures::future::BoxFuture;
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout};

use super::class_start;
use super::server_errors::ServerErrors;
use crate::app::Delivery;
use crate::log::follower::Follower;
use crate::log::{self, Log, StoredEntry};
use crate::protocol::calls::span::CallSpan;
use crate::protocol::erasure::Erasure;
use crate::protocol::note::StreamStop;
use crate::replica::core::decision::{ActiveSettings, Decided, Decider, LogState, Role};
use crate::replica::core::restore::original_response;
use crate::replica::journal;
use crate::replica::journal::transfer::FrozenJournal;
use crate::replica::ports::backpressure::Queues;
use crate::replica::ports::calls::{CallRecords, RecordedCalls};
use crate::replica::values::Values;
use crate::snapshot::Snapshots;
use crate::snapshot::capture::{Export, RecordVisitor, Visitor};
use crate::snapshot::command::{StoredCalls, StoredCommand};
use crate::snapshot::error::Error;
use crate::snapshot::manifest::LoggedEvents;
use crate::snapshot::part::{Part, PartWriter};
use crate::util::ambient::block_on;

const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the log may return nothing, although the entries are known to exist.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for reading the log up to the entry that added a class.
const CLASS_START_TIMEOUT: Duration = Duration::from_secs(1800);

/// A replica as it was at one position.
#[derive(Debug)]
pub(crate) struct ReplicaExport {
    pub(crate) values: Values,
    pub(crate) journal: FrozenJournal,
    /// The journal has deleted its rows before this position.
    pub(crate) swept: Position,
    /// Set for an origin, which is useless in a log that ends before this entry of its handover.
    pub(crate) needs_log_until: Option<Position>,
    /// See [`LoggedEvents::pending`].
    pub(crate) pending: Option<Part>,
    /// The errors that may yet turn out to be missing writes.
    pub(crate) server_errors: ServerErrors,
    pub(crate) role: Role,
    pub(crate) log: Arc<dyn Log>,
    pub(crate) queues: Queues,
    pub(crate) calls: Arc<dyn RecordedCalls>,
    pub(crate) snapshots: Snapshots,
}

impl From<journal::Error> for Error {
    fn from(error: journal::Error) -> Self {
        Self::failed(error)
    }
}

impl Export for ReplicaExport {
    fn values(&self, out: &mut PartWriter) -> Result<(), Error> {
        serde_json::to_writer(out, &self.values).map_err(Error::failed)
    }

    fn outcomes(&self, out: &mut PartWriter) -> Result<(), Error> {
        self.journal.outcomes(self.values.kept.from, self.values.last.position, out)
    }

    fn has_unemitted_events(&self) -> bool {
        self.queues.delay_snapshot(self.values.last.position, &self.values.settings)
    }

    fn logged_events(&self) -> LoggedEvents {
        let ledger = &self.values.subscriptions;
        let is_source = ledger.iter().any(|(_, active)| active.source == self.role.class);
        let of_handover = self
            .needs_log_until
            .map(|position| Place { log: self.role.lineage.epoch_of(position).clone(), position });
        let has_own_events = is_source && (of_handover.is_none() || self.pending.is_some());
        let of_queues = if has_own_events { self.queues.appended_by() } else { None };
        let appended_by = of_handover.into_iter().chain(of_queues).max_by_key(|place| place.position);
        LoggedEvents { unsent_from: ledger.unsent_from(), appended_by, pending: self.pending.clone() }
    }

    fn confirm_writes(&self) -> BoxFuture<'_, Result<(), Error>> {
        let next = self.values.last.position.next();
        Box::pin(self.server_errors.confirm(&*self.log, &self.role.class, next))
    }

    fn store_class_starts(&self) -> BoxFuture<'_, Result<(), Error>> {
        let classes: Vec<String> = self.values.settings.classes_starting_now().cloned().collect();
        Box::pin(async move {
            for class in classes {
                let role = Role { class, ..self.role.clone() };
                let store = class_start::store(&*self.log, &self.snapshots, &role);
                let why = match timeout(CLASS_START_TIMEOUT, store).await {
                    // Withholding this snapshot would not bring those entries back.
                    Ok(Ok(()) | Err(class_start::Error::Log(log::Error::Trimmed { .. }))) => continue,
                    Ok(Err(error)) => error.to_string(),
                    Err(elapsed) => elapsed.to_string(),
                };
                return Err(Error::Failed(format!("cannot store the start of class {}: {why}", role.class)));
            }
            Ok(())
        })
    }

    fn erasure(&self) -> Option<Erasure> {
        self.values.erasure
    }

    fn floor(&self) -> Position {
        self.values.floor
    }

    fn window(&self, from: Position, visit: RecordVisitor<'_>) -> Result<(), Error> {
        self.journal.window(from..=self.values.last.position, visit)
    }

    fn history_start(&self) -> Position {
        self.swept
    }

    fn commands(&self, after: Option<&[u8]>, visit: Visitor<'_, StoredCommand>) -> Result<(), Error> {
        let (from, state) = match after.map(Values::read).transpose()? {
            Some(base) => (base.last.position.next(), base.log_state(&self.role.class)),
            None => (
                Position(0),
                LogState::initial(ActiveSettings::new(self.first_settings()?, &self.role.class)),
            ),
        };
        let mut decider = Decider::new(self.role.clone(), state);
        let records = self.calls.open_records();
        self.read(from, |stored| {
            // The journal knows the duplicates. Merging a duplicate of a totals record changes nothing.
            let entry = decider.decide_without_deduplication(stored);
            self.stored_command(&entry, &*records)?.map_or(Ok(()), &mut *visit)?;
            Ok(None::<()>)
        })
        .map(drop)
    }
}

impl ReplicaExport {
    /// Reads the log up to the snapshot's position, or until `take` returns a value.
    fn read<T>(
        &self,
        from: Position,
        mut take: impl FnMut(StoredEntry) -> Result<Option<T>, Error>,
    ) -> Result<Option<T>, Error> {
        let last = self.values.last.position;
        let mut follower = Follower::new(from);
        wait_for_log(follower.open(&*self.log))?;
        let mut progressed = Instant::now();
        while follower.position() <= last {
            let batch_start = follower.position();
            let batch = wait_for_log(follower.next(&*self.log, READ_TIMEOUT))?;
            for stored in batch.entries.into_iter().filter(|stored| stored.entry.position <= last) {
                if let Some(found) = take(stored)? {
                    return Ok(Some(found));
                }
            }
            if batch.next > batch_start {
                progressed = Instant::now();
            } else if progressed.elapsed() > STALL_TIMEOUT {
                return Err(Error::Failed(format!("the log returned nothing for {STALL_TIMEOUT:?}")));
            }
        }
        Ok(None)
    }

    fn first_settings(&self) -> Result<Settings, Error> {
        let found = self.read(Position(0), |stored| match stored.entry.body {
            Body::Control(Control::Settings(settings)) => Ok(Some(settings)),
            _ => Ok(None),
        });
        found?.ok_or_else(|| Error::failed("the log has no settings entry"))
    }

    /// The command as it was delivered. The journal knows whether it was a duplicate or skipped instead.
    fn stored_command(
        &self,
        entry: &Decided,
        records: &dyn CallRecords,
    ) -> Result<Option<StoredCommand>, Error> {
        let Some(Delivery { command, identity, place }) = entry.delivery() else { return Ok(None) };
        if place.position < self.swept {
            return Err(Error::failed(
                "this agent no longer knows which of the oldest commands it delivered; restart one pod, which \
                 replays the log and can then take the snapshot",
            ));
        }
        let Some(past) = self.journal.delivered(place.position)? else { return Ok(None) };
        let aborted_status = if past.is_incomplete { aborted_status(place.position, records)? } else { None };
        let is_stopped = past.is_incomplete && aborted_status.is_none();
        let is_strict = entry.settings.log.has(LogCapability::StrictReplays);
        Ok(Some(StoredCommand {
            position: place.position,
            log_time: place.log_time,
            identity: identity.clone(),
            succeeded: past.succeeded,
            stream_stop: if is_stopped { stream_stop(place.position, records)? } else { None },
            aborted_status,
            calls: stored_calls(entry, records)?,
            response: past
                .response
                .map(|response| original_response(response, command, &entry.settings.class)),
            strict_generation: is_strict.then_some(entry.settings.class.digest_generation),
            command: command.clone(),
        }))
    }
}

/// Where the response to the command at `position` was stopped. That note may lie after the snapshot.
fn stream_stop(position: Position, records: &dyn CallRecords) -> Result<Option<StreamStop>, Error> {
    let found = block_on(unconstrained(timeout(STALL_TIMEOUT, records.stream_stop(position))));
    let missing =
        || Error::Failed(format!("cannot find where the stream at position {position} was stopped"));
    found.and_then(Result::ok).ok_or_else(missing)
}

/// The recorded calls of a command. Their responses may lie after the snapshot.
fn stored_calls(entry: &Decided, records: &dyn CallRecords) -> Result<StoredCalls, Error> {
    let position = entry.position();
    let class = &entry.settings.class.extensions;
    if !class.records_calls() {
        return Ok(StoredCalls::default());
    }
    let span = CallSpan::of_class(&entry.settings.class);
    let found = block_on(unconstrained(timeout(STALL_TIMEOUT, records.responses(position, span))));
    let missing =
        || Error::Failed(format!("cannot find the recorded calls of the command at position {position}"));
    let responses = found.and_then(Result::ok).flatten().ok_or_else(missing)?;
    let direct = class.deterministic.as_ref().map(|hook| hook.direct.clone()).unwrap_or_default();
    Ok(StoredCalls { upstreams: class.recorded.clone(), responses, routed: class.routed.clone(), direct })
}

/// The status of a command's response, if the application aborted it. The notes lie where recorded calls would.
fn aborted_status(position: Position, records: &dyn CallRecords) -> Result<Option<u16>, Error> {
    let found = block_on(unconstrained(timeout(STALL_TIMEOUT, records.aborted_status(position))));
    let missing = || Error::Failed(format!("cannot find how the response at position {position} ended"));
    found.and_then(Result::ok).flatten().ok_or_else(missing)
}

fn wait_for_log<T>(call: impl Future<Output = Result<T, log::Error>>) -> Result<T, Error> {
    let result = block_on(call).unwrap_or_else(|| Err(log::Error::Unreachable("it is not ready".into())));
    result.map_err(|error| Error::Failed(format!("cannot read the commands from the log: {error}")))
}
