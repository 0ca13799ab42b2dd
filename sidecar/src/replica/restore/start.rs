//! Keeps an empty replica of a class with `startAt: Now` from replaying the log before the entry that added the class.

use decree_wire::position::Position;
use tokio_util::sync::CancellationToken;

use crate::log;
use crate::replica::capture::class_start::{self, Error};
use crate::replica::context::Context;
use crate::replica::core::decision::Role;
use crate::replica::halt::Halt;
use crate::replica::pipeline::Pipeline;
use crate::replica::status::Halts;
use crate::replica::status::publisher::Writer;
use crate::replica::{diagnosis, resume};
use crate::snapshot::error::Error as SnapshotError;

/// Gives the class a snapshot to restore, if snapshots are on and it has none.
pub(in crate::replica) async fn provide_snapshot(
    context: &Context,
    pipeline: &Pipeline,
    halts: &Writer<Halts>,
    stop: &CancellationToken,
) -> Result<(), Halt> {
    let snapshots = context.snapshots.as_ref().map(|access| access.snapshots.clone());
    let Some(snapshots) = snapshots.filter(|snapshots| snapshots.settings().is_some()) else { return Ok(()) };
    let Some(role) = begin(context, pipeline, halts, stop).await? else { return Ok(()) };
    let store = async {
        // This also looks in the previous buckets.
        if snapshots.candidates().await?.is_empty() {
            class_start::store(&*context.log, &snapshots, &role).await?;
        }
        Ok::<_, Error>(())
    };
    match stop.run_until_cancelled(store).await.ok_or(Halt::Stopped)? {
        Err(Error::Log(log::Error::Trimmed { .. })) if !snapshots.is_synced() => {
            Err(Halt::Wait(diagnosis::restoring(None)))
        }
        Err(Error::Snapshot(error)) if resume::check_readable(&*context.log, Position(0)).await.is_ok() => {
            tracing::warn!(%error, "cannot store the class's first snapshot; starting from the log");
            Ok(())
        }
        stored => stored.map_err(wait),
    }
}

/// Moves a replica that has restored no snapshot to its class's start.
pub(in crate::replica) async fn skip_earlier_entries(
    context: &Context,
    pipeline: &mut Pipeline,
    halts: &Writer<Halts>,
    stop: &CancellationToken,
) -> Result<(), Halt> {
    let Some(role) = begin(context, pipeline, halts, stop).await? else { return Ok(()) };
    let derived = stop.run_until_cancelled(class_start::derive(&*context.log, &role, None)).await;
    let Some(values) = derived.ok_or(Halt::Stopped)?.map_err(wait)? else { return Ok(()) };
    let position = values.last.position;
    if let Some(version) = values.settings.version.filter(|version| *version > role.version) {
        return Err(Halt::Local(diagnosis::version_behind(position, version, role.version)));
    }
    pipeline.set_lineage(&role.lineage)?;
    Ok(pipeline.adopt(&values, &context.config, &role.lineage)?)
}

/// Verifies the log. Returns `None` if the replica need not look for its class's start.
async fn begin(
    context: &Context,
    pipeline: &Pipeline,
    halts: &Writer<Halts>,
    stop: &CancellationToken,
) -> Result<Option<Role>, Halt> {
    if !context.options.starts_now || pipeline.checkpointer.current().is_some() {
        return Ok(None);
    }
    let lineage = stop.run_until_cancelled(pipeline.verify_log(context)).await.ok_or(Halt::Stopped)??;
    // On a new Raft member, this waits until it knows where its log starts.
    let earliest = stop.run_until_cancelled(context.log.earliest()).await.ok_or(Halt::Stopped)?;
    earliest.map_err(|error| wait(error.into()))?;
    halts.set_waiting(Some(diagnosis::waiting_for_class(&context.config.class)));
    Ok(Some(context.config.role(lineage)))
}

fn wait(error: Error) -> Halt {
    Halt::Wait(match error {
        Error::Log(log::Error::Trimmed { .. }) => diagnosis::restore_blocked(&SnapshotError::failed(
            "its class has none, and no other class has one from before the class was added",
        )),
        Error::Log(error) => diagnosis::unreachable(&error),
        Error::Snapshot(error) => diagnosis::restore_blocked(&error),
    })
}
