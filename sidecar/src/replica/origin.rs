//! Opens the log for the apply loop: verifies its incarnation and the last applied entry, and finds the
//! initial settings.

use std::time::Duration;

use decree_wire::ancestor::Ancestor;
use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::settings::Settings;
use tokio::time::Instant;

use super::halt::{Beyond, Halt};
use super::rows::Last;
use super::trouble;
use crate::log::{Error, Log, Mark, Reader, Stored};

/// How long to wait for the last applied entry. A new leader's log end may briefly lag behind earlier reads.
const LIMIT: Duration = Duration::from_secs(15);
const WAIT: Duration = Duration::from_millis(500);

/// A verified log, open for reading.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) incarnation: Incarnation,
    /// The log's earlier epochs.
    pub(super) ancestors: Vec<Ancestor>,
    pub(super) reader: Box<dyn Reader>,
    /// Entries already read, in order.
    pub(super) ahead: Vec<Stored>,
}

/// A replica's previous position in the log.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stood<'a> {
    /// Before the first entry.
    Before,
    /// After this entry. Reading resumes from there.
    After(&'a Last),
    /// After this entry, before a rebuild. Reading restarts from the beginning.
    Once(&'a Last),
}

/// Opens the log after verifying that it is the same one as before and still contains the applied entries.
pub(super) async fn open(
    log: &dyn Log,
    expected: Option<Incarnation>,
    stood: Option<(&Incarnation, Stood<'_>)>,
) -> Result<Origin, Halt> {
    let Some(expected) = expected else { return Err(Halt::Wait(trouble::waiting_for_topic())) };
    let found = log.incarnation().await.map_err(|error| lost(&error))?;
    let ancestors = log.ancestors().await.map_err(|error| lost(&error))?;
    if let Some((before, stood)) = stood.filter(|(before, _)| **before != found) {
        descends(&ancestors, before, stood, &found)?;
    }
    if found != expected {
        return Err(Halt::Wait(trouble::other_topic(&found, &expected)));
    }
    let (reader, ahead) = match stood.map(|(_, stood)| stood) {
        None | Some(Stood::Before) => read(log, Position(0)).await?,
        Some(Stood::After(last)) => resume(log, last).await?,
        Some(Stood::Once(last)) => {
            // Verify that the log still has the applied entries before replaying any of it.
            drop(resume(log, last).await?);
            read(log, Position(0)).await?
        }
    };
    Ok(Origin { incarnation: found, ancestors, reader, ahead })
}

/// Checks that the log's current epoch continues from the replica's position in an earlier one.
fn descends(
    ancestors: &[Ancestor],
    before: &Incarnation,
    stood: Stood<'_>,
    found: &Incarnation,
) -> Result<(), Halt> {
    let Some(life) = ancestors.iter().find(|ancestor| ancestor.incarnation == *before) else {
        let why = format!("its id changed from {before} to {found}");
        return Err(Halt::ForAll(trouble::replaced(&why)));
    };
    match stood {
        Stood::After(last) | Stood::Once(last) if life.fork.is_some_and(|fork| last.position <= fork) => {
            Ok(())
        }
        Stood::After(last) | Stood::Once(last) => Err(beyond(last.position, life)),
        // Nothing was applied, but the settings that the replica found may be lost too.
        Stood::Before => Err(beyond(Position(0), life)),
    }
}

/// The halt for a replica that applied entries beyond the surviving part of epoch `life`.
pub(super) fn beyond(applied: Position, life: &Ancestor) -> Halt {
    Halt::Beyond(Beyond { fork: life.fork, why: trouble::beyond(applied, life) })
}

/// Rereads and verifies the last applied entry, then continues after it.
async fn resume(log: &dyn Log, last: &Last) -> Result<(Box<dyn Reader>, Vec<Stored>), Halt> {
    let mut reader = match log.read(last.position).await {
        Ok(reader) => reader,
        Err(error) => return behind(log, last, error).await,
    };
    let deadline = Instant::now() + LIMIT;
    loop {
        let batch = match reader.next(WAIT).await {
            Ok(batch) => batch,
            Err(error) => return behind(log, last, error).await,
        };
        let mut entries = batch.entries.into_iter();
        if let Some(first) = entries.next() {
            if first.entry.position != last.position || !same(first.mark, last.mark) {
                // Halt only this agent. Others may not have reached that position and can continue.
                let why =
                    format!("the entry at position {} differs from the one that was applied", last.position);
                return Err(Halt::For(trouble::replaced(&why)));
            }
            return Ok((reader, entries.collect()));
        }
        if Instant::now() >= deadline {
            return Err(match batch.end {
                Some(end) if batch.next >= end => Halt::Short(trouble::replaced(&format!(
                    "it ends at {end}, but position {} was already applied",
                    last.position
                ))),
                _ => Halt::Wait(trouble::unreachable(&Error::Unreachable(format!(
                    "timed out reading position {} after {LIMIT:?}",
                    last.position
                )))),
            });
        }
    }
}

/// Whether two marks identify the same entry.
pub(super) fn same(now: Mark, then: Mark) -> bool {
    let epochs = now.leader_epoch.zip(then.leader_epoch);
    now.hash == then.hash && epochs.is_none_or(|(now, then)| now == then)
}

/// Handles an error while rereading `last`. If the log was trimmed just past it, nothing is missing and
/// reading continues.
async fn behind(log: &dyn Log, last: &Last, error: Error) -> Result<(Box<dyn Reader>, Vec<Stored>), Halt> {
    match error {
        Error::Trimmed { earliest, .. } if earliest <= last.position.next() => {
            read(log, last.position.next()).await
        }
        error => Err(lost(&error)),
    }
}

/// Opens a reader and reads one batch, because only a read reveals whether the position exists.
async fn read(log: &dyn Log, from: Position) -> Result<(Box<dyn Reader>, Vec<Stored>), Halt> {
    let mut reader = log.read(from).await.map_err(|error| lost(&error))?;
    let batch = reader.next(WAIT).await.map_err(|error| lost(&error))?;
    Ok((reader, batch.entries))
}

/// Classifies an error from opening the log. A later read error reopens the log and is confirmed here, so a
/// single error never halts the replica.
fn lost(error: &Error) -> Halt {
    match error {
        Error::Trimmed { asked, earliest } => Halt::For(trouble::trimmed(*asked, *earliest)),
        Error::LostEnd { .. } => Halt::Short(trouble::replaced(&error.to_string())),
        Error::Unreachable(_)
        | Error::Unknown(_)
        | Error::Full
        | Error::TooLarge(_)
        | Error::Replaced(_)
        | Error::Missing(_)
        | Error::Invalid(_) => Halt::Wait(trouble::unreachable(error)),
    }
}

/// Finds the first settings entry in `stored`. It applies from the start of the log.
pub(super) fn settings(
    stored: &[Stored],
    engine: &EngineName,
    cluster: &str,
) -> Result<Option<Settings>, Halt> {
    for Stored { entry, .. } in stored {
        match &entry.body {
            Body::Control(Control::Settings(settings)) => {
                let own = settings.engine == *engine && settings.cluster == cluster;
                return match own {
                    true => Ok(Some(settings.clone())),
                    // Nothing is applied yet, so wait: the log may still be adopted, which updates the
                    // configured cluster.
                    false => Err(Halt::Wait(trouble::foreign(settings, engine))),
                };
            }
            Body::Control(Control::Unknown { kind, reason }) if kind == "settings" => {
                return Err(Halt::For(trouble::unknown_control(entry.position, kind, reason)));
            }
            Body::Control(_) | Body::Command(_) | Body::Void(_) => {}
        }
    }
    Ok(None)
}
