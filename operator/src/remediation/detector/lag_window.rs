//! Detects from one agent's heartbeats that its lag stays above `maxLag` and is not shrinking. No I/O: the
//! caller passes the time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use decree_wire::heartbeat::{Heartbeat, State, reason};

/// The lag is observed for this long, or for `maxLag` if that is longer.
const MIN_WINDOW: Duration = Duration::from_secs(15);
/// The number of samples kept per window, which bounds the memory for a long one.
const SAMPLES: u32 = 30;

/// A lag that was above `maxLag` for a whole window, and no lower at its end than at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SustainedLag {
    /// The latest lag.
    pub(crate) lag: Duration,
    /// Whether a single slow delivery explained the lag at any time in the window.
    pub(crate) slow_delivery: bool,
}

/// The agent's lag, or the age of its overdue delivery if that is more. With keys, a command that hangs adds no lag.
pub(crate) fn lag_of(heartbeat: &Heartbeat) -> Option<Duration> {
    let is_overdue = heartbeat.troubles.iter().any(|trouble| trouble.reason == reason::APPLICATION_OVERDUE);
    let overdue = if is_overdue { heartbeat.delivery_ms.unwrap_or(0) } else { 0 };
    Some(Duration::from_millis(heartbeat.lag_ms?.max(overdue)))
}

/// An unbroken run of heartbeats whose lag is above `maxLag`.
#[derive(Clone, Debug, Default)]
pub(super) struct LagWindow {
    /// The time and lag of heartbeats, oldest first. Only the first can be older than the window.
    samples: VecDeque<(Instant, Duration)>,
    /// The last time at which the current delivery explained the lag.
    slow_delivery: Option<Instant>,
    /// The result as of the last heartbeat.
    sustained: Option<SustainedLag>,
}

impl LagWindow {
    /// Adds a new heartbeat. One that shows no lag, or a good reason for it, restarts the window.
    pub(super) fn observe(&mut self, heartbeat: &Heartbeat, max_lag: Duration, now: Instant) {
        // An agent waits at a withheld command until the operator decides whether to skip it.
        let held = heartbeat.withheld.is_some_and(|withheld| !withheld.applied);
        let calling = heartbeat.troubles.iter().any(|trouble| trouble.reason == reason::WAITING_FOR_CALL);
        let paused =
            heartbeat.snapshotting || heartbeat.rollout.as_ref().is_some_and(|report| report.step.is_some());
        let applying = heartbeat.state == State::Running && !paused && !held && !calling;
        let lag = lag_of(heartbeat).filter(|lag| applying && *lag > max_lag);
        let Some(lag) = lag else {
            *self = Self::default();
            return;
        };
        if lag.saturating_sub(Duration::from_millis(heartbeat.delivery_ms.unwrap_or(0))) <= max_lag {
            self.slow_delivery = Some(now);
        }
        let window = MIN_WINDOW.max(max_lag);
        let age = |at: &Instant| now.saturating_duration_since(*at);
        if self.samples.back().is_none_or(|(at, _)| age(at) >= window / SAMPLES) {
            self.samples.push_back((now, lag));
        }
        while self.samples.get(1).is_some_and(|(at, _)| age(at) >= window) {
            self.samples.pop_front();
        }
        let start = self.samples.front().filter(|(at, first)| age(at) >= window && lag >= *first);
        self.sustained =
            start.map(|(at, _)| SustainedLag { lag, slow_delivery: self.slow_delivery >= Some(*at) });
    }

    /// The agent's lag, if it is sustained.
    pub(super) fn sustained(&self) -> Option<SustainedLag> {
        self.sustained
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::{Trouble, Withheld};
    use decree_wire::position::Position;

    use super::*;
    use crate::remediation::detector::suspect::example;

    fn lagging(seconds: u64) -> Heartbeat {
        Heartbeat { lag_ms: Some(seconds * 1000), ..example("a") }
    }

    /// The result after one heartbeat per second, from second 0 to `seconds`.
    fn after(max_lag: u64, seconds: u64, heartbeat: impl Fn(u64) -> Heartbeat) -> Option<SustainedLag> {
        let start = Instant::now();
        let mut window = LagWindow::default();
        for second in 0..=seconds {
            window.observe(
                &heartbeat(second),
                Duration::from_secs(max_lag),
                start + Duration::from_secs(second),
            );
            assert!(window.samples.len() <= 32);
        }
        window.sustained()
    }

    #[test]
    fn the_lag_must_last_for_the_window_and_not_shrink() {
        assert_eq!(after(5, 14, |_| lagging(6)), None);
        assert_eq!(
            after(5, 15, |_| lagging(6)),
            Some(SustainedLag { lag: Duration::from_secs(6), slow_delivery: false })
        );
        assert_eq!(after(5, 60, |_| lagging(5)), None);
        assert_eq!(after(5, 60, |second| lagging(100 - second)), None);
        assert_eq!(after(5, 60, |second| lagging(50 - second.abs_diff(40))), None, "it has begun to shrink");
        assert!(after(600, 599, |_| lagging(700)).is_none() && after(600, 600, |_| lagging(700)).is_some());
    }

    #[test]
    fn one_excused_heartbeat_restarts_the_window() {
        let withheld = Some(Withheld { position: Position(1), asked: 0, applied: false });
        let calling = Trouble { reason: reason::WAITING_FOR_CALL.into(), message: String::new() };
        for excused in [
            lagging(0),
            Heartbeat { lag_ms: None, ..lagging(9) },
            Heartbeat { snapshotting: true, ..lagging(9) },
            Heartbeat { withheld, ..lagging(9) },
            Heartbeat { troubles: vec![calling], ..lagging(9) },
            Heartbeat { state: State::CatchingUp, ..lagging(9) },
            Heartbeat { state: State::Halted, ..lagging(9) },
        ] {
            let heartbeat = |second| if second == 10 { excused.clone() } else { lagging(9) };
            assert!(after(5, 25, heartbeat).is_none() && after(5, 26, heartbeat).is_some(), "{excused:?}");
        }
    }

    #[test]
    fn a_slow_delivery_is_remembered_for_one_window() {
        let heartbeat = |second| Heartbeat {
            delivery_ms: (second <= 20).then_some(second * 1000 + 6000),
            ..lagging(second + 6)
        };
        assert!(after(5, 35, heartbeat).unwrap().slow_delivery);
        assert!(!after(5, 36, heartbeat).unwrap().slow_delivery);
    }

    #[test]
    fn a_command_that_holds_up_only_its_key_counts_once_it_is_overdue() {
        let slow = |second: u64| Heartbeat { delivery_ms: Some(30_000 + second * 1000), ..lagging(0) };
        let overdue = Trouble { reason: reason::APPLICATION_OVERDUE.into(), message: String::new() };
        let hung = after(5, 15, |second| Heartbeat { troubles: vec![overdue.clone()], ..slow(second) });
        assert_eq!((after(5, 15, slow), hung.unwrap().lag), (None, Duration::from_secs(45)));
    }
}
