//! Chooses the earlier snapshot whose blocks a new one reuses, and the packs that it rewrites instead. No I/O.

use std::collections::BTreeSet;

use decree_wire::position::Position;

use crate::snapshot::catalog::Catalog;
use crate::snapshot::manifest::{AppState, Blocks, Manifest, Pack, SnapshotId};

const MIN_PACK_BYTES: u64 = 32 << 20;
/// A larger state gets larger packs, because manifests list them all.
const MAX_FULL_PACKS: u64 = 256;
/// Each snapshot adds a pack that is not full. They are merged once there are more than this.
const MAX_SMALL_PACKS: usize = 12;

/// The uncompressed size at which a pack is full, in a state of `length` bytes.
pub(super) fn pack_bytes(length: u64) -> u64 {
    MIN_PACK_BYTES.max(length / MAX_FULL_PACKS)
}

/// The base for the snapshot `id`, with only the packs that may be reused. Those before `erased` may not.
pub(crate) fn choose(id: &SnapshotId, catalog: &Catalog, keep: u32, erased: Position) -> Option<Blocks> {
    let stored = || catalog.of(&id.class).filter(|manifest| manifest.id.position >= erased);
    // An origin and the snapshot that it was made from are no fallback for each other, and its class is paused.
    if id.origin_of.is_some()
        && let Some(source) = stored().filter(|source| source.id.position == id.position).find_map(blocks)
    {
        return Some(source.clone());
    }
    // Which of these is the fallback depends on whether a handover has completed.
    let newest = catalog.trusted_of(&id.class).next_back().map(Manifest::key);
    let fallbacks = stored().filter(|manifest| keep > 1 && Some(manifest.key()) >= newest);
    let taken: BTreeSet<&String> = fallbacks.flat_map(Manifest::parts).map(|part| &part.name).collect();
    let earlier =
        stored().filter(|manifest| manifest.id.position < id.position && catalog.is_reusable(manifest));
    let base = earlier
        .filter_map(blocks)
        .rfind(|base| base.packs.iter().all(|pack| !taken.contains(&pack.part.name)))?;
    Some(without_wasteful_packs(base.clone()))
}

/// A handover's `baseline`, with only the packs that the newest snapshot built on it still has. `None` if there is none.
pub(crate) fn of_baseline(
    id: &SnapshotId,
    catalog: &Catalog,
    baseline: &Blocks,
    erased: Position,
) -> Option<Blocks> {
    let stored = catalog.of(&id.class).filter(|manifest| {
        (erased..=id.position).contains(&manifest.id.position)
            && manifest.id.origin_of.is_none()
            && catalog.is_reusable(manifest)
    });
    stored.filter_map(blocks).rev().find_map(|source| {
        let mut base = baseline.clone();
        base.packs.retain(|pack| source.packs.iter().any(|kept| kept.part == pack.part));
        (!base.packs.is_empty()).then_some(base)
    })
}

fn blocks(manifest: &Manifest) -> Option<&Blocks> {
    if let AppState::Blocks(blocks) = &manifest.state { Some(blocks) } else { None }
}

pub(super) fn without_wasteful_packs(mut base: Blocks) -> Blocks {
    base.packs.retain(|pack| pack.live >= pack.length / 2);
    let full = pack_bytes(base.length);
    let is_small = |pack: &Pack| pack.length < full / 2;
    if base.packs.iter().filter(|pack| is_small(pack)).count() > MAX_SMALL_PACKS {
        base.packs.retain(|pack| !is_small(pack));
    }
    base
}
