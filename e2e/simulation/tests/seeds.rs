//! Runs the simulation's first seeds.

use std::ops::Range;

use decree_simulation::{
    CANCEL_SEEDS, COMBINED_SEEDS, DIFFERING_CALL_SEEDS, FAILED_WRITE_SEEDS, HANDOVER_CRASHES, KEYED_SEEDS,
    LONG_TURN_SEEDS, OLD_LEVEL_SEEDS, READ_SEEDS, Report, SHARING_CRASHES, SHARING_SEEDS, STATE_LOSSES,
    STREAM_SEEDS, SUBSCRIPTION_SEEDS, VOTER_SEEDS, run, run_all,
};

/// It takes 70 seeds to aim a crash at each party and step of a handover, and not every run gets to that step.
#[test]
fn the_first_seeds_keep_every_invariant_and_exercise_every_fault() {
    check_first_seeds(200);
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_thousand_seeds_keep_every_invariant_and_exercise_every_fault() {
    check_first_seeds(1000);
}

#[test]
fn seeds_with_keys_overlap_commands_under_faults_and_match_the_serial_model() {
    let report = run_without_failure(KEYED_SEEDS);
    for (what, least) in [
        ("overlapping deliveries", 1000),
        ("deliveries at the concurrency limit", 100),
        ("early responses", 100),
        ("early responses to retries", 10),
        ("overlapping deliveries in doubt", 10),
        ("sidecar crashes during an overlap", 10),
        ("exports at a quiet point", 100),
        ("application restarts", 10),
        ("commands skipped", 1),
        ("snapshots stored", 10),
        ("states imported", 10),
        ("recorded responses", 100),
        ("aborted responses", 1),
        ("events emitted", 100),
        ("handovers between running pods", 5),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn seeds_with_reads_pass_running_commands_and_include_every_acknowledged_one() {
    let mut report = Report::default();
    for first in READ_SEEDS.step_by(100).take(3) {
        report.add(&run_without_failure(first..first + 8));
    }
    for (what, least) in [
        ("reads served", 1000),
        ("reads that pass a running command", 100),
        ("reads refused", 10),
        ("overlapping deliveries", 100),
        ("handovers between running pods", 1),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn a_snapshot_outlasts_turns_of_over_120_seconds_and_counts_its_wait_in_the_pacing() {
    let report = run_without_failure(LONG_TURN_SEEDS.start..LONG_TURN_SEEDS.start + 2);
    assert_eq!(report.counts.get("runs with long turns"), Some(&2));
}

#[test]
fn seeds_with_streams_give_every_replica_the_same_lines_and_the_same_end() {
    let middle = STREAM_SEEDS.start.midpoint(STREAM_SEEDS.end);
    let report = run_without_failure(middle - 10..middle + 10);
    for (what, least) in [
        ("complete streams", 100),
        ("streams broken by the upstream", 5),
        ("crashes in a stream", 1),
        ("streams broken by a lost caller", 5),
        ("turns applied", 100),
        ("turns rejected after a failed call", 10),
        ("streams left early", 10),
        ("error events", 5),
        ("turns that exceed their time limit", 1),
        ("sidecars that cut their calls", 10),
        ("overlapping deliveries", 10),
        ("snapshots stored", 5),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn seeds_with_cancellations_end_every_replica_at_the_same_point() {
    let middle = CANCEL_SEEDS.start.midpoint(CANCEL_SEEDS.end);
    let report = run_without_failure(middle - 8..middle + 8);
    for (what, least) in [
        ("commands canceled by their ID", 10),
        ("streams cut by a cancellation", 10),
        ("calls refused after a cancellation", 100),
        ("cancellations that end a retry", 5),
        ("cancellations during a handover", 1),
        ("streams broken by a lost caller", 1),
        ("overlapping deliveries", 10),
        ("snapshots stored", 5),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn seeds_with_differing_calls_send_those_of_one_pod() {
    let report = run_without_failure(DIFFERING_CALL_SEEDS.start..DIFFERING_CALL_SEEDS.start + 10);
    for (what, least) in [
        ("responses to calls that may differ", 100),
        ("differing calls refused", 50),
        ("crashes at an upstream call", 1),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn seeds_with_subscriptions_deliver_every_event_in_order_under_faults() {
    let report = run_without_failure(SUBSCRIPTION_SEEDS.start..SUBSCRIPTION_SEEDS.start + 30);
    for (what, least) in [
        ("events posted", 1000),
        ("events for a class", 500),
        ("events posted again", 10),
        ("events refused", 10),
        ("posts during an outage", 10),
        ("posts with a wrong secret", 10),
        ("posts to an endpoint that is locked", 1),
        ("conflicts for a repeat", 1),
        ("events accepted after a refusal", 5),
        ("subscriptions resumed", 1),
        ("requests to resend", 5),
        ("changes of a subscription's sender", 5),
        ("subscription records that do not count", 10),
        ("crashes at a log append", 5),
        ("application restarts", 5),
        ("overlapping deliveries", 10),
        ("snapshots stored", 10),
        ("trims", 1),
        ("commands skipped", 1),
        ("handovers between running pods", 1),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn seeds_with_every_feature_leave_each_halt_by_the_printed_remedy() {
    let report = run_without_failure(COMBINED_SEEDS.start..COMBINED_SEEDS.start + 30);
    for (what, least) in [
        ("overlapping deliveries", 100),
        ("events for a class", 500),
        ("handovers between running pods", 5),
        ("remedies by a skip", 1),
        ("remedies by a fix", 1),
        ("remedies by a fix with a handover", 1),
        ("remedies by a fix without a handover", 1),
        ("skips behind another class's handover", 1),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn seeds_with_origins_and_resyncs_survive_a_crash_at_every_step() {
    let report = run_without_failure(SHARING_SEEDS.start..SHARING_SEEDS.start + 50);
    let features = [
        ("origins of a handover", 10),
        ("origins before a replay", 1),
        ("shared first starts", 10),
        ("resyncs with a release", 1),
        ("resyncs in a class with handovers", 5),
        ("resyncs in a class without handovers", 5),
        ("resyncs from a pod with a wrong state", 5),
        ("resyncs refused", 1),
        ("resync snapshots that cannot be loaded", 1),
        ("resync snapshots that fail their check", 1),
        ("events posted", 500),
        ("overlapping deliveries", 100),
        ("trims", 1),
    ];
    let faults = SHARING_CRASHES.into_iter().flatten().chain(STATE_LOSSES.into_iter().flatten());
    for (what, least) in features.into_iter().chain(faults.map(|fault| (fault, 1))) {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn seeds_with_dedicated_voters_rebuild_every_class_behind_their_trims() {
    let mut report = Report::default();
    for first in VOTER_SEEDS.step_by(100) {
        report.add(&run_without_failure(first..first + 8));
    }
    assert_eq!(report.counts.get("trims"), report.counts.get("trims by a voter"), "the operator trimmed");
    for (what, least) in [
        ("trims by a voter", 20),
        ("trims with a backlog", 1),
        ("trims past a running application", 1),
        ("restores behind a voter's trim", 20),
        ("voter crashes", 20),
        ("skips that a voter learns late", 1),
        ("handovers between running pods", 1),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn hashes_arrive_late_and_slow_checks_are_paced() {
    let report = run_without_failure(1200..1230);
    for (what, least) in [
        ("votes that are ten commands late", 30),
        ("ticks at which a pod's checks are paced", 30),
        ("snapshots stored", 30),
        ("disputes", 1),
        ("handovers between running pods", 1),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

#[test]
fn old_logs_keep_every_invariant_and_are_raised_under_load() {
    check_old_logs(0..8);
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn many_old_logs_keep_every_invariant_and_are_raised_under_load() {
    check_old_logs(0..60);
}

/// Runs the seeds at these `offsets` in each group of features.
fn check_old_logs(offsets: Range<u64>) {
    let count = offsets.end - offsets.start;
    for seeds in [0..100, KEYED_SEEDS, SUBSCRIPTION_SEEDS, COMBINED_SEEDS, SHARING_SEEDS] {
        let first = OLD_LEVEL_SEEDS.start + seeds.start + offsets.start;
        let report = run_without_failure(first..first + count);
        let raises = report.counts.get("raises of the level").copied().unwrap_or_default();
        assert!((count / 3..count).contains(&raises), "{raises} of {count} logs were raised: {report:?}");
    }
}

/// In this seed, a pod's sidecar restarts between its own late vote and those that contradict it.
#[test]
fn a_restart_of_the_sidecar_hides_no_difference_that_is_in_the_log() {
    let report = run_without_failure(442..443);
    assert!(report.counts.contains_key("disputes"), "{report:?}");
}

/// In this seed, two pods differ while one poison command after another is skipped, and the intact pod is then replaced.
#[test]
fn a_series_of_skips_hides_no_difference_between_two_pods() {
    let report = run_without_failure(3920..3921);
    assert!(report.counts.contains_key("disputes"), "{report:?}");
}

/// In these seeds, the handover begins before the pod has read the record that shows its missing write.
#[test]
fn a_write_that_fails_just_before_a_handover_reaches_no_snapshot_or_event() {
    for seed in [2429, 2449, 2475] {
        let report = run_without_failure(seed..seed + 1);
        assert!(report.counts.contains_key("failed writes"), "seed {seed}: {report:?}");
    }
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_pod_that_lacks_a_write_provides_no_snapshot_or_event_and_its_class_recovers() {
    let report = run_without_failure(FAILED_WRITE_SEEDS);
    for (what, least) in [
        ("failed writes", 20),
        ("ticks after a snapshot was withheld before the report of a missing write", 1),
        ("classes in which every pod lacks a write", 2),
        ("sidecar restarts with a missing write", 1),
        ("damaged journals with a missing write", 1),
        ("disputed pods left alone", 1),
        ("remedies by deleting a diverged pod", 5),
        ("resyncs from a pod with a wrong state", 1),
        ("handovers between running pods", 5),
        ("snapshots stored", 100),
        ("events emitted", 100),
        ("events posted", 100),
    ] {
        assert!(report.counts.get(what) >= Some(&least), "too few {what}: {report:?}");
    }
}

/// Gives this thread, and those that it starts, the lowest CPU priority. The seeds fill every core for minutes but have
/// no deadlines in real time, unlike the test cluster that `cargo verify` runs beside them.
fn lower_priority() {
    if let Err(error) = rustix::process::setpriority_process(None, 19) {
        eprintln!("cannot lower the CPU priority: {error}");
    }
}

fn run_without_failure(seeds: Range<u64>) -> Report {
    lower_priority();
    let (report, failures) = run_all(seeds, None);
    let failures: Vec<_> = failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    report
}

/// Every seed must pass, and every fault must occur at least once per hundred seeds.
fn check_first_seeds(seeds: u64) {
    let mut report = run_without_failure(0..seeds);
    // Few handovers are activated while the faults last. These further seeds aim a crash at the new application there.
    for seed in [1229, 1369] {
        report.add(&run_without_failure(seed..seed + 1));
    }
    let expected = [
        "seeds passed",
        "crashes at a journal write",
        "crashes at a delivery",
        "crashes at a state transfer",
        "crashes at a log append",
        "crashes at a bucket write",
        "deliveries in doubt",
        "batches delivered",
        "application restarts",
        "silent losses of state",
        "disputes",
        "disputed pods left alone",
        "edits that halt a replay",
        "restarts of a disputed pod's sidecar",
        "remedies by deleting a diverged pod",
        "classes that take snapshots again after a divergence",
        "loads that fail halfway",
        "state checks that fail",
        "snapshot files damaged",
        "snapshots stored",
        "states imported",
        "poison commands",
        "commands skipped",
        "skips refused",
        "trims",
        "events emitted",
        "rebuilds for events",
        "recorded responses",
        "crashes at an upstream call",
        "outages beyond maxAttempts",
        "aborted responses",
        "accidental aborts",
        "handovers between running pods",
        "handovers from a final snapshot",
        "handovers by a replay",
        "handovers that fix a poison command",
        "handovers aborted",
        "rollbacks",
        "undos before the handover",
        "undos after the handover",
        "delayed rollout configurations",
        "states that a revision cannot load",
        "differing replays refused",
    ];
    for what in expected.into_iter().chain(HANDOVER_CRASHES.into_iter().flatten()) {
        assert!(report.counts.get(what) >= Some(&(seeds / 100)), "too few {what}: {report:?}");
    }
}

#[test]
fn a_seed_replays_exactly() {
    lower_priority();
    for seed in (0..20)
        .chain(KEYED_SEEDS.take(10))
        .chain(SUBSCRIPTION_SEEDS.take(2))
        .chain(COMBINED_SEEDS.take(1))
        .chain(SHARING_SEEDS.take(2))
        .chain(OLD_LEVEL_SEEDS.take(2))
        .chain(STREAM_SEEDS.take(2))
        .chain(FAILED_WRITE_SEEDS.take(1))
        .chain(VOTER_SEEDS.take(2))
    {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
    assert_ne!(run(0).map(|report| report.fingerprint), run(1).map(|report| report.fingerprint));
}
