//! Expires identities and results beyond the configured limits, incrementally with each recorded entry.

use fjall::OwnedWriteBatch as WriteBatch;

use super::{Error, IdentityKey, ProcessedEntry, Store, failed, identity_hash, position};
use crate::replica::schema::{ApplyResult, Checkpoint, Retained};

/// Maximum number of identities deleted per recorded entry.
const SWEEP: usize = 64;

/// How many rows beyond `bound` accumulate before they are deleted together. The same on every agent.
fn slack(bound: u64) -> u64 {
    (bound / 128).min(SWEEP as u64)
}

impl Store {
    pub(super) fn sweep_identities(
        &self,
        batch: &mut WriteBatch,
        bookmark: &mut Checkpoint,
        dealt: &ProcessedEntry<'_>,
    ) -> Result<(), Error> {
        let mut swept = dealt.history_from.map_or(bookmark.floor, |needed| needed.min(bookmark.floor));
        // Delete in batches, because seeking to the first row is most of the cost.
        if swept.0.saturating_sub(bookmark.swept.0) <= slack(dealt.bounds.window) {
            return Ok(());
        }
        let own = dealt.identity.map(|(IdentityKey(hash), _)| hash);
        let (from, to) = (bookmark.swept.0.to_be_bytes(), swept.0.to_be_bytes());
        for (n, row) in self.positions.range(from..to).enumerate() {
            let (key, row) = row.into_inner().map_err(failed("read"))?;
            let (position, hash) = (position(&key)?, *identity_hash(&row)?);
            if n == SWEEP {
                swept = position;
                break;
            }
            // If the identity has recurred, possibly in this entry, its row belongs to the newer command.
            let again = own == Some(hash);
            if !again && self.place(&hash)?.is_some_and(|(of, _)| of == position) {
                batch.remove(&self.identities, hash);
            }
            batch.remove(&self.positions, key);
        }
        bookmark.swept = swept;
        Ok(())
    }

    pub(super) fn sweep_fates(
        &self,
        batch: &mut WriteBatch,
        bookmark: &mut Checkpoint,
        dealt: &ProcessedEntry<'_>,
    ) -> Result<(), Error> {
        let bounds = dealt.bounds;
        let kept = &mut bookmark.kept;
        let over = |kept: &Retained, slack| {
            kept.count > bounds.outcomes.saturating_add(slack) || kept.bytes > bounds.outcome_bytes
        };
        if !over(kept, slack(bounds.outcomes)) {
            return Ok(());
        }
        for row in self.fates.range(kept.from.0.to_be_bytes()..dealt.position.0.to_be_bytes()) {
            if !over(kept, 0) {
                break;
            }
            let (key, fate) = row.into_inner().map_err(failed("read"))?;
            kept.count = kept.count.saturating_sub(1);
            kept.bytes = kept.bytes.saturating_sub(fate.len() as u64);
            kept.from = position(&key)?.next();
            if !ApplyResult::lasts(&fate) {
                batch.remove(&self.fates, key);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::{Fingerprint, Identity};
    use decree_wire::position::{Incarnation, Position};
    use decree_wire::settings::Dedup;

    use super::*;
    use crate::log::EntryFingerprint;
    use crate::replica::schema::LastEntry;

    const BOUNDS: Dedup = Dedup { window: 10, outcomes: 5, outcome_bytes: 1 << 20 };

    fn identity(n: u64) -> Identity {
        Identity { source: "s".into(), id: n.to_string() }
    }

    fn void(store: &Store, bookmark: &mut Checkpoint, n: u64, bounds: Dedup) {
        dealt(store, bookmark, n, &ApplyResult::Void(n.to_string()), bounds);
    }

    fn dealt(store: &Store, bookmark: &mut Checkpoint, n: u64, fate: &ApplyResult, bounds: Dedup) {
        let identity = identity(n);
        let position = Position(n);
        let dealt = ProcessedEntry {
            totals: None,
            history_from: None,
            mid_batch: false,
            redelivered: false,
            position,
            fate: Some(fate),
            identity: Some((IdentityKey::of(&identity), Fingerprint([0; 32]))),
            settings: None,
            attempts: None,
            differs: None,
            bounds,
        };
        bookmark.last =
            Some(LastEntry { position, mark: EntryFingerprint { hash: [0; 32], leader_epoch: None } });
        store.record(&dealt, bookmark).unwrap();
    }

    #[test]
    fn what_is_too_old_leaves_the_disk() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
        let mut bookmark = Checkpoint::new(Incarnation("i".into()));
        for n in 0..100 {
            void(&store, &mut bookmark, n, BOUNDS);
        }
        assert_eq!((store.identities.len().unwrap(), store.positions.len().unwrap()), (11, 11));
        assert_eq!(store.fates.len().unwrap(), 5);
        assert_eq!(bookmark.kept, Retained { from: Position(95), count: 5, bytes: 15 });
        assert_eq!(
            store.identity(&IdentityKey::of(&identity(89))).unwrap().map(|(at, _)| at),
            Some(Position(89))
        );
        assert_eq!(store.identity(&IdentityKey::of(&identity(88))).unwrap(), None);
        let large = Dedup { outcome_bytes: 7, ..BOUNDS };
        void(&store, &mut bookmark, 100, large);
        assert_eq!(bookmark.kept, Retained { from: Position(99), count: 2, bytes: 7 });
    }

    #[test]
    fn that_a_command_was_given_up_is_known_for_good() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
        let mut bookmark = Checkpoint::new(Incarnation("i".into()));
        dealt(&store, &mut bookmark, 0, &ApplyResult::Skipped, BOUNDS);
        for n in 1..100 {
            void(&store, &mut bookmark, n, BOUNDS);
        }
        let fate = |n| store.fate(Position(n)).unwrap();
        assert_eq!((fate(0), fate(1)), (Some(ApplyResult::Skipped), None));
        assert_eq!((store.fates.len().unwrap(), bookmark.kept.count), (6, 5));
    }

    #[test]
    fn a_window_that_shrinks_is_swept_bit_by_bit_and_forgets_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
        let mut bookmark = Checkpoint::new(Incarnation("i".into()));
        let wide = Dedup { window: 1000, ..BOUNDS };
        for n in 0..200 {
            void(&store, &mut bookmark, n, wide);
        }
        void(&store, &mut bookmark, 200, BOUNDS);
        assert_eq!((bookmark.floor, bookmark.swept), (Position(190), Position(SWEEP as u64)));
        for n in 201..204 {
            void(&store, &mut bookmark, n, wide);
        }
        assert_eq!(
            (bookmark.floor, bookmark.swept),
            (Position(190), Position(190)),
            "the floor never moves back"
        );
    }
}
