//! `cargo demo`: replicates three unmodified Open Policy Agent pods, kills one, and checks that all stay
//! consistent.

mod backend;

mod clients;
mod pods;

mod report;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use backend::Backend;
use clap::Parser;
use decree_e2e::cluster::external::{self, ExternalCluster};
use decree_e2e::cluster::pulsar::Tuning;
use decree_e2e::fixtures::tunnel::Tunnel;
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::wait;
use decree_e2e::{TestCluster, install};
use pods::{ENGINE, PODS};
use report::Report;

/// Replicate three Open Policy Agent pods with Decree on a local test cluster, and kill one under load.
#[derive(Debug, Parser)]
#[command(name = "cargo demo")]
struct Arguments {
    /// Ordering backend (default: group, or kafka if --kafka is set)
    backend: Option<Backend>,
    /// Name of the test cluster. It is started if necessary and left running
    #[arg(long, default_value = "demo", conflicts_with = "kubeconfig")]
    name: String,
    #[command(flatten)]
    external: external::Options,
}

impl Arguments {
    /// The requested backend. Defaults to Kafka only for an external cluster with `--kafka`.
    fn backend(&self, external: Option<&ExternalCluster>) -> Result<Backend> {
        let has_kafka = external.map(ExternalCluster::has_kafka);
        let backend = self.backend.unwrap_or(match has_kafka {
            Some(true) => Backend::Kafka,
            Some(false) | None => Backend::Group,
        });
        ensure!(
            backend != Backend::Pulsar || external.is_none(),
            "the Pulsar demo runs only on a local test cluster"
        );
        let has_brokers = backend == Backend::Group || has_kafka != Some(false);
        ensure!(
            has_brokers,
            "the Kafka backend needs broker addresses on an external cluster: pass --kafka HOST:PORT,…"
        );
        Ok(backend)
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            eprintln!("To see cluster events, run: {}kubectl get events -A", command_prefix(&arguments));
            ExitCode::FAILURE
        }
    }
}

/// Command prefix that gives access to the cluster.
fn command_prefix(arguments: &Arguments) -> String {
    match arguments.external.clone().cluster() {
        None => format!("cargo bed sh --name {} -- ", arguments.name),
        Some(_) => String::new(),
    }
}

fn run(arguments: &Arguments) -> Result<()> {
    let progress = Progress::new();
    let external = arguments.external.clone().cluster();
    let backend = arguments.backend(external.as_ref())?;
    let cluster = match external.clone() {
        None => start_test_cluster(&arguments.name, backend, &progress)?,
        Some(external) => TestCluster::external(external)?,
    };
    install::helm(&cluster, &progress)?;
    // Pods of an external cluster are reachable only through the tunnel.
    let _tunnel = external.map(|_| Tunnel::open(&cluster)).transpose()?;
    progress.step("starting three Open Policy Agent pods", None, || start(&cluster, backend))?;
    let service = service(&cluster, backend)?;
    let what = match backend {
        Backend::Group => "writing policy and data while killing the leader pod",
        Backend::Kafka | Backend::Pulsar => "writing policy and data while killing a pod",
    };
    let (stats, killed) = progress
        .step(what, None, || cluster.inside(|| clients::write(&service, || pods::kill(&cluster, backend))))?;
    let rows =
        progress.step("comparing the pods", None, || cluster.inside(|| pods::compare(&cluster, backend)))?;
    let report =
        Report { backend, killed: &killed, stats, rows: &rows, command_prefix: &command_prefix(arguments) };
    report.pods()?;
    let position = rows.iter().map(|row| row.position).max().unwrap_or_default();
    let what = "waiting for the resource status to catch up (its counters update at most every 30 s)";
    progress.step(what, None, || wait_status(&cluster, backend, position))?;
    report.resources(&cluster)
}

