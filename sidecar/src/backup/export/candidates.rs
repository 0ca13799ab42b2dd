//! Finds the snapshots of one class that an export can start from.
//!
//! `Timeline::starts` says which snapshots are allowed. The manifests name the earlier activations, and the export
//! reads from the log how the last handover ended.
//!
//! A command's events enter the log after the command. If the export ends between the two, it starts from an earlier
//! snapshot, whose replay produces the events again.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use decree_wire::position::Position;

use super::late_events;
use super::reader::{EntryReader, ExportReader, is_readable};
use super::request::{Point, is_within};
use super::source::{Agents, Source};
use crate::backup::error::Error;
use crate::protocol::revisions::Revisions;
use crate::protocol::snapshot_key::SnapshotKey;
use crate::replica::Values;
use crate::snapshot::catalog::Catalog;
use crate::snapshot::error::Error as SnapshotError;
use crate::snapshot::manifest::Manifest;
use crate::snapshot::part::PartReader;
use crate::snapshot::store::fetch_or_mark;
use crate::snapshot::timeline::{Earliest, Timeline};

/// A snapshot that the log continues, as the export stores it.
#[derive(Debug)]
pub(super) struct Chosen {
    pub(super) manifest: Manifest,
    pub(super) values: Values,
}

pub(super) struct Candidates<'a> {
    source: &'a Source,
    catalog: &'a Catalog,
    timeline: Timeline<'a>,
    until: Option<Point>,
    head: Position,
    /// The last position of the activation in which the export ends.
    end: Position,
}

impl<'a> Candidates<'a> {
    pub(super) async fn find(
        source: &'a Source,
        catalog: &'a Catalog,
        class: &'a str,
        until: Option<Point>,
        head: Position,
    ) -> Result<Self, Error> {
        let mut timeline = catalog.timeline(class);
        for revisions in timeline.unfinished() {
            timeline.add_activation(&finish_handover(source, class, revisions.clone(), head).await?);
        }
        let mut candidates = Self { source, catalog, timeline, until, head, end: head };
        for first in candidates.timeline.activated_at().into_iter().rev() {
            if candidates.reaches(first).await? {
                break;
            }
            candidates.end = Position(first.0.saturating_sub(1));
        }
        Ok(candidates)
    }

    /// The origin from which the state at the export's end descends.
    fn origin(&self) -> Option<SnapshotKey> {
        self.timeline.starts(self.end).origin
    }

    /// Whether a replay from the log's start would not produce the state that follows this snapshot.
    pub(super) fn is_irreplaceable(&self, manifest: &Manifest) -> bool {
        self.timeline.starts(manifest.id.position.next().min(self.end)).origin.is_some()
    }

    /// The newest snapshot that the export's end can start from. With `since`, the newest one up to there instead.
    pub(super) async fn newest(&self, since: Option<Point>) -> Result<Option<Chosen>, Error> {
        let mut snapshots = match since {
            None => self.timeline.starts(self.end).snapshots,
            Some(_) => self.timeline.starts_up_to(self.end),
        };
        snapshots.reverse();
        self.first_usable(snapshots, since).await
    }

    /// The snapshot from which a backtest covers the most commands. An origin replaces the one that it was made from.
    pub(super) async fn oldest(&self) -> Result<Option<Chosen>, Error> {
        let mut snapshots = self.timeline.starts_up_to(self.end);
        snapshots.sort_by_key(|manifest| (manifest.id.position, Reverse(manifest.key())));
        self.first_usable(snapshots, None).await
    }

