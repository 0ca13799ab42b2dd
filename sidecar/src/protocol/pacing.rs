//! Spaces snapshots and state checks, so that a large state costs a bounded share of the time. No I/O.
//!
//! After a slow check or snapshot, an agent appends a [`Report`] with the interval that its cost calls for. The class uses
//! the median of the last three reports. All agents thus derive the same interval, one slow agent changes nothing, and two
//! quick runs restore the configured schedule.
//!
//! For example, a check that pauses commands for 1 s and then hashes for 1.5 s calls for 35 s. With a configured interval
//! of 10 s, the class then checks every 40 s.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Pauses may take a twentieth of the time, and background work a tenth of a core. The two share one budget.
const PAUSE_FACTOR: u32 = 20;
const WORK_FACTOR: u32 = 10;
/// A cost that calls for less keeps the configured schedule. This corresponds to a pause of 100 ms.
const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
/// One stall can slow the same check in every agent. A check's report is therefore limited to this many seconds, or to
/// a multiple of the agreed interval.
const MAX_FIRST_SECONDS: u64 = 80;
const MAX_GROWTH: u64 = 4;

/// What one check or snapshot has cost an agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    /// How long commands waited. With keys, that includes the time until those in flight had finished.
    pub(crate) pause: Duration,
    /// The CPU time that it took after they had resumed.
    pub(crate) work: Duration,
}

impl Cost {
    /// The interval at which this cost stays within the budget, or zero if it is negligible.
    pub(crate) fn interval(self) -> Duration {
        let interval = self.pause * PAUSE_FACTOR + self.work * WORK_FACTOR;
        if interval < MIN_INTERVAL { Duration::ZERO } else { interval.min(MAX_INTERVAL) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Activity {
    /// A state check under load. Every agent reports it.
    Check,
    /// A snapshot round. Only its winner reports it.
    Snapshot,
}

/// The interval that one run of an activity calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) activity: Activity,
    pub(crate) seconds: u64,
}

/// The last reports of a class, oldest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPacing", into = "StoredPacing")]
pub(crate) struct Pacing {
    checks: [u64; 3],
    snapshots: [u64; 3],
}

/// How snapshots and the journal store it.
#[derive(Serialize, Deserialize)]
enum StoredPacing {
    V1 { checks: [u64; 3], snapshots: [u64; 3] },
}

impl From<StoredPacing> for Pacing {
    fn from(StoredPacing::V1 { checks, snapshots }: StoredPacing) -> Self {
        Self { checks, snapshots }
    }
}

impl From<Pacing> for StoredPacing {
    fn from(Pacing { checks, snapshots }: Pacing) -> Self {
        Self::V1 { checks, snapshots }
    }
}

impl Pacing {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The state after a report in the log.
    pub(crate) fn with(mut self, report: Report) -> Self {
        let reports = match report.activity {
            Activity::Check => &mut self.checks,
            Activity::Snapshot => &mut self.snapshots,
        };
        *reports = [reports[1], reports[2], report.seconds];
        self
    }

    /// The report to append, unless it would change nothing. A class with a small state therefore appends none.
    pub(crate) fn report(self, activity: Activity, cost: Cost) -> Option<Report> {
        let mut seconds = cost.interval().as_secs();
        if activity == Activity::Check {
            seconds = seconds.min(MAX_FIRST_SECONDS.max(MAX_GROWTH * median_ms(self.checks) / 1000));
        }
        let report = Report { activity, seconds };
        (self.with(report) != self).then_some(report)
    }

    /// The interval between checks under load, if it is longer than the configured one.
    ///
    /// It is that times a power of two. An agent that has missed a report then still shares positions with the others.
    pub(crate) fn check_ms(&self, configured_ms: u64) -> Option<u64> {
        let factor = median_ms(self.checks).div_ceil(configured_ms.max(1)).next_power_of_two();
        (factor > 1).then(|| configured_ms * factor)
    }

    /// The least time between snapshots, if there is any. They get half of the budget if checks need it too.
    pub(crate) fn snapshot_ms(&self, are_checks_paced: bool) -> Option<u64> {
        let factor = if are_checks_paced { 2 } else { 1 };
        let interval = median_ms(self.snapshots) * factor;
        (interval > 0).then_some(interval)
    }
}

fn median_ms(mut seconds: [u64; 3]) -> u64 {
    seconds.sort_unstable();
    seconds[1].min(MAX_INTERVAL.as_secs()) * 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cost(pause_ms: u64, work_ms: u64) -> Cost {
        Cost { pause: Duration::from_millis(pause_ms), work: Duration::from_millis(work_ms) }
    }

    fn after(activity: Activity, costs: &[Cost]) -> Pacing {
        costs.iter().fold(Pacing::default(), |pacing, cost| {
            pacing.report(activity, *cost).map_or(pacing, |report| pacing.with(report))
        })
    }

    #[test]
    fn short_pauses_are_not_reported() {
        assert_eq!(Pacing::default().report(Activity::Check, cost(99, 0)), None);
    }

    #[test]
    fn two_slow_checks_lengthen_the_interval_and_two_quick_ones_restore_it() {
        let slow = cost(1000, 1500);
        let quick = cost(5, 5);
        let costs = [slow, slow, quick, quick, quick];
        let intervals = [1, 2, 3, 4].map(|count| after(Activity::Check, &costs[..count]).check_ms(10_000));
        assert_eq!(intervals, [None, Some(40_000), Some(40_000), None]);
        assert!(after(Activity::Check, &costs).is_empty());
        assert_eq!(after(Activity::Check, &[slow; 3]).check_ms(35_000), None);
    }

    #[test]
    fn snapshots_have_their_own_interval_and_share_the_budget_with_checks() {
        let pacing = after(Activity::Snapshot, &[cost(60_000, 0), cost(1000, 3000)]);
        assert_eq!([false, true].map(|shares| pacing.snapshot_ms(shares)), [Some(50_000), Some(100_000)]);
        assert_eq!(pacing.check_ms(1000), None);
    }

    #[test]
    fn no_report_turns_the_checks_off() {
        let report = Report { activity: Activity::Check, seconds: u64::MAX };
        let pacing = Pacing::default().with(report).with(report);
        assert_eq!([1000, u64::MAX].map(|every| pacing.check_ms(every)), [Some(4_096_000), None]);
    }

    #[test]
    fn the_stored_encoding_is_stable() {
        let json = r#"{"V1":{"checks":[0,0,20],"snapshots":[0,0,0]}}"#;
        let pacing = after(Activity::Check, &[cost(1000, 0)]);
        assert_eq!(serde_json::to_string(&pacing).unwrap(), json);
        assert_eq!(serde_json::from_str::<Pacing>(json).unwrap(), pacing);
    }

    #[test]
    fn the_interval_of_very_slow_checks_grows_in_steps() {
        let stalls = [cost(30_000, 0); 6];
        let intervals = [2, 4, 6].map(|count| after(Activity::Check, &stalls[..count]).check_ms(10_000));
        assert_eq!(intervals, [Some(80_000), Some(320_000), Some(640_000)]);
    }
}
