//! Spec fields that affect replica behavior are stored in the log. A change appends a settings entry, so it
//! takes effect at the same position on every replica.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::position::EngineName;
use decree_wire::settings::Settings;
use serde_json::{Value, json};

use super::credentials::{ensure_no_restart, restart_counts};

const ENGINE: &str = "ledger";
const REBUILT: &str = "rebuilt";
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn changing_the_digest_mode_appends_a_settings_entry() -> Result<()> {
    TestCluster::of_test()?.in_namespace("settings", |namespace| {
        let mut engine = manifests::recorder_engine(namespace.cluster(), ENGINE);
        namespace.apply(&engine.to_string())?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let first = wait_settings_position(namespace, -1)?;
        namespace.start_recorders(ENGINE, 1)?;
        for digest in ["Status", "None"] {
            let before = wait_settings_position(namespace, -1)?;
            engine["spec"]["agents"][0]["digest"] = json!(digest);
            namespace.apply(&engine.to_string())?;
            let after = wait_settings_position(namespace, before)?;
            println!("digest {digest}: settings at {before}, then at {after}");
        }
        ensure!(first == 0, "the log did not begin with its settings: {first}");
        namespace.wait_agents(ENGINE, 1, TIMEOUT).map(drop)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_in_doubt_command_is_redelivered_if_its_rule_is_idempotent() -> Result<()> {
    TestCluster::of_test()?.in_namespace("idempotent", |namespace| {
        let mut engine = manifests::counter_engine(namespace.cluster(), ENGINE);
        engine["spec"]["agents"][0]["replicate"]["rules"] = json!([
            {"methods": ["POST"], "pathPrefix": "/garble", "idempotent": true},
            {"methods": ["POST"], "pathPrefix": "/"},
        ]);
        namespace.apply(&engine.to_string())?;
        namespace.apply(&manifests::counters(ENGINE, 2).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 2, Duration::from_secs(120))?;
        let initial_restarts = restart_counts(namespace)?;
        let service = namespace.service_client(ENGINE)?;
        for (path, token) in [("/increment", "before"), ("/garble", "doubtful"), ("/increment", "behind")] {
            let request = Request::post_token(path, token);
            let reply = service.send_with_retries(&request, TIMEOUT).last?;
            ensure!(reply.status == 200, "{token} returned {reply:?}");
        }
        for agent in &agents {
            let tokens = agent.read_after_barrier("/tokens")?;
            ensure!(tokens == json!(["before", "doubtful", "doubtful", "behind"]), "{}: {tokens}", agent.pod);
            let tally = agent.replica()?["tally"].clone();
            println!("{}: {tally}", agent.pod);
            ensure!(tally["doubts"] == 1 && tally["redelivered"] == 1 && tally["rebuilds"] == 0, "{tally}");
        }
        namespace.wait_equal_digests(&agents, TIMEOUT)?;
        ensure_no_restart(namespace, &initial_restarts)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_existing_topic_is_adopted_only_if_the_spec_allows_it() -> Result<()> {
    TestCluster::of_test()?.in_namespace("adopt", |namespace| {
        let commands = "ce_specversion:1.0\tone\nce_specversion:1.0\ttwo\n";
        let with_settings = format!("{}\n{commands}", settings_of(namespace.name(), REBUILT, "lost")?);
        // One topic that belongs to no engine, and one from an engine whose cluster was lost.
        let logs = [(ENGINE, commands, Value::Null), (REBUILT, with_settings.as_str(), json!("lost"))];
        for (name, records, _) in &logs {
            adopt(namespace, name, records)?;
        }
        for (name, _, uid) in &logs {
            let adopted = namespace.wait_engine(name, "Ready", "True", TIMEOUT)?;
            let topic = &adopted["status"]["topic"];
            ensure!(topic["created"] == false && topic["cluster"] == *uid, "{topic}");
            namespace.apply(&manifests::recorders(name, 1, &[]).to_string())?;
        }
        for (name, ..) in &logs {
            let agents = namespace.wait_agents(name, 1, Duration::from_secs(120))?;
            agents[0].wait_recorded(2, TIMEOUT)?;
            namespace.wait("the newest protocol level", TIMEOUT, || {
                let status = namespace.get_json("decisionengine", name)?["status"].take();
                Ok((status["topic"]["settings"]["level"] == decree_wire::PROTOCOL_LEVEL).then_some(()))
            })?;
        }
        Ok(())
    })
}

/// Creates a topic with these records and an engine that uses it only after `topic.adopt` is set.
fn adopt(namespace: &Namespace, name: &str, records: &str) -> Result<()> {
    let cluster = namespace.cluster();
    let topic = namespace.log_topic(name);
    let create = ["--create", "--partitions", "1", "--replication-factor", "3", "--topic", &topic];
    cluster.kafka_tool("kafka-topics", &create, None)?;
    let arguments = ["--topic", &topic, "--property", "parse.headers=true"];
    cluster.kafka_tool("kafka-console-producer", &arguments, Some(records))?;
    let mut engine = manifests::recorder_engine(cluster, name);
    namespace.apply(&engine.to_string())?;
    let condition = namespace.wait_engine_reason(name, "TopicConflict", TIMEOUT)?;
    ensure!(condition.to_string().contains("topic.adopt"), "{condition}");
    engine["spec"]["kafka"]["topic"] = json!({"adopt": true});
    engine["metadata"]["annotations"] = json!({"decree.dev/accept-new-log": "lost"});
    namespace.apply(&engine.to_string()).map(drop)
}

/// The first settings entry of this engine's log on cluster `uid`, as an input line for the console producer.
fn settings_of(namespace: &str, engine: &str, uid: &str) -> Result<String> {
    let settings = Settings {
        engine: EngineName { namespace: namespace.to_owned(), name: engine.to_owned() },
        cluster: uid.to_owned(),
        ..Settings::default()
    };
    let settings = serde_json::to_string(&settings)?;
    Ok(format!("ce_specversion:1.0,ce_type:dev.decree.control.settings\t{settings}"))
}

/// Waits until the active settings entry is past `after`, and returns its position.
fn wait_settings_position(namespace: &Namespace, after: i64) -> Result<i64> {
    namespace.wait("the active settings entry", TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        let position = engine["status"]["topic"]["settings"]["position"].as_i64();
        Ok(position.filter(|position| *position > after))
    })
}
