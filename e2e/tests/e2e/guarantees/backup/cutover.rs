//! An engine moves from Raft to Kafka while clients write and retry.
//!
//! The counters propose through the local API, because the replication proxy ignores `Prefer: respond-async`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::checkers::cloud_events;
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::{guides, manifests};
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const GUIDE: &str = include_str!("../../../../../docs/how-to/backup.md");
const OLD: &str = "policy";
const NEW: &str = "policy-2";
const SERVICE: &str = "policy-clients";
const OLD_AGENTS: usize = 3;
const NEW_AGENTS: usize = 2;
const CLIENTS: usize = 4;
const PACE: Duration = Duration::from_millis(100);
const SNAPSHOT_EVERY: usize = 50;
const TIMEOUT: Duration = Duration::from_secs(300);

/// One client's acknowledged commands in the order in which it sent them, each with its position.
type Acknowledged = Vec<(String, u64)>;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn moving_from_raft_to_kafka_under_load_applies_and_emits_each_command_once() -> Result<()> {
    TestCluster::of_test()?.in_namespace("cutover", |namespace| {
        let cli = Cli::new(namespace)?;
        let service = start(namespace)?;
        let mut clients = under_load(&service, |count| cut_over(namespace, &cli, count))?;
        // An asynchronous request that was repeated can get the position of its repetition.
        for (id, position) in clients.iter_mut().skip(1).step_by(2).flatten() {
            let original = propose(&service, id, false)?;
            ensure!(original <= *position, "{id} was acknowledged at {position}, but applied at {original}");
            *position = original;
        }
        let summary = cli.inspect("policy.decree")?;
        ensure!(summary["readOnly"] == true && summary["snapshots"][0].is_object(), "{summary}");
        let first_position = summary["firstPosition"].as_u64().context("find the first position")?;
        for commands in &clients {
            let back = commands.windows(2).find(|pair| pair[0].1 >= pair[1].1);
            ensure!(back.is_none(), "a client saw a position go back: {back:?}");
            let old = commands.iter().filter(|(_, position)| *position < first_position).count();
            ensure!(0 < old && old < commands.len(), "{old} of {} went to the old engine", commands.len());
        }
        let (id, position) = &clients[0][0];
        let retried = propose(&service, id, false)?;
        ensure!(retried == *position, "{id} had position {position}, but its retry got {retried}");

        let before = namespace.wait_agents(NEW, NEW_AGENTS, TIMEOUT)?;
        namespace.delete_pod(&before[0].pod)?;
        let agents = namespace.wait_agents(NEW, NEW_AGENTS, TIMEOUT)?;
        namespace.wait_equal_digests(&agents, TIMEOUT)?;
        let mut all = clients.concat();
        all.sort_by_key(|(_, position)| *position);
        let expected: Vec<String> = all.into_iter().map(|(id, _)| id).collect();
        for agent in &agents {
            let application = agent.application(manifests::COUNTER_PORT);
            let tokens: Vec<String> = serde_json::from_value(application.get_json("/tokens")?)?;
            ensure_same(&tokens, &expected).with_context(|| format!("the tokens of {}", agent.pod))?;
        }
        ensure_same(&event_ids(namespace, &expected)?, &expected).context("the events of both engines")
    })
}

/// Starts both engines, with counters in place of the guide's application. Returns a client of the guide's Service.
fn start(namespace: &Namespace) -> Result<Client> {
    namespace.start_s3()?;
    let mut new = guides::examples(guides::after(GUIDE, "Create the engine on the new backend")?)?.remove(0);
    let spec = &mut new["spec"];
    spec["kafka"]["bootstrapServers"] = namespace.cluster().kafka_bootstrap().split(',').collect();
    spec["snapshots"]["everyCommands"] = json!(SNAPSHOT_EVERY);
    spec["snapshots"]["keep"] = json!(2);
    spec["agents"] = json!([{
        "class": "counter",
        "app": {"port": manifests::COUNTER_PORT, "health": {"path": "/health"}},
        "apply": {"path": "/increment"},
        "snapshot": manifests::counter_endpoints(),
    }]);
    let mut old = new.clone();
    old["metadata"]["name"] = json!(OLD);
    old["spec"]["consensusGroup"] = json!({"name": OLD});
    old["spec"]["snapshots"]["trimLog"] = json!(false);
    old["spec"].as_object_mut().context("find the spec")?.remove("import");
    let mut service = guides::examples(guides::after(GUIDE, "Give the clients a stable address")?)?.remove(0);
    service["spec"]["ports"][0]["targetPort"] = json!(manifests::COUNTER_PORT);
    let pods = [manifests::counters(OLD, OLD_AGENTS), manifests::counters(NEW, NEW_AGENTS)];
    for manifest in [manifests::group(OLD, OLD_AGENTS), old, new, service].iter().chain(&pods) {
        namespace.apply(&manifest.to_string())?;
    }
    namespace.wait_group(OLD, OLD_AGENTS, OLD_AGENTS, TIMEOUT)?;
    namespace.wait_engine(OLD, "Ready", "True", TIMEOUT)?;
    namespace.wait_sidecars(NEW, NEW_AGENTS, TIMEOUT)?;
    namespace.service_client(SERVICE)
}

