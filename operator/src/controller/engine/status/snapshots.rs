//! The snapshots' part of the status: the newest snapshot of each class, from the heartbeats.

use std::collections::BTreeMap;

use decree_crds::engine::status::SnapshotStatus;
use decree_wire::snapshot::SnapshotReport;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::remediation::detector::suspect::View;

/// The newest snapshot of each class in the log with the incarnation `log`, sorted by class.
///
/// A class keeps its `previous` value while no agent reports one, and while `progress_due` is false. Its first
/// snapshot is shown immediately.
pub(super) fn newest(
    previous: &[SnapshotStatus],
    view: &View,
    log: Option<&str>,
    progress_due: bool,
) -> Vec<SnapshotStatus> {
    let Some(log) = log else { return previous.to_vec() };
    let mut reports: Vec<_> = view
        .live_in(log)
        .filter_map(|(agent, heartbeat)| Some((agent.class.as_str(), heartbeat.snapshot?)))
        .collect();
    reports.sort_by_key(|(_, report)| report.position);
    let mut classes: BTreeMap<&str, SnapshotStatus> =
        reports.into_iter().map(|(class, report)| (class, status(class, log, report))).collect();
    for recorded in previous.iter().filter(|recorded| recorded.log == log) {
        if !progress_due || !classes.contains_key(recorded.class.as_str()) {
            classes.insert(&recorded.class, recorded.clone());
        }
    }
    let recorded =
        previous.iter().filter(|recorded| recorded.log == log).map(|recorded| recorded.erased_before.clone());
    let erased_before = erased_before(view).max(recorded.max().flatten());
    classes
        .into_values()
        .map(|status| SnapshotStatus { erased_before: erased_before.clone(), ..status })
        .collect()
}

/// The earliest time among all agents, including the silent ones.
fn erased_before(view: &View) -> Option<Time> {
    let reported = view.agents.values().map(|agent| agent.heartbeat.as_ref()?.snapshot?.erased_before);
    time(reported.min()??)
}

/// The API server stores whole seconds. A fraction would make every status differ from the stored one.
fn time(milliseconds: i64) -> Option<Time> {
    Timestamp::from_second(milliseconds.max(0) / 1000).ok().map(Time)
}

fn status(class: &str, log: &str, report: SnapshotReport) -> SnapshotStatus {
    SnapshotStatus {
        class: class.to_owned(),
        log: log.to_owned(),
        position: i64::try_from(report.position.0).unwrap_or(i64::MAX),
        bytes: i64::try_from(report.bytes).unwrap_or(i64::MAX),
        time: time(report.time),
        erased_before: None,
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::Heartbeat;
    use decree_wire::position::{Incarnation, Position};

    use super::*;
    use crate::remediation::detector::suspect;

    /// Agents of the log `one` that report snapshots at these positions.
    fn reporting(positions: &[u64]) -> View {
        suspect::example_view(positions.iter().map(|at| Heartbeat {
            incarnation: Some(Incarnation("one".into())),
            snapshot: Some(SnapshotReport {
                position: Position(*at),
                bytes: 9,
                time: 1500,
                trim_before: None,
                erased_before: (*at > 100).then(|| at.cast_signed() * 1000),
            }),
            ..suspect::example(&at.to_string())
        }))
    }

    #[test]
    fn the_first_snapshot_is_shown_at_once_and_later_ones_periodically() {
        let first = newest(&[], &reporting(&[10, 7]), Some("one"), false);
        let time = Some(Time(Timestamp::from_second(1).unwrap()));
        assert_eq!(
            first,
            [SnapshotStatus {
                class: "opa".into(),
                log: "one".into(),
                position: 10,
                bytes: 9,
                time,
                erased_before: None
            }]
        );
        assert_eq!(newest(&first, &reporting(&[20]), Some("one"), false), first);
        assert_eq!(newest(&first, &reporting(&[20]), Some("one"), true)[0].position, 20);
    }

    #[test]
    fn an_erasure_counts_once_every_agent_reports_it_and_survives_a_restart() {
        let first = newest(&[], &reporting(&[200, 10]), Some("one"), true);
        assert_eq!(first[0].erased_before, None);
        let erased = newest(&first, &reporting(&[200, 150]), Some("one"), false);
        assert_eq!(erased[0].erased_before, time(150_000));
        assert_eq!(
            newest(&erased, &reporting(&[300, 10]), Some("one"), true)[0].erased_before,
            time(150_000)
        );
    }

    #[test]
    fn the_last_value_is_kept_until_the_log_is_replaced() {
        let recorded = newest(&[], &reporting(&[10]), Some("one"), true);
        assert_eq!(newest(&recorded, &View::default(), Some("one"), true), recorded);
        assert_eq!(newest(&recorded, &reporting(&[10]), Some("two"), true), []);
    }
}
