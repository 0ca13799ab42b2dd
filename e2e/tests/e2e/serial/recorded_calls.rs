//! Kills the log's leader and the caller during recorded calls, on each backend. The replicas stay equal, and a
//! schedule repeats no due time.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::history::ClientResult;
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::cluster::pulsar::{TLS_ADMIN_URL, TLS_SERVICE_URL, TOKEN, Tuning};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::manifests;
use decree_e2e::parts::Parts;
use decree_e2e::util::threads::join;
use serde_json::{Value, json};

use super::{brokers, repair};

const GUIDE: &str = include_str!("../../../../docs/how-to/upstreams.md");
const PULSAR_GUIDE: &str = include_str!("../../../../docs/how-to/pulsar.md");
const ENGINE: &str = "assistant";
const TIMEOUT: Duration = Duration::from_secs(180);

/// Lists its calls, and holds each until `/release`.
const MODEL: &str = "
const calls = [], held = [];
require('node:http').createServer((request, response) => {
  if (request.url === '/calls') return response.end(JSON.stringify(calls));
  if (request.url === '/release') return response.end(String(held.splice(0).map((end) => end()).length));
  const { authorization, 'idempotency-key': key } = request.headers;
  calls.push({ from: request.socket.remoteAddress, authorization, key });
  held.push(() => response.end(String(Math.random())));
}).listen(8000, '0.0.0.0');";

