//! An engine moves from Raft to Kafka while a command waits for a recorded call.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::status_of;
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::manifests;
use decree_e2e::parts::Parts;
use decree_e2e::util::threads::join;
use decree_e2e::{Namespace, TestCluster};
use serde_json::json;

const GUIDE: &str = include_str!("../../../../../docs/how-to/backup.md");
const OLD: &str = "policy";
const NEW: &str = "policy-2";
const OLD_AGENTS: usize = 3;
const NEW_AGENTS: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(240);

/// Answers each call with a random number after 30 seconds, but not before `/release`.
const MODEL: &str = "
let calls = 0, release;
const released = new Promise((resolve) => { release = resolve; });
require('node:http').createServer((request, response) => {
  if (request.url === '/release') release();
  if (request.method !== 'POST') return response.end(String(calls));
  calls += 1;
  setTimeout(() => released.then(() => response.end(String(Math.random()))), 30000);
}).listen(8000, '0.0.0.0');";

/// Stores the model's answer for each POST.
const AGENT: &str = "
const answers = [];
require('node:http').createServer(async (request, response) => {
  if (request.method === 'POST') {
    const answer = await fetch('http://127.0.0.1:7070/v1/upstreams/llm/ask', { method: 'POST' });
    answers.push(Number(await answer.text()));
  }
  response.end(JSON.stringify(answers));
}).listen(8000, '127.0.0.1');";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_migration_during_a_recorded_call_keeps_the_answer_that_the_client_got() -> Result<()> {
    TestCluster::of_test()?.in_namespace("open-call", |namespace| {
        let cli = Cli::new(namespace)?;
        let model = start(namespace)?;
        let service = namespace.service_client(OLD)?;
        let request = Request::post_token("/", "question");
        let answers = std::thread::scope(|scope| {
            let client = scope.spawn(|| service.send_acknowledged(&request, TIMEOUT * 2));
            namespace.wait("the call", TIMEOUT, || Ok((model.get_json("/calls")? == 1).then_some(())))?;
            let migration = scope.spawn(|| cli.script(guides::commands(GUIDE, "Cut over")?));
            let waiting =
                namespace.wait_engine_message(OLD, "ReadOnly", &["to finish the commands"], TIMEOUT);
            let engine = namespace.get_json("decisionengine", OLD)?;
            model.get_json("/release")?;
            waiting?;
            ensure!(status_of(&engine, "ReadOnly") == Some("False"), "{}", engine["status"]);
            join(migration)??;
            join(client)??.json()
        })?;
        answers[0].as_f64().with_context(|| format!("find the model's answer in {answers}"))?;

        for agent in namespace.wait_agents(NEW, NEW_AGENTS, TIMEOUT)? {
            let state = agent.read_after_barrier("/")?;
            ensure!(state == answers, "{} has {state}, but the client got {answers}", agent.pod);
        }
        let retried = namespace.service_client(NEW)?.send_acknowledged(&request, TIMEOUT)?.json()?;
        ensure!(retried == answers, "the retry got {retried} instead of {answers}");
        let calls = model.get_json("/calls")?;
        ensure!(calls == 1, "the model got {calls} calls");
        Ok(())
    })
}

/// Starts the model and both engines. Returns a client of the model.
fn start(namespace: &Namespace) -> Result<Client> {
    let image = Image::of_binary(&namespace.cluster().image("node"), &Parts::node()?)?;
    images::load(namespace.cluster(), &image)?;
    let model = namespace.start_server("llm", image.name(), &["-e", MODEL], 8000)?;
    for (name, backend, agents) in [(OLD, Backend::Raft, OLD_AGENTS), (NEW, Backend::Kafka, NEW_AGENTS)] {
        let mut engine = manifests::grouped_counter_engine(namespace.cluster(), name);
        let spec = &mut engine["spec"];
        spec["agents"][0]["app"] = json!({"port": 8000});
        spec["upstreams"] =
            json!([{"name": "llm", "url": "http://llm:8000", "timeout": "5m", "record": true}]);
        if name == NEW {
            spec["import"] = json!({});
        }
        namespace.apply_on(engine, backend)?;
        let container = json!({"name": "agent", "image": image.name(), "args": ["-e", AGENT]});
        namespace.apply(&manifests::deployment(name, agents, container).to_string())?;
    }
    namespace.wait_agents(OLD, OLD_AGENTS, TIMEOUT)?;
    namespace.wait_sidecars(NEW, NEW_AGENTS, TIMEOUT)?;
    Ok(Client::new(format!("http://{model}:8000")))
}
