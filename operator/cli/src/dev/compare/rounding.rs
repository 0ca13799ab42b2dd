//! Recognizes numbers that differ only in their last digits, as a model's scores do between processors. No I/O.
//!
//! This only selects advice. Digests have no tolerance, because such a score can fall on either side of a threshold.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

use crate::render::compare::difference::{Difference, Place};

/// A time of day matches as a whole, so that its seconds are not taken for a number.
const NUMBER: &str = r"[0-9]{2}:[0-9]{2}:[0-9.]+|-?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]+)?";
/// The relative errors that long sums reach in single and in double precision.
const SINGLE_ERROR: f64 = 1e-4;
const DOUBLE_ERROR: f64 = 1e-13;
/// Less than a cent.
const MAX_ERROR: f64 = 1e-3;
/// From these magnitudes on, two readings of a clock can be as close as those errors.
const MAX_SINGLE: f64 = 1e3;
const MAX_DOUBLE: f64 = 1e8;

pub(super) fn explains(differences: &[&Difference]) -> bool {
    let mut fields: BTreeMap<Place, Vec<[f64; 2]>> = BTreeMap::new();
    for found in differences {
        for pair in found.values.windows(2) {
            let Some(numbers) = differing_numbers(&pair[0], &pair[1]) else { return false };
            fields.entry(found.place.generalized()).or_default().extend(numbers);
        }
    }
    !fields.is_empty() && fields.values().all(|pairs| are_close(pairs))
}

/// `None` if anything but numbers differs.
fn differing_numbers(left: &str, right: &str) -> Option<Vec<[f64; 2]>> {
    static PATTERN: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(NUMBER).ok());
    let number = PATTERN.as_ref()?;
    if !number.split(left).eq(number.split(right)) {
        return None;
    }
    let pairs = number.find_iter(left).zip(number.find_iter(right));
    let differing = pairs.filter(|(left, right)| left.as_str() != right.as_str());
    differing.map(|(left, right)| Some([left.as_str().parse().ok()?, right.as_str().parse().ok()?])).collect()
}

/// The largest number sets the tolerance, because a vector's small elements have the errors of its large ones.
fn are_close(pairs: &[[f64; 2]]) -> bool {
    let magnitude = pairs.iter().flatten().map(|number| number.abs()).fold(0.0, f64::max);
    let error = pairs.iter().map(|[left, right]| (left - right).abs()).fold(0.0, f64::max);
    let relative = if magnitude < MAX_SINGLE { SINGLE_ERROR } else { DOUBLE_ERROR };
    magnitude < MAX_DOUBLE && error > 0.0 && error <= MAX_ERROR.min(relative * magnitude)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_nearly_equal_but_clocks_amounts_and_counters_are_not() {
        for (values, expected) in [
            (["0.50610834", "0.50610840"], true),
            (["1", "0.99999994"], true),
            ([r#"{"v":[0.25000003,-1.2e-8]}"#, r#"{"v":[0.25,3e-9]}"#], true),
            (["312456.7800000001", "312456.78"], true),
            (["0.65", "0.81"], false),
            (["1.0", "1.00"], false),
            (["999.98", "999.99"], false),
            (["1000000", "1000001"], false),
            (["1790000000.123456", "1790000000.123457"], false),
            (["86400.123456", "86400.123556"], false),
            (["2026-01-01T10:00:41.123456Z", "2026-01-01T10:00:41.123457Z"], false),
            (["ann 0.50610834", "bob 0.50610840"], false),
        ] {
            let found = Difference { place: Place::Body, values: values.map(String::from).into() };
            assert_eq!(explains(&[&found]), expected, "{values:?}");
        }
    }
}
