//! `cargo demo`: replicates three unmodified Open Policy Agent pods, kills one, and checks that all stay
//! consistent.

mod order;

mod clients;
mod pods;

mod report;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use decree_e2e::cluster::external::{self, ExternalCluster};
use decree_e2e::cluster::pulsar::Tuning;
use decree_e2e::fixtures::tunnel::Tunnel;
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::wait;
use decree_e2e::{TestCluster, install};
use order::Order;
use pods::{ENGINE, PODS};
use report::Report;

/// Replicate three Open Policy Agent pods with Decree on a local test cluster, and kill one under load.
#[derive(Debug, Parser)]
#[command(name = "cargo demo")]
struct Arguments {
    /// Ordering backend (default: group, or kafka if --kafka is set)
    order: Option<Order>,
    /// Name of the test cluster. It is started if necessary and left running
    #[arg(long, default_value = "demo", conflicts_with = "kubeconfig")]
    name: String,
    #[command(flatten)]
    foreign: external::Options,
}

impl Arguments {
    /// The requested backend. Defaults to Kafka only for an external cluster with `--kafka`.
    fn order(&self, external: Option<&ExternalCluster>) -> Result<Order> {
        let has_kafka = external.map(ExternalCluster::has_kafka);
        let order = self.order.unwrap_or(match has_kafka {
            Some(true) => Order::Kafka,
            Some(false) | None => Order::Group,
        });
        ensure!(
            order != Order::Pulsar || external.is_none(),
            "the Pulsar demo runs only on a local test cluster"
        );
        let there = order == Order::Group || has_kafka != Some(false);
        ensure!(
            there,
            "the Kafka backend needs broker addresses on an external cluster: pass --kafka HOST:PORT,…"
        );
        Ok(order)
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            eprintln!("To see cluster events, run: {}kubectl get events -A", inside(&arguments));
            ExitCode::FAILURE
        }
    }
}

/// Command prefix that gives access to the cluster.
fn inside(arguments: &Arguments) -> String {
    match arguments.foreign.clone().cluster() {
        None => format!("cargo bed sh --name {} -- ", arguments.name),
        Some(_) => String::new(),
    }
}

fn run(arguments: &Arguments) -> Result<()> {
    let progress = Progress::new();
    let external = arguments.foreign.clone().cluster();
    let order = arguments.order(external.as_ref())?;
    let cluster = match external.clone() {
        None => start_test_cluster(&arguments.name, order, &progress)?,
        Some(external) => TestCluster::foreign(external)?,
    };
    install::helm(&cluster, &progress)?;
    // Pods of an external cluster are reachable only through the tunnel.
    let _tunnel = external.map(|_| Tunnel::open(&cluster)).transpose()?;
    progress.step("starting three Open Policy Agent pods", None, || start(&cluster, order))?;
    let service = service(&cluster, order)?;
    let what = match order {
        Order::Group => "writing policy and data while killing the leader pod",
        Order::Kafka | Order::Pulsar => "writing policy and data while killing a pod",
    };
    let (changed, killed) = progress
        .step(what, None, || cluster.inside(|| clients::change(&service, || pods::kill(&cluster, order))))?;
    let rows =
        progress.step("comparing the pods", None, || cluster.inside(|| pods::compare(&cluster, order)))?;
    let report = Report { order, killed: &killed, changed, rows: &rows, inside: &inside(arguments) };
    report.pods()?;
    let position = rows.iter().map(|row| row.position).max().unwrap_or_default();
    let what = "waiting for the resource status to catch up (its counters update at most every 30 s)";
    progress.step(what, None, || settled(&cluster, order, position))?;
    report.resources(&cluster)
}

