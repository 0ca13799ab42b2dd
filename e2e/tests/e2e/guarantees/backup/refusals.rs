//! On Kafka, an import goes neither into classes with other names nor into an ordinary engine's log.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "policy";
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_import_is_refused_by_other_classes_and_leaves_an_ordinary_kafka_log_alone() -> Result<()> {
    TestCluster::of_test()?.in_namespace("import-refused", |namespace| {
        let cli = Cli::new(namespace)?;
        let ensure_refused = |engine: &str, words: &str| {
            let run = cli.try_script(&format!("decree import {engine} -n shop -f policy.decree"))?;
            ensure!(run.code == Some(1) && run.stderr.contains(words), "{run:?}");
            Ok(())
        };
        let ordinary = manifests::counter_engine(namespace.cluster(), ENGINE);
        increment(namespace, &ordinary, "before")?;
        cli.script("decree export policy -n shop -o policy.decree")?;

        let mut renamed = manifests::recorder_engine(namespace.cluster(), "renamed");
        let class = |name| json!({"class": name, "app": {"port": 8000}, "apply": {"path": "/"}});
        renamed["spec"]["agents"] = json!([class("x"), class("y")]);
        renamed["spec"]["import"] = json!({});
        namespace.apply(&renamed.to_string())?;
        ensure_refused("renamed", "no class x or y, only counter")?;

        namespace.kubectl(&["delete", "deployment", ENGINE, "--cascade=foreground", "--timeout=90s"])?;
        let delete_engine = || namespace.kubectl(&["delete", "decisionengine", ENGINE, "--timeout=60s"]);
        let topic = namespace.log_topic(ENGINE);
        let end = || namespace.cluster().kafka_tool("kafka-get-offsets", &["--topic", &topic], None);
        delete_engine()?;
        let before = end()?;
        for import in [json!({}), json!({"firstPosition": cli.inspect("policy.decree")?["firstPosition"]})] {
            let mut importing = ordinary.clone();
            importing["spec"]["import"] = import;
            namespace.apply(&importing.to_string())?;
            namespace.wait_engine_reason(ENGINE, "ImportConflict", TIMEOUT)?;
            ensure_refused(ENGINE, "was not started for this spec.import")?;
            delete_engine()?;
        }
        let after = end()?;
        ensure!(after == before, "the log grew from {before} to {after}");
        let tokens = increment(namespace, &ordinary, "after")?;
        ensure!(tokens == json!(["before", "after"]), "{tokens}");
        Ok(())
    })
}

/// Starts the engine with one counter, sends it a token, and returns all its tokens.
fn increment(namespace: &Namespace, engine: &Value, token: &str) -> Result<Value> {
    namespace.apply(&engine.to_string())?;
    namespace.apply(&manifests::counters(ENGINE, 1).to_string())?;
    let agent = namespace.wait_agents(ENGINE, 1, TIMEOUT)?.remove(0);
    agent.replicated().send_acknowledged(&Request::post_token("/increment", token), TIMEOUT)?;
    agent.read_after_barrier("/tokens")
}
