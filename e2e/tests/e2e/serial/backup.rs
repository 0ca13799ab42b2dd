//! An engine on Pulsar starts from a Raft engine's export, which its sidecars download from S3.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::Request;
use decree_e2e::cluster::pulsar::{ADMIN_URL, SERVICE_URL, Tuning};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::{guides, manifests};
use serde_json::{Value, json};

use super::repair;

const GUIDE: &str = include_str!("../../../../docs/how-to/backup.md");
const ORIGINAL: &str = "policy";
const RESTORED: &str = "policy-2";
const AGENTS: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_pulsar_engine_waits_for_its_export_in_s3_and_keeps_a_command_skipped() -> Result<()> {
    repair::in_namespace("import-s3", |namespace| {
        let cli = Cli::new(namespace)?;
        let summary = export_with_skip(namespace, &cli)?;
        namespace.cluster().start_pulsar(Tuning::Tests)?;
        restore(namespace, &cli, &summary).and(namespace.cluster().kill_pulsar())
    })
}

/// Exports an engine that has skipped a command between two others, and returns the export's summary.
fn export_with_skip(namespace: &Namespace, cli: &Cli<'_>) -> Result<Value> {
    let mut engine = manifests::grouped_counter_engine(namespace.cluster(), ORIGINAL);
    engine["spec"]["agents"][0]["app"]["maxAttempts"] = json!(1);
    // With rare heartbeats, `decree skip` learns of the halt before the operator does.
    engine["spec"]["failureDetection"] = json!({"heartbeat": "5s"});
    for manifest in [manifests::group(ORIGINAL, 1), engine, manifests::counters(ORIGINAL, 1)] {
        namespace.apply(&manifest.to_string())?;
    }
    namespace.wait_agents(ORIGINAL, 1, TIMEOUT)?;
    let service = namespace.service_client(ORIGINAL)?;
    service.send_acknowledged(&increment("before"), TIMEOUT)?;
    // The client gets no outcome, because the application crashes.
    drop(service.send(&poison()));
    cli.wait_failure("AgentHalted", TIMEOUT)?;
    cli.script("decree skip policy -n shop --yes")?;
    service.send_acknowledged(&increment("after"), TIMEOUT)?;
    cli.script(guides::commands(GUIDE, "Take a backup")?)?;
    cli.inspect("policy.decree")
}

fn restore(namespace: &Namespace, cli: &Cli<'_>, summary: &Value) -> Result<()> {
    let bucket = namespace.start_s3()?;
    let mut import =
        guides::example(guides::after(GUIDE, "Restore declaratively from S3")?)?["spec"]["import"].take();
    import["firstPosition"] = summary["firstPosition"].clone();
    let key = import["s3"]["key"].as_str().context("find the object's key")?.to_owned();
    let mut engine = manifests::counter_engine(namespace.cluster(), RESTORED);
    let spec = engine["spec"].as_object_mut().context("find the spec")?;
    spec.remove("kafka");
    spec.insert(
        "pulsar".into(),
        json!({"serviceUrl": SERVICE_URL, "adminUrl": ADMIN_URL, "allowSingleCopy": true}),
    );
    spec.insert("import".into(), import);
    namespace.apply(&engine.to_string())?;
    namespace.apply(&manifests::counters(RESTORED, AGENTS).to_string())?;

    for agent in namespace.wait_sidecars(RESTORED, AGENTS, TIMEOUT)? {
        namespace.wait(&format!("{} to wait for the import", agent.pod), TIMEOUT, || {
            let status = agent.status()?.to_string();
            ensure!(status.contains("ImportPending") || status.contains("ImportFailed"), "{status}");
            Ok(Some(()))
        })?;
        let early = Request { headers: vec![("prefer", "wait=1".to_owned())], ..increment("early") };
        let reply = agent.replicated().send(&early)?;
        ensure!(reply.status == 503, "a write before the import got {reply:?}");
    }
    bucket.upload(&key, &std::fs::read(cli.file("policy.decree"))?)?;

    let agents = namespace.wait_agents(RESTORED, AGENTS, TIMEOUT)?;
    let service = namespace.service_client(RESTORED)?;
    let position = service.send_acknowledged(&increment("new"), TIMEOUT)?.position()?;
    ensure!(Some(position) >= summary["firstPosition"].as_u64(), "position {position} after {summary}");
    let retried = service.send_with_retries(&poison(), TIMEOUT).last?;
    ensure!(retried.status == 422 && retried.body.contains("skipped"), "the skipped command got {retried:?}");
    for agent in &agents {
        let tokens = agent.read_after_barrier("/tokens")?;
        ensure!(tokens == json!(["before", "after", "new"]), "{} has {tokens}", agent.pod);
    }
    namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
}

fn increment(token: &str) -> Request {
    Request::post_token("/increment", token)
}

fn poison() -> Request {
    Request::post_token("/die", "poison")
}
