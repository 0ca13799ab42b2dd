//! Estimates how long a sequence of steps still takes. No I/O.

use std::time::Duration;

/// The steps that have not finished, with their typical durations.
#[derive(Debug, Default)]
pub(super) struct Forecast(Vec<(&'static str, Duration)>);

impl Forecast {
    pub(super) fn new(steps: Vec<(&'static str, Duration)>) -> Self {
        Self(steps)
    }

    pub(super) fn finish(&mut self, step: &str) {
        self.0.retain(|(name, _)| *name != step);
    }

    /// The time left once `step` has run for `elapsed`. `None` for a step without an estimate.
    pub(super) fn remaining(&self, step: &str, elapsed: Duration) -> Option<Duration> {
        let (_, typical) = self.0.iter().find(|(name, _)| *name == step)?;
        let total: Duration = self.0.iter().map(|(_, typical)| *typical).sum();
        Some(total - elapsed.min(*typical))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_step_takes_no_time_from_the_later_ones() {
        let minutes = Duration::from_mins;
        let mut forecast = Forecast::new(vec![("build", minutes(5)), ("test", minutes(10))]);
        assert_eq!(forecast.remaining("build", minutes(2)), Some(minutes(13)));
        assert_eq!(forecast.remaining("build", minutes(9)), Some(minutes(10)));
        assert_eq!(forecast.remaining("download", minutes(1)), None);
        forecast.finish("build");
        assert_eq!(forecast.remaining("test", minutes(4)), Some(minutes(6)));
    }
}
