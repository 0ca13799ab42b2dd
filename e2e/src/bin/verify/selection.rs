//! Which tests a run selects, and in which stage each of them runs.
//!
//! The parallel stage runs three cluster tests at a time on two cores. The serial stage runs last, and `--full` divides it
//! between two clusters. `--full` then repeats `guarantees::handover::` on Kubernetes 1.37, under the name
//! `newest_kubernetes::handover::`.

use anyhow::{Result, ensure};
use clap::builder::ArgPredicate;
use decree_e2e::parts::Release;
use decree_start::machine::{BROKERS, Capability};

use crate::shard::{BY_PREFIX, Shard};

/// The default tier: one test per backend and major feature, in addition to the local tests.
///
/// An entry selects every test whose name contains it. Keep the list short; `--full` runs everything else.
const DEFAULT_TIER: &[&str] = &[
    // The charts, and installing, upgrading and uninstalling with Helm
    "installation::the_charts_pass_lint",
    "installation::applying_an_engine_twice",
    "installation::running_agents_survive",
    // Admission webhook
    "guarantees::admission::",
    // Kafka backend: the log's conformance suite, the apply endpoint, HTTP replication
    "kafka_log::the_kafka_log_passes_the_conformance_suite",
    "guarantees::apply::",
    "guarantees::replicate::",
    // Pulsar backend: the log's conformance suite
    "pulsar_log::the_pulsar_log_conforms",
    // Downstream events
    "events::each_event_is_emitted_once",
    // Exactly-once delivery across a crash
    "guarantees::sidecar_crash::a_killed_sidecar_resumes",
    // A poison command halts the agents and is skipped
    "guarantees::poison::a_poison_command_halts_all_agents",
    // Raft backend: formation, Kafka ingest and publishing, failover
    "guarantees::group::three_pods_become_three_voters",
    "guarantees::group_kafka::a_python_client_proposes_and_reads",
    "serial::failover::",
    // Dedicated voters keep the log of a Deployment
    "guarantees::voters::no_write_is_lost",
    // Snapshots in S3, and the log archive's upload, seal and restore
    "guarantees::snapshots::total_loss::scaling_to_zero",
    // A new revision takes over under traffic, and is rolled back
    "guarantees::handover::a_deployment_is_released",
    // Counters and sets. Circuit breakers, tracing and quotas have local tests with real processes.
    "guarantees::conflict_free::policies_decide_on_totals_with_raft",
    // Divergence is located, cleared and repaired
    "guarantees::divergence::a_divergence_is_located_cleared_and_repaired_with_raft",
    // The hook is injected, and keeps a Node application identical
    "guarantees::deterministic::an_injected_hook",
    // The `decree` command
    "guarantees::cli::a_group_is_inspected",
];

/// Local tests that are not in the default tier, besides those whose `#[ignore]` ends with `--full`.
const SLOW_LOCAL: &[&str] = &[
    // These install packages in every run.
    "applications::payments::the_script_installs",
    "applications::recipes::",
    // These start large JVM frameworks.
    "applications::hooks::the_java_hook_passes_its_slow_tests",
    "applications::java::quarkus::",
    // These compile an earlier release.
    "applications::upgrade::",
    // These need Chromium and Playwright.
    "applications::browser::",
    // The default tier runs the same application in `guarantees::deterministic`.
    "applications::pouchdb::the_copies_stay_identical",
    // The default tier runs the first 200.
    "a_thousand_seeds_keep_every_invariant",
    // These take minutes of CPU time in Python. The default tier runs smaller applications with the same hook.
    "applications::django::",
    "applications::model_server::",
    "applications::payments::payments_are_decided",
    "applications::workers::two_workers_keep_serving",
    // Each of these starts and restarts three copies with `decree dev`. The default tier has its other modules.
    "dev_advice::",
    "dev_handover::",
    "dev_replay::",
    "dev_resync::",
    "dev_seed::",
    "dev_subscriptions::",
    "dev_web::",
    // The default tier runs the seeds that have every feature.
    "a_seed_replays_exactly",
    "hashes_arrive_late_and_slow_checks_are_paced",
    "seeds_with_dedicated_voters",
    "seeds_with_origins_and_resyncs",
    // The simulation has the same faults.
    "subscriptions::faults::",
];

/// The module whose tests run again on the newest Kubernetes, outside the default tier, and what it is called there.
const ON_NEWEST_KUBERNETES: (&str, &str) = ("guarantees::handover::", "newest_kubernetes::handover::");

