//! Reports log time that is ahead of the local clock, on every backend.
//!
//! Log time never decreases. After one entry from a clock that was ahead, it is frozen until that time arrives.

use decree_wire::heartbeat::{Trouble, reason};

use crate::replica;
use crate::util::{now_ms, rounded_duration};

/// A smaller lead is ordinary skew between machines, or ends before anybody could act.
const MAX_LEAD_MS: u64 = 30_000;

/// How far log time at the replica's position is ahead, in milliseconds.
pub(crate) fn lead_ms(replica: &replica::Handle) -> u64 {
    u64::try_from(replica.log().time().saturating_sub(now_ms())).unwrap_or(0)
}

pub(super) fn trouble(replica: &replica::Handle) -> Option<Trouble> {
    let lead = lead_ms(replica);
    (lead > MAX_LEAD_MS).then(|| Trouble {
        reason: reason::LOG_TIME_AHEAD.into(),
        message: format!(
            "Log time is {} ahead of this agent's clock. If this clock is right, schedules, expiry and the time that \
             commands see stand still for that long. Check the clocks of the agents and of any brokers, and run \
             `decree reason LogTimeAhead`.",
            rounded_duration(lead)
        ),
    })
}