/// Starts a test cluster with this checkout's images, and with brokers if the backend needs them.
fn start_test_cluster(name: &str, order: Order, progress: &Progress) -> Result<TestCluster> {
    TestCluster::ensure_possible()?;
    let cluster = TestCluster::named(name)?;
    // Install the compilers and native libraries before building the crates.
    match order {
        Order::Group | Order::Pulsar => cluster.parts().ensure_without_kafka(progress)?,
        Order::Kafka => cluster.parts().ensure(progress)?,
    }
    install::build(&cluster, progress)?;
    let cluster = match order {
        Order::Group | Order::Pulsar => TestCluster::up_without_kafka(name, progress)?,
        Order::Kafka => TestCluster::up(name, progress)?,
    };
    if order == Order::Pulsar {
        cluster.parts().ensure_pulsar(progress)?;
        progress.step("starting Pulsar", None, || cluster.start_pulsar(Tuning::Tests))?;
    }
    install::load_images(&cluster, progress)?;
    Ok(cluster)
}

/// Creates the engine and its pods, and waits until they are ready.
fn start(cluster: &TestCluster, order: Order) -> Result<()> {
    let namespace = order.namespace();
    let exists = cluster.kubectl(&["get", "namespace", namespace, "--ignore-not-found", "-o", "name"])?;
    if exists.is_empty() {
        cluster.kubectl(&["create", "namespace", namespace])?;
    }
    let manifests = order.manifests(cluster)?;
    cluster.kubectl_with_input(&["-n", namespace, "apply", "--server-side", "-f", "-"], &manifests)?;
    let engine = format!("decisionengine/{ENGINE}");
    cluster.kubectl(&["-n", namespace, "wait", &engine, "--for=condition=Ready", "--timeout=120s"])?;
    cluster.kubectl(&["-n", namespace, "rollout", "status", "deployment/opa", "--timeout=180s"])?;
    Ok(())
}

fn service(cluster: &TestCluster, order: Order) -> Result<String> {
    let service = cluster.kubectl_json(&["-n", order.namespace(), "get", "service", ENGINE])?;
    let address = service["spec"]["clusterIP"].as_str().context("the engine's Service has no address yet")?;
    Ok(format!("http://{address}"))
}

/// Waits until the resource statuses reach `position`. The operator updates their counters only periodically.
fn settled(cluster: &TestCluster, order: Order, position: u64) -> Result<()> {
    let status = |kind: &str| -> Result<serde_json::Value> {
        let object = cluster.kubectl_json(&["-n", order.namespace(), "get", kind, ENGINE])?;
        Ok(object["status"].clone())
    };
    let all = format!("{PODS}/{PODS}");
    wait::until("the engine status to show three agents with equal digests", Duration::from_secs(90), || {
        let engine = status("decisionengine")?;
        let shown = engine["agents"]["summary"] == *all && engine["digests"] == "equal";
        let head = engine["head"].as_u64().is_some_and(|head| head > position);
        ensure!(shown && head && engine["lag"].is_string(), "{engine}");
        if order == Order::Group {
            let group = status("consensusgroup")?;
            let certain = group["committed"].as_u64().is_some_and(|committed| committed >= position);
            ensure!(certain && group["voters"] == *all && group["leader"].is_string(), "{group}");
        }
        Ok(Some(()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_orders_unless_kafka_is_asked_for_or_named() {
        let order = |words: &[&str]| {
            let arguments = Arguments::try_parse_from(["demo"].iter().chain(words))?;
            arguments.order(arguments.foreign.clone().cluster().as_ref())
        };
        let external = ["--kubeconfig", "k", "--images", "p"];
        let with_kafka = [&external[..], &["--kafka", "a:1"]].concat();
        for words in [&[][..], &["group"], &external, &[&["group"], &with_kafka[..]].concat()] {
            assert_eq!(order(words).unwrap(), Order::Group, "{words:?}");
        }
        // `cargo demo -- kafka` passes the `--` through.
        for words in [&["kafka"][..], &["--", "kafka"], &with_kafka, &["kafka", "--name", "b"]] {
            assert_eq!(order(words).unwrap(), Order::Kafka, "{words:?}");
        }
        assert!(order(&[&["kafka"], &external[..]].concat()).is_err() && order(&["redis"]).is_err());
        assert_eq!(order(&["pulsar"]).unwrap(), Order::Pulsar);
        assert!(order(&[&["pulsar"], &with_kafka[..]].concat()).is_err());
    }
}
