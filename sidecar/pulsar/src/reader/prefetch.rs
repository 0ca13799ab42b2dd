//! Chooses how many messages the broker may send ahead. No I/O.
//!
//! Pulsar's flow control counts messages, not bytes. The reader therefore asks for fewer while they are large.

use crate::subscription::PREFETCH;

/// The number of messages that the broker may send ahead, while they are small and while they are large.
const MANY: u32 = PREFETCH;
const FEW: u32 = 4;
/// The size of [`MANY`] messages above which they count as large, and below which they count as small again. Each change
/// costs a new subscription, so the two differ.
const LARGE_BYTES: usize = 4 << 20;
const SMALL_BYTES: usize = 2 << 20;

#[derive(Debug)]
pub(super) struct Prefetch {
    /// A moving sum that approaches the size of the last [`MANY`] messages.
    recent_bytes: usize,
    is_reduced: bool,
}

impl Default for Prefetch {
    /// A reader may start in a run of large messages, which the broker would send at once.
    fn default() -> Self {
        Self { recent_bytes: LARGE_BYTES, is_reduced: true }
    }
}

impl Prefetch {
    pub(super) fn messages(&self) -> u32 {
        if self.is_reduced { FEW } else { MANY }
    }

    /// Records a message's size. Returns whether [`Self::messages`] has changed.
    pub(super) fn observe(&mut self, bytes: usize) -> bool {
        self.recent_bytes = self.recent_bytes - self.recent_bytes / MANY as usize + bytes;
        let was_reduced = self.is_reduced;
        self.is_reduced = self.recent_bytes > if was_reduced { SMALL_BYTES } else { LARGE_BYTES };
        self.is_reduced != was_reduced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_large_messages_reduces_the_prefetch_until_they_are_small_again() {
        let mut prefetch = Prefetch::default();
        assert_eq!(prefetch.messages(), FEW);
        let mut changes = |bytes, count| (0..count).filter(|_| prefetch.observe(bytes)).count();
        assert_eq!(changes(200, 1000), 1);
        assert_eq!(changes(1_000_000, 1) + changes(200, 1000), 0, "one large message changes nothing");
        assert_eq!(changes(1_000_000, 5), 1);
        assert_eq!(changes(200, 16) + changes(1_000_000, 1000), 0);
        assert_eq!(prefetch.messages(), FEW);
        assert_eq!((0..1000).filter(|_| prefetch.observe(200)).count(), 1);
        assert_eq!(prefetch.messages(), MANY);
    }
}