/// Guarantees that cannot be tested on a user's cluster (`--kubeconfig`), with the reason.
///
/// A test that injects faults and is missing here fails on such a cluster.
const NEED_A_TEST_CLUSTER: &[(&str, &str)] = &[
    ("guarantees::acls::", "changes the ACLs of a Kafka user"),
    ("guarantees::backup::", "needs the compiled decree command"),
    ("guarantees::cli::", "needs the compiled decree command"),
    ("guarantees::conflict_free::", "loads an image onto the nodes"),
    ("guarantees::credentials::", "needs TLS and SASL listeners, and changes Kafka users"),
    ("guarantees::deterministic::", "loads an image onto the nodes"),
    ("guarantees::divergence::", "connects to the application's own port"),
    ("guarantees::exactly_once::", "kills container processes"),
    ("guarantees::group_cut_off::", "drops a pod's packets"),
    ("guarantees::group_damage::", "damages a file on a node"),
    ("guarantees::group_disk::", "freezes a node's disk"),
    ("guarantees::group_kafka::", "kills container processes"),
    ("guarantees::group_loss::", "stops container processes and opens volumes on the nodes"),
    ("guarantees::group_odd_members::", "fills a disk, reads keys and loads an image onto the nodes"),
    ("guarantees::group_remediation::a_leader", "kills container processes"),
    ("guarantees::handover::", "loads images onto the nodes, and stops container processes"),
    ("guarantees::init::", "needs the compiled decree command"),
    ("guarantees::java::", "loads an image onto the nodes"),
    ("guarantees::lost_logs::a_log_trimmed", "stops container processes"),
    ("guarantees::payments::", "loads an image onto the nodes"),
    ("guarantees::quota::", "changes Kafka quotas, users and ACLs"),
    ("guarantees::remediation::a_pod_with_leftover_state", "kills container processes"),
    ("guarantees::sidecar_crash::", "kills container processes"),
    ("guarantees::snapshots::", "loads an image onto the nodes"),
    ("guarantees::streamed_conversation::", "loads an image onto the nodes, and kills container processes"),
    ("guarantees::suspect::", "stops container processes"),
    ("guarantees::traces::", "loads an image onto the nodes"),
    ("guarantees::web::", "loads an image onto the nodes"),
];

/// How the names of tests begin, and the releases that those tests run.
pub(crate) const NEED_A_RELEASE: &[(&str, &[Release])] = &[
    ("applications::upgrade::generators::release_0_2", &[Release::V0_2]),
    ("applications::upgrade::generators::release_0_6", &[Release::V0_6]),
    ("applications::upgrade::generators::release_0_7", &[Release::V0_7]),
    ("applications::upgrade::leadership::", &[Release::PREVIOUS]),
    ("applications::upgrade::release_0_2", &[Release::V0_2]),
    ("applications::upgrade::release_0_3", &[Release::V0_3]),
    ("applications::upgrade::release_0_4", &[Release::V0_4]),
    ("applications::upgrade::volume::release_0_5", &[Release::V0_5]),
    ("applications::upgrade::volume::release_0_6", &[Release::V0_6]),
    ("applications::upgrade::volume::release_0_7", &[Release::V0_7]),
    ("serial::upgrade::", &[Release::PREVIOUS]),
    ("serial::upgrade::stored_data::", &Release::ALL),
];

/// The binary of the end-to-end tests, `e2e/tests/e2e`.
pub(crate) const E2E_BINARY: &str = "e2e";

/// Tests that need the same infrastructure and can run together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Needs neither brokers nor Kubernetes.
    Local,
    /// Installs and removes the operator, so no other test may use the cluster meanwhile.
    Installation,
    /// Needs brokers but no Kubernetes.
    Kafka,
    /// Works in a namespace of its own.
    Parallel,
    /// Breaks shared brokers, nodes or the operator, or needs most of the CPU.
    Serial,
}

impl Stage {
    /// The stage of a test, from its binary, its name and the reason in its `#[ignore]`.
    fn of(binary: &str, name: &str, reason: Option<&str>) -> Self {
        let Some(reason) = reason else { return Self::Local };
        let needs_only_tools = if binary == E2E_BINARY {
            ["applications::", "shipping::"].iter().any(|module| name.starts_with(module))
        } else {
            !BROKERS.is_named_in(reason)
        };
        if needs_only_tools {
            Self::Local
        } else if binary != E2E_BINARY || name.starts_with("cluster::kafka::") {
            Self::Kafka
        } else if name.starts_with("installation::") {
            Self::Installation
        } else if name.starts_with("serial::") {
            Self::Serial
        } else {
            Self::Parallel
        }
    }

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Local => "local tests",
            Self::Installation => "installation tests",
            Self::Kafka => "Kafka tests",
            Self::Parallel => "parallel cluster tests",
            Self::Serial => "serial cluster tests",
        }
    }

    pub(crate) fn needs_kubernetes(self) -> bool {
        !matches!(self, Self::Local | Self::Kafka)
    }
}

