//! Records processed entries, and expires identities and results beyond the configured limits along with them.

use std::sync::atomic::Ordering;

use decree_wire::position::Position;
use decree_wire::settings::Dedup;

use super::storage::{Batch, Table, key};
use super::{
    ATTEMPTS, Error, Journal, MISMATCH, SCHEDULES, SETTINGS, TOTALS, identity_hash, put, put_checkpoint,
};
use crate::replica::core::applied::Applied;
use crate::replica::core::identity::IdentityKey;
use crate::replica::schema::{ApplyResult, Attempts, Checkpoint, DeliveryFlags, DigestMismatch, Retained};

/// Maximum number of identities deleted per recorded entry.
pub(super) const SWEEP: usize = 64;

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
}

/// How many rows beyond `bound` accumulate before they are deleted together, because seeking to the first row is most
/// of the cost. The same on every agent.
fn slack(bound: u64) -> u64 {
    (bound / 128).min(SWEEP as u64)
}

fn exceeds(kept: Retained, bounds: Dedup, slack: u64) -> bool {
    kept.count > bounds.outcomes.saturating_add(slack) || kept.bytes > bounds.outcome_bytes
}

impl Journal {
    /// Writes the leading `entries` in one atomic batch, and moves `checkpoint` past them. Returns how many, at least
    /// one. The open delivery ends once the last entry is written.
    ///
    /// An entry at which rows expire is written alone. What expires therefore does not depend on how a replica groups
    /// its entries.
    pub(crate) fn record(
        &self,
        entries: &[Applied],
        update: &Update<'_>,
        checkpoint: &mut Checkpoint,
    ) -> Result<usize, Error> {
        let (mut batch, mut count) = (Batch::default(), 0);
        self.pristine.store(false, Ordering::Relaxed);
        for applied in entries {
            let (entry, result) = (&applied.entry, applied.result.as_ref().map(ApplyResult::encode));
            let (bounds, mut kept) = (entry.settings.log.dedup, checkpoint.kept);
            kept.count += u64::from(result.is_some());
            kept.bytes += result.as_ref().map_or(0, |result| result.len() as u64);
            let needed_from = update.history_from.map_or(entry.floor, |needed| needed.min(entry.floor));
            let expires_identities = needed_from.0.saturating_sub(checkpoint.swept.0) > slack(bounds.window);
            let expires_results = exceeds(kept, bounds, slack(bounds.outcomes));
            // Beyond the window, an identity can occur again.
            let may_repeat_identity = entry.floor > entries[0].entry.position();
            if count > 0 && (expires_identities || expires_results || may_repeat_identity) {
                break;
            }
            (count, checkpoint.kept, checkpoint.floor) = (count + 1, kept, entry.floor);
            self.add_rows(&mut batch, applied, result, update)?;
            if expires_identities {
                checkpoint.swept =
                    self.expire_identities(&mut batch, checkpoint.swept..needed_from, applied)?;
            }
            if expires_results {
                self.expire_results(&mut batch, &mut checkpoint.kept, entry.position(), bounds)?;
            }
            if expires_identities || expires_results {
                break;
            }
        }
        let Some(last) = entries[..count].last() else { return Ok(0) };
        (checkpoint.last, checkpoint.log_time) = (Some(last.entry.last()), last.entry.log_time);
        checkpoint.chain.clone_from(&last.chain);
        checkpoint.reached |= update.start_head.is_some_and(|head| checkpoint.next() >= head);
        checkpoint.rebuilding &= !checkpoint.reached;
        if count == entries.len() && entries.iter().any(|applied| applied.result.is_some()) {
            checkpoint.ended = self.intents.number();
        }
        update.attempts.map_or(Ok(()), |attempts| put(&mut batch, ATTEMPTS, attempts))?;
        put_checkpoint(&mut batch, checkpoint)?;
        self.storage.commit(batch)?;
        Ok(count)
    }

    fn add_rows(
        &self,
        batch: &mut Batch,
        applied: &Applied,
        encoded_result: Option<Vec<u8>>,
        update: &Update<'_>,
    ) -> Result<(), Error> {
        let (entry, position) = (&applied.entry, applied.entry.position());
        if let Some(result) = encoded_result {
            batch.insert(Table::Results, key(position), result);
        }
        if let Some((IdentityKey(hash), fingerprint)) = entry.window_row() {
            self.filter.insert(&hash, position);
            batch.insert(Table::Identities, hash, [&key(position)[..], &fingerprint.0].concat());
            let flags =
                applied.result.as_ref().map(|result| DeliveryFlags::of(result, applied.is_redelivery));
            let flags = flags.filter(|flags| update.history_from.is_some() || flags.is_stopped_stream());
            batch.insert(
                Table::Positions,
                key(position),
                [&hash[..], flags.map(|flags| flags.0).as_slice()].concat(),
            );
        }
        if let Some(settings) = &entry.new_settings {
            put(batch, SETTINGS, &settings.log)?;
        }
        if let Some(totals) = &entry.totals {
            put(batch, TOTALS, &**totals)?;
        }
        if let Some(schedules) = &entry.schedules {
            put(batch, SCHEDULES, &**schedules)?;
        }
        match update.mismatch.filter(|mismatch| mismatch.position == position) {
            Some(mismatch) => put(batch, MISMATCH, &mismatch)?,
            None if entry.resets_digest() => batch.remove(Table::State, MISMATCH),
            None => {}
        }
        self.filter.forget_before(entry.floor);
        self.backfill()
    }

    /// Deletes the first identities in `expired`. Returns the position before which none is left.
    fn expire_identities(
        &self,
        batch: &mut Batch,
        expired: std::ops::Range<Position>,
        applied: &Applied,
    ) -> Result<Position, Error> {
        let own = applied.entry.window_row().map(|(IdentityKey(hash), _)| hash);
        for (index, row) in self.scan(Table::Positions, expired.clone()).enumerate() {
            let (position, row) = row?;
            if index == SWEEP {
                return Ok(position);
            }
            // If the identity recurs in this entry, its row belongs to the newer command.
            match own == Some(*identity_hash(&row)?) {
                true => batch.remove(Table::Positions, key(position)),
                false => self.remove_from_window(batch, position, &row)?,
            }
        }
        Ok(expired.end)
    }

    /// Deletes the oldest results before `newest` until the rest is within `bounds`.
    fn expire_results(
        &self,
        batch: &mut Batch,
        kept: &mut Retained,
        newest: Position,
        bounds: Dedup,
    ) -> Result<(), Error> {
        for row in self.scan(Table::Results, kept.from..newest) {
            if !exceeds(*kept, bounds, 0) {
                break;
            }
            let (position, result) = row?;
            kept.count = kept.count.saturating_sub(1);
            kept.bytes = kept.bytes.saturating_sub(result.len() as u64);
            kept.from = position.next();
            if !ApplyResult::is_permanent(&result) {
                batch.remove(Table::Results, key(position));
            }
        }
        Ok(())
    }
}
