//! A divergence is traced to its command and can be cleared, a replica with wrong state is rebuilt, and a query that
//! is ordered only as a precaution is no divergence.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::client::{Client, Reply, Request};
use decree_e2e::fixtures::agents::{Agent, status_of};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::{self, COUNTER_PORT, OPA_PORT};
use decree_e2e::{Namespace, TestCluster};
use serde_json::json;

const ENGINE: &str = "policy";
const TIMEOUT: Duration = Duration::from_secs(120);
const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_divergence_is_located_cleared_and_repaired_with_raft() -> Result<()> {
    TestCluster::of_test()?.in_namespace("divergence-raft", |namespace| run(namespace, Backend::Raft))
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_divergence_is_located_cleared_and_repaired_with_kafka() -> Result<()> {
    TestCluster::of_test()?.in_namespace("divergence-kafka", |namespace| run(namespace, Backend::Kafka))
}

#[test]
#[ignore = "needs a cluster: cargo verify --full"]
fn a_counter_that_two_keys_share_is_reported_as_a_wrong_key() -> Result<()> {
    TestCluster::of_test()?.in_namespace("wrong-key", |namespace| {
        let mut engine = manifests::grouped_counter_engine(namespace.cluster(), ENGINE);
        let replicate = &mut engine["spec"]["agents"][0]["replicate"];
        replicate["concurrency"] = json!(2);
        replicate["rules"][0]["key"] = json!({"header": "X-Account"});
        namespace.apply_on(engine, Backend::Raft)?;
        namespace.apply(&manifests::counters(ENGINE, 3).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        let proxy = agents[0].replicated();
        let slow = &agents[1];
        let increment = |path: &str, account: &str| {
            let headers = vec![("x-account", account.to_owned())];
            proxy.send_acknowledged(&Request { headers, ..Request::post_token(path, account) }, TIMEOUT)
        };

        let position = increment(&format!("/increment?second-in={}", slow.pod), "ann")?.position()?;
        let direct = slow.application(COUNTER_PORT);
        namespace.wait("the slow pod to hold the command", TIMEOUT, || {
            Ok((direct.get_json("/health")?["holding"] == 1).then_some(()))
        })?;
        increment("/increment", "bob")?;

        let command = format!("different bodies for the command at position {position} (POST /increment)");
        let words = [command.as_str(), slow.pod.as_str(), "The key is probably wrong"];
        println!("{}", namespace.wait_engine_message(ENGINE, "Diverged", &words, TIMEOUT)?);
        let tokens = direct.get_json("/tokens")?;
        ensure!(tokens == json!(["bob", "ann"]), "{tokens}");
        Ok(())
    })
}

fn run(namespace: &Namespace, backend: Backend) -> Result<()> {
    let mut engine = manifests::grouped(manifests::opa_engine(namespace.cluster(), ENGINE));
    let class = &mut engine["spec"]["agents"][0];
    class["replicate"]["rules"] = json!([
        {"methods": ["post"], "pathPrefix": "/v1/data/{tenant}/timed"},
        {"methods": ["put", "delete"], "pathPrefix": "/v1/*"},
    ]);
    class["app"]["stateCheck"] = json!({"path": "/v1/data", "every": "1s"});
    class["app"]["onDivergence"] = json!("Rebuild");
    namespace.apply_on(engine, backend)?;
    namespace.apply(&manifests::opa(ENGINE, 3).to_string())?;
    let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
    let proxy = agents[0].replicated();
    ordered(&proxy, "PUT", "/v1/data/shop/open", JSON)?;

    // With `metrics=true`, each replica's response has its own timers.
    ordered(&proxy, "POST", "/v1/data/shop/open?metrics=true", FORM)?;
    expect_agreement(namespace, &agents)?;
    let position = ordered(&proxy, "POST", "/v1/data/shop/timed?metrics=true", JSON)?;
    let command =
        format!("different bodies for the command at position {position} (POST /v1/data/shop/timed)");
    let message = namespace.wait_engine_message(ENGINE, "Diverged", &[&command, "kubectl"], TIMEOUT)?;
    println!("{message}");
    namespace.cluster().shell(message.split('`').nth(1).context("find the command")?)?;
    expect_agreement(namespace, &agents)?;

    let direct = agents[1].application(OPA_PORT);
    ensure!(direct.send(&request("PUT", "/v1/data/stray", JSON))?.status == 204);
    let rebuilt = namespace.wait("the replacement of the damaged pod", TIMEOUT, || {
        let now = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        Ok(now.iter().all(|agent| agent.pod != agents[1].pod).then_some(now))
    })?;
    ensure!(
        [0, 2].iter().all(|kept| rebuilt.iter().any(|agent| agent.pod == agents[*kept].pod)),
        "{rebuilt:?}"
    );
    expect_agreement(namespace, &rebuilt)?;
    for agent in &rebuilt {
        let state = agent.read_after_barrier("/v1/data")?;
        ensure!(state["result"] == json!({"shop": {"open": {}}}), "{}: {state}", agent.pod);
    }

    let patch = Request { body: "[]".into(), ..request("PATCH", "/v1/data/shop/open", JSON) };
    ensure!(proxy.send(&patch)?.status == 400, "a write without a rule was not refused");
    namespace
        .wait_engine_message(ENGINE, "Advice", &["PATCH /v1/data/shop/open was refused"], TIMEOUT)
        .map(drop)
}

fn request(method: &'static str, path: &str, content_type: &str) -> Request {
    let headers = vec![("content-type", content_type.to_owned())];
    Request { method, path: path.into(), headers, body: "{}".into(), id: None }
}

/// Sends a request that must succeed through the log, and returns its position.
fn ordered(proxy: &Client, method: &'static str, path: &str, content_type: &str) -> Result<String> {
    let request = Request { id: Some(path.into()), ..request(method, path, content_type) };
    let reply: Reply = proxy.send_with_retries(&request, TIMEOUT).last?;
    ensure!(reply.status < 300, "{reply:?}");
    reply.header("decree-position").map(str::to_owned).with_context(|| format!("{reply:?}"))
}

fn expect_agreement(namespace: &Namespace, agents: &[Agent]) -> Result<()> {
    namespace.wait_equal_digests(agents, TIMEOUT)?;
    namespace.wait("digests: equal", TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        let agrees = engine["status"]["digests"] == "equal" && status_of(&engine, "Diverged").is_none();
        if agrees { Ok(Some(())) } else { bail!("{}", engine["status"]) }
    })
}