/// One test function.
#[derive(Debug, Clone)]
pub(crate) struct Test {
    pub(crate) name: String,
    pub(crate) stage: Stage,
    /// The reason in its `#[ignore]`, which says what it needs. Empty if it is not ignored.
    reason: String,
    /// This is the test's second run, on the newest Kubernetes.
    pub(crate) is_on_newest: bool,
}

impl Test {
    /// Returns `None` for the body of a child process, which checks nothing unless its parent test starts it.
    pub(crate) fn new(binary: &str, name: &str, reason: Option<&str>) -> Option<Self> {
        let function = name.rsplit("::").next().unwrap_or(name);
        let is_child = reason.is_some() && function.starts_with("child_");
        (!is_child).then(|| Self {
            name: name.to_owned(),
            stage: Stage::of(binary, name, reason),
            reason: reason.unwrap_or_default().to_owned(),
            is_on_newest: false,
        })
    }

    /// The test's run on the newest Kubernetes, if it has one.
    pub(crate) fn on_newest(&self) -> Option<Self> {
        let (module, _) = ON_NEWEST_KUBERNETES;
        self.name.starts_with(module).then(|| Self { is_on_newest: true, ..self.clone() })
    }

    /// The name that is listed and selected.
    pub(crate) fn title(&self) -> String {
        let (module, renamed) = ON_NEWEST_KUBERNETES;
        if self.is_on_newest { self.name.replacen(module, renamed, 1) } else { self.name.clone() }
    }

    pub(crate) fn needs(&self, capability: &Capability) -> bool {
        capability.is_named_in(&self.reason)
    }

    fn shard(&self) -> Shard {
        let title = self.title();
        if let Some((_, shard)) = BY_PREFIX.iter().find(|(prefix, _)| title.starts_with(prefix)) {
            return *shard;
        }
        match self.stage {
            Stage::Local => Shard::Local,
            Stage::Installation | Stage::Kafka => Shard::Infrastructure,
            Stage::Parallel => Shard::Guarantees,
            Stage::Serial => Shard::Faults,
        }
    }

    fn is_in_default_tier(&self) -> bool {
        let is_slow = self.reason.ends_with("--full") || is_in(SLOW_LOCAL, &self.name);
        (self.stage == Stage::Local && !is_slow) || is_in(DEFAULT_TIER, &self.name)
    }

    /// Why this test cannot run on a user's cluster, if it cannot.
    pub(crate) fn needs_a_test_cluster(&self) -> Option<&'static str> {
        if !self.name.starts_with("guarantees::") {
            return Some("tests or disrupts the cluster as a whole");
        }
        NEED_A_TEST_CLUSTER.iter().find(|(entry, _)| self.name.contains(entry)).map(|(_, reason)| *reason)
    }
}

/// The command-line options that select tests.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Selection {
    /// Run every check and test, not only the default tier
    #[arg(long, default_value_if("shard", ArgPredicate::IsPresent, "true"))]
    pub(crate) full: bool,
    /// Run only this part of --full
    #[arg(long, conflicts_with_all = ["only_cluster", "only_local"])]
    pub(crate) shard: Option<Shard>,
    /// Run only the tests whose names contain this, from any tier
    #[arg(long)]
    pub(crate) filter: Option<String>,
    /// Skip the static checks and the local tests
    #[arg(long)]
    pub(crate) only_cluster: bool,
    /// Skip the tests that need Kafka or Kubernetes; needs neither root nor Go
    #[arg(long, conflicts_with = "only_cluster")]
    pub(crate) only_local: bool,
}

impl Selection {
    pub(crate) fn includes(&self, test: &Test) -> bool {
        let is_local = test.stage == Stage::Local;
        let excluded = if is_local { self.only_cluster } else { self.only_local };
        let chosen = match &self.filter {
            Some(filter) => test.title().contains(filter),
            None if test.is_on_newest => self.full,
            None => self.full || test.is_in_default_tier(),
        };
        chosen && !excluded && self.shard.is_none_or(|shard| shard == test.shard())
    }

