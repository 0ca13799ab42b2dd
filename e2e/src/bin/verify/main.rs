//! `cargo verify`: the static checks and the tests, on as much infrastructure as the selected tests need.
//!
//! It starts and removes its own test cluster, and changes nothing in the work tree.

mod binaries;
mod durations;
mod nextest;
mod results;
mod runner;
mod selection;
mod shard;
mod skips;

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use decree_e2e::cluster::external;
use decree_e2e::fixtures::tunnel::Tunnel;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, client, install};

use binaries::{Binary, tests};
use nextest::Nextest;
use results::Results;
use runner::{Runner, all, concurrently};
use selection::{E2E_BINARY, Selection, Stage, Test};
use skips::{Skips, skip};

/// Checks formatting and lints, then runs the local tests and one end-to-end test per major feature.
#[derive(Debug, Parser)]
#[command(name = "cargo verify")]
struct Arguments {
    #[command(flatten)]
    selection: Selection,
    /// Print the selected tests and run nothing
    #[arg(long)]
    list: bool,
    /// Use this test cluster, start it if it is down, and leave it running
    #[arg(long, conflicts_with = "kubeconfig")]
    bed: Option<String>,
    #[command(flatten)]
    external: external::Options,
}

/// The test cluster that a run without `--bed` creates and removes.
const TEMPORARY_CLUSTER: &str = "verify";
/// Another temporary cluster, for half of the serial tests.
const SECOND_CLUSTER: &str = "second-verify";

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let progress = Progress::new();
    let results = Results::default();
    let result = match arguments.external.clone().cluster() {
        Some(external) => on_external_cluster(external, &arguments, &progress, &results),
        None => on_this_machine(&arguments, &progress, &results),
    };
    if let Err(error) = &result {
        progress.print_line(&format!("verify: FAILED: {error:#}"));
    }
    if !arguments.list {
        let slowest = results.slowest();
        if !slowest.is_empty() {
            eprintln!("\nThe slowest tests:\n{}", slowest.join("\n"));
        }
        eprintln!("\n{}", progress.summary());
        // Last, because a CI service may keep only the end of a long log.
        for line in results.failed() {
            println!("{line}");
        }
        println!("{}", results.counts(result.is_err()));
    }
    if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn on_this_machine(arguments: &Arguments, progress: &Progress, results: &Results) -> Result<()> {
    let Arguments { selection, list, .. } = arguments;
    let skips = if *list { None } else { Some(Skips::probe(selection)?) };
    let cluster = TestCluster::named(arguments.bed.as_deref().unwrap_or(TEMPORARY_CLUSTER))?;
    if !list {
        let is_cold = !install::target_directory(&cluster)?.join("debug/decree-sidecar").exists();
        progress.set_estimates(durations::estimates(selection, is_cold));
    }
    Parts::ensure_build_tools(progress)?;
    let checks = selection.has_static_checks() && !list;
    if checks {
        cargo(&cluster, progress, "formatting", &["fmt", "--all", "--check"])?;
    }
    let prefetch = || {
        if !selection.includes_default_tier() || !skips.as_ref().is_some_and(Skips::can_fetch_all_parts) {
            return Ok(());
        }
        fetch_parts(&cluster, progress, selection::default_tier_covers, true)
    };
    let (prefetched, binaries) = concurrently(prefetch, || {
        if checks {
            lint(&cluster, progress, selection.full)?;
        }
        // One build for programs and tests: separate ones could resolve different features.
        let targets = ["--workspace", "--bins", "--tests", "--examples"];
        progress.step("compiling", None, || binaries::compile(&cluster, &targets))
    });
    let mut binaries = binaries?;
    prefetched?;
    selection::ensure_lists_match(&tests(&binaries))?;
    for binary in &mut binaries {
        binary.add_newest();
    }
    select(&mut binaries, selection)?;
    let Some(skips) = skips else { return print(&binaries) };
    skips.apply(&mut binaries, progress, results)?;
    if checks && selection.full {
        cargo(&cluster, progress, "doctests", &["test", "--locked", "--quiet", "--workspace", "--doc"])?;
    }

    let selected = |module: &str| tests(&binaries).iter().any(|test| test.name.starts_with(module));
    // The local tests cannot build a release themselves: they run in a copy of the checkout without its history.
    for (_, releases) in selection::NEED_A_RELEASE.iter().filter(|(prefix, _)| selected(prefix)) {
        for release in *releases {
            cluster.parts().ensure_released(*release, &install::target_directory(&cluster)?, progress)?;
        }
    }
    if tests(&binaries).iter().any(|test| test.stage != Stage::Local) {
        let needs_kubernetes = tests(&binaries).iter().any(|test| test.stage.needs_kubernetes());
        fetch_parts(&cluster, progress, selected, needs_kubernetes)?;
    }
    let environment = bucket_servers(cluster.parts(), progress, selected)?;
    let on_newest: Vec<Binary> =
        binaries.iter_mut().map(|binary| binary.take(|test| test.is_on_newest)).collect();
    let long: Vec<Binary> =
        binaries.iter_mut().map(|binary| binary.take(|test| test.name.starts_with(shard::DAY))).collect();
    let nextest = &Nextest::prepare(&cluster, progress)?;
    let runner = Runner { cluster: &cluster, nextest, binaries: &binaries, environment, progress, results };
    let is_temporary = arguments.bed.is_none();
    let result = run_stages(&runner, is_temporary, selection.full && selection.filter.is_none());
    // On one cluster, so that no other test affects their times.
    let long = run_stages(&Runner { binaries: &long, ..runner.clone() }, is_temporary, false);
    let result = all([result, long]);
    if tests(&on_newest).is_empty() {
        return result;
    }
    // Last, so that its build and its cluster take no CPU from other tests.
    let newest = cluster.with_newest_kubernetes()?;
    let runner = Runner { cluster: &newest, binaries: &on_newest, ..runner };
    let on_newest = run_stages(&runner, is_temporary, false).context("on the newest Kubernetes");
    all([result, on_newest])
}

