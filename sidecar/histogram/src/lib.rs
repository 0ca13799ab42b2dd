//! A minimal replacement for the parts of `base2histogram` that openraft uses. Decree never displays these
//! statistics.
//!
//! The original crate keeps 26.7 MB of lookup tables for 16 bucket widths, which exceeds the sidecar's memory
//! budget. This version has four buckets per power of two and no tables.

use std::fmt;
use std::marker::PhantomData;

/// Four buckets for each power of two.
const BUCKETS: usize = 64 * 4;

/// A histogram with logarithmic buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: Box<[u64]>,
    _slots: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    #[must_use]
    pub fn new() -> Self {
        Self { counts: vec![0; BUCKETS].into(), _slots: PhantomData }
    }

    /// Records one sample.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records `count` samples of the same value.
    pub fn record_n(&mut self, value: u64, count: u64) {
        let seen = &mut self.counts[bucket(value)];
        *seen = seen.saturating_add(count);
    }

    /// Returns the number of samples.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the lower bound of the bucket that contains `quantile` (0 to 1).
    #[must_use]
    pub fn percentile(&self, quantile: f64) -> u64 {
        // Floating-point rounding is acceptable at bucket precision.
        let rank = (self.total() as f64 * quantile).ceil() as u64;
        let mut seen = 0;
        let found = self.counts.iter().position(|count| {
            seen += count;
            seen >= rank.max(1)
        });
        found.map_or(0, lower_bound)
    }

    /// Returns the common percentiles.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.total(),
            p0_1: self.percentile(0.001),
            p1: self.percentile(0.01),
            p5: self.percentile(0.05),
            p10: self.percentile(0.1),
            p50: self.percentile(0.5),
            p90: self.percentile(0.9),
            p99: self.percentile(0.99),
            p99_9: self.percentile(0.999),
        }
    }
}

/// Values below four get one bucket each. Larger values are bucketed by their leading one bit and the next
/// two bits.
fn bucket(value: u64) -> usize {
    match value.checked_ilog2() {
        Some(power) if power >= 2 => (power as usize - 1) * 4 + (value >> (power - 2) & 3) as usize,
        _ => value as usize,
    }
}

fn lower_bound(bucket: usize) -> u64 {
    match bucket {
        0..4 => bucket as u64,
        _ => (4 + bucket as u64 % 4) << (bucket / 4 - 1),
    }
}

/// The sample count and common percentiles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { samples, p50, p90, p99, .. } = self;
        write!(f, "[samples: {samples}, P50: {p50}, P90: {p90}, P99: {p99}]")
    }
}

/// Formats named histograms, one per line.
#[derive(Clone, Debug, Default)]
pub struct AsciiChart(Vec<(String, PercentileStats)>);

impl AsciiChart {
    /// Creates an empty chart.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a histogram.
    #[must_use]
    #[allow(clippy::should_implement_trait)]
    pub fn add<T>(mut self, name: impl Into<String>, histogram: Histogram<T>) -> Self {
        self.0.push((name.into(), histogram.percentile_stats()));
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, stats) in &self.0 {
            writeln!(f, "{name}: {stats}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_falls_into_the_bucket_that_begins_at_or_below_it() {
        let edges = (0..64).flat_map(|power| [1_u64 << power, (1_u64 << power) - 1, (1_u64 << power) + 1]);
        for value in edges.chain([0, 5, 6, 7, 1000, u64::MAX]) {
            let bucket = bucket(value);
            assert!(bucket < BUCKETS && lower_bound(bucket) <= value, "{value} in {bucket}");
            let next = bucket + 1;
            assert!(next >= BUCKETS - 4 || lower_bound(next) > value, "{value} in {bucket}");
        }
    }

    #[test]
    fn percentiles_are_accurate_to_their_bucket() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p50, 0);
        for value in 1..=1000 {
            histogram.record(value);
        }
        let stats = histogram.percentile_stats();
        assert_eq!(stats.samples, 1000);
        assert!((384..=500).contains(&stats.p50) && (768..=990).contains(&stats.p99), "{stats:?}");
    }
}
