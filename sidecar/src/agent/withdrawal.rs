//! Decides whether a Raft member leaves its Service because it completes no writes. No I/O.
//!
//! A member cannot tell its own fault from an outage of the group. It therefore leaves only while it has a *substitute*:
//! an agent of its class that is ready, lacks no write and passes the commit check. Such an agent leaves only for a better
//! one, so the class keeps a ready pod.

use decree_wire::heartbeat::Trouble;

use crate::backend::raft::commit_check::Stall;

/// How many checks in a row must fail while there is a substitute. One is too few, because members notice the start and
/// the end of an outage at different times.
const FAILURES_TO_LEAVE: u32 = 2;
/// How many checks in a row must pass before the agent returns. A very slow disk passes some.
const PASSES_TO_RETURN: u32 = 3;

/// The results of a member's latest commit checks, and of its searches for a substitute.
#[derive(Debug, Default)]
pub(crate) struct Withdrawal {
    /// Consecutive passed checks.
    passes: u32,
    /// Consecutive failed checks after which there was a substitute.
    failures: u32,
    /// Why the agent has left.
    cause: Option<Stall>,
    has_substitute: bool,
}

impl Withdrawal {
    /// Records a check, and whether a substitute was found after it.
    pub(crate) fn record(&mut self, check: Result<(), Stall>, has_substitute: bool) {
        self.has_substitute = has_substitute;
        self.passes = if check.is_ok() { self.passes.saturating_add(1) } else { 0 };
        self.failures = if check.is_err() && has_substitute { self.failures.saturating_add(1) } else { 0 };
        if !has_substitute || self.passes >= PASSES_TO_RETURN {
            self.cause = None;
        } else if self.failures >= FAILURES_TO_LEAVE {
            self.cause = check.err();
        }
    }

    /// Whether the last check passed, and the agent has not left.
    pub(crate) fn completes_writes(&self) -> bool {
        self.passes > 0 && self.cause.is_none()
    }

    pub(super) fn has_substitute(&self) -> bool {
        self.has_substitute
    }

    /// Why the agent has left, if it has.
    pub(super) fn trouble(&self) -> Option<Trouble> {
        let (reason, message) = match self.cause? {
            Stall::Disk => (
                "DiskStalled",
                "This member cannot store the Raft log's new entries, because its disk is hung, very slow or full. The pod \
                 is not ready while another of its class can serve. Check its volume and its node.",
            ),
            Stall::Leader => (
                "CutOffFromLeader",
                "This member cannot reach the Raft leader, or does not receive its entries in time. The pod is not ready \
                 while another of its class can serve. Check the network between it and the leader, on port 7073.",
            ),
        };
        Some(Trouble { reason: reason.into(), message: message.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASS: Result<(), Stall> = Ok(());
    const CUT_OFF: Result<(), Stall> = Err(Stall::Leader);

    fn after(rounds: &[(Result<(), Stall>, bool)]) -> Withdrawal {
        let mut withdrawal = Withdrawal::default();
        for (check, has_substitute) in rounds {
            withdrawal.record(*check, *has_substitute);
        }
        withdrawal
    }

    fn reason(withdrawal: &Withdrawal) -> Option<String> {
        withdrawal.trouble().map(|trouble| trouble.reason)
    }

    #[test]
    fn a_member_leaves_after_two_failed_checks_with_a_substitute() {
        assert_eq!(reason(&after(&[(CUT_OFF, true); 2])).unwrap(), "CutOffFromLeader");
        assert_eq!(reason(&after(&[(Err(Stall::Disk), true); 2])).unwrap(), "DiskStalled");
        assert_eq!(reason(&after(&[(CUT_OFF, true), (PASS, true), (CUT_OFF, true)])), None);
    }

    #[test]
    fn a_member_stays_through_an_outage_that_another_notices_later_and_leaves_earlier() {
        let mut withdrawal = Withdrawal::default();
        for has_substitute in [true, false, false, false, true] {
            withdrawal.record(CUT_OFF, has_substitute);
            assert_eq!(reason(&withdrawal), None);
        }
    }

    #[test]
    fn a_member_returns_at_once_without_a_substitute_but_is_none_itself() {
        let withdrawal = after(&[(CUT_OFF, true), (CUT_OFF, true), (CUT_OFF, false)]);
        assert_eq!((reason(&withdrawal), withdrawal.completes_writes()), (None, false));
        assert!(!Withdrawal::default().completes_writes());
    }

    #[test]
    fn a_member_returns_after_three_passed_checks_in_a_row() {
        let mut withdrawal = after(&[(CUT_OFF, true); 2]);
        for check in [PASS, PASS, CUT_OFF, PASS, PASS] {
            withdrawal.record(check, true);
            assert!(reason(&withdrawal).is_some() && !withdrawal.completes_writes());
        }
        withdrawal.record(PASS, true);
        assert!(reason(&withdrawal).is_none() && withdrawal.completes_writes());
    }
}
