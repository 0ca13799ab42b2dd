//! Records processed entries, and expires identities and results beyond the configured limits along with them.

use decree_wire::position::Position;
use decree_wire::settings::Dedup;

use super::store::Batch;
use super::window::WindowRow;
use super::{
    ATTEMPTS, DISPUTE, DOUBTS, ERASURE, Error, Journal, MISMATCH, SCHEDULES, SETTINGS, TOTALS, put,
    put_checkpoint, put_subscriptions,
};
use crate::replica::core::applied::Applied;
use crate::replica::schema::{ApplyResult, Attempts, Checkpoint, DeliveryFlags, DigestMismatch, Retained};

/// What is written together with entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Update<'a> {
    /// The failed attempts, if they changed.
    pub(crate) attempts: Option<&'a Attempts>,
    /// Set if the replay produced a different digest at one of the entries.
    pub(crate) mismatch: Option<DigestMismatch>,
    /// The position from which the next snapshot needs to know what was delivered, even beyond the window.
    pub(crate) history_from: Option<Position>,
    /// The head that the replica must reach after starting, if it is known.
    pub(crate) start_head: Option<Position>,
    /// The delivery intent stays open, because it also covers commands without a result.
    pub(crate) keeps_intent: bool,
}

/// How many results beyond `bound` accumulate before they are deleted together. The same on every agent.
fn slack(bound: u64) -> u64 {
    (bound / 128).min(64)
}

fn exceeds(kept: Retained, bounds: Dedup, slack: u64) -> bool {
    kept.count > bounds.outcomes.saturating_add(slack) || kept.bytes > bounds.outcome_bytes
}

impl Journal {
    /// Writes the leading `entries` in one atomic batch, and moves `checkpoint` past them. Returns how many, at least
    /// one. The open delivery ends once the last entry is written.
    ///
    /// An entry at which results expire is written alone. What expires therefore does not depend on how a replica groups
    /// its entries. A large result also ends the batch, which holds a copy of it.
    pub(crate) fn record(
        &self,
        entries: &[Applied],
        update: &Update<'_>,
        checkpoint: &mut Checkpoint,
    ) -> Result<usize, Error> {
        let mut batch = Batch::default();
        let mut count = 0;
        for applied in entries {
            let entry = &applied.entry;
            let result = applied.result.as_ref().map(ApplyResult::encode_parts);
            let bounds = entry.settings.log.dedup;
            let mut kept = checkpoint.kept;
            kept.count += u64::from(result.is_some());
            kept.bytes += result.as_ref().map_or(0, |(head, body)| (head.len() + body.len()) as u64);
            let expires_results = exceeds(kept, bounds, slack(bounds.outcomes));
            let erasure = entry.erasure(checkpoint.erasure);
            if count > 0 && (expires_results || erasure.is_some() || batch.is_full()) {
                break;
            }
            count += 1;
            checkpoint.kept = kept;
            checkpoint.floor = entry.floor;
            checkpoint.call_entries.clone_from(&entry.call_entries);
            if let Some((head, body)) = &result {
                batch.insert_parts(entry.position(), head, body);
            }
            put_log_state(&mut batch, applied, update)?;
            if let Some(erasure) = erasure {
                put(&mut batch, ERASURE, &erasure)?;
                if checkpoint.erasure.replace(erasure).is_none_or(|last| !erasure.is_extension_of(last)) {
                    self.erase_results(&mut batch, &mut checkpoint.kept, erasure.before);
                    break;
                }
            }
            if expires_results {
                self.expire_results(&mut batch, &mut checkpoint.kept, entry.position(), bounds);
                break;
            }
        }
        if let Some(ledger) =
            entries[..count].iter().rev().find_map(|finished| finished.entry.subscriptions.as_ref())
        {
            put_subscriptions(&mut batch, ledger, entries[0].entry.position())?;
        }
        let Some(last) = entries[..count].last() else { return Ok(0) };
        checkpoint.last = Some(last.entry.last());
        checkpoint.log_time = last.entry.log_time;
        let needed_from = update.history_from.map_or(checkpoint.floor, |needed| needed.min(checkpoint.floor));
        checkpoint.swept = checkpoint.swept.max(needed_from);
        checkpoint.chain.clone_from(&last.chain);
        checkpoint.reached |= update.start_head.is_some_and(|head| checkpoint.next() >= head);
        checkpoint.rebuilding &= !checkpoint.reached;
        self.remove_markers(&mut batch, last.entry.position());
        if !update.keeps_intent
            && count == entries.len()
            && entries.iter().any(|applied| applied.result.is_some())
        {
            checkpoint.ended = self.intents.number();
        }
        update.attempts.map_or(Ok(()), |attempts| put(&mut batch, ATTEMPTS, attempts))?;
        put_checkpoint(&mut batch, checkpoint)?;
        let rows: Vec<_> =
            entries[..count].iter().filter_map(|applied| window_row(applied, update)).collect();
        self.add_to_window(&rows)?;
        self.commit(batch)?;
        self.identities.lock().forget_before(checkpoint.floor);
        self.window.expire_before(checkpoint.swept)?;
        Ok(count)
    }

