//! An application with a command endpoint receives each command exactly once and in the same order on every
//! pod. An ID identifies one command.

use std::sync::Barrier;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use decree_e2e::client::{Client, Reply, Request};
use decree_e2e::fixtures::agents::ensure_same_commands_once;
use decree_e2e::fixtures::manifests;
use decree_e2e::fixtures::port_forward::Forward;
use decree_e2e::util::threads::join;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::port;
use serde_json::Value;

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(30);
/// Commands per proposer. Each pod has two proposers.
const COMMANDS: usize = 50;
const SHARED: usize = 20;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn every_pod_applies_each_command_once_in_the_same_order() -> Result<()> {
    TestCluster::of_test()?.in_namespace("apply", |namespace| {
        namespace.apply(&manifests::recorder_engine(namespace.cluster(), ENGINE).to_string())?;
        let agents = namespace.start_recorders(ENGINE, 3)?;
        let forwards = agents
            .iter()
            .map(|agent| namespace.forward(&agent.pod, port::API))
            .collect::<Result<Vec<_>>>()?;
        let apis: Vec<Client> = forwards.iter().map(Forward::client).collect();

        propose_from_all(&apis)?;
        one_id_from_two_pods(&apis)?;
        another_payload_is_refused(&apis)?;
        api_is_on_localhost_only(&agents[0].address)?;

        for api in &apis {
            let barrier = api.send_with_retries(&post("/v1/barrier", None, ""), TIMEOUT).last?;
            ensure!(barrier.status == 204, "a barrier returned {}: {}", barrier.status, barrier.body);
        }
        let recorded = ensure_same_commands_once(&agents)?;
        let expected = 2 * apis.len() * COMMANDS + SHARED;
        ensure!(recorded.len() == expected, "{} recorded, {expected} proposed", recorded.len());
        ensure!(
            recorded.iter().all(|each| each["seed"].is_string() && each["time"].is_string()),
            "{recorded:?}"
        );
        println!("{expected} commands, each once and in one order in {} pods", agents.len());
        equal_digests(namespace, &agents)
    })
}

fn equal_digests(namespace: &Namespace, agents: &[decree_e2e::fixtures::agents::Agent]) -> Result<()> {
    namespace.wait_equal_digests(agents, TIMEOUT).map(|digest| println!("all: {digest}"))
}

/// Runs two proposers per pod with distinct IDs, and checks that every response comes from the application.
fn propose_from_all(apis: &[Client]) -> Result<()> {
    let propose = |proposer: usize| {
        for number in 0..COMMANDS {
            let id = format!("p{proposer}-{number}");
            let body = format!(r#"{{"by":{proposer},"number":{number}}}"#);
            let reply = apis[proposer % apis.len()].send_with_retries(&command(&id, &body), TIMEOUT).last?;
            ensure!(reply.json()?["applied"].is_u64(), "{id} returned {}", reply.body);
            ensure!(reply.header("decree-id") == Some(&id), "{id}: {:?}", reply.headers);
            position(&reply)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let propose = &propose;
        let threads: Vec<_> =
            (0..2 * apis.len()).map(|proposer| scope.spawn(move || propose(proposer))).collect();
        threads.into_iter().try_for_each(|thread| join(thread)?)
    })
}

fn one_id_from_two_pods(apis: &[Client]) -> Result<()> {
    for number in 0..SHARED {
        let request = command(&format!("shared-{number}"), r#"{"from":"two pods"}"#);
        let barrier = Barrier::new(2);
        let propose = |api: &Client| {
            barrier.wait();
            api.send_with_retries(&request, TIMEOUT).last
        };
        let (one, other) = std::thread::scope(|scope| {
            let one = scope.spawn(|| propose(&apis[0]));
            (propose(&apis[1]), one.join())
        });
        let one = one?;
        let other = other.map_err(|_| anyhow!("a proposer panicked"))??;
        ensure!(
            one.json()? == other.json()? && position(&one)? == position(&other)?,
            "one ID got two different responses: {one:?} and {other:?}"
        );
        let repeated = apis[2].send_with_retries(&request, TIMEOUT).last?;
        ensure!(repeated.json()? == one.json()?, "repeated: {repeated:?}, at first: {one:?}");
        ensure!(
            repeated.header("decree-duplicate") == Some("true"),
            "not marked as a duplicate: {repeated:?}"
        );
    }
    println!("{SHARED} ids were proposed from two pods at once and applied once");
    Ok(())
}

fn another_payload_is_refused(apis: &[Client]) -> Result<()> {
    for api in apis {
        let reply = api.send_with_retries(&command("shared-0", r#"{"another":"payload"}"#), TIMEOUT).last?;
        let problem: Value = serde_json::from_str(&reply.body)?;
        ensure!(reply.status == 409, "a reused ID with a different payload was not rejected: {reply:?}");
        ensure!(reply.header("content-type") == Some("application/problem+json"), "{reply:?}");
        let kind = problem["type"].as_str().unwrap_or_default();
        ensure!(kind.ends_with("id-reused"), "the problem's type is {kind:?}");
    }
    Ok(())
}

fn api_is_on_localhost_only(address: &str) -> Result<()> {
    let response =
        Client::new(format!("http://{address}:{}", port::API)).send(&post("/v1/barrier", None, ""));
    ensure!(response.is_err(), "the local API is reachable from other pods: {response:?}");
    Ok(())
}

fn command(id: &str, body: &str) -> Request {
    post("/v1/commands", Some(id), body)
}

fn post(path: &str, id: Option<&str>, body: &str) -> Request {
    let headers = vec![("content-type", "application/json".to_owned())];
    let id = id.map(str::to_owned);
    Request { method: "POST", path: path.to_owned(), id, headers, body: body.to_owned() }
}

fn position(reply: &Reply) -> Result<u64> {
    let position = reply.header("decree-position").and_then(|text| text.parse().ok());
    position.ok_or_else(|| anyhow!("no position in {:?}", reply.headers))
}
