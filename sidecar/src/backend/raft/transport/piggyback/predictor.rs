//! Predicts whether entries will soon follow a commit index update.
//!
//! They also follow soon if a client waits for this very follower, but only once the update has been sent. Only a delay
//! tells the two cases apart, so the attempts back off exponentially while they fail.

/// The most opportunities that pass between two attempts.
const MAX_BACKOFF: u32 = 255;

#[derive(Debug, Default)]
pub(super) struct Predictor {
    expects_entries: bool,
    /// How many opportunities to let pass before the next attempt.
    remaining: u32,
    /// The value of `remaining` after the next failure.
    backoff: u32,
}

impl Predictor {
    pub(super) fn expects_entries(&self) -> bool {
        self.expects_entries
    }

    /// Entries came soon after an update, whether or not that was delayed.
    pub(super) fn entries_followed(&mut self) {
        if self.expects_entries {
            self.backoff = 0;
        } else if self.remaining == 0 {
            self.expects_entries = true;
        } else {
            self.remaining -= 1;
        }
    }

    /// An update was delayed, and no entries came.
    pub(super) fn delay_expired(&mut self) {
        self.expects_entries = false;
        self.remaining = self.backoff;
        self.backoff = MAX_BACKOFF.min(2 * self.backoff + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets a delay fail, and counts the opportunities until the next attempt.
    fn fail(predictor: &mut Predictor) -> u32 {
        predictor.delay_expired();
        let mut count = 0;
        while !predictor.expects_entries() {
            predictor.entries_followed();
            count += 1;
        }
        count
    }

    #[test]
    fn attempts_back_off_until_one_succeeds() {
        let mut predictor = Predictor::default();
        let gaps: Vec<_> = (0..10).map(|_| fail(&mut predictor)).collect();
        assert_eq!(gaps, [1, 2, 4, 8, 16, 32, 64, 128, 256, 256]);
        predictor.entries_followed();
        assert_eq!(fail(&mut predictor), 1);
    }
}