    pub(crate) fn has_static_checks(&self) -> bool {
        !self.only_cluster && self.shard.is_none_or(|shard| shard == Shard::Local)
    }

    pub(crate) fn has_local_tests(&self) -> bool {
        !self.only_cluster && self.shard.is_none_or(Shard::is_local)
    }

    pub(crate) fn has_cluster_tests(&self) -> bool {
        !self.only_local && !self.shard.is_some_and(Shard::is_local)
    }

    /// Whether every test of the default tier is selected.
    pub(crate) fn includes_default_tier(&self) -> bool {
        self.filter.is_none() && self.shard.is_none() && !self.only_local && !self.only_cluster
    }

    /// Fails if none of `tests` is selected, so that a mistyped filter does not pass.
    pub(crate) fn ensure_any(&self, tests: &[&Test]) -> Result<()> {
        ensure!(
            tests.iter().any(|test| self.includes(test)),
            "{} selects no test with these options; `cargo verify --full --list` prints all names",
            self.filter.as_ref().map_or("this run".to_owned(), |filter| format!("--filter {filter}"))
        );
        Ok(())
    }
}

fn is_in(list: &[&str], name: &str) -> bool {
    list.iter().any(|entry| name.contains(entry))
}

/// Whether the default tier has a test in `module`, as far as that is known before the tests are compiled.
pub(crate) fn default_tier_covers(module: &str) -> bool {
    (module.starts_with("applications::") && !is_in(SLOW_LOCAL, module))
        || DEFAULT_TIER.iter().any(|entry| entry.starts_with(module))
}

