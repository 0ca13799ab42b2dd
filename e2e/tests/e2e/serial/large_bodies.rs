//! With `replicate.maxBodySize`, the largest documents fit the topics and the sidecars' memory.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::manifests;
use decree_e2e::util::random::{SeededRng, seed};
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "policy";
const TIMEOUT: Duration = Duration::from_secs(120);
const SIZE: usize = 16 << 20;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn bodies_of_the_maximum_size_are_replicated_with_kafka() -> Result<()> {
    TestCluster::of_test()?.in_namespace("large-kafka", |namespace| {
        store_documents(namespace, manifests::opa_engine(namespace.cluster(), ENGINE))
    })
}

/// With `Published` durability, a response also proves that the decisions topic took the record.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn bodies_of_the_maximum_size_are_replicated_with_raft_and_a_decisions_topic() -> Result<()> {
    TestCluster::of_test()?.in_namespace("large-raft", |namespace| {
        let mut group = manifests::kafka_pipeline_group(ENGINE, 3);
        group["spec"]["durability"] = json!("Published");
        namespace.apply(&group.to_string())?;
        let mut engine = manifests::opa_engine(namespace.cluster(), ENGINE);
        engine["spec"]["consensusGroup"] = json!({"name": ENGINE});
        store_documents(namespace, engine)
    })
}

fn store_documents(namespace: &Namespace, mut engine: Value) -> Result<()> {
    engine["spec"]["agents"][0]["replicate"]["maxBodySize"] = json!("16Mi");
    namespace.apply(&engine.to_string())?;
    namespace.apply(&manifests::opa(ENGINE, 3).to_string())?;
    let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
    // Random digits, so that compression does not hide the size.
    let mut rng = SeededRng::new(seed());
    let digits: String = (0..SIZE / 8).map(|_| format!("{:08x}", rng.below(1 << 32))).collect();
    let put = |id: usize, size: usize| Request {
        method: "PUT",
        path: "/v1/data/large".into(),
        id: Some(id.to_string()),
        body: format!(r#"{{"id": {id}, "text": "{}"}}"#, &digits[..size - 21]),
        ..Request::default()
    };
    ensure!(put(0, SIZE).body.len() == SIZE);
    for (id, agent) in agents.iter().cycle().take(6).enumerate() {
        let reply = Client::with_timeout(agent.replicated_base(), TIMEOUT)
            .send_with_retries(&put(id, SIZE), TIMEOUT)
            .last?;
        ensure!(reply.status == 204, "{reply:?}");
    }
    let reply = agents[0].replicated().send(&put(6, SIZE + 1))?;
    ensure!(reply.status == 413 && reply.body.contains("maxBodySize"), "{reply:?}");

    // A new pod replays all of them at once.
    namespace.delete_pod(&agents[0].pod)?;
    let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
    for agent in &agents {
        ensure!(agent.read_after_barrier("/v1/data/large/id")?["result"] == 5, "{}", agent.pod);
        let status = namespace.get_json("pod", &agent.pod)?["status"]["initContainerStatuses"][0].clone();
        if status["restartCount"] != 0 {
            bail!("the sidecar of {} restarted: {status}", agent.pod);
        }
    }
    Ok(())
}
