//! The ratio of a figure to its baseline, over several rounds.

use std::fmt;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use crate::numbers::median;

/// Absorbs floating-point error, without which 0.29 would be rounded down to 0.28.
const TOLERANCE: f64 = 1e-9;

/// The ratio in each round. It displays as the median and the range, such as `0.43 (0.38 to 0.51)`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<f64>")]
pub(crate) struct Ratios(Vec<f64>);

impl TryFrom<Vec<f64>> for Ratios {
    type Error = anyhow::Error;

    fn try_from(ratios: Vec<f64>) -> Result<Self> {
        ensure!(!ratios.is_empty(), "a ratio needs at least one round");
        let are_valid = ratios.iter().all(|ratio| ratio.is_finite() && *ratio > 0.0);
        ensure!(are_valid, "ratios must be positive and finite, but are {ratios:?}");
        Ok(Self(ratios))
    }
}

impl Ratios {
    /// Divides each round's value by the baseline's in the same round, to four decimals.
    pub(crate) fn between(values: &[f64], baseline: &[f64]) -> Result<Self> {
        ensure!(values.len() == baseline.len(), "every round needs a value and a baseline");
        let ratios =
            values.iter().zip(baseline).map(|(value, baseline)| (value / baseline * 1e4).round() / 1e4);
        Vec::from_iter(ratios).try_into()
    }

    pub(crate) fn median(&self) -> f64 {
        median(self.0.iter().copied())
    }

    pub(crate) fn lowest(&self) -> f64 {
        self.0.iter().copied().fold(f64::INFINITY, f64::min)
    }

    pub(crate) fn highest(&self) -> f64 {
        self.0.iter().copied().fold(0.0, f64::max)
    }

    /// The last digit shown is the first uncertain one: that of half the range. A narrow range over a few rounds can
    /// be luck, so there is also a limit.
    fn decimals(&self) -> usize {
        let limit = match self.median() {
            ..2.0 => 2,
            2.0..20.0 => 1,
            _ => 0,
        };
        let supported = decimals_to_first_digit((self.highest() - self.lowest()) / 2.0);
        supported.min(limit).max(decimals_to_first_digit(self.lowest()))
    }
}

/// For example, 2 for 0.04, and 0 for 40.
fn decimals_to_first_digit(value: f64) -> usize {
    -(value + TOLERANCE).log10().floor() as usize
}

impl fmt::Display for Ratios {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [only] = self.0[..] {
            return write!(formatter, "{only:.*} (one round)", decimals_to_first_digit(only / 2.0));
        }
        let decimals = self.decimals();
        let scale = 10_f64.powi(decimals as i32);
        // Rounding outwards keeps every round inside the range.
        let lowest = (self.lowest() * scale + TOLERANCE).floor() / scale;
        let highest = (self.highest() * scale - TOLERANCE).ceil() / scale;
        write!(formatter, "{:.decimals$} ({lowest:.decimals$} to {highest:.decimals$})", self.median())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(ratios: &[f64]) -> String {
        Ratios::try_from(ratios.to_vec()).unwrap().to_string()
    }

    #[test]
    fn a_slowdown_within_one_round_widens_the_range_but_does_not_move_the_median() {
        // The ratio of the medians would be 1.
        let ratios = Ratios::between(&[100.0, 100.0, 50.0], &[200.0, 100.0, 100.0]).unwrap();
        assert_eq!(ratios.to_string(), "0.5 (0.5 to 1.0)");
    }

    #[test]
    fn a_wider_range_has_fewer_digits() {
        assert_eq!(text(&[0.434, 0.386, 0.502]), "0.43 (0.38 to 0.51)");
        assert_eq!(text(&[0.434, 0.31, 0.62]), "0.4 (0.3 to 0.7)");
        assert_eq!(text(&[7.24, 6.93, 7.41]), "7.2 (6.9 to 7.5)");
        assert_eq!(text(&[7.24, 5.6, 9.3]), "7 (5 to 10)");
    }

    #[test]
    fn rounds_that_agree_do_not_add_digits() {
        assert_eq!(text(&[0.29, 0.29]), "0.29 (0.29 to 0.29)");
        assert_eq!(text(&[31.21, 31.22]), "31 (31 to 32)");
        assert_eq!(text(&[7.24]), "7 (one round)");
    }

    #[test]
    fn a_small_ratio_is_not_rounded_to_zero() {
        assert_eq!(text(&[0.04, 0.3, 0.5]), "0.30 (0.04 to 0.50)");
    }

    #[test]
    fn missing_and_empty_rounds_are_errors() {
        assert!(Ratios::between(&[], &[]).is_err());
        assert!(Ratios::between(&[1.0], &[1.0, 1.0]).is_err());
        assert!(Ratios::between(&[0.0], &[1.0]).is_err());
        assert!(Ratios::between(&[1.0], &[0.0]).is_err());
    }
}
