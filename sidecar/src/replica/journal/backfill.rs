//! Backfills the Bloom filters with identities from the previous process, a few with each recorded entry.

use decree_wire::position::Position;

use super::{Error, Store, failed, identity_hash, position};

/// Identities added per step. Adding all at once would take seconds.
const BATCH_SIZE: usize = 64;

impl Store {
    /// Marks all stored identities as missing from the filters.
    pub(super) fn start_backfill(&self) -> Result<(), Error> {
        if let Some(last) = self.positions.last_key_value() {
            let last = position(&last.key().map_err(failed("open"))?)?;
            self.seen.misses(Some(Position(0)..last.next()));
        }
        Ok(())
    }

    /// Adds the next batch of missing identities to the filters.
    pub(super) fn catch_up(&self) -> Result<(), Error> {
        let Some(missing) = self.seen.missing() else { return Ok(()) };
        let mut left = None;
        let (from, to) = (missing.start.0.to_be_bytes(), missing.end.0.to_be_bytes());
        for (n, row) in self.positions.range(from..to).enumerate() {
            let (key, hash) = row.into_inner().map_err(failed("read"))?;
            let position = position(&key)?;
            if n == BATCH_SIZE {
                left = Some(position..missing.end);
                break;
            }
            self.seen.note(identity_hash(&hash)?, position);
        }
        self.seen.misses(left);
        Ok(())
    }
}
