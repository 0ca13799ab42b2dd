//! The durations of the store's latest syncs.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of syncs that are kept. Their median ignores two outliers.
const WINDOW: usize = 5;

#[derive(Clone, Debug, Default)]
pub(crate) struct SyncTimes {
    latest: VecDeque<Duration>,
    count: u64,
}

impl SyncTimes {
    pub(super) fn record(&mut self, time: Duration) {
        if self.latest.len() == WINDOW {
            self.latest.pop_front();
        }
        self.latest.push_back(time);
        self.count += 1;
    }

    /// The number of syncs since the store was opened.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// The median of the latest syncs. `None` before the first.
    pub(crate) fn median(&self) -> Option<Duration> {
        let mut sorted = Vec::from(self.latest.clone());
        sorted.sort();
        sorted.get(sorted.len() / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_ignores_outliers_and_follows_a_lasting_change() {
        let mut syncs = SyncTimes::default();
        assert_eq!(syncs.median(), None);
        let medians = [1, 1, 1, 1, 1, 500, 500, 500, 1, 1, 1].map(|ms| {
            syncs.record(Duration::from_millis(ms));
            syncs.median().unwrap().as_millis()
        });
        assert_eq!(medians, [1, 1, 1, 1, 1, 1, 1, 500, 500, 500, 1]);
        assert_eq!(syncs.count(), 11);
    }
}
