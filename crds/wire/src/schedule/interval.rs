//! Parses `@every DURATION`, whose duration has Go's syntax.

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Further decimals of an hour are far below a nanosecond.
const MAX_DECIMALS: usize = 18;

/// The time between two due times.
#[derive(Clone, Copy, Debug)]
pub(super) struct Interval {
    nanos: i64,
}

impl Interval {
    /// Returns `None` if `expression` does not begin with `@every`.
    pub(super) fn parse(expression: &str) -> Option<Result<Self, String>> {
        let (name, duration) = expression.trim().split_at_checked("@every".len())?;
        name.eq_ignore_ascii_case("@every").then(|| {
            nanos(duration.trim_start()).map(|nanos| Self { nanos }).ok_or_else(|| {
                "has an invalid duration: use the units h, m and s without spaces, as in \"@every 1h30m\""
                    .into()
            })
        })
    }

    /// As in a CronJob, this is rounded down, but never to zero.
    pub(super) fn seconds(self) -> i64 {
        (self.nanos / NANOS_PER_SECOND as i64).max(1)
    }

    pub(super) fn warning(self) -> Option<String> {
        let seconds = self.seconds();
        (i128::from(seconds) * NANOS_PER_SECOND != i128::from(self.nanos)).then(|| {
            format!("is due every {seconds}s, because an interval is a positive number of whole seconds")
        })
    }
}

fn nanos(duration: &str) -> Option<i64> {
    let mut rest = duration.strip_prefix(['+', '-']).unwrap_or(duration);
    if rest == "0" {
        return Some(0);
    }
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let mut total = 0_i64;
    loop {
        let (number, after) = rest.split_at(rest.find(|character| !is_numeric(character))?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        total = total.checked_add(term(number, unit)?)?;
        if after.is_empty() {
            return Some(if duration.starts_with('-') { -total } else { total });
        }
        rest = after;
    }
}

/// The nanoseconds in a decimal number of units.
fn term(number: &str, unit: &str) -> Option<i64> {
    let unit = match unit {
        "ns" => 1,
        "us" | "\u{b5}s" | "\u{3bc}s" => 1000,
        "ms" => 1_000_000,
        "s" => NANOS_PER_SECOND,
        "m" => 60 * NANOS_PER_SECOND,
        "h" => 3600 * NANOS_PER_SECOND,
        _ => return None,
    };
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    let decimals = decimals.get(..MAX_DECIMALS).unwrap_or(decimals);
    let digits: i128 = format!("{whole}{decimals}").parse().ok()?;
    i64::try_from(digits.checked_mul(unit)? / 10_i128.pow(decimals.len() as u32)).ok()
}
