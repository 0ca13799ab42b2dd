//! Deletes the records of entries that the log lost, so that resubmitted commands are treated as new.

use decree_wire::position::Position;

use super::{Error, Store, commit, failed, identity_hash, position};

/// Rows deleted per keyspace in one batch.
const BATCH_SIZE: usize = 4096;

impl Store {
    /// Deletes every identity and result after `fork`, or all of them. If interrupted, it runs again before
    /// any entry is processed, because the checkpoint is still past the fork.
    pub(in super::super) fn forget_after(&self, fork: Option<Position>) -> Result<(), Error> {
        let from = fork.map_or(Position(0), Position::next).0.to_be_bytes();
        loop {
            let mut batch = self.batch();
            let mut count = 0;
            for row in self.positions.range(from..).take(BATCH_SIZE) {
                let (key, row) = row.into_inner().map_err(failed("read"))?;
                let (at, hash) = (position(&key)?, *identity_hash(&row)?);
                if self.place(&hash)?.is_some_and(|(of, _)| of == at) {
                    batch.remove(&self.identities, hash);
                }
                batch.remove(&self.positions, key);
                count += 1;
            }
            for row in self.fates.range(from..).take(BATCH_SIZE) {
                batch.remove(&self.fates, row.key().map_err(failed("read"))?);
                count += 1;
            }
            if count == 0 {
                return Ok(());
            }
            commit(batch)?;
        }
    }
}
