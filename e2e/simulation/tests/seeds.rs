//! Runs the simulation's first seeds.

use decree_simulation::{HANDOVER_CRASHES, run, run_all};

#[test]
fn two_hundred_seeds_keep_every_invariant_and_exercise_every_fault() {
    check_first_seeds(200);
}

#[test]
fn a_thousand_seeds_keep_every_invariant_and_exercise_every_fault() {
    check_first_seeds(1000);
}

/// Every seed must pass, and every fault must occur at least once per hundred seeds.
fn check_first_seeds(seeds: u64) {
    let (report, failures) = run_all(0..seeds, None);
    let failures: Vec<_> = failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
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
    for seed in 0..20 {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
    assert_ne!(run(0).map(|report| report.fingerprint), run(1).map(|report| report.fingerprint));
}
