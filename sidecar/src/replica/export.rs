//! Exports a replica's journal into a snapshot, and derives the delivered commands from the log.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::record;
use decree_wire::settings::Settings;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

use super::config::Config;
use super::journal;
use super::journal::transfer::FrozenJournal;
use super::snapshot::Values;
use super::step::{self, Action, Context};
use super::streams;
use super::totals::{self, AppliedTotals};
use crate::events::Events;
use crate::log::Log;
use crate::log::note::StreamStop;
use crate::snapshot::capture::{Export, RecordVisitor, Visitor};
use crate::snapshot::command::StoredCommand;
use crate::snapshot::error::Error;
use crate::snapshot::manifest::Lineage;
use crate::snapshot::part::PartWriter;

const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the log may return nothing, although the entries are known to exist.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A replica as it was at one position.
#[derive(Debug)]
pub(super) struct ReplicaExport {
    pub(super) values: Values,
    pub(super) journal: FrozenJournal,
    /// The journal has deleted its rows before this position.
    pub(super) swept: Position,
    pub(super) config: Config,
    pub(super) lineage: Lineage,
    pub(super) log: Arc<dyn Log>,
    pub(super) events: Events,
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
        self.values.settings.events.is_some() && !self.events.outbox().has_emitted(self.values.last.position)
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
        let (from, mut state) = match after.map(Values::read).transpose()? {
            Some(Values { last, log_time, settings, totals, .. }) => {
                (last.position.next(), Replay { log_time, settings, totals })
            }
            None => (
                Position(0),
                Replay { log_time: 0, settings: self.first_settings()?, totals: AppliedTotals::default() },
            ),
        };
        self.read(from, |entry| {
            self.delivery(&mut state, entry)?.map_or(Ok(()), &mut *visit)?;
            Ok(None::<()>)
        })
        .map(drop)
    }
}

/// The state that determines what a command looked like when it was delivered.
struct Replay {
    log_time: i64,
    settings: Settings,
    totals: AppliedTotals,
}

impl ReplicaExport {
    /// Reads the log up to the snapshot's position, or until `take` returns a value.
    fn read<T>(
        &self,
        from: Position,
        mut take: impl FnMut(Entry) -> Result<Option<T>, Error>,
    ) -> Result<Option<T>, Error> {
        let failed = |error| Error::Failed(format!("cannot read the commands from the log: {error}"));
        let (runtime, last) = (Handle::current(), self.values.last.position);
        let mut reader = runtime.block_on(self.log.read(from)).map_err(failed)?;
        let (mut next, mut progressed) = (from, Instant::now());
        while next <= last {
            let batch = runtime.block_on(reader.next(READ_TIMEOUT)).map_err(failed)?;
            for stored in batch.entries.into_iter().filter(|stored| stored.entry.position <= last) {
                if let Some(found) = take(stored.entry)? {
                    return Ok(Some(found));
                }
            }
            if batch.next > next {
                (next, progressed) = (batch.next, Instant::now());
            } else if progressed.elapsed() > STALL_TIMEOUT {
                return Err(Error::Failed(format!("the log returned nothing for {STALL_TIMEOUT:?}")));
            }
        }
        Ok(None)
    }

    fn first_settings(&self) -> Result<Settings, Error> {
        let found = self.read(Position(0), |entry| match entry.body {
            Body::Control(Control::Settings(settings)) => Ok(Some(settings)),
            _ => Ok(None),
        });
        found?.ok_or_else(|| Error::failed("the log has no settings entry"))
    }

    /// Repeats the apply loop's decisions for one entry. The journal supplies those that depend on deduplication
    /// and skips.
    fn delivery(&self, state: &mut Replay, mut entry: Entry) -> Result<Option<StoredCommand>, Error> {
        let position = entry.position;
        record::restrict_to_level(&mut entry.body, state.settings.level());
        step::cap_version(&mut entry, &state.settings);
        state.log_time = state.log_time.max(entry.log_time);
        let context = Context {
            engine: &self.config.engine,
            version: self.config.version,
            incarnation: self.lineage.epoch_of(position),
            replicates: self.config.replicates,
            floor: Position(0),
            settings: &state.settings,
        };
        let mut command = match (step::step(&entry, None, None, context), entry.body) {
            (Action::Settings(settings), _) => {
                state.settings = settings;
                return Ok(None);
            }
            (Action::Deliver, Body::Command(command)) => command,
            _ => return Ok(None),
        };
        let identity = command.identity(context.engine, context.incarnation, position);
        if command.is_totals() {
            // Merging a duplicate again changes nothing.
            let merged =
                totals::merge(&state.totals, &command, state.settings.enabled_totals(), state.log_time);
            let Ok(merged) = merged else { return Ok(None) };
            state.totals = merged;
            let Some(delivery) = totals::delivery(&command, &state.totals, self.config.replicates) else {
                return Ok(None);
            };
            command = delivery;
        }
        if position < self.swept {
            return Err(Error::failed(
                "this agent no longer knows which of the oldest commands it delivered; restart one pod, which \
                 replays the log and can then take the snapshot",
            ));
        }
        let Some(delivery) = self.journal.delivered(position)? else { return Ok(None) };
        let stream_stop =
            delivery.is_stopped_stream.then(|| self.stream_stop(position)).transpose()?.flatten();
        let (log_time, succeeded) = (state.log_time, delivery.succeeded);
        Ok(Some(StoredCommand { position, log_time, identity, succeeded, stream_stop, command }))
    }

    /// Where the response to the command at `position` was stopped. That note may lie after the snapshot.
    fn stream_stop(&self, position: Position) -> Result<Option<StreamStop>, Error> {
        let found = timeout(STALL_TIMEOUT, streams::find_stop(&*self.log, &self.config.class, position));
        let missing =
            |_| Error::Failed(format!("cannot find where the stream at position {position} was stopped"));
        Handle::current().block_on(found).map_err(missing)
    }
}