    /// The snapshot from which every later point of a trimmed log can be exported, regardless of the request.
    pub(super) async fn earliest(&self) -> Result<Option<&'a Manifest>, Error> {
        let mut usable = BTreeSet::new();
        for manifest in self.timeline.starts_up_to(self.head) {
            if self.is_continued(manifest).await? {
                usable.insert(manifest.key());
            }
        }
        Ok(match self.timeline.earliest(false, |manifest| usable.contains(&manifest.key())) {
            Some(Earliest::Snapshot(manifest)) => Some(manifest),
            Some(Earliest::LogStart) | None => None,
        })
    }

    async fn first_usable(
        &self,
        snapshots: Vec<&'a Manifest>,
        since: Option<Point>,
    ) -> Result<Option<Chosen>, Error> {
        for manifest in snapshots {
            let position = manifest.id.position;
            let fits = |time| is_within(self.until, position, time) && is_within(since, position, time);
            // The manifest's time is from the agent's clock, which may be behind the log's. A handover's snapshot
            // is stored after the commands that wait for it are logged, so only its log time counts.
            if fits(if manifest.revisions.is_some() { i64::MIN } else { manifest.time })
                && let Some(values) = read_values(self.source, manifest).await?
                && fits(values.log_time)
                && self.is_continued(manifest).await?
                && !self.is_of_other_log(&values).await?
            {
                let last = manifest.needed_until();
                if last == position || self.reaches(last).await? {
                    return Ok(Some(Chosen { manifest: manifest.clone(), values }));
                }
                // For any other snapshot, a replay from an earlier one produces the missing events.
                if Some(manifest.key()) == self.origin() {
                    let manifest = late_events::narrow(self.source, manifest, &values.subscriptions).await?;
                    return Ok(Some(Chosen { manifest, values }));
                }
            }
        }
        Ok(None)
    }

    async fn is_continued(&self, manifest: &Manifest) -> Result<bool, Error> {
        Ok(self.catalog.is_sound(manifest) && is_readable(&*self.source.log, manifest.first_read()).await?)
    }

    /// Whether the snapshot ends at an entry that the exported log does not have. A member trims only behind its own.
    async fn is_of_other_log(&self, values: &Values) -> Result<bool, Error> {
        let log = &self.source.log;
        if !matches!(self.source.agents, Agents::Conflicting)
            || !is_readable(&**log, values.position()).await?
        {
            return Ok(false);
        }
        let entries = ExportReader::open(log, values.position()).await?.read(self.head).await?;
        Ok(!entries.first().is_some_and(|entry| values.ends_at(entry)))
    }

    /// Whether the export has an entry at `position` or later. It cannot end before a trimmed one.
    async fn reaches(&self, position: Position) -> Result<bool, Error> {
        if position >= self.head || !is_within(self.until, position, i64::MIN) {
            return Ok(false);
        }
        if self.until.is_none() || !is_readable(&*self.source.log, position).await? {
            return Ok(true);
        }
        let mut reader = EntryReader::open(&self.source.log, position).await?;
        let next = reader.next_before(self.head).await?;
        Ok(next.is_some_and(|entry| is_within(self.until, entry.position, entry.log_time)))
    }
}

/// Follows the log until the class continues after the open handover in `revisions`, or up to `head`.
async fn finish_handover(
    source: &Source,
    class: &str,
    mut revisions: Revisions,
    head: Position,
) -> Result<Revisions, Error> {
    let from = revisions.changed.next();
    if from >= head || !is_readable(&*source.log, from).await? {
        return Ok(revisions);
    }
    let mut reader = EntryReader::open(&source.log, from).await?;
    while (revisions.open.is_some() || revisions.final_snapshot.is_some())
        && let Some(entry) = reader.next_before(head).await?
    {
        revisions.observe(&entry, class);
    }
    Ok(revisions)
}

/// Returns `None` if the snapshot is damaged or was just pruned.
pub(super) async fn read_values(source: &Source, manifest: &Manifest) -> Result<Option<Values>, Error> {
    let Some((store, area)) = &source.snapshots else { return Ok(None) };
    let staging = area.create()?;
    match fetch_or_mark(&**store, &manifest.values, &staging).await {
        Ok(()) => Ok(Some(Values::read(PartReader::open(&staging, &manifest.values)?)?)),
        Err(SnapshotError::Missing(_) | SnapshotError::Damaged(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
