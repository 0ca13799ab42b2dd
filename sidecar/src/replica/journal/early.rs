//! The results of commands beyond the checkpoint, which only a class with keys has.
//!
//! A result is stored under its position as usual, where it outlasts a rebuild. A marker beside it says that the current
//! application instance has applied the command. It is removed when the checkpoint passes it or is discarded.
//!
//! The marker keeps a restarted sidecar from repeating the command. After a rebuild, the result alone still prevents a
//! skip.

use decree_wire::position::Position;

use super::store::{Batch, Key};
use super::{Error, Journal};
use crate::replica::schema::{ApplyResult, EarlyResult};

/// The version in a marker's first byte.
const MARKER_FORMAT: u8 = 1;

impl Journal {
    /// Writes each result atomically with its marker. The delivery intent stays open.
    pub(crate) fn record_early(&self, results: impl Iterator<Item = EarlyResult>) -> Result<(), Error> {
        let mut results = results.peekable();
        while results.peek().is_some() {
            self.write(|batch| {
                while !batch.is_full()
                    && let Some(EarlyResult { entry, outcome }) = results.next()
                {
                    let marker =
                        postcard::to_extend(&entry, vec![MARKER_FORMAT]).map_err(Error::during("write"))?;
                    batch.insert(Key::marker(entry.position), &marker);
                    let result = ApplyResult::Applied(outcome);
                    let (head, body) = result.encode_parts();
                    batch.insert_parts(entry.position, &head, body);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    pub(crate) fn early_results(&self) -> Result<Vec<EarlyResult>, Error> {
        let positions: Vec<_> = self.store.rows.read().markers().collect();
        let read = |position| {
            let marker = self.store.get(Key::marker(position))?.unwrap_or_default();
            match (postcard::from_bytes(&marker), self.result(position)?) {
                (Ok((MARKER_FORMAT, entry)), Some(ApplyResult::Applied(outcome))) => {
                    Ok(EarlyResult { entry, outcome })
                }
                _ => Err(Error::corrupt("an early result")),
            }
        };
        positions.into_iter().map(read).collect()
    }

    /// The furthest command that the current instance has applied beyond the checkpoint.
    pub(crate) fn last_early(&self) -> Option<Position> {
        self.store.rows.read().markers().next_back()
    }

    pub(super) fn remove_markers(&self, batch: &mut Batch, last: Position) {
        let rows = self.store.rows.read();
        for at in rows.markers().take_while(|at| *at <= last) {
            batch.remove(Key::marker(at));
        }
    }
}
