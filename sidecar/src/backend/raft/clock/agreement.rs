//! Chooses the group's time from the voters' clocks. No I/O.
//!
//! Every time here is an offset from the leader's clock, in milliseconds. The median wins, with one exception. A jump ahead
//! cannot be undone, so it needs every voter that responds.

/// Clocks that are at most this far apart agree. It allows for a slow response.
const TOLERANCE_MS: u64 = 5000;
/// A smaller advance of the median is drift, which needs only a majority.
const MIN_JUMP_MS: i64 = 10_000;

/// The chosen time. The default is the leader's clock, unconfirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Agreement {
    pub(super) offset: i64,
    /// At least two clocks have shown this time.
    pub(super) is_confirmed: bool,
}

pub(super) fn is_close(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= TOLERANCE_MS
}

/// `others` are the other voters that responded. `previous` has advanced by the time that has passed since.
pub(super) fn agree(others: &[i64], previous: Agreement, log_time: i64) -> Agreement {
    if others.is_empty() {
        return previous;
    }
    let mut clocks = [others, &[0]].concat();
    clocks.sort_unstable();
    let support = |offset: i64| clocks.iter().filter(|clock| is_close(**clock, offset)).count();

    // An even number of clocks has two medians. Take the one that continues the known time.
    let known = if previous.is_confirmed { previous.offset } else { log_time };
    let earlier = clocks[(clocks.len() - 1) / 2];
    let later = clocks[clocks.len() / 2];
    let median = if later.abs_diff(known) < earlier.abs_diff(known) { later } else { earlier };

    let is_jump = previous.is_confirmed && median.saturating_sub(previous.offset) > MIN_JUMP_MS;
    let chosen = if is_jump && support(previous.offset) > 0 { previous.offset } else { median };
    Agreement {
        offset: if is_close(chosen, 0) { 0 } else { chosen },
        is_confirmed: support(chosen) > 1 || previous.is_confirmed && is_close(chosen, previous.offset),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// The error of the chosen time, from the error of each clock. The leader's is first, and all were right before.
    fn error_after_steps(errors: &[i64]) -> i64 {
        let own = errors[0];
        let others: Vec<_> = errors[1..].iter().map(|error| error - own).collect();
        let agreement = agree(&others, Agreement { offset: -own, is_confirmed: true }, -own - 24 * HOUR);
        assert!(agreement.is_confirmed, "{errors:?}");
        own + agreement.offset
    }

    #[test]
    fn one_wrong_clock_is_ignored_however_many_voters_respond() {
        for count in 1..=5 {
            for wrong in 0..count {
                for error in [HOUR, -HOUR] {
                    let mut errors = vec![0; count];
                    errors[wrong] = error;
                    assert_eq!(error_after_steps(&errors), 0, "{errors:?}");
                }
            }
        }
    }

    #[test]
    fn a_jump_ahead_needs_every_voter_and_a_jump_back_needs_a_majority() {
        assert_eq!(error_after_steps(&[HOUR, HOUR, 0]), 0);
        assert_eq!(error_after_steps(&[0, HOUR, HOUR]), 0);
        assert_eq!(error_after_steps(&[HOUR, HOUR, HOUR]), HOUR);
        assert_eq!(error_after_steps(&[HOUR, HOUR]), HOUR);
        assert_eq!(error_after_steps(&[0, -HOUR, -HOUR]), -HOUR);
    }

    #[test]
    fn the_leader_keeps_its_own_clock_until_it_drifts_beyond_the_tolerance() {
        assert_eq!(error_after_steps(&[0, 3000, 3000]), 0);
        assert_eq!(error_after_steps(&[0, 6000, 6000]), 6000);
    }

    #[test]
    fn a_new_leader_breaks_a_tie_by_the_log_until_another_voter_responds() {
        assert_eq!(agree(&[-HOUR], Agreement::default(), -1000).offset, 0);
        assert_eq!(agree(&[HOUR], Agreement::default(), -24 * HOUR).offset, 0);
        let tie = agree(&[-HOUR], Agreement::default(), -24 * HOUR);
        assert_eq!(tie, Agreement { offset: -HOUR, is_confirmed: false });
        assert_eq!(agree(&[-HOUR, 0], tie, -HOUR), Agreement { offset: 0, is_confirmed: true });
    }
}
