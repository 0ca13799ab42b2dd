//! The injected Java hook keeps a service identical although its image has no compiler.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::json;

use crate::applications::java::{OPTIONS, ORDERS, compile};

const GUIDE: &str = include_str!("../../../../docs/how-to/deterministic.md");
const ENGINE: &str = "documents";
const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "needs a cluster and a JDK: cargo verify --full"]
fn the_hook_is_injected_into_restricted_pods_whose_image_has_only_a_jre() -> Result<()> {
    TestCluster::of_test()?.in_namespace("java", |namespace| {
        let label = "pod-security.kubernetes.io/enforce=restricted";
        namespace.cluster().kubectl(&["label", "namespace", namespace.name(), label])?;
        let options = format!("{OPTIONS} -Dshop=Rome");
        let mut engine = guides::example(GUIDE)?;
        engine["spec"]["agents"][0]["app"] = json!({
            "port": 8000,
            "deterministic": {"runtime": "Java", "generator": 5, "javaToolOptions": options},
        });
        namespace.apply_on(engine, Backend::Raft)?;
        let before = start(namespace, &options)?;
        let service = namespace.service_client(ENGINE)?;
        let mut orders = place(&service, 0..3)?;
        ensure_all_have(namespace, &before, &orders)?;

        namespace.delete_pod(&before[2].pod)?;
        namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        ensure!(agents.iter().all(|agent| agent.pod != before[2].pod), "the pod was not replaced");
        orders.extend(place(&service, 3..6)?);
        ensure_all_have(namespace, &agents, &orders)
    })
}

/// Starts three agents from an image that sets `JAVA_TOOL_OPTIONS`.
fn start(namespace: &Namespace, options: &str) -> Result<Vec<Agent>> {
    let classes = tempfile::tempdir()?;
    compile(classes.path(), &[ORDERS])?;
    let modules = ["java.instrument", "jdk.httpserver"];
    let image = Image::of_java_runtime(&namespace.cluster().image("orders"), &modules)?
        .with_directory("app", classes.path())?
        .with_environment("JAVA_TOOL_OPTIONS", options);
    images::load(namespace.cluster(), &image)?;
    let container = json!({
        "name": "orders",
        "image": image.name(),
        "args": ["-cp", "/app", "Orders", "8000"],
        // Injection refers to JAVA_TOOL_OPTIONS for such a container. The JVM would not start with an unresolved reference.
        "envFrom": [{"configMapRef": {"name": "absent", "optional": true}}],
    });
    namespace.apply(&manifests::deployment(ENGINE, 3, container).to_string())?;
    namespace.wait_agents(ENGINE, 3, TIMEOUT)
}

fn place(service: &Client, numbers: std::ops::Range<usize>) -> Result<Vec<String>> {
    let place = |number| {
        let id = Some(format!("order-{number}"));
        let request = Request { method: "POST", path: "/orders".into(), id, ..Request::default() };
        let order = service.send_acknowledged(&request, TIMEOUT)?.body;
        ensure!(order.ends_with("shop: Rome, decree-hook: null"), "{order}");
        Ok(order)
    };
    numbers.map(place).collect()
}

fn ensure_all_have(namespace: &Namespace, agents: &[Agent], orders: &[String]) -> Result<()> {
    let headers = vec![("decree-read", "barrier".to_owned())];
    let request = Request { method: "GET", path: "/state".into(), headers, ..Request::default() };
    for agent in agents {
        let state =
            agent.replicated().send_with_retries(&request, TIMEOUT).last.context("read the state")?.body;
        ensure!(state == orders.join("\n"), "{} has {state}, but clients received {orders:?}", agent.pod);
    }
    namespace.wait_equal_digests(agents, TIMEOUT).map(drop)
}