/// Installs the servers that the selected tests of buckets run, and returns the variables that name them.
fn bucket_servers(
    parts: &Parts,
    progress: &Progress,
    selected: impl Fn(&str) -> bool + Copy,
) -> Result<Vec<(&'static str, String)>> {
    let mut variables = Vec::new();
    if ["group_formation::buckets::s3_", "group_formation::buckets::gcs_"].into_iter().any(selected) {
        parts.ensure_seaweedfs(progress)?;
        variables.push(("DECREE_SEAWEEDFS", parts.seaweedfs.join("weed").display().to_string()));
    }
    if selected("group_formation::buckets::azure_") {
        variables.push(("DECREE_AZURITE", parts.ensure_azurite(progress)?.display().to_string()));
    }
    Ok(variables)
}

/// Runs the selected tests, on a test cluster if they need one. `may_split` allows a second temporary cluster.
fn run_stages(runner: &Runner<'_>, is_temporary: bool, may_split: bool) -> Result<()> {
    if !runner.has(|stage| stage != Stage::Local) {
        return runner.run(Stage::Local);
    }
    if !is_temporary {
        return on_test_cluster(runner, None);
    }
    let second = TestCluster::named(SECOND_CLUSTER)?;
    let remove = || all([runner.cluster.down(), second.down()]);
    // A run that was killed may have left its clusters behind.
    remove()?;
    let splits = may_split && runner.has(|stage| stage == Stage::Serial);
    let result = on_test_cluster(runner, splits.then_some(&second));
    all([result, runner.progress.step("removing the test cluster", None, remove)])
}

/// Runs Clippy. With `full`, also checks the build without Kafka and the documentation, which a change rarely breaks.
fn lint(cluster: &TestCluster, progress: &Progress, full: bool) -> Result<()> {
    let clippy = ["clippy", "--locked", "--quiet", "--workspace", "--all-targets", "--", "-D", "warnings"];
    cargo(cluster, progress, "clippy", &clippy)?;
    progress.step("clippy for the quickstart", None, || {
        let mut clippy = install::cargo(cluster, &["clippy", "--locked", "--quiet", "--profile=quickstart"])?;
        clippy.args(["--package=decree-cli", "--bins", "--example=quickstart", "--example=credit"]);
        clippy.args(["--", "-D", "warnings"]).env("CARGO_ENCODED_RUSTFLAGS", "--cfg=decree_quickstart");
        install::check(&mut clippy, "cargo clippy")
    })?;
    if !full {
        return Ok(());
    }
    // Alone, the command's crate gets the sidecar and the operator without Kafka.
    let without_kafka = ["clippy", "--locked", "--quiet", "--package", "decree-cli", "--", "-D", "warnings"];
    cargo(cluster, progress, "clippy without Kafka", &without_kafka)?;
    progress.step("documentation", None, || {
        let mut doc = install::cargo(cluster, &["doc", "--locked", "--quiet", "--workspace", "--no-deps"])?;
        install::check(doc.env("RUSTDOCFLAGS", "-D warnings"), "cargo doc")
    })
}

