//! One trace in Jaeger has a command's propose span and the apply span of every agent.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::servers::JAEGER_QUERY_PORT;
use decree_e2e::{Namespace, TestCluster};
use serde_json::Value;

const GUIDE: &str = include_str!("../../../../docs/how-to/monitor.md");
const ENGINE: &str = "pricing";
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_trace_spans_all_agents_with_raft() -> Result<()> {
    TestCluster::of_test()?.in_namespace("traces", |namespace| trace_a_command(namespace, Backend::Raft))
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_trace_spans_all_agents_with_kafka() -> Result<()> {
    TestCluster::of_test()?.in_namespace("traces", |namespace| trace_a_command(namespace, Backend::Kafka))
}

fn trace_a_command(namespace: &Namespace, backend: Backend) -> Result<()> {
    let jaeger = Client::new(format!("http://{}:{JAEGER_QUERY_PORT}", namespace.start_jaeger()?));
    namespace.apply_example(guides::after(GUIDE, "Trace commands")?, backend)?;
    let agents = namespace.start_recorders(ENGINE, 3)?;
    let request = |id: &str| Request {
        method: "POST",
        path: "/decisions".into(),
        id: Some(id.into()),
        headers: vec![("traceparent", format!("00-{TRACE}-b7ad6b7169203331-01"))],
        body: "{}".into(),
    };
    agents[0].replicated().send_with_retries(&request("traced"), TIMEOUT).last?.json()?;

    let pods: BTreeSet<&str> = agents.iter().map(|agent| agent.pod.as_str()).collect();
    namespace.wait("the whole trace", TIMEOUT, || {
        let trace = jaeger.get_json(&format!("/api/traces/{TRACE}"))?["data"][0].clone();
        let tagged = |operation, key| resource_values(&trace, operation, key);
        ensure!(tagged("propose", "k8s.pod.name") == [agents[0].pod.as_str()].into(), "{trace}");
        ensure!(tagged("append", "deployment.environment.name") == ["staging"].into(), "{trace}");
        ensure!(tagged("apply", "k8s.pod.name") == pods, "{trace}");
        Ok(Some(()))
    })?;

    namespace.delete_pod("otel")?;
    for (number, agent) in agents.iter().cycle().take(30).enumerate() {
        agent.replicated().send(&request(&format!("without-collector-{number}")))?.json()?;
    }
    namespace.wait("the export failure", TIMEOUT, || {
        Ok(agents[0].status()?["tracing"]["trouble"].is_string().then_some(()))
    })
}

/// The values of the resource attribute `key` in all spans named `operation`.
fn resource_values<'a>(trace: &'a Value, operation: &str, key: &str) -> BTreeSet<&'a str> {
    let items = |list: &'a Value| list.as_array().into_iter().flatten();
    let spans = items(&trace["spans"]).filter(|span| span["operationName"] == operation);
    let tags = spans
        .flat_map(|span| items(&trace["processes"][span["processID"].as_str().unwrap_or_default()]["tags"]));
    tags.filter(|tag| tag["key"] == key).filter_map(|tag| tag["value"].as_str()).collect()
}
