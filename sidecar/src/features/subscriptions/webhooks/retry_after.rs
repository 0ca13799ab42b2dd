//! Reads how long an endpoint asks its caller to wait, in the forms that servers send. No I/O.

use std::time::{Duration, SystemTime};

use http::{HeaderMap, header};
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp, civil};

/// Headers with a delay in milliseconds, which some APIs send instead of `Retry-After` or beside it.
const MILLISECOND_HEADERS: [&str; 2] = ["retry-after-ms", "x-ms-retry-after-ms"];
/// A number from here on is a Unix time in seconds, and not a delay of over 30 years.
const FIRST_UNIX_SECOND: f64 = 1e9;
const FIRST_UNIX_MILLISECOND: f64 = 1e12;
/// A larger number is not a time either, and means "as long as possible".
const LAST_UNIX_MILLISECOND: f64 = 1e13;

/// The longest delay that any header asks for. A time counts from the response's `Date`, because the clocks may differ.
pub(super) fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let values = |name: &str| headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    let now = values(header::DATE.as_str()).find_map(time).unwrap_or(now);
    let delays = values(header::RETRY_AFTER.as_str()).filter_map(|value| delay(value, now));
    let milliseconds = MILLISECOND_HEADERS.into_iter().flat_map(values).filter_map(number);
    delays.chain(milliseconds.map(|count| seconds(count / 1000.0))).max()
}

fn delay(value: &str, now: SystemTime) -> Option<Duration> {
    let value = value.trim().trim_matches('"');
    if let Some(time) = time(value) {
        return time.duration_since(now).ok();
    }
    // A proxy joins repeated headers with commas, and SIP's form has parameters and comments.
    let items = value.split([';', '(']).next().unwrap_or_default().split(',');
    items.filter_map(|item| single_delay(item.trim(), now)).max()
}

fn single_delay(text: &str, now: SystemTime) -> Option<Duration> {
    let Some(number) = number(text) else {
        // Such as `30s`, `1m30s`, `30 seconds` or `PT30S`.
        return text.parse::<SignedDuration>().ok()?.try_into().ok();
    };
    let since_epoch = match number {
        FIRST_UNIX_SECOND..FIRST_UNIX_MILLISECOND => seconds(number),
        FIRST_UNIX_MILLISECOND..LAST_UNIX_MILLISECOND => seconds(number / 1000.0),
        _ => return Some(seconds(number)),
    };
    (SystemTime::UNIX_EPOCH + since_epoch).duration_since(now).ok()
}

fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0)
}

fn seconds(count: f64) -> Duration {
    Duration::try_from_secs_f64(count).unwrap_or(Duration::MAX)
}

/// Reads an HTTP date, one as in email, or one as in ISO 8601. Without an offset it is in UTC.
fn time(text: &str) -> Option<SystemTime> {
    if let Ok(time) = httpdate::parse_http_date(text) {
        return Some(time);
    }
    // ISO 8601 would read some numbers as dates.
    if !text.contains(':') {
        return None;
    }
    let email =
        || DateTimeParser::new().relaxed_weekday(true).parse_timestamp(text.replace("UTC", "GMT")).ok();
    let without_offset = || {
        let local: civil::DateTime = text.trim_end_matches(" UTC").parse().ok()?;
        Offset::UTC.to_timestamp(local).ok()
    };
    text.parse::<Timestamp>().ok().or_else(email).or_else(without_offset).map(SystemTime::from)
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    /// Thu, 01 Oct 2026 00:00:00 GMT.
    const NOW: u64 = 1_790_812_800;

    fn milliseconds(headers: &[(&'static str, &'static str)]) -> Option<u128> {
        let header = |&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(NOW);
        retry_after(&headers.iter().map(header).collect(), now).map(|delay| delay.as_millis())
    }

    #[test]
    fn two_minutes_are_understood_in_every_common_form() {
        for value in [
            "120",
            " 120.0 ",
            "+120",
            "\"120\"",
            "1.2e2",
            "120s",
            "2m",
            "2m0s",
            "120 seconds",
            "PT2M",
            "60, 120",
            "120;duration=3600",
            "120 (busy)",
            "1790812920",
            "1790812920000",
            "Thu, 01 Oct 2026 00:02:00 GMT",
            "Thursday, 01-Oct-26 00:02:00 GMT",
            "Thu Oct  1 00:02:00 2026",
            "Thu, 1 Oct 2026 00:02:00 GMT",
            "Thu, 01 Oct 2026 00:02:00 UTC",
            "Mon, 01 Oct 2026 02:02:00 +0200",
            "2026-10-01T00:02:00.000Z",
            "2026-10-01T02:02:00+02:00",
            "2026-10-01 00:02:00",
            "2026-10-01 00:02:00 UTC",
        ] {
            assert_eq!(milliseconds(&[("retry-after", value)]), Some(120_000), "{value}");
        }
    }

    #[test]
    fn the_longest_delay_counts_and_a_time_counts_from_the_responses_date() {
        assert_eq!(milliseconds(&[("retry-after", "1.5")]), Some(1500));
        assert_eq!(milliseconds(&[("retry-after", "1"), ("retry-after", "3")]), Some(3000));
        assert_eq!(milliseconds(&[("retry-after", "1"), ("retry-after-ms", "1250")]), Some(1250));
        assert!(milliseconds(&[("retry-after", "99999999999999999999999")]) > Some(1 << 40));
        let dated =
            [("retry-after", "Thu, 01 Jan 1970 00:02:00 GMT"), ("date", "Thu, 01 Jan 1970 00:01:00 GMT")];
        assert_eq!(milliseconds(&dated), Some(60_000));
    }

    #[test]
    fn a_past_time_and_nonsense_ask_for_no_delay() {
        for value in ["", "-1", "-5s", "NaN", "inf", "soon", "1790812000", "Wed, 30 Sep 2026 00:00:00 GMT"] {
            assert_eq!(milliseconds(&[("retry-after", value)]), None, "{value}");
        }
    }
}