/// Starts a test cluster with this checkout's images, and with brokers if the backend needs them.
fn start_test_cluster(name: &str, backend: Backend, progress: &Progress) -> Result<TestCluster> {
    TestCluster::ensure_possible()?;
    let cluster = TestCluster::named(name)?;
    // Install the compilers and native libraries before building the crates.
    match backend {
        Backend::Group | Backend::Pulsar => cluster.parts().ensure_without_kafka(progress)?,
        Backend::Kafka => cluster.parts().ensure(progress)?,
    }
    install::build(&cluster, progress)?;
    let cluster = match backend {
        Backend::Group | Backend::Pulsar => TestCluster::up_without_kafka(name, progress)?,
        Backend::Kafka => TestCluster::up(name, progress)?,
    };
    if backend == Backend::Pulsar {
        cluster.parts().ensure_pulsar(progress)?;
        progress.step("starting Pulsar", None, || cluster.start_pulsar(Tuning::Tests))?;
    }
    install::load_images(&cluster, progress)?;
    Ok(cluster)
}

/// Creates the engine and its pods, and waits until they are ready.
fn start(cluster: &TestCluster, backend: Backend) -> Result<()> {
    let namespace = backend.namespace();
    let exists = cluster.kubectl(&["get", "namespace", namespace, "--ignore-not-found", "-o", "name"])?;
    if exists.is_empty() {
        cluster.kubectl(&["create", "namespace", namespace])?;
    }
    let manifests = backend.manifests(cluster)?;
    cluster.kubectl_with_input(&["-n", namespace, "apply", "--server-side", "-f", "-"], &manifests)?;
    let engine = format!("decisionengine/{ENGINE}");
    cluster.kubectl(&["-n", namespace, "wait", &engine, "--for=condition=Ready", "--timeout=120s"])?;
    cluster.kubectl(&["-n", namespace, "rollout", "status", "deployment/opa", "--timeout=180s"])?;
    Ok(())
}

fn service(cluster: &TestCluster, backend: Backend) -> Result<String> {
    let service = cluster.kubectl_json(&["-n", backend.namespace(), "get", "service", ENGINE])?;
    let address = service["spec"]["clusterIP"].as_str().context("the engine's Service has no address yet")?;
    Ok(format!("http://{address}"))
}

/// Waits until the resource statuses reach `position`. The operator updates their counters only periodically.
fn wait_status(cluster: &TestCluster, backend: Backend, position: u64) -> Result<()> {
    let status = |kind: &str| -> Result<serde_json::Value> {
        let object = cluster.kubectl_json(&["-n", backend.namespace(), "get", kind, ENGINE])?;
        Ok(object["status"].clone())
    };
    let all = format!("{PODS}/{PODS}");
    wait::until("the engine status to show three agents with equal digests", Duration::from_secs(90), || {
        let engine = status("decisionengine")?;
        let is_reported = engine["agents"]["summary"] == *all && engine["digests"] == "equal";
        let head = engine["head"].as_u64().is_some_and(|head| head > position);
        ensure!(is_reported && head && engine["lag"].is_string(), "{engine}");
        if backend == Backend::Group {
            let group = status("consensusgroup")?;
            let is_committed = group["committed"].as_u64().is_some_and(|committed| committed >= position);
            ensure!(is_committed && group["voters"] == *all && group["leader"].is_string(), "{group}");
        }
        Ok(Some(()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backend_is_raft_unless_another_is_requested_or_brokers_are_given() {
        let backend = |words: &[&str]| {
            let arguments = Arguments::try_parse_from(["demo"].iter().chain(words))?;
            arguments.backend(arguments.external.clone().cluster().as_ref())
        };
        let external = ["--kubeconfig", "k", "--images", "p"];
        let with_kafka = [&external[..], &["--kafka", "a:1"]].concat();
        for words in [&[][..], &["group"], &external, &[&["group"], &with_kafka[..]].concat()] {
            assert_eq!(backend(words).unwrap(), Backend::Group, "{words:?}");
        }
        // `cargo demo -- kafka` passes the `--` through.
        for words in [&["kafka"][..], &["--", "kafka"], &with_kafka, &["kafka", "--name", "b"]] {
            assert_eq!(backend(words).unwrap(), Backend::Kafka, "{words:?}");
        }
        assert!(backend(&[&["kafka"], &external[..]].concat()).is_err() && backend(&["redis"]).is_err());
        assert_eq!(backend(&["pulsar"]).unwrap(), Backend::Pulsar);
        assert!(backend(&[&["pulsar"], &with_kafka[..]].concat()).is_err());
    }
}
