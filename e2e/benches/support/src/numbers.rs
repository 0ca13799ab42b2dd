//! Statistics helpers for the benchmarks.

use std::time::Duration;

/// Nearest-rank percentile. Zero if `values` is empty.
pub fn percentile(values: &mut [Duration], share: f64) -> Duration {
    values.sort_unstable();
    let rank = (values.len() as f64 * share).ceil() as usize;
    values.get(rank.saturating_sub(1)).copied().unwrap_or_default()
}

/// Formats a duration as milliseconds with two decimals.
pub fn ms(duration: Duration) -> String {
    format!("{:.2}", duration.as_secs_f64() * 1000.0)
}

/// Zero if `values` is empty.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_unstable_by(f64::total_cmp);
    match values.len() {
        0 => 0.0,
        count => f64::midpoint(values[(count - 1) / 2], values[count / 2]),
    }
}

/// Formats a rate with two significant digits.
pub fn rate(per_second: f64) -> String {
    format!("{}/s", two_digits(per_second))
}

/// Formats a time with two significant digits.
pub fn time(seconds: f64) -> String {
    match seconds {
        ..0.000_995 => format!("{} µs", two_digits(seconds * 1e6)),
        0.000_995..0.995 => format!("{} ms", two_digits(seconds * 1e3)),
        _ => format!("{} s", two_digits(seconds)),
    }
}

fn two_digits(value: f64) -> String {
    if value < 9.95 {
        return format!("{value:.1}");
    }
    let step = 10_f64.powf(value.round().log10().floor() - 1.0);
    match ((value / step).round() * step) as u64 {
        rounded @ ..1000 => rounded.to_string(),
        rounded => format!("{},{:03}", rounded / 1000, rounded % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_count_favours_neither_half() {
        assert_eq!(median([9.0, 1.0, 2.0]), 2.0);
        assert_eq!(median([9.0, 1.0, 2.0, 3.0]), 2.5);
    }

    #[test]
    fn rates_and_times_have_two_significant_digits() {
        assert_eq!(
            [9.96, 58.4, 996.0, 3393.0, 19_948.0].map(rate),
            ["10/s", "58/s", "1,000/s", "3,400/s", "20,000/s"]
        );
        assert_eq!(
            [0.000_586, 0.001_84, 0.242, 0.999, 121.0].map(time),
            ["590 µs", "1.8 ms", "240 ms", "1.0 s", "120 s"]
        );
    }
}
