//! Warns before the application's volume is full. Most applications then respond with 500, which is a final outcome.

use std::path::Path;

use decree_wire::heartbeat::{Trouble, reason};

use crate::util::space::Space;

/// The warning needs less free space than both this and that fraction of the volume.
const RESERVE_BYTES: u64 = 512 << 20;
const RESERVE_DIVISOR: u64 = 10;

pub(super) fn warning(root: &Path) -> Option<Trouble> {
    warning_for(Space::of(root).ok()?)
}

fn warning_for(space: Space) -> Option<Trouble> {
    // Some file systems report no size.
    if space.size == 0 || space.exceeds(RESERVE_BYTES, RESERVE_DIVISOR) {
        return None;
    }
    let message = "The application's volume is more than 90% full. A write that fails for lack of space is not \
                   repeated, so this pod would lack it. Enlarge the volume, or free space on its disk.";
    Some(Trouble { reason: reason::DATA_VOLUME_NEARLY_FULL.into(), message: message.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_lasts_while_little_space_is_free() {
        for (free_mib, size_mib, warns) in
            [(9, 100, true), (11, 100, false), (500, 100_000, true), (600, 100_000, false), (0, 0, false)]
        {
            assert_eq!(warning_for(Space { free: free_mib << 20, size: size_mib << 20 }).is_some(), warns);
        }
    }
}
