//! Exports an engine's history while its log keeps growing.

use std::io::Write;
use std::sync::Arc;

use decree_wire::ancestor::{Ancestor, MARGIN};
use decree_wire::origin::Origin;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::error::Error;
use super::format::header::{Content, Header, History, Trailer};
use super::format::writer::Writer;
use crate::snapshot::manifest::Lineage;
use crate::snapshot::staging::Staging;
use crate::snapshot::store::{Store, fetch_or_mark};
use crate::util::ambient::{now_ms, random_id};

mod base;
mod candidates;
mod late_events;
mod log_start;
mod open_calls;
mod reader;
mod refused_events;
pub(super) mod request;
mod selection;
pub(crate) mod source;
#[cfg(test)]
mod tests;

use base::Base;
use refused_events::RefusedEvents;
use request::{Point, Request};
use selection::Selection;
use source::Source;

/// A new engine's first position is a multiple of this.
const ROUNDING: u64 = 100_000;

/// An export whose start has been chosen.
#[derive(Debug)]
pub(crate) struct Export {
    header: Header,
    refused: RefusedEvents,
    selection: Selection,
    /// Set if the request asks for earlier commands, as for a backtest.
    may_cross_handovers: bool,
    /// Copies the snapshots at once, because they may be pruned before the entries are written.
    staged: Option<AbortOnDropHandle<Result<Staging, Error>>>,
}

impl Export {
    /// Fails if the history that `request` asks for is not available.
    pub(crate) async fn plan(source: Source, request: Request) -> Result<Self, Error> {
        let log = &source.log;
        let lineage = Lineage { incarnation: log.incarnation().await?, ancestors: log.ancestors().await? };
        let head = source.head().await?;
        if let Some(Point::Position(until)) = request.until
            && until >= head
        {
            return Err(Error::Refused(format!(
                "position {until} does not exist yet; the log's next position is {head}"
            )));
        }
        let Base { snapshots, store: overlay, settings, subscriptions, start } =
            Box::pin(Base::choose(&source, &request, &lineage, head)).await?;
        let first_position = Position(head.0.saturating_add(MARGIN).next_multiple_of(ROUNDING));
        let history = History {
            engine: source.engine.clone(),
            level: decree_wire::PROTOCOL_LEVEL,
            origin: origin(&source, &settings, lineage, first_position),
            classes: settings.classes.keys().cloned().collect(),
            snapshots,
            cursors: request.cursors,
            spec: request.spec,
        };
        let content = Content::History(Box::new(history));
        let mut header = Header { id: random_id().to_string(), created: now_ms(), first_position, content };
        let staged = match &source.snapshots {
            Some((store, area)) if !header.snapshots().is_empty() => {
                Some(AbortOnDropHandle::new(tokio::spawn(stage(
                    header.clone(),
                    overlay.unwrap_or_else(|| Arc::clone(store)),
                    area.create()?,
                ))))
            }
            Some(_) | None => None,
        };
        let refused = RefusedEvents::find(log, &header, &subscriptions).await?;
        let selection =
            Selection::open(source, &header, start, &settings, subscriptions, request.until, head).await?;
        if let Some(first) = refused.first() {
            header.extend_backlog(first);
        }
        Ok(Self { header, refused, selection, may_cross_handovers: request.since.is_some(), staged })
    }

    /// Writes the file. After an error, it ends in that error's message. Call this on a blocking thread.
    pub(crate) fn write(mut self, out: impl Write) -> Result<(), Error> {
        let mut writer = Writer::new(out, &self.header)?;
        let written = self.write_content(&mut writer);
        writer.finish(written)
    }

    fn write_content(&mut self, writer: &mut Writer<impl Write>) -> Result<Trailer, Error> {
        let runtime = Handle::current();
        writer.entries(|| runtime.block_on(self.refused.next()))?;
        writer.entries(|| runtime.block_on(self.selection.next()))?;
        if !self.may_cross_handovers {
            self.selection.check_restorable()?;
        }
        if let Some(staged) = self.staged.take() {
            let staging =
                runtime.block_on(staged).map_err(|error| Error::Unavailable(error.to_string()))??;
            writer.parts(&self.header, &staging)?;
        }
        Ok(self.selection.trailer())
    }
}

async fn stage(header: Header, store: Arc<dyn Store>, staging: Staging) -> Result<Staging, Error> {
    for (part, _) in header.parts() {
        let fetched = fetch_or_mark(&*store, part, &staging).await;
        fetched.map_err(|error| {
            Error::Unavailable(format!("cannot read the snapshot: {error}; export again"))
        })?;
    }
    Ok(staging)
}

/// What the exported log adds to the origin that its `settings` may already have.
fn origin(source: &Source, settings: &Settings, lineage: Lineage, first_position: Position) -> Origin {
    let mut origin = settings.origin().cloned().unwrap_or_else(|| Origin::new(source.engine.clone()));
    let skipped = source.skips.skipped.iter().filter(|place| *lineage.epoch_of(place.position) == place.log);
    origin.skipped.extend(skipped.map(|place| place.position));
    origin.skipped.sort_unstable();
    origin.skipped.dedup();
    origin.accepted_replay = origin.accepted_replay.max(source.accepted_replay);
    let fork = Some(Position(first_position.0 - 1));
    origin.epochs.extend(lineage.ancestors.into_iter().filter(|epoch| epoch.fork.is_some()));
    origin.epochs.push(Ancestor { incarnation: lineage.incarnation, base: Position(0), fork });
    origin
}
