//! Opens the log for the apply loop: verifies its incarnation and the last applied entry, and finds the
//! initial settings.

use std::time::Duration;

use decree_wire::ancestor::Ancestor;
use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::settings::Settings;
use tokio::time::Instant;

use super::diagnosis;
use super::halt::{Halt, LostEntries};
use super::schema::LastEntry;
use crate::log::{EntryFingerprint, Error, Log, Reader, StoredEntry};
use crate::snapshot::manifest::Lineage;

/// How long to wait for the last applied entry. A new leader's log end may briefly lag behind earlier reads.
const RESUME_TIMEOUT: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// A verified log, open for reading.
#[derive(Debug)]
pub(super) struct VerifiedLog {
    pub(super) incarnation: Incarnation,
    /// The log's earlier epochs.
    pub(super) ancestors: Vec<Ancestor>,
    pub(super) reader: Box<dyn Reader>,
    /// Entries already read, in order.
    pub(super) ahead: Vec<StoredEntry>,
}

/// A replica's previous position in the log.
#[derive(Clone, Copy, Debug)]
pub(super) enum ResumePoint<'a> {
    /// Before the first entry.
    Before,
    /// After this entry. Reading resumes from there.
    After(&'a LastEntry),
    /// After this entry, before a rebuild. Reading restarts from the beginning.
    Once(&'a LastEntry),
}

/// Opens the log after verifying that it is the same one as before and still contains the applied entries.
pub(super) async fn open(
    log: &dyn Log,
    expected: Option<Incarnation>,
    stood: Option<(&Incarnation, ResumePoint<'_>)>,
) -> Result<VerifiedLog, Halt> {
    let Lineage { incarnation, ancestors } = verify(log, expected, stood).await?;
    let (reader, ahead) = match stood.map(|(_, stood)| stood) {
        None | Some(ResumePoint::Before | ResumePoint::Once(_)) => read(log, Position(0)).await?,
        Some(ResumePoint::After(last)) => resume(log, last).await?,
    };
    Ok(VerifiedLog { incarnation, ancestors, reader, ahead })
}

/// Verifies that the log is the expected one and continues from the replica's previous position.
pub(super) async fn verify(
    log: &dyn Log,
    expected: Option<Incarnation>,
    stood: Option<(&Incarnation, ResumePoint<'_>)>,
) -> Result<Lineage, Halt> {
    let Some(expected) = expected else { return Err(Halt::Wait(diagnosis::waiting_for_topic())) };
    let found = log.incarnation().await.map_err(|error| classify_error(&error))?;
    let ancestors = log.ancestors().await.map_err(|error| classify_error(&error))?;
    if let Some((before, stood)) = stood.filter(|(before, _)| **before != found) {
        descends(&ancestors, before, stood, &found)?;
    }
    if found != expected {
        return Err(Halt::Wait(diagnosis::other_topic(&found, &expected)));
    }
    if let Some((_, ResumePoint::Once(last))) = stood {
        // Verify that the log has not lost the applied entries before replaying any of it.
        match resume(log, last).await {
            Ok(_) | Err(Halt::Trimmed(_)) => {}
            Err(halt) => return Err(halt),
        }
    }
    Ok(Lineage { incarnation: found, ancestors })
}

/// Checks that the log can be read from `from`.
pub(super) async fn check_readable(log: &dyn Log, from: Position) -> Result<(), Halt> {
    read(log, from).await.map(drop)
}

/// Checks that the log's current epoch continues from the replica's position in an earlier one.
fn descends(
    ancestors: &[Ancestor],
    before: &Incarnation,
    stood: ResumePoint<'_>,
    found: &Incarnation,
) -> Result<(), Halt> {
    let Some(life) = ancestors.iter().find(|ancestor| ancestor.incarnation == *before) else {
        let why = format!("its id changed from {before} to {found}");
        return Err(Halt::ForAll(diagnosis::replaced(&why)));
    };
    match stood {
        ResumePoint::After(last) | ResumePoint::Once(last)
            if life.fork.is_some_and(|fork| last.position <= fork) =>
        {
            Ok(())
        }
        ResumePoint::After(last) | ResumePoint::Once(last) => Err(lost_entries(last.position, life)),
        // Nothing was applied, but the settings that the replica found may be lost too.
        ResumePoint::Before => Err(lost_entries(Position(0), life)),
    }
}

/// The halt for a replica that applied entries beyond the surviving part of epoch `life`.
pub(super) fn lost_entries(applied: Position, life: &Ancestor) -> Halt {
    Halt::Beyond(LostEntries { fork: life.fork, why: diagnosis::lost_entries(applied, life) })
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
            if first.entry.position != last.position || !same(first.mark, last.mark) {
                // Halt only this agent. Others may not have reached that position and can continue.
                let why =
                    format!("the entry at position {} differs from the one that was applied", last.position);
                return Err(Halt::For(diagnosis::replaced(&why)));
            }
            return Ok((reader, entries.collect()));
        }
        if Instant::now() >= deadline {
            return Err(match batch.end {
                Some(end) if batch.next >= end => Halt::Short(diagnosis::replaced(&format!(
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

/// Whether two marks identify the same entry.
pub(super) fn same(now: EntryFingerprint, then: EntryFingerprint) -> bool {
    let epochs = now.leader_epoch.zip(then.leader_epoch);
    now.hash == then.hash && epochs.is_none_or(|(now, then)| now == then)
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
        Error::LostEnd { .. } => Halt::Short(diagnosis::replaced(&error.to_string())),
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
                let own =
                    settings.engine == *engine && cluster.is_none_or(|cluster| settings.cluster == cluster);
                return match own {
                    true => Ok(Some(settings.clone())),
                    // Nothing is applied yet, so wait: the log may still be adopted, which updates the
                    // configured cluster.
                    false => Err(Halt::Wait(diagnosis::foreign(settings, engine))),
                };
            }
            Body::Control(Control::Unknown { kind, reason }) if kind == "settings" => {
                return Err(Halt::For(diagnosis::unknown_control(entry.position, kind, reason)));
            }
            Body::Control(_) | Body::Command(_) | Body::Void(_) => {}
        }
    }
    Ok(None)
}
