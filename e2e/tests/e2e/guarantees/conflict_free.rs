//! Three unmodified Open Policy Agents get a policy through the log and a counter through Redis, and reach the
//! same decision from its total.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests;
use decree_e2e::fixtures::servers::REDIS_PASSWORD;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::port;
use serde_json::{Value, json};

const GUIDE: &str = include_str!("../../../../docs/how-to/counters-and-sets.md");
const ENGINE: &str = "policy";
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn policies_decide_on_totals_with_raft() -> Result<()> {
    TestCluster::of_test()?.in_namespace("totals", |namespace| decide_on_totals(namespace, Backend::Raft))
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn policies_decide_on_totals_with_kafka() -> Result<()> {
    TestCluster::of_test()?.in_namespace("totals", |namespace| decide_on_totals(namespace, Backend::Kafka))
}

fn decide_on_totals(namespace: &Namespace, backend: Backend) -> Result<()> {
    let redis = namespace.start_redis()?;
    namespace.apply_example(GUIDE, backend)?;
    namespace.apply(&manifests::opa(ENGINE, 3).to_string())?;
    let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
    let service = namespace.service_client(ENGINE)?;
    set_limit(&service, 30)?;
    for agent in &agents {
        let forward = namespace.forward(&agent.pod, port::API)?;
        (0..10).try_for_each(|_| increment(&forward.client()).map(drop))?;
    }
    wait_decision(namespace, &agents, &json!({"allow": true, "seen": 30}))?;

    let mut cli = Command::new("redis-cli");
    cli.args(["-h", &redis, "HINCRBY", "gcounter", "billing-service", "1"])
        .env("REDISCLI_AUTH", REDIS_PASSWORD);
    ensure!(cli.output()?.stdout == b"1\n", "redis-cli failed");
    wait_decision(namespace, &agents, &json!({"allow": false, "seen": 31}))?;
    set_limit(&service, 31)?;
    wait_decision(namespace, &agents, &json!({"allow": true, "seen": 31}))?;

    namespace.delete_pod("redis")?;
    ensure!(increment(&namespace.forward(&agents[0].pod, port::API)?.client())? == 202);
    let engine = namespace.wait_engine(ENGINE, "RedisUnavailable", "True", TIMEOUT)?;
    println!("{}", engine["status"]["conditions"]);
    // A replacement pod gets the totals from the log alone.
    namespace.delete_pod(&agents[1].pod)?;
    let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
    wait_decision(namespace, &agents, &json!({"allow": true, "seen": 31}))?;
    namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
}

fn set_limit(service: &Client, limit: u64) -> Result<()> {
    let body = format!("package limit\nseen := data.totals.counters.requests\nallow := seen <= {limit}\n");
    let id = Some(format!("limit-{limit}"));
    let request =
        Request { method: "PUT", path: "/v1/policies/limit".into(), id, body, ..Request::default() };
    service.send_with_retries(&request, TIMEOUT).last?.json().map(drop)
}

fn increment(api: &Client) -> Result<u16> {
    let path = "/v1/counters/requests".into();
    let body = r#"{"add": 1}"#.into();
    let reply = api.send(&Request { method: "POST", path, body, ..Request::default() })?;
    ensure!(matches!(reply.status, 200 | 202), "{reply:?}");
    Ok(reply.status)
}

fn wait_decision(namespace: &Namespace, agents: &[Agent], expected: &Value) -> Result<()> {
    namespace.wait(&format!("the decision {expected} in every pod"), TIMEOUT, || {
        for agent in agents {
            let decision = agent.replicated().get_json("/v1/data/limit")?;
            ensure!(decision["result"] == *expected, "{}: {decision}", agent.pod);
        }
        Ok(Some(()))
    })
}