/// Fails if an entry of this file's lists matches none of the workspace's tests, as happens after a rename.
pub(crate) fn ensure_lists_match(tests: &[&Test]) -> Result<()> {
    let entries = DEFAULT_TIER.iter().chain(NEED_A_TEST_CLUSTER.iter().map(|(entry, _)| entry));
    let is_stale = |entry: &str, local: bool| {
        !tests.iter().any(|test| (test.stage == Stage::Local) == local && test.name.contains(entry))
    };
    let stale_local = SLOW_LOCAL.iter().filter(|entry| is_stale(entry, true));
    let stale: Vec<_> = entries.filter(|entry| is_stale(entry, false)).chain(stale_local).collect();
    ensure!(stale.is_empty(), "no test matches {stale:?}; update the lists in {}", file!());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: Option<&str> = Some("needs a cluster: cargo verify");
    const KAFKA: Option<&str> = Some("needs Kafka: cargo verify");

    fn cluster_test(name: &str) -> Test {
        Test::new(E2E_BINARY, name, CLUSTER).unwrap()
    }

    fn filtered(filter: &str) -> Selection {
        Selection { filter: Some(filter.to_owned()), ..Selection::default() }
    }

    #[test]
    fn the_stage_follows_from_the_binary_the_name_and_the_reason() {
        for (binary, name, reason, stage) in [
            ("integration", "raft::log::appends", None, Stage::Local),
            ("integration", "crdts::adds", Some("needs Redis"), Stage::Local),
            ("e2e", "shipping::alerts::fire", Some("needs Helm"), Stage::Local),
            ("integration", "kafka_log::the_kafka_log_passes_the_conformance_suite", KAFKA, Stage::Kafka),
            ("e2e", "cluster::kafka::replicates", KAFKA, Stage::Kafka),
            ("e2e", "cluster::pods_run", CLUSTER, Stage::Parallel),
            ("e2e", "guarantees::apply::once", CLUSTER, Stage::Parallel),
            ("e2e", "installation::upgrades", CLUSTER, Stage::Installation),
            ("e2e", "serial::drain::loses_nothing", CLUSTER, Stage::Serial),
        ] {
            assert_eq!(Stage::of(binary, name, reason), stage, "{name}");
        }
    }

    #[test]
    fn options_select_across_tiers() {
        let local = Test::new("any", "replica::applies", None).unwrap();
        let tests = [local, cluster_test("serial::failover::quick"), cluster_test("serial::drain::slow")];
        let selected = |selection: Selection| tests.each_ref().map(|test| selection.includes(test));
        assert_eq!(selected(Selection::default()), [true, true, false]);
        assert_eq!(selected(Selection { full: true, ..Selection::default() }), [true, true, true]);
        assert_eq!(selected(Selection { only_local: true, ..Selection::default() }), [true, false, false]);
        assert_eq!(selected(Selection { only_cluster: true, ..Selection::default() }), [false, true, false]);
        assert_eq!(selected(filtered("drain")), [false, false, true]);
        assert_eq!(selected(Selection { full: true, ..filtered("drain") }), [false, false, true]);
        assert_eq!(selected(filtered("replica")), [true, false, false]);
    }

    #[test]
    fn the_handover_tests_run_on_the_newest_kubernetes_only_on_request() {
        let usual = cluster_test("guarantees::handover::a_deployment_is_released");
        let tests = [usual.clone(), usual.on_newest().unwrap()];
        let selected = |selection: Selection| tests.each_ref().map(|test| selection.includes(test));
        assert_eq!(selected(Selection::default()), [true, false]);
        assert_eq!(selected(Selection { full: true, ..Selection::default() }), [true, true]);
        assert_eq!(selected(filtered("guarantees::handover")), [true, false]);
        assert_eq!(selected(filtered("newest_kubernetes")), [false, true]);
        assert!(cluster_test("guarantees::apply::once").on_newest().is_none());
    }

    #[test]
    fn each_test_is_selected_by_exactly_one_shard() {
        let handover = cluster_test("guarantees::handover::a");
        let tests = [
            (Shard::Local, cluster_test("shipping::a")),
            (Shard::Applications, cluster_test("applications::recipes::a")),
            (Shard::Upgrades, cluster_test("applications::upgrade::a")),
            (Shard::Upgrades, cluster_test("serial::upgrade::stored_data::a")),
            (Shard::Infrastructure, cluster_test("installation::a")),
            (Shard::Guarantees, cluster_test("guarantees::new::a")),
            (Shard::RaftFaults, cluster_test("serial::group_faults::a")),
            (Shard::Faults, cluster_test("serial::new::a")),
            (Shard::NewestKubernetes, handover.on_newest().unwrap()),
            (Shard::State, handover),
        ];
        for (shard, _) in &tests {
            let selection = Selection { full: true, shard: Some(*shard), ..Selection::default() };
            for (expected, test) in &tests {
                assert_eq!(selection.includes(test), shard == expected, "{shard:?}: {test:?}");
            }
        }
    }

    #[test]
    fn a_slow_local_test_runs_only_on_request() {
        let marked = Test::new("any", "large", Some("writes 1 GiB: cargo verify --full")).unwrap();
        for test in [cluster_test(SLOW_LOCAL[0]), marked] {
            assert!(test.stage == Stage::Local && !Selection::default().includes(&test));
            assert!(Selection { full: true, only_local: true, ..Selection::default() }.includes(&test));
        }
    }

    #[test]
    fn a_filter_that_selects_nothing_is_an_error() {
        let test = cluster_test("serial::drain::slow");
        filtered("drain").ensure_any(&[&test]).unwrap();
        let error = filtered("drian").ensure_any(&[&test]).unwrap_err().to_string();
        assert!(error.contains("--filter drian"), "{error}");
        Selection { only_local: true, ..filtered("drain") }.ensure_any(&[&test]).unwrap_err();
    }

    #[test]
    fn a_list_entry_without_a_test_is_an_error() {
        let entries = DEFAULT_TIER.iter().chain(NEED_A_TEST_CLUSTER.iter().map(|(entry, _)| entry));
        let local = SLOW_LOCAL.iter().filter_map(|entry| Test::new("any", entry, None));
        let tests: Vec<Test> = entries.map(|entry| cluster_test(entry)).chain(local).collect();
        let tests: Vec<&Test> = tests.iter().collect();
        ensure_lists_match(&tests).unwrap();
        let error = ensure_lists_match(&tests[1..]).unwrap_err().to_string();
        assert!(error.contains(DEFAULT_TIER[0]), "{error}");
        ensure_lists_match(&tests[..tests.len() - 1]).unwrap_err();
    }

    #[test]
    fn the_body_of_a_child_process_is_not_a_test() {
        assert!(Test::new("integration", "sigkill::child_sidecar", Some("a child")).is_none());
        assert!(Test::new("integration", "traces::child_spans_nest", None).is_some());
    }

    #[test]
    fn the_modules_of_the_default_tier_are_known_without_compiling() {
        let modules =
            ["pulsar_log::", "applications::hooks::", "applications::recipes::", "serial::upgrade::"];
        assert_eq!(modules.map(default_tier_covers), [true, true, false, false]);
    }
}
