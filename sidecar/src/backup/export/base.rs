//! Chooses what an export starts from: a snapshot of each class, or the log's start.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::delivery::format_time;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use tokio::time::timeout;

use super::reader::ExportReader;
use super::request::{Point, Request, is_within};
use super::source::Source;
use crate::backup::error::Error;
use crate::backup::format::header::Trailer;
use crate::log::follower::Follower;
use crate::log::{self, Log, StoredEntry};
use crate::protocol::subscriptions::ledger::Ledger;
use crate::replica::Values;
use crate::snapshot::catalog::Catalog;
use crate::snapshot::error::Error as SnapshotError;
use crate::snapshot::manifest::{Lineage, Manifest};
use crate::snapshot::part::PartReader;
use crate::snapshot::store::fetch_or_mark;

const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for finding the first settings, which are among a log's first entries.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Base {
    /// One for each class, or none.
    pub(super) snapshots: Vec<Manifest>,
    /// The settings at the start.
    pub(super) settings: Settings,
    pub(super) subscriptions: Ledger,
    /// The export's end if no entry follows.
    pub(super) start: Trailer,
}

impl Base {
    pub(super) async fn choose(
        source: &Source,
        request: &Request,
        lineage: &Lineage,
        head: Position,
    ) -> Result<Self, Error> {
        let trusted = trusted_snapshots(source, lineage, head, request.until).await?;
        let Request { until, since, .. } = *request;
        if let Some(base) = Self::of_snapshots(source, trusted.iter().rev(), [until, since]).await? {
            return Ok(base);
        }
        if is_readable(&*source.log, Position(0)).await? {
            return Self::of_log_start(&*source.log, until).await;
        }
        if since.is_some()
            && let Some(base) = Self::of_snapshots(source, trusted.iter(), [until, None]).await?
        {
            return Ok(base);
        }
        let earliest = Self::of_snapshots(source, trusted.iter(), [None, None]).await?;
        let earliest = earliest.and_then(|base| {
            base.snapshots.iter().map(|manifest| (manifest.needed_until(), manifest.time)).max()
        });
        Err(Error::Refused(match earliest {
            Some((position, time)) => format!(
                "the history was trimmed, and the earliest point that can be exported is position {position} at {}; \
                 set spec.snapshots.retain to keep more",
                format_time(time)
            ),
            None => "the log was trimmed, and not every class has a usable snapshot".into(),
        }))
    }

    /// Takes each class's first candidate that lies within the `limits` and that the log continues.
    async fn of_snapshots<'a>(
        source: &Source,
        candidates: impl Iterator<Item = &'a Manifest>,
        limits @ [until, _]: [Option<Point>; 2],
    ) -> Result<Option<Self>, Error> {
        let mut chosen = BTreeMap::new();
        for manifest in candidates {
            let class = &manifest.id.class;
            let position = manifest.id.position;
            let fits = |time| limits.into_iter().all(|limit| is_within(limit, position, time));
            // The manifest's time is from the agent's clock, which may be behind the log's. A handover's snapshot
            // is stored after the commands that wait for it are logged, so only its log time counts.
            if !chosen.contains_key(class)
                && fits(if manifest.revisions.is_some() { i64::MIN } else { manifest.time })
                && let Some(values) =
                    read_values(source, manifest).await?.filter(|values| fits(values.log_time))
                && is_readable(&*source.log, manifest.first_read()).await?
                && includes_events(source, manifest, until).await?
            {
                chosen.insert(class, (manifest, values));
            }
        }
        let Some((first, values)) = chosen.values().min_by_key(|(manifest, _)| manifest.id.position) else {
            return Ok(None);
        };
        let Values { log_time, settings, subscriptions, .. } = values;
        Ok(settings.classes.keys().all(|class| chosen.contains_key(class)).then(|| Self {
            snapshots: chosen.values().map(|(manifest, _)| (*manifest).clone()).collect(),
            settings: settings.clone(),
            subscriptions: subscriptions.clone(),
            start: Trailer {
                last: first.id.position,
                time: *log_time,
                read_only: settings.is_read_only(),
                ..Trailer::default()
            },
        }))
    }

    async fn of_log_start(log: &dyn Log, until: Option<Point>) -> Result<Self, Error> {
        let find = async {
            let mut follower = Follower::new(Position(0));
            loop {
                for stored in follower.next(log, READ_TIMEOUT).await?.entries {
                    if let Body::Control(Control::Settings(settings)) = stored.entry.body {
                        return Ok::<_, Error>((stored.entry.position, stored.entry.log_time, settings));
                    }
                }
            }
        };
        let found = timeout(SETTINGS_TIMEOUT, find).await;
        let (position, time, settings) =
            found.map_err(|_| Error::Unavailable("the log has no settings entry yet".into()))??;
        if !is_within(until, position, time) {
            return Err(Error::Refused(format!(
                "the history begins only at position {position}, at {}",
                format_time(time)
            )));
        }
        Ok(Self {
            snapshots: Vec::new(),
            settings,
            subscriptions: Ledger::default(),
            start: Trailer::default(),
        })
    }
}