/// Follows the guide once the old engine has a snapshot, and returns once the new one has trimmed its topic.
fn cut_over(namespace: &Namespace, cli: &Cli<'_>, counts: &[AtomicUsize]) -> Result<()> {
    namespace.wait("a snapshot of the old engine", TIMEOUT, || {
        Ok(namespace.get_json("decisionengine", OLD)?["status"]["snapshots"].get(0).map(drop))
    })?;
    cli.script(guides::commands(GUIDE, "Cut over")?)?;
    let read = || counts.iter().map(|count| count.load(Ordering::SeqCst)).collect::<Vec<_>>();
    let before = read();
    cli.script(guides::commands(GUIDE, "Switch the clients")?)?;
    namespace.wait("every client to write to the new engine", TIMEOUT, || {
        let now = read();
        ensure!(now.iter().zip(&before).all(|(now, before)| *now > before + 1), "{before:?}, then {now:?}");
        Ok(Some(()))
    })?;
    namespace.wait_event(NEW, "Deleted the records", TIMEOUT)?;
    let arguments = ["--topic", &namespace.log_topic(NEW), "--time", "earliest"];
    let offsets = namespace.cluster().kafka_tool("kafka-get-offsets", &arguments, None)?;
    let earliest = offsets.trim().rsplit(':').next().and_then(|offset| offset.parse::<u64>().ok());
    ensure!(earliest > Some(0), "the new log was not trimmed: {offsets}");
    Ok(())
}

/// Runs `work`, which sees each client's number of acknowledgments. Every other client waits only for the commit.
fn under_load(
    service: &Client,
    work: impl FnOnce(&[AtomicUsize]) -> Result<()>,
) -> Result<Vec<Acknowledged>> {
    let stop = AtomicBool::new(false);
    let counts = [const { AtomicUsize::new(0) }; CLIENTS];
    let write = |client: usize| -> Result<Acknowledged> {
        let mut acknowledged = Acknowledged::new();
        while !stop.load(Ordering::SeqCst) {
            let id = format!("id-{client}-{}", acknowledged.len());
            let position = propose(service, &id, client % 2 == 1)?;
            acknowledged.push((id, position));
            counts[client].fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(PACE);
        }
        Ok(acknowledged)
    };
    std::thread::scope(|scope| {
        let write = &write;
        let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || write(client))).collect();
        let done = stop_after(&stop, || work(&counts));
        let written: Result<Vec<_>> = clients.into_iter().map(|client| join(client)?).collect();
        match (done, written) {
            (Err(error), Err(client)) => Err(error.context(format!("a client failed too: {client:#}"))),
            (done, written) => done.and(written),
        }
    })
}

/// Retries an increment until it is acknowledged, and returns its position.
fn propose(service: &Client, id: &str, is_async: bool) -> Result<u64> {
    let mut request = Request::post_token("/propose", id);
    request.headers.extend(is_async.then(|| ("prefer", "respond-async".to_owned())));
    let reply = service.send_acknowledged(&request, TIMEOUT)?;
    let body: Value = serde_json::from_str(&reply.body)?;
    body["position"].as_u64().with_context(|| format!("find the position of {id} in {reply:?}"))
}

/// The IDs in the old engine's events topic and then in the new one's, once the last command is among them.
fn event_ids(namespace: &Namespace, commands: &[String]) -> Result<Vec<String>> {
    let read = |engine: &str| -> Result<Vec<String>> {
        let events =
            cloud_events::events(namespace.cluster(), &format!("{}.events", namespace.log_topic(engine)))?;
        Ok(events.iter().map(|event| event["id"].as_str().unwrap_or_default().to_owned()).collect())
    };
    let new = namespace.wait("the last command's event", TIMEOUT, || {
        let ids = read(NEW)?;
        ensure!(ids.last() == commands.last(), "{} events, up to {:?}", ids.len(), ids.last());
        Ok(Some(ids))
    })?;
    Ok([read(OLD)?, new].concat())
}

fn ensure_same(found: &[String], expected: &[String]) -> Result<()> {
    let mut surplus: BTreeMap<&str, i32> = BTreeMap::new();
    for (ids, step) in [(found, 1), (expected, -1)] {
        for id in ids {
            *surplus.entry(id).or_default() += step;
        }
    }
    surplus.retain(|_, surplus| *surplus != 0);
    ensure!(surplus.is_empty(), "missing (-) or surplus among {} commands: {surplus:?}", expected.len());
    let differing = found.iter().zip(expected).find(|(found, expected)| found != expected);
    ensure!(differing.is_none(), "not in the order of their positions (found, expected): {differing:?}");
    Ok(())
}