/// Installs and builds the cluster's programs before any test starts, because builds would starve timed tests of CPU.
///
/// `selected` says whether a module has a selected test.
fn fetch_parts(
    cluster: &TestCluster,
    progress: &Progress,
    selected: impl Fn(&str) -> bool + Copy,
    needs_kubernetes: bool,
) -> Result<()> {
    if [
        "pulsar_log::",
        "serial::backup::",
        "serial::fresh_reads::no_read_is_stale_on_pulsar",
        "serial::pulsar::",
        "serial::recorded_calls::the_replicas_stay_equal_on_pulsar",
        "subscriptions::faults::ten_thousand_commands_on_pulsar",
    ]
    .into_iter()
    .any(selected)
    {
        cluster.parts().ensure_pulsar(progress)?;
    }
    if ["applications::hooks::the_node", "applications::rate_limits::"].into_iter().any(selected) {
        cluster.parts().ensure_node_hook_tools(progress)?;
    }
    if ["applications::hooks::the_java", "applications::java::", "guarantees::java::"]
        .into_iter()
        .any(selected)
    {
        Parts::ensure_jdk(progress)?;
    }
    if ["applications::hooks::the_python", "applications::recorded_calls::"].into_iter().any(selected) {
        cluster.parts().ensure_python_hook_tools(progress)?;
    }
    if ["applications::payments::", "guarantees::payments::"].into_iter().any(selected) {
        cluster.parts().ensure_payments(progress)?;
    }
    if ["applications::model_server::", "applications::payments::"].into_iter().any(selected) {
        cluster.parts().ensure_python_tools(progress)?;
    }
    if selected("applications::django::") {
        cluster.parts().ensure_django(progress)?;
    }
    if ["applications::pouchdb::", "guarantees::deterministic::"].into_iter().any(selected) {
        cluster.parts().ensure_pouchdb(progress)?;
    }
    if !needs_kubernetes {
        return cluster.parts().ensure_brokers(progress);
    }
    install::prepare(cluster, progress)?;
    if selected("installation::images::") {
        install::build_with_podman(cluster, progress)?;
    }
    if selected("guarantees::snapshots::azure::") {
        cluster.parts().ensure_azurite(progress)?;
    }
    if selected("guarantees::streamed_conversation::") {
        cluster.parts().ensure_mcp_sdk(progress)?;
    }
    if selected("serial::refunds::") {
        cluster.parts().ensure_refunds(progress)?;
    }
    if selected("serial::triage::") {
        cluster.parts().ensure_triage(progress)?;
    }
    if selected("guarantees::traces::") {
        cluster.parts().ensure_jaeger(progress)?;
    }
    if selected("serial::network_policies::") {
        cluster.parts().ensure_enforcer(progress)?;
    }
    let uses_s3 = [
        "guarantees::backup::",
        "guarantees::snapshots::",
        "guarantees::handover::",
        "guarantees::exactly_once::",
        "guarantees::streamed_conversation::",
        "serial::backup::",
        "serial::brokers::",
        shard::DAY,
        "serial::pulsar::",
        "serial::upgrade::",
    ];
    if uses_s3.into_iter().any(selected) {
        cluster.parts().ensure_seaweedfs(progress)?;
    }
    // Tests cannot fetch it themselves: no package registry is reachable from inside the cluster.
    cluster.parts().ensure_kafka_python(progress)
}

/// Runs every stage.
fn on_test_cluster(runner: &Runner<'_>, second: Option<&TestCluster>) -> Result<()> {
    // On two cores, the local tests and a test cluster would starve each other.
    let local = runner.run(Stage::Local);
    let installed = start_cluster(runner).and_then(|()| runner.run(Stage::Installation));
    // The remaining stages rely on a working installation.
    if installed.is_err() {
        return all([local, installed]);
    }
    let [kafka, parallel] = [Stage::Kafka, Stage::Parallel].map(|stage| runner.run(stage));
    let serial = match second {
        Some(second) => serial_on_two_clusters(runner, second),
        None => runner.run(Stage::Serial),
    };
    all([local, kafka, parallel, serial])
}

