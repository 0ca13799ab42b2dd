//! Opens the log for the apply loop: verifies its incarnation and the last applied entry, and finds the
//! initial settings.
//!
//! The incarnation identifies a log. It is the Kafka topic ID, the ID of the first Pulsar message, or part of a group's
//! genesis. If the log was replaced, truncated, or trimmed past every snapshot, the replica reports that instead of
//! continuing from the wrong place.

use std::time::Duration;

use decree_wire::ancestor::Ancestor;
use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::settings::Settings;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::diagnosis;
use super::halt::{Halt, LostEntries, POLL_INTERVAL};
use super::schema::LastEntry;
use crate::log::{Batch, Error, Log, Reader, StoredEntry};
use crate::snapshot::manifest::Lineage;

/// How long to wait for the last applied entry. A new leader's log end may briefly lag behind earlier reads.
const RESUME_TIMEOUT: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// A verified log, open for reading.
pub(super) struct VerifiedLog {
    pub(super) lineage: Lineage,
    pub(super) reader: Box<dyn Reader>,
    /// Entries already read, in order.
    pub(super) ahead: Vec<StoredEntry>,
}

/// A replica's previous position in the log.
#[derive(Clone, Copy, Debug)]
pub(super) enum ResumePoint<'a> {
    /// Before the first entry.
    Start,
    /// After this entry. Reading resumes from there.
    After(&'a LastEntry),
    /// After this entry, before a rebuild. Reading restarts from the beginning.
    Replay(&'a LastEntry),
}

/// Opens the log after verifying that it is the same one as before and still contains the applied entries.
pub(super) async fn open(
    log: &dyn Log,
    expected: Option<Incarnation>,
    resume_point: Option<(&Incarnation, ResumePoint<'_>)>,
) -> Result<VerifiedLog, Halt> {
    let lineage = verify(log, expected, resume_point).await?;
    let (reader, ahead) = match resume_point.map(|(_, resume_point)| resume_point) {
        None | Some(ResumePoint::Start | ResumePoint::Replay(_)) => read(log, Position(0)).await?,
        Some(ResumePoint::After(last)) => resume(log, last).await?,
    };
    Ok(VerifiedLog { lineage, reader, ahead })
}

/// Verifies that the log is the expected one and continues from the replica's previous position.
pub(super) async fn verify(
    log: &dyn Log,
    expected: Option<Incarnation>,
    resume_point: Option<(&Incarnation, ResumePoint<'_>)>,
) -> Result<Lineage, Halt> {
    let Some(expected) = expected else { return Err(Halt::Wait(diagnosis::waiting_for_topic())) };
    let found = log.incarnation().await.map_err(|error| classify_error(&error))?;
    let ancestors = log.ancestors().await.map_err(|error| classify_error(&error))?;
    if let Some((before, resume_point)) = resume_point.filter(|(before, _)| **before != found) {
        check_lineage(&ancestors, before, resume_point, &found)?;
    }
    if found != expected {
        return Err(Halt::Wait(diagnosis::other_topic(&found, &expected)));
    }
    if let Some((_, ResumePoint::Replay(last))) = resume_point {
        // Verify that the log has not lost the applied entries before replaying any of it.
        match resume(log, last).await {
            Ok(_) | Err(Halt::Trimmed(_)) => {}
            Err(halt) => return Err(halt),
        }
    }
    Ok(Lineage { incarnation: found, ancestors })
}

/// The head that this agent must reach after starting.
///
/// If the other Raft members stay unavailable, this is the committed end of the local log, because a StatefulSet may
/// create their pods only once this one is ready. That is safe: only committed entries are applied, and nothing new can
/// commit without the others. Local reads may be stale until they return, as on any partitioned agent.
pub(super) async fn start_head(log: &dyn Log) -> Result<Position, Halt> {
    log.head().await.or_else(|error| {
        let own = log.own_end().ok_or_else(|| Halt::Wait(diagnosis::unreachable(&error)))?;
        tracing::warn!(%error, %own, "cannot get the log's head; using the end of the local log");
        Ok(own)
    })
}

/// Checks that the log can be read from `from`.
pub(super) async fn check_readable(log: &dyn Log, from: Position) -> Result<(), Halt> {
    read(log, from).await.map(drop)
}

/// Checks that the log's current epoch continues from the replica's position in an earlier one.
fn check_lineage(
    ancestors: &[Ancestor],
    before: &Incarnation,
    resume_point: ResumePoint<'_>,
    found: &Incarnation,
) -> Result<(), Halt> {
    let Some(epoch) = ancestors.iter().find(|ancestor| ancestor.incarnation == *before) else {
        let why = format!("its id changed from {before} to {found}");
        return Err(Halt::Shared(diagnosis::replaced(&why)));
    };
    match resume_point {
        ResumePoint::After(last) | ResumePoint::Replay(last)
            if epoch.fork.is_some_and(|fork| last.position <= fork) =>
        {
            Ok(())
        }
        ResumePoint::After(last) | ResumePoint::Replay(last) => Err(lost_entries(last.position, epoch)),
        // Nothing was applied, but the settings that the replica found may be lost too.
        ResumePoint::Start => Err(lost_entries(Position(0), epoch)),
    }
}

/// The halt for a replica that applied entries beyond the surviving part of epoch `epoch`.
pub(super) fn lost_entries(applied: Position, epoch: &Ancestor) -> Halt {
    Halt::LostEntries(LostEntries { fork: epoch.fork, why: diagnosis::lost_entries(applied, epoch) })
}

/// Rereads and verifies the last applied entry, then continues after it.
async fn resume(log: &dyn Log, last: &LastEntry) -> Result<(Box<dyn Reader>, Vec<StoredEntry>), Halt> {
    let mut reader = match log.read(last.position).await {
        Ok(reader) => reader,
        Err(error) => return resume_after_trim(log, last, error).await,
    };
    let deadline = Instant::now() + RESUME_TIMEOUT;
    loop {
        let batch = match reader.next(READ_TIMEOUT).await {
            Ok(batch) => batch,
            Err(error) => return resume_after_trim(log, last, error).await,
        };
        let mut entries = batch.entries.into_iter();
        if let Some(first) = entries.next() {
            // Before its start, an imported log has only the records of unsent events.
            if first.entry.position > last.position && log.earliest().await == Ok(last.position.next()) {
                return Ok((reader, std::iter::once(first).chain(entries).collect()));
            }
            if !last.is_same_entry(LastEntry { position: first.entry.position, mark: first.mark }) {
                // Halt only this agent. Others may not have reached that position and can continue.
                let why =
                    format!("the entry at position {} differs from the one that was applied", last.position);
                return Err(Halt::Local(diagnosis::replaced(&why)));
            }
            return Ok((reader, entries.collect()));
        }
        if Instant::now() >= deadline {
            return Err(match batch.end {
                Some(end) if batch.next >= end => Halt::LogShortened(diagnosis::replaced(&format!(
                    "it ends at {end}, but position {} was already applied",
                    last.position
                ))),
                _ => Halt::Wait(diagnosis::unreachable(&Error::Unreachable(format!(
                    "timed out reading position {} after {RESUME_TIMEOUT:?}",
                    last.position
                )))),
            });
        }
    }
}

/// Handles an error while rereading `last`. If the log was trimmed just past it, nothing is missing and
/// reading continues.
async fn resume_after_trim(
    log: &dyn Log,
    last: &LastEntry,
    error: Error,
) -> Result<(Box<dyn Reader>, Vec<StoredEntry>), Halt> {
    match error {
        Error::Trimmed { earliest, .. } if earliest <= last.position.next() => {
            read(log, last.position.next()).await
        }
        error => Err(classify_error(&error)),
    }
}

/// Opens a reader and reads one batch, because only a read reveals whether the position exists.
async fn read(log: &dyn Log, from: Position) -> Result<(Box<dyn Reader>, Vec<StoredEntry>), Halt> {
    let mut reader = log.read(from).await.map_err(|error| classify_error(&error))?;
    let batch = reader.next(READ_TIMEOUT).await.map_err(|error| classify_error(&error))?;
    Ok((reader, batch.entries))
}

/// Classifies an error from opening the log. A later read error reopens the log and is confirmed here, so a
/// single error never halts the replica.
fn classify_error(error: &Error) -> Halt {
    match error {
        Error::Trimmed { asked, earliest } => Halt::Trimmed(diagnosis::trimmed(*asked, *earliest)),
        Error::LostEnd { .. } => Halt::LogShortened(diagnosis::replaced(&error.to_string())),
        Error::Unreachable(_)
        | Error::Unknown(_)
        | Error::Full
        | Error::TooLarge(_)
        | Error::Replaced(_)
        | Error::Missing(_)
        | Error::Invalid(_) => Halt::Wait(diagnosis::unreachable(error)),
    }
}

/// Finds the first settings entry in `stored`. It applies from the start of the log.
///
/// `cluster` is `None` for a log that a recovery has carried over, possibly from another cluster.
pub(super) fn settings(
    stored: &[StoredEntry],
    engine: &EngineName,
    cluster: Option<&str>,
) -> Result<Option<Settings>, Halt> {
    for StoredEntry { entry, .. } in stored {
        match &entry.body {
            Body::Control(Control::Settings(settings)) => {
                let is_own =
                    settings.engine == *engine && cluster.is_none_or(|cluster| settings.cluster == cluster);
                return match is_own {
                    true => Ok(Some(settings.clone())),
                    // Nothing is applied yet, so wait: the log may still be adopted, which updates the
                    // configured cluster.
                    false => Err(Halt::Wait(diagnosis::foreign(settings, engine))),
                };
            }
            Body::Control(Control::Unknown { kind, reason }) if kind == "settings" => {
                return Err(Halt::Local(diagnosis::unknown_control(entry.position, kind, reason)));
            }
            Body::Control(_) | Body::Command(_) | Body::Void(_) => {}
        }
    }
    Ok(None)
}

/// Reads the next batch, which is empty if nothing arrives in time.
pub(super) async fn next_batch(reader: &mut dyn Reader, stop: &CancellationToken) -> Result<Batch, Halt> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Err(Halt::Stopped),
        batch = reader.next(POLL_INTERVAL) => batch.map_err(|error| Halt::Wait(diagnosis::unreachable(&error))),
    }
}
