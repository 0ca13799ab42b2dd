//! `cargo demo`: three unmodified policy agents that stay the same, on a real cluster, while one of them is killed.

mod order;

mod clients;
mod pods;

mod report;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use decree_e2e::cluster::external::{self, ExternalCluster};
use decree_e2e::fixtures::tunnel::Tunnel;
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::wait;
use decree_e2e::{TestCluster, install};
use order::Order;
use pods::{ENGINE, PODS};
use report::Report;

/// Show Decree on a cluster of this machine's own.
#[derive(Debug, Parser)]
#[command(name = "cargo demo")]
struct Arguments {
    /// Who agrees on the order; the group, unless --kafka names brokers
    order: Option<Order>,
    /// Which bed to use; it is started if it is down, and stays up
    #[arg(long, default_value = "demo", conflicts_with = "kubeconfig")]
    name: String,
    #[command(flatten)]
    foreign: external::Options,
}

impl Arguments {
    /// Whoever was asked for; of a user's cluster Kafka where it was named.
    fn order(&self, external: Option<&ExternalCluster>) -> Result<Order> {
        let has_kafka = external.map(ExternalCluster::has_kafka);
        let order = self.order.unwrap_or(match has_kafka {
            Some(true) => Order::Kafka,
            Some(false) | None => Order::Group,
        });
        let there = order == Order::Group || has_kafka != Some(false);
        ensure!(there, "to show this order name the cluster's Kafka: --kafka HOST:PORT,…");
        Ok(order)
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            eprintln!("What the cluster says: {}kubectl get events -A", inside(&arguments));
            ExitCode::FAILURE
        }
    }
}

/// What precedes a command that is to see the cluster.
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
        None => own_bed(&arguments.name, order, &progress)?,
        Some(external) => TestCluster::foreign(external)?,
    };
    install::helm(&cluster, &progress)?;
    // Pods of another cluster are not reached from here.
    let _door = external.map(|_| Tunnel::open(&cluster)).transpose()?;
    progress.step("starting three Open Policy Agent pods", None, || start(&cluster, order))?;
    let service = service(&cluster, order)?;
    let what = match order {
        Order::Group => "changing policy and data while the pod that leads is killed",
        Order::Kafka => "changing policy and data while a pod is killed",
    };
    let (changed, killed) = progress
        .step(what, None, || cluster.inside(|| clients::change(&service, || pods::kill(&cluster, order))))?;
    let rows =
        progress.step("comparing the pods", None, || cluster.inside(|| pods::compare(&cluster, order)))?;
    let report = Report { order, killed: &killed, changed, rows: &rows, inside: &inside(arguments) };
    report.pods()?;
    let position = rows.iter().map(|row| row.position).max().unwrap_or_default();
    let what = "waiting until the resources say so, whose numbers change twice a minute at most";
    progress.step(what, None, || settled(&cluster, order, position))?;
    report.resources(&cluster)
}

/// A bed that has the images of this checkout, and brokers where they are to be shown.
fn own_bed(name: &str, order: Order, progress: &Progress) -> Result<TestCluster> {
    TestCluster::ensure_possible()?;
    let cluster = TestCluster::named(name)?;
    // Compilers and libraries that the crates link come first.
    match order {
        Order::Group => cluster.parts().ensure_without_kafka(progress)?,
        Order::Kafka => cluster.parts().ensure(progress)?,
    }
    install::build(&cluster, progress)?;
    let cluster = match order {
        Order::Group => TestCluster::up_without_kafka(name, progress)?,
        Order::Kafka => TestCluster::up(name, progress)?,
    };
    install::load_images(&cluster, progress)?;
    Ok(cluster)
}

/// Engine and pods, until all are ready.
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

/// Waits until the statuses tell what the pods did, up to this position; their numbers are written now and then.
fn settled(cluster: &TestCluster, order: Order, position: u64) -> Result<()> {
    let status = |kind: &str| -> Result<serde_json::Value> {
        let object = cluster.kubectl_json(&["-n", order.namespace(), "get", kind, ENGINE])?;
        Ok(object["status"].clone())
    };
    let all = format!("{PODS}/{PODS}");
    wait::until("the engine's status to show three equal agents", Duration::from_secs(90), || {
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
        // As `cargo demo -- kafka` comes here, too.
        for words in [&["kafka"][..], &["--", "kafka"], &with_kafka, &["kafka", "--name", "b"]] {
            assert_eq!(order(words).unwrap(), Order::Kafka, "{words:?}");
        }
        assert!(order(&[&["kafka"], &external[..]].concat()).is_err() && order(&["redis"]).is_err());
    }
}