/// Runs half of the serial tests on `second`. Each needs a cluster to itself, but mostly waits.
fn serial_on_two_clusters(runner: &Runner<'_>, second: &TestCluster) -> Result<()> {
    let (front, back): (Vec<Binary>, Vec<Binary>) =
        runner.binaries.iter().map(|binary| binary.halves(Stage::Serial)).unzip();
    let [first, second] = [(runner.cluster, &front), (second, &back)].map(|(cluster, binaries)| Runner {
        cluster,
        binaries,
        ..runner.clone()
    });
    start_cluster(&second)?;
    let (on_second, on_first) = concurrently(|| second.run(Stage::Serial), || first.run(Stage::Serial));
    all([on_first, on_second])
}

/// Starts the brokers and, if a selected test needs it, Kubernetes with Decree installed.
fn start_cluster(runner: &Runner<'_>) -> Result<()> {
    let Runner { cluster, progress, .. } = *runner;
    if !runner.has(Stage::needs_kubernetes) {
        return TestCluster::up_without_kubernetes(cluster.name(), progress).map(drop);
    }
    let cluster = TestCluster::up(cluster.name(), progress)?;
    install::load_images(&cluster, progress)?;
    install::helm(&cluster, progress)
}

/// Runs the selected guarantees that inject no faults on the cluster that `--kubeconfig` names.
fn on_external_cluster(
    external: external::ExternalCluster,
    arguments: &Arguments,
    progress: &Progress,
    results: &Results,
) -> Result<()> {
    ensure!(external.has_kafka(), "the tests also need Kafka: pass --kafka HOST:PORT,…");
    let cluster = TestCluster::external(external)?;
    let targets = ["--package", "decree-e2e", "--test", E2E_BINARY];
    let mut binaries = progress.step("compiling", None, || binaries::compile(&cluster, &targets))?;
    select(&mut binaries, &arguments.selection)?;
    skip(&mut binaries, Test::needs_a_test_cluster, progress, results);
    arguments.selection.ensure_any(&tests(&binaries))?;
    if arguments.list {
        return print(&binaries);
    }
    cluster.parts().ensure_kafka_tools(progress)?;
    let nextest = &Nextest::prepare(&cluster, progress)?;
    install::helm(&cluster, progress)?;
    let proxy = Tunnel::open(&cluster)?;
    let environment = vec![(client::TUNNEL_VARIABLE, proxy.address())];
    Runner { cluster: &cluster, nextest, binaries: &binaries, environment, progress, results }
        .run(Stage::Parallel)
}

/// Drops the tests that are not selected, and fails if none would remain.
fn select(binaries: &mut [Binary], selection: &Selection) -> Result<()> {
    selection.ensure_any(&tests(binaries))?;
    for binary in binaries {
        binary.tests.retain(|test| selection.includes(test));
    }
    Ok(())
}

/// Prints one line per test: its stage, its binary and its name.
fn print(binaries: &[Binary]) -> Result<()> {
    let mut output = std::io::stdout().lock();
    for binary in binaries {
        for test in &binary.tests {
            writeln!(output, "{:?}\t{}\t{}", test.stage, binary.source, test.title())?;
        }
    }
    Ok(())
}

fn cargo(cluster: &TestCluster, progress: &Progress, step: &str, arguments: &[&str]) -> Result<()> {
    let run = || install::check(&mut install::cargo(cluster, arguments)?, &format!("cargo {}", arguments[0]));
    progress.step(step, None, run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_implies_full() {
        assert!(Arguments::parse_from(["verify", "--shard=state"]).selection.full);
        assert!(!Arguments::parse_from(["verify"]).selection.full);
    }

    #[test]
    fn each_serial_test_runs_on_exactly_one_of_two_clusters() {
        let names = ["guarantees::a", "serial::b", "serial::c", "serial::d"];
        let binary = Binary {
            tests: names
                .iter()
                .filter_map(|name| Test::new(E2E_BINARY, name, Some("needs a cluster")))
                .collect(),
            ..Binary::default()
        };
        let (front, back) = binary.halves(Stage::Serial);
        let names = |half: Binary| half.tests.into_iter().map(|test| test.name).collect::<Vec<_>>();
        assert_eq!(names(front), ["serial::b"]);
        assert_eq!(names(back), ["serial::c", "serial::d"]);
    }
}
