//! Derives the state in which a class with `startAt: Now` begins, and stores it as the class's first snapshot.
//!
//! That state has only what all classes share: the settings, totals, schedules and subscriptions. Any agent can therefore
//! derive it, from any class's earlier snapshot or from the log's start.
//!
//! The class may be added after the log's start has been trimmed. Each other class therefore stores a missing start
//! before it prunes the snapshot from which that start is derived.

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::settings::Settings;

use crate::log::follower::Follower;
use crate::log::{self, Log, StoredEntry};
use crate::protocol::revisions::StoredRevisions;
use crate::replica::core::decision::{ActiveSettings, Decider, LogState, Role};
use crate::replica::core::totals::AppliedTotals;
use crate::replica::halt::POLL_INTERVAL;
use crate::replica::schema::{Chain, LastEntry, Retained};
use crate::replica::values::Values;
use crate::snapshot::Snapshots;
use crate::snapshot::error::Error as SnapshotError;
use crate::snapshot::manifest::{Lineage, LoggedEvents, Manifest, SnapshotId};

#[cfg(test)]
mod tests;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Log(#[from] log::Error),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

/// Stores the start of the role's class, unless the class has a snapshot or applies the whole log. Waits until the log
/// has the class.
pub(crate) async fn store(log: &dyn Log, snapshots: &Snapshots, role: &Role) -> Result<(), Error> {
    let catalog = snapshots.list().await?;
    if catalog.of(&role.class).next().is_some() {
        return Ok(());
    }
    let mut base = None;
    for manifest in catalog.snapshots.iter().rev() {
        let Some(content) = snapshots.read_values(manifest).await? else { continue };
        let values = Values::read(content.as_slice())?;
        if !values.settings.classes.contains_key(&role.class) {
            base = Some(values);
            break;
        }
    }
    let Some(values) = derive(log, role, base).await? else { return Ok(()) };
    store_values(snapshots, &role.class, &role.lineage, &values).await?;
    Ok(())
}

/// Stores the empty snapshot of a class that begins with `values`.
pub(crate) async fn store_values(
    snapshots: &Snapshots,
    class: &str,
    lineage: &Lineage,
    values: &Values,
) -> Result<Manifest, SnapshotError> {
    let position = values.position();
    let id = SnapshotId::new(class.to_owned(), lineage.epoch_of(position).clone(), position);
    let content = serde_json::to_vec(values).map_err(SnapshotError::failed)?;
    let events = LoggedEvents { unsent_from: values.subscriptions.unsent_from(), ..LoggedEvents::default() };
    // Whoever starts from the snapshot never reads the entry that has enabled handovers or a shared first start.
    let settings = values.settings.classes.get(class);
    let settings = settings.filter(|class| class.extensions.handover || class.extensions.awaits_origin);
    let revisions =
        settings.map(|class| Box::new(StoredRevisions::added_at(id.log.clone(), position, class)));
    snapshots.store_start(id, values.log_time, events, revisions, content).await
}

/// The values of a class that applies the whole log, after the entry `first` with the log's first `settings`.
pub(crate) fn at_first_settings(first: StoredEntry, settings: Settings, role: Role) -> Values {
    let state = LogState::initial(ActiveSettings::new(settings, &role.class));
    let mut decider = Decider::new(role, state);
    let last = decider.decide_without_deduplication(first).last();
    empty_at(last, decider.state())
}

/// Reads from `base`, or else the log's start, until the settings have the role's class. Returns `None` if that class
/// applies the whole log.
pub(crate) async fn derive(
    log: &dyn Log,
    role: &Role,
    base: Option<Values>,
) -> Result<Option<Values>, Error> {
    let from = base.as_ref().map_or(Position(0), |base| base.last.position.next());
    let mut follower = Follower::new(from);
    // Nothing is delivered, so the application's version does not matter.
    let decider_at = |state: LogState| Decider::new(Role { version: u32::MAX, ..role.clone() }, state);
    let mut decider = base.map(|base| decider_at(base.log_state(&role.class)));
    let mut log_time: i64 = 0;
    loop {
        let batch = follower.next(log, POLL_INTERVAL).await?;
        for stored in batch.entries {
            log_time = log_time.max(stored.entry.log_time);
            if let (None, Body::Control(Control::Settings(first))) = (&decider, &stored.entry.body) {
                let settings = ActiveSettings::new(first.clone(), &role.class);
                decider = Some(decider_at(LogState { log_time, ..LogState::initial(settings) }));
            }
            let Some(decider) = &mut decider else { continue };
            let entry = decider.decide_without_deduplication(stored);
            if let Some(trouble) = entry.trouble() {
                return Err(SnapshotError::failed(trouble.message.trim_end_matches('.')).into());
            }
            if entry.settings_after().log.classes.contains_key(&role.class) {
                return Ok(entry.starts_class().then(|| empty_at(entry.last(), decider.state())));
            }
        }
        tokio::task::yield_now().await;
    }
}

fn empty_at(last: LastEntry, state: &LogState) -> Values {
    Values {
        erasure: None,
        last,
        log_time: state.log_time,
        chain: Chain::default(),
        floor: state.floor,
        call_entries: state.call_entries.clone(),
        kept: Retained { from: last.position.next(), ..Retained::default() },
        settings: state.settings.log.clone(),
        // The time of the last record depends on which duplicates a class has recognized.
        totals: AppliedTotals { log_time: state.log_time, ..(*state.totals).clone() },
        schedules: (*state.schedules).clone(),
        subscriptions: state.subscriptions.clone(),
        state_hash: None,
        pacing: Default::default(),
    }
}
