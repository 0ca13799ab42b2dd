//! A class joins an engine whose topic is trimmed, and its later pods start at the same entry.

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests;
use serde_json::json;

use super::fixture::{Application, ENGINE, Engine, TIMEOUT};

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_added_class_starts_empty_on_a_trimmed_topic() -> Result<()> {
    TestCluster::of_test()?.in_namespace("added-class", |namespace| {
        namespace.start_s3()?;
        let mut engine = Engine::start(namespace, Application::Counter, Backend::Kafka)?;
        engine.write_snapshots(3)?;
        engine.wait_trimmed()?;

        let mut manifest = Application::Counter.engine(namespace, Backend::Kafka)?;
        let original = manifest["spec"]["agents"][0].take();
        let mut added = original.clone();
        added["class"] = json!("late");
        added["replicate"]["service"] = json!({"name": "late"});
        added["receive"] = json!({"rules": [{"pathPrefix": "/increment"}]});
        manifest["spec"]["agents"] = json!([original, added]);
        let refused = namespace.apply_on(manifest.clone(), Backend::Kafka);
        ensure!(format!("{refused:?}").contains("requires startAt: Now"), "{refused:?}");
        manifest["spec"]["agents"][1]["startAt"] = json!("Now");
        namespace.apply_on(manifest, Backend::Kafka)?;
        // These pods have no class label.
        engine.replace_agent()?;

        let mut pods = manifests::counters("late", 1);
        pods["spec"]["template"]["metadata"]["labels"] =
            json!({"app": "late", "decree.dev/engine": ENGINE, "decree.dev/class": "late"});
        namespace.apply(&pods.to_string())?;
        let agent = || Agent::of_pod(&namespace.wait_ready_pods("app=late", 1, TIMEOUT)?[0]);
        let first = agent()?;
        engine.write(2)?;
        let state = engine.state(&first)?;
        ensure!(state == json!(["token-150", "token-151"]), "{state}");
        namespace.delete_pod(&first.pod)?;
        ensure!(engine.state(&agent()?)? == state, "the new pod started elsewhere");
        Ok(())
    })
}
