//! A quota limits a flooding agent without affecting the others or its own heartbeats, and the operator keeps
//! the brokers' producer quotas in line with it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::manifests;
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::{Namespace, TestCluster, install};
use serde_json::{Value, json};

use super::credentials::{
    ENGINE, apply_engine_with_passwords, command, set_password, wait_condition, wait_conditions_cleared,
};

const TIMEOUT: Duration = Duration::from_secs(180);
const CONDITION: &str = "BrokerQuotaNotSet";
/// `bytesPerSecond` in the guide's manifest.
const RATE: u32 = 64 << 10;
/// The size of each command in the flood.
const PAYLOAD_BYTES: usize = 16 << 10;
/// A delay that would make an agent suspect if it applied to heartbeats: three intervals and a half, rounded
/// up.
const SUSPECT_DELAY: Duration = Duration::from_secs(4);
/// How long the agents are watched once the broker is throttling.
const THROTTLED_FOR: Duration = Duration::from_secs(15);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_flooding_agent_is_limited_and_none_turns_suspect() -> Result<()> {
    TestCluster::of_test()?.in_namespace("quota", |namespace| {
        namespace.apply(&engine_from_guide(namespace)?.to_string())?;
        namespace.apply(&manifests::recorders(ENGINE, 3, &[]).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        wait_quotas(namespace, &agents)?;

        flood_first_agent(namespace, &agents)?;

        // The deleted pod's quota is removed, and its replacement gets one.
        namespace.delete_pod(&agents[0].pod)?;
        wait_quotas(namespace, &namespace.wait_agents(ENGINE, 3, TIMEOUT)?)?;

        set_quota(namespace, &Value::Null)?;
        wait_quotas(namespace, &[])?;
        namespace.wait("the status to list no pods", TIMEOUT, || {
            Ok(status(namespace)?["brokerQuotaPods"].is_null().then_some(()))
        })
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn missing_acls_are_reported_until_they_are_granted() -> Result<()> {
    TestCluster::of_test()?.in_namespace("quota-acls", |namespace| {
        let user = |role: &str| format!("{}-{role}", namespace.name());
        for role in ["agents", "operator"] {
            set_password(namespace, &user(role), "secret")?;
            namespace.apply_secret(role, &[("username", &user(role)), ("password", "secret")])?;
        }
        let principal = format!("User:{}", user("operator"));
        let cluster_acls = |change: &str, operations: &[&str]| {
            let mut arguments = vec![change, "--force", "--allow-principal", &principal, "--cluster"];
            arguments.extend(operations.iter().flat_map(|operation| ["--operation", operation]));
            namespace.cluster().kafka_tool("kafka-acls", &arguments, None).map(drop)
        };
        // With any ACL on the cluster, the test brokers deny all other operations on it.
        cluster_acls("--add", &["Describe"])?;
        let result = (|| {
            apply_engine_with_passwords(namespace)?;
            namespace.apply(&manifests::recorders(ENGINE, 1, &[]).to_string())?;
            let agents = namespace.wait_agents(ENGINE, 1, TIMEOUT)?;
            let before = status(namespace)?;
            ensure!(!before.to_string().contains(CONDITION), "the engine has no quota yet: {before}");

            set_quota(namespace, &json!({"bytesPerSecond": RATE.to_string()}))?;
            wait_condition(namespace, CONDITION, &["DescribeConfigs and AlterConfigs on the cluster"])?;
            namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;

            cluster_acls("--add", &["DescribeConfigs", "AlterConfigs"])?;
            wait_quotas(namespace, &agents)?;
            wait_conditions_cleared(namespace, &[CONDITION])?;

            namespace.kubectl(&["delete", "decisionengine", ENGINE])?;
            wait_quotas(namespace, &[])
        })();
        let removed = cluster_acls("--remove", &["Describe", "DescribeConfigs", "AlterConfigs"]);
        result.and(removed)
    })
}

/// The first manifest in the guide, pointed at the test cluster's brokers.
fn engine_from_guide(namespace: &Namespace) -> Result<Value> {
    let guide = std::fs::read_to_string(install::workspace().join("docs/how-to/quotas.md"))
        .context("read docs/how-to/quotas.md")?;
    let block = guide.split_once("```yaml\n").and_then(|(_, rest)| rest.split_once("```"));
    let mut engine: Value = serde_yaml::from_str(block.context("find the guide's manifest")?.0)?;
    let servers = namespace.cluster().kafka_bootstrap();
    engine["spec"]["kafka"]["bootstrapServers"] = servers.split(',').collect();
    engine["spec"]["agents"][0]["replicate"]["dropHeaders"] = json!(["Authorization"]);
    Ok(engine)
}

/// State shared with the thread that floods an agent.
#[derive(Default)]
struct Flood {
    stop: AtomicBool,
    /// The number of 429 responses.
    rejected: AtomicU64,
    /// The number of requests that took at least [`SUSPECT_DELAY`].
    delayed: AtomicU64,
}

/// Floods the first agent, against the sidecar's limit and then against a lower broker quota. The other
/// agents must keep accepting commands, and no agent may turn suspect.
fn flood_first_agent(namespace: &Namespace, agents: &[Agent]) -> Result<()> {
    let flood = Flood::default();
    thread::scope(|scope| {
        let threads = [
            scope.spawn(|| send_flood(&agents[0], &flood)),
            scope.spawn(|| propose_steadily(&agents[1..], &flood.stop)),
            scope.spawn(|| ensure_no_suspects(namespace, &flood.stop)),
        ];
        let result = stop_after(&flood.stop, || reject_then_throttle(namespace, &agents[0], &flood));
        for thread in threads {
            join(thread)??;
        }
        result
    })
}

fn reject_then_throttle(namespace: &Namespace, agent: &Agent, flood: &Flood) -> Result<()> {
    namespace.wait("429 responses", TIMEOUT, || Ok((flood.rejected.load(Relaxed) >= 50).then_some(())))?;

    // The sidecar still admits the full rate, so the broker must throttle the agent's producer.
    let client = client_id(namespace, &agent.pod);
    let lower = format!("producer_byte_rate={}", RATE / 8);
    let alter = ["--alter", "--entity-type", "clients", "--entity-name", &client, "--add-config", &lower];
    namespace.cluster().kafka_tool("kafka-configs", &alter, None)?;
    let before = flood.delayed.load(Relaxed);
    namespace.wait("the broker to throttle the agent", TIMEOUT, || {
        Ok((flood.delayed.load(Relaxed) > before).then_some(()))
    })?;
    thread::sleep(THROTTLED_FOR);
    println!("{:?} proposals were rejected and {:?} delayed", flood.rejected, flood.delayed);
    Ok(())
}

fn send_flood(agent: &Agent, flood: &Flood) -> Result<()> {
    let client = agent.replicated();
    let body = json!("x".repeat(PAYLOAD_BYTES)).to_string();
    for number in (0..).take_while(|_| !flood.stop.load(Relaxed)) {
        let request = Request { id: Some(format!("flood-{number}")), body: body.clone(), ..command(number) };
        let start = Instant::now();
        // Timeouts and 5xx responses are expected while the broker is throttling.
        if let Ok(reply) = client.send(&request)
            && reply.status == 429
        {
            let seconds = reply.header("retry-after").and_then(|value| value.parse::<u64>().ok());
            ensure!(seconds >= Some(1), "a 429 response has no valid Retry-After: {reply:?}");
            flood.rejected.fetch_add(1, Relaxed);
        }
        if start.elapsed() >= SUSPECT_DELAY {
            flood.delayed.fetch_add(1, Relaxed);
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Proposes to each agent in turn. Every command must succeed on its first attempt.
fn propose_steadily(agents: &[Agent], stop: &AtomicBool) -> Result<()> {
    for (number, agent) in agents.iter().cycle().enumerate().take_while(|_| !stop.load(Relaxed)) {
        let reply = agent.replicated().send(&command(number))?;
        ensure!(reply.status == 200, "{} is within its quota but responded {reply:?}", agent.pod);
        thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

fn ensure_no_suspects(namespace: &Namespace, stop: &AtomicBool) -> Result<()> {
    while !stop.load(Relaxed) {
        let status = status(namespace)?;
        ensure!(status["agents"]["suspect"] == 0, "an agent turned suspect: {status}");
        thread::sleep(Duration::from_millis(500));
    }
    Ok(())
}

fn status(namespace: &Namespace) -> Result<Value> {
    Ok(namespace.get_json("decisionengine", ENGINE)?["status"].take())
}

fn set_quota(namespace: &Namespace, quota: &Value) -> Result<()> {
    let patch = json!({"spec": {"quota": quota}}).to_string();
    namespace.patch_engine(ENGINE, &patch)
}

fn client_id(namespace: &Namespace, pod: &str) -> String {
    format!("decree.{}.{ENGINE}.{pod}", namespace.name())
}

/// Waits until `kafka-configs` shows a quota for each of `agents`, and for no other client of the engine.
fn wait_quotas(namespace: &Namespace, agents: &[Agent]) -> Result<()> {
    let prefix = client_id(namespace, "");
    let config = format!("producer_byte_rate={RATE}.0");
    let expected: BTreeMap<&str, &str> = agents.iter().map(|agent| (&*agent.pod, &*config)).collect();
    namespace.wait(&format!("the quotas {expected:?}"), TIMEOUT, || {
        let describe = ["--describe", "--entity-type", "clients"];
        let output = namespace.cluster().kafka_tool("kafka-configs", &describe, None)?;
        // Each line reads: Quota configs for client-id 'ID' are KEY=VALUE
        let actual: BTreeMap<&str, &str> =
            output.lines().filter_map(|line| line.split_once(&prefix)?.1.split_once("' are ")).collect();
        ensure!(actual == expected, "{output}");
        Ok(Some(()))
    })
}
