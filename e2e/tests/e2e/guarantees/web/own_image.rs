//! The generator of a new engine that sets `sidecar.image`, and what holds it back.

use anyhow::{Result, ensure};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::hook::DEFAULT_GENERATOR;
use serde_json::{Value, json};

use super::{ENGINE, TIMEOUT, book, deployment, engine, wait_bookings};

const MAX_PROTOCOL_LEVEL: &str = "decree.dev/max-protocol-level";

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn a_new_engine_gets_the_newest_generator_on_raft() -> Result<()> {
    gets_the_newest_generator(Backend::Raft)
}

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn a_new_engine_gets_the_newest_generator_on_kafka() -> Result<()> {
    gets_the_newest_generator(Backend::Kafka)
}

fn gets_the_newest_generator(backend: Backend) -> Result<()> {
    TestCluster::of_test()?.in_namespace("own-image", |namespace| {
        namespace.apply_on(own_image_engine(namespace)?, backend)?;
        namespace.apply(&deployment(namespace)?.to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        wait_generator(namespace, DEFAULT_GENERATOR, None)?;
        book(namespace, "/late", "1")?;
        wait_bookings(namespace, &agents, &json!([["late", 0]]))
    })
}

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn a_pin_holds_the_generator_until_it_is_removed() -> Result<()> {
    TestCluster::of_test()?.in_namespace("pinned", |namespace| {
        let mut engine = own_image_engine(namespace)?;
        engine["metadata"]["annotations"] = json!({MAX_PROTOCOL_LEVEL: PROTOCOL_LEVEL.to_string()});
        engine["spec"]["agents"][0]["app"]["deterministic"]["generator"] = json!(6);
        namespace.apply_on(engine, Backend::Raft)?;
        namespace.apply(&deployment(namespace)?.to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        wait_generator(namespace, 6, Some("GeneratorPinned"))?;

        let patch =
            json!([{"op": "remove", "path": "/spec/agents/0/app/deterministic/generator"}]).to_string();
        namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=json", "--patch", &patch])?;
        wait_generator(namespace, 6, Some("ProtocolLevelPinned"))?;

        namespace.kubectl(&["annotate", "decisionengine", ENGINE, &format!("{MAX_PROTOCOL_LEVEL}-")])?;
        wait_generator(namespace, DEFAULT_GENERATOR, None)?;
        book(namespace, "/late", "1")?;
        wait_bookings(namespace, &agents, &json!([["late", 0]]))
    })
}

fn own_image_engine(namespace: &Namespace) -> Result<Value> {
    let mut engine = engine()?;
    let spec = &mut engine["spec"];
    spec["sidecar"] = json!({"image": namespace.cluster().image("sidecar")});
    spec["snapshots"] = Value::Null;
    spec["agents"][0]["snapshot"] = Value::Null;
    spec["agents"][0]["app"]["volumeCheck"] = Value::Null;
    Ok(engine)
}

/// Waits until the status shows `generator`, and no reason but `held_by` says that it is held back.
fn wait_generator(namespace: &Namespace, generator: u32, held_by: Option<&str>) -> Result<()> {
    namespace.wait(&format!("generator {generator}"), TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        let status = &engine["status"];
        ensure!(status["generators"] == json!([{"class": "app", "generator": generator}]), "{status}");
        let conditions = status["conditions"].to_string();
        for reason in ["GeneratorOutdated", "GeneratorPinned", "ProtocolLevelPinned"] {
            ensure!(conditions.contains(reason) == (held_by == Some(reason)), "{conditions}");
        }
        Ok(Some(()))
    })
}