/// Sends its state to the model for each POST, and stores the answer. Also stores the due times of the schedule.
const AGENT: &str = "
const answers = [], ticks = [];
require('node:http').createServer(async (request, response) => {
  if (request.url === '/ticks') {
    if (request.method === 'PUT') ticks.push(request.headers['decree-due-time']);
    return response.end(JSON.stringify(ticks));
  }
  if (request.method === 'POST') {
    const answer = await fetch('http://127.0.0.1:7070/v1/upstreams/llm/ask', { method: 'POST', body: answers.join() });
    answers.push(await answer.text());
  }
  response.end(JSON.stringify(answers));
}).listen(8000, '127.0.0.1');";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_replicas_stay_equal_on_raft() -> Result<()> {
    repair::in_namespace("calls-raft", |namespace| {
        namespace.apply_on(engine(namespace)?, Backend::Raft)?;
        kill_during_calls(namespace, || {
            namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
            namespace.kill_leader(ENGINE, TIMEOUT).map(drop)
        })
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_replicas_stay_equal_on_kafka() -> Result<()> {
    repair::in_namespace("calls-kafka", |namespace| {
        namespace.apply_on(engine(namespace)?, Backend::Kafka)?;
        let cluster = namespace.cluster();
        kill_during_calls(namespace, || {
            cluster.kill_broker(brokers::leader(cluster, &namespace.log_topic(ENGINE))?)
        })
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_replicas_stay_equal_on_pulsar() -> Result<()> {
    repair::in_namespace("calls-pulsar", |namespace| {
        let cluster = namespace.cluster();
        let mut engine = engine(namespace)?;
        let mut pulsar = guides::example(PULSAR_GUIDE)?["spec"]["pulsar"].take();
        pulsar["serviceUrl"] = json!(TLS_SERVICE_URL);
        pulsar["adminUrl"] = json!(TLS_ADMIN_URL);
        pulsar["topic"] = json!(format!("persistent://public/default/{}", namespace.name()));
        pulsar["allowSingleCopy"] = json!(true);
        engine["spec"]["pulsar"] = pulsar;
        engine["spec"]["consensusGroup"] = Value::Null;
        cluster.start_pulsar(Tuning::Tests)?;
        let run = || {
            namespace
                .apply_secret("pulsar-ca", &[("ca.crt", &std::fs::read_to_string(cluster.pulsar_ca())?)])?;
            namespace.apply_secret("pulsar-agents", &[("token", TOKEN)])?;
            namespace.apply_secret("pulsar-operator", &[("token", TOKEN)])?;
            namespace.apply(&engine.to_string())?;
            kill_during_calls(namespace, || {
                cluster.kill_pulsar().and_then(|()| cluster.start_pulsar(Tuning::Tests))
            })
        };
        run().and(cluster.kill_pulsar())
    })
}

/// The manual's engine for a Node application with an edited base URL. Creates its Secret.
fn engine(namespace: &Namespace) -> Result<Value> {
    namespace.apply_secret("llm-key", &[("Authorization", "Bearer key")])?;
    let mut engine = guides::example(guides::after(GUIDE, "Record calls")?)?;
    let headers = json!({"secret": {"name": "llm-key"}});
    engine["spec"]["upstreams"][0] =
        json!({"name": "llm", "url": "http://llm:8000", "timeout": "5m", "record": true, "headers": headers});
    let request = json!({"method": "PUT", "path": "/ticks"});
    engine["spec"]["schedules"] = json!([{"name": "tick", "cron": "*/2 * * * * *", "request": request}]);
    engine["spec"]["agents"][0]["app"]["deterministic"]["runtime"] = json!("Node");
    Ok(engine)
}

fn kill_during_calls(namespace: &Namespace, kill_leader: impl FnOnce() -> Result<()>) -> Result<()> {
    let image = Image::of_binary(&namespace.cluster().image("node"), &Parts::node()?)?;
    images::load(namespace.cluster(), &image)?;
    let model = namespace.start_server("llm", image.name(), &["-e", MODEL], 8000)?;
    let model = Client::new(format!("http://{model}:8000"));
    let container = json!({"name": "agent", "image": image.name(), "args": ["-e", AGENT]});
    namespace.apply(&manifests::deployment(ENGINE, 3, container).to_string())?;
    namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
    let calls = || Ok::<Vec<Value>, anyhow::Error>(serde_json::from_value(model.get_json("/calls")?)?);
    let wait_for_call = |index: usize| namespace.wait("a call", TIMEOUT, || Ok(calls()?.get(index).cloned()));

    ask(namespace, &model, "first", || wait_for_call(0).and_then(|_| kill_leader()))?;
    let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
    let before = calls()?.len();
    let answers = ask(namespace, &model, "second", || {
        let call = wait_for_call(before)?;
        let caller = agents.iter().find(|agent| call["from"] == agent.address).context("find the caller")?;
        namespace.kill_container(&caller.pod, decree_wire::pod::CONTAINER, "KILL")?;
        let repeated = wait_for_call(before + 1)?;
        ensure!(repeated["key"] == call["key"] && call["authorization"] == "Bearer key", "{call} {repeated}");
        Ok(())
    })?;
    ensure!(answers.as_array().map(Vec::len) == Some(2), "{answers}");

    // A new pod replays both commands.
    namespace.delete_pod(&agents[0].pod)?;
    let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
    for agent in &agents {
        let state = namespace.wait("the state", TIMEOUT, || agent.read_after_barrier("/").map(Some))?;
        ensure!(state == answers, "{} has {state} instead of {answers}", agent.pod);
    }
    ensure!(before <= 2 && calls()?.len() == before + 2, "{:?}", calls()?);
    ensure_ticks(namespace, &agents)?;
    namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
}

/// Checks that the schedule still fires, and that every agent has received the same due times, each once.
fn ensure_ticks(namespace: &Namespace, agents: &[Agent]) -> Result<()> {
    let read = |agent: &Agent| -> Result<Vec<String>> {
        Ok(serde_json::from_value(agent.read_after_barrier("/ticks")?)?)
    };
    let earlier = read(&agents[0])?;
    for agent in agents {
        let ticks = namespace.wait("a tick", TIMEOUT, || {
            let ticks = read(agent)?;
            Ok((ticks.len() > earlier.len()).then_some(ticks))
        })?;
        ensure!(ticks.starts_with(&earlier) && ticks.is_sorted_by(|a, b| a < b), "{}: {ticks:?}", agent.pod);
    }
    Ok(())
}

/// Sends a command, runs `fault` while the model holds its call, and returns the response.
fn ask(namespace: &Namespace, model: &Client, id: &str, fault: impl FnOnce() -> Result<()>) -> Result<Value> {
    let service = namespace.service_client(ENGINE)?;
    let request = Request { method: "POST", path: "/".into(), id: Some(id.into()), ..Request::default() };
    let outcome = std::thread::scope(|scope| {
        let client = scope.spawn(|| service.send_with_retries(&request, TIMEOUT * 2));
        let injected = fault();
        namespace.wait("the response", TIMEOUT, || {
            model.get_json("/release")?;
            Ok(client.is_finished().then_some(()))
        })?;
        injected.and(join(client))
    })?;
    ensure!(outcome.result() == ClientResult::Acknowledged, "{:?}", outcome.last);
    outcome.last?.json()
}