    /// Deletes the results before `end`, and their bytes in the file.
    fn erase_results(&self, batch: &mut Batch, kept: &mut Retained, end: Position) {
        let rows = self.store.rows.read();
        for (position, location) in rows.results(Position(0)..=end).filter(|(position, _)| *position < end) {
            if position >= kept.from {
                kept.count = kept.count.saturating_sub(1);
                kept.bytes = kept.bytes.saturating_sub(location.length.into());
            }
            if !ApplyResult::is_permanent(location.first_byte) {
                batch.remove(position);
            }
        }
        kept.from = kept.from.max(end);
        batch.erase_garbage();
    }

    /// Deletes the oldest results before `newest` until the rest is within `bounds`.
    fn expire_results(&self, batch: &mut Batch, kept: &mut Retained, newest: Position, bounds: Dedup) {
        for (position, location) in self.store.rows.read().results(kept.from..=newest) {
            if position == newest || !exceeds(*kept, bounds, 0) {
                break;
            }
            kept.count = kept.count.saturating_sub(1);
            kept.bytes = kept.bytes.saturating_sub(location.length.into());
            kept.from = position.next();
            if !ApplyResult::is_permanent(location.first_byte) {
                batch.remove(position);
            }
        }
    }
}

fn window_row(applied: &Applied, update: &Update<'_>) -> Option<WindowRow> {
    let (key, fingerprint) = applied.entry.window_row()?;
    let flags = applied.result.as_ref().map(|result| DeliveryFlags::of(result, applied.is_redelivery));
    let flags = flags.filter(|flags| update.history_from.is_some() || flags.is_incomplete());
    Some(WindowRow {
        position: applied.entry.position(),
        fingerprint,
        key,
        flags,
        response: applied.response,
    })
}

/// Adds the state rows that an entry changes.
fn put_log_state(
    batch: &mut Batch,
    Applied { entry, .. }: &Applied,
    update: &Update<'_>,
) -> Result<(), Error> {
    if let Some(settings) = &entry.new_settings {
        put(batch, SETTINGS, &settings.log)?;
    }
    if let Some(totals) = &entry.totals {
        put(batch, TOTALS, &**totals)?;
    }
    if let Some(schedules) = &entry.schedules {
        put(batch, SCHEDULES, &**schedules)?;
    }
    if entry.resets_digest() {
        batch.remove(DISPUTE);
        batch.remove(DOUBTS);
    }
    match update.mismatch.filter(|mismatch| mismatch.position == entry.position()) {
        Some(mismatch) => put(batch, MISMATCH, &mismatch)?,
        None if entry.resets_digest() => batch.remove(MISMATCH),
        None => {}
    }
    Ok(())
}
