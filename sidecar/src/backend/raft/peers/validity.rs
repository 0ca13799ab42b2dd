//! The validity period of this agent's certificate, and the warning before it ends.

use decree_wire::delivery::format_time;
use decree_wire::heartbeat::Trouble;

/// The warning covers the last fifth of the period, and at most 30 days. Automatic renewals come earlier than that.
const WARNING_DIVISOR: i64 = 5;
const MAX_WARNING_MS: i64 = 30 * 24 * 3_600_000;

/// When every certificate of a chain is valid, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) not_before: i64,
    pub(crate) not_after: i64,
}

impl Validity {
    pub(crate) fn trouble(self, now: i64) -> Option<Trouble> {
        let warning = MAX_WARNING_MS.min((self.not_after - self.not_before) / WARNING_DIVISOR);
        let verb = if now > self.not_after { "expired" } else { "expires" };
        (now >= self.not_after - warning).then(|| Trouble {
            reason: "CertificateExpiring".into(),
            message: format!(
                "This member's certificate {verb} at {}, and the other members reject it from then on. Replace the \
                 files in group.identity, which needs no restart.",
                format_time(self.not_after)
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_starts_in_the_last_fifth_and_at_most_thirty_days_ahead() {
        const DAY: i64 = 24 * 3_600_000;
        for (days, first_warned) in [(5, 4), (365, 335)] {
            let validity = Validity { not_before: 0, not_after: days * DAY };
            assert_eq!(validity.trouble(first_warned * DAY - 1), None);
            assert!(validity.trouble(first_warned * DAY).unwrap().message.contains("expires at"));
            assert!(validity.trouble(days * DAY + 1).unwrap().message.contains("expired at"));
        }
    }
}
