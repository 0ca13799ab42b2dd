//! An engine that still has `stateCheck.path: volume` and the annotation `decree.dev/read-your-writes`.

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests;
use serde_json::{Value, json};

use super::{ENGINE, PORT, TIMEOUT, book, deployment, engine, wait_bookings};

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn the_engine_is_reported_and_still_compares_its_files() -> Result<()> {
    TestCluster::of_test()?.in_namespace("spellings", |namespace| {
        let mut engine = engine()?;
        engine["metadata"]["annotations"] = json!({"decree.dev/read-your-writes": "true"});
        let app = &mut engine["spec"]["agents"][0]["app"];
        app["volumeCheck"] = Value::Null;
        app["stateCheck"] = json!({"path": "volume", "every": "1s"});
        namespace.apply_on(engine, Backend::Raft)?;
        namespace
            .apply(&manifests::with_state_volume(deployment(namespace)?, &["/state/app.db"]).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        let advice = ["SpecOutdated", "volumeCheck: {every: 1s, underLoad: true}", "readYourWrites: true"];
        namespace.wait_engine_message(ENGINE, "Advice", &advice, TIMEOUT)?;
        let stored = namespace.get_json("decisionengine", ENGINE)?;
        ensure!(stored["spec"]["agents"][0]["app"]["stateCheck"]["path"] == "volume", "the spec was changed");

        book(namespace, "/late", "1")?;
        wait_bookings(namespace, &agents, &json!([["late", 0]]))?;
        agents[0].application(PORT).get_json("/open")?;
        let difference = ["table bookings in app.db", &agents[0].pod];
        namespace.wait_engine_message(ENGINE, "Diverged", &difference, TIMEOUT).map(drop)
    })
}