/// The snapshots before `head` that may replace the log, oldest first. A revision's origin takes the place of the snapshot
/// that it was made from, if that revision became active by `until`.
async fn trusted_snapshots(
    source: &Source,
    lineage: &Lineage,
    head: Position,
    until: Option<Point>,
) -> Result<Vec<Manifest>, Error> {
    let Some((store, _)) = &source.snapshots else { return Ok(Vec::new()) };
    let mut catalog = Catalog::load(&**store, lineage.clone()).await?;
    catalog.skips.clone_from(&source.skips);
    catalog.unaffected.clone_from(&source.unaffected);
    let mut trusted: Vec<Manifest> = Vec::new();
    for manifest in &catalog.snapshots {
        if manifest.needed_until() >= head || !catalog.is_sound(manifest) {
            continue;
        }
        if manifest.id.origin_of.is_some() {
            if !was_activated(source, manifest, head, until).await? {
                continue;
            }
            trusted.retain(|earlier| {
                (&earlier.id.class, earlier.id.position) != (&manifest.id.class, manifest.id.position)
            });
        }
        trusted.push(manifest.clone());
    }
    Ok(trusted)
}

/// Whether the handover of an origin completed before `head` and by `until`.
async fn was_activated(
    source: &Source,
    origin: &Manifest,
    head: Position,
    until: Option<Point>,
) -> Result<bool, Error> {
    let Some(mut revisions) = origin.revisions.as_ref().map(|stored| stored.revisions.clone()) else {
        return Ok(false);
    };
    if !is_readable(&*source.log, revisions.changed).await? {
        return Ok(false);
    }
    let mut reader = ExportReader::open(&source.log, revisions.changed.next()).await?;
    while reader.position() < head {
        for StoredEntry { entry, .. } in reader.read(head).await? {
            if entry.position >= head || !is_within(until, entry.position, entry.log_time) {
                return Ok(false);
            }
            revisions.observe(&entry, &origin.id.class);
            if revisions.open.as_ref().map(|open| open.begin) != origin.id.origin_of {
                return Ok(revisions.began == origin.id.origin_of);
            }
        }
    }
    Ok(false)
}

/// Returns `None` if the snapshot is damaged or was just pruned.
async fn read_values(source: &Source, manifest: &Manifest) -> Result<Option<Values>, Error> {
    let Some((store, area)) = &source.snapshots else { return Ok(None) };
    let staging = area.create()?;
    match fetch_or_mark(&**store, &manifest.values, &staging).await {
        Ok(()) => Ok(Some(Values::read(PartReader::open(&staging, &manifest.values)?)?)),
        Err(SnapshotError::Missing(_) | SnapshotError::Damaged(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Whether an export up to `until` has the events of a snapshot's commands. Otherwise a restore must replay those commands.
async fn includes_events(source: &Source, manifest: &Manifest, until: Option<Point>) -> Result<bool, Error> {
    let last = manifest.needed_until();
    if until.is_none() || last == manifest.id.position {
        return Ok(true);
    }
    let mut reader = ExportReader::open(&source.log, last).await?;
    while reader.position() <= last {
        if let Some(stored) = reader.read(last.next()).await?.first() {
            return Ok(is_within(until, last, stored.entry.log_time));
        }
    }
    Ok(false)
}

/// Only a read reveals whether a position was trimmed.
async fn is_readable(log: &dyn Log, from: Position) -> Result<bool, Error> {
    match async { log.read(from).await?.next(READ_TIMEOUT).await }.await {
        Ok(_) => Ok(true),
        Err(log::Error::Trimmed { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
