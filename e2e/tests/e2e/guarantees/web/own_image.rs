//! The generator and the protocol level of a new engine that sets `sidecar.image`.

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::fixtures::agents::status_of;
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests;
use serde_json::{Value, json};

use super::{ENGINE, TIMEOUT, book, deployment, engine, wait_bookings};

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
        let mut engine = engine()?;
        let spec = &mut engine["spec"];
        spec["sidecar"] = json!({"image": namespace.cluster().image("sidecar")});
        spec["snapshots"] = Value::Null;
        spec["agents"][0]["snapshot"] = Value::Null;
        spec["agents"][0]["app"]["volumeCheck"] = Value::Null;
        namespace.apply_on(engine, backend)?;
        namespace.apply(&deployment(namespace)?.to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        namespace.wait("generator 7", TIMEOUT, || {
            let engine = namespace.get_json("decisionengine", ENGINE)?;
            let status = &engine["status"];
            ensure!(status["generators"] == json!([{"class": "app", "generator": 7}]), "{status}");
            ensure!(status["generatorsPending"].is_null(), "{status}");
            ensure!(status_of(&engine, "GeneratorOutdated").is_none(), "{status}");
            Ok(Some(()))
        })?;
        book(namespace, "/late", "1")?;
        wait_bookings(namespace, &agents, &json!([["late", 0]]))
    })
}

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn a_resync_says_that_it_raises_the_level() -> Result<()> {
    TestCluster::of_test()?.in_namespace("resync-level", |namespace| {
        let mut engine = engine()?;
        engine["spec"]["sidecar"] = json!({"image": namespace.cluster().image("sidecar")});
        engine["spec"]["agents"][0]["app"]["deterministic"]["generator"] = json!(4);
        namespace.apply_on(engine, Backend::Raft)?;
        namespace
            .apply(&manifests::with_state_volume(deployment(namespace)?, &["/state/app.db"]).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        book(namespace, "/bookings", "1")?;

        let cli = Cli::new(namespace)?;
        let warns = |pod: &str, flag: &str| -> Result<bool> {
            let output = cli.script(&format!("decree resync {ENGINE} -n shop --from {pod} {flag} 2>&1"))?;
            Ok(output.contains("raises the log to protocol level 20"))
        };
        ensure!(warns(&agents[0].pod, "--dry-run")?);
        ensure!(warns(&agents[0].pod, "--yes")?);
        let warns_again = namespace.wait("another dry run", TIMEOUT, || {
            warns(&namespace.wait_agents(ENGINE, 3, TIMEOUT)?[0].pod, "--dry-run").map(Some)
        })?;
        ensure!(!warns_again, "the level was not raised");
        Ok(())
    })
}
