//! Three unmodified Open Policy Agents stay identical while eight clients write to them and one pod is
//! deleted.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::history::{ClientResult, History};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::manifests;
use decree_e2e::util::random::{SeededRng, seed};
use decree_e2e::util::threads::join;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

use super::load::{self, Writer};

const ENGINE: &str = "policy";
const CLIENTS: usize = 8;
const CHANGES: usize = 500;
/// The number of changes after which the pod is deleted.
const DELETE_AFTER: usize = 150;
const QUERIES: u64 = 50;
/// Retry limit for a query, which a sidecar may reject temporarily.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between a client's changes, so that the load outlasts the pod's deletion.
const PACE: Duration = Duration::from_millis(150);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn every_acknowledged_change_is_in_every_pod() -> Result<()> {
    TestCluster::of_test()?.in_namespace("replicate", |namespace| {
        namespace.apply(&manifests::opa_engine(namespace.cluster(), ENGINE).to_string())?;
        namespace.apply(&manifests::opa(ENGINE, 3).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, Duration::from_secs(120))?;
        let service = namespace.service_client(ENGINE)?;
        load::prepare(&service)?;

        let seed = seed();
        println!("seed {seed}");
        let history = change_while_a_pod_is_deleted(namespace, &service, &agents[0].pod, seed)?;
        ensure!(history.count(ClientResult::Unknown) == 0, "changes got no response within a minute");

        let agents = namespace.wait_agents(ENGINE, 3, Duration::from_secs(120))?;
        compare_with_history(&agents, &history)?;
        compare_responses(&agents, seed)?;
        let digest = namespace.wait_equal_digests(&agents, Duration::from_secs(30))?;
        println!("all three: {digest}");
        namespace.wait_reported_digests_equal(ENGINE, Duration::from_secs(60))
    })
}

fn change_while_a_pod_is_deleted(
    namespace: &Namespace,
    service: &Client,
    victim: &str,
    seed: u64,
) -> Result<History> {
    let done = AtomicUsize::new(0);
    let write = |number: usize| {
        let mut writer = Writer::new(service, number, seed);
        while done.fetch_add(1, Ordering::SeqCst) < CHANGES {
            writer.change();
            std::thread::sleep(PACE);
        }
        writer
    };
    let writers = std::thread::scope(|scope| {
        let write = &write;
        let threads: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || write(number))).collect();
        let enough = || Ok((done.load(Ordering::SeqCst) >= DELETE_AFTER).then_some(()));
        namespace.wait("the first changes", Duration::from_secs(120), enough)?;
        namespace.kubectl(&["delete", "pod", victim, "--wait=false"])?;
        println!("deleted {victim} after {} changes", done.load(Ordering::SeqCst));
        threads.into_iter().map(join).collect::<Result<Vec<Writer>>>()
    })?;
    let mut history = History::default();
    let repeated: usize = writers.iter().map(|writer| writer.repeated).sum();
    for writer in writers {
        history.append(writer.history);
    }
    println!(
        "{} acknowledged, {} refused, {} unknown; {repeated} were sent more than once",
        history.count(ClientResult::Acknowledged),
        history.count(ClientResult::Refused),
        history.count(ClientResult::Unknown)
    );
    Ok(history)
}

fn compare_with_history(agents: &[Agent], history: &History) -> Result<()> {
    let states =
        agents.iter().map(|agent| agent.read_after_barrier("/v1/data")).collect::<Result<Vec<_>>>()?;
    for (agent, state) in agents.iter().zip(&states) {
        let found = load::found(state)?;
        println!("{}: {} tokens, {} documents", agent.pod, found.tokens.len(), found.values.len());
        let contradictions = history.contradictions(&found);
        ensure!(contradictions.is_empty(), "{}: {}", agent.pod, contradictions.join("\n"));
        ensure!(*state == states[0], "{} and {} differ", agent.pod, agents[0].pod);
    }
    Ok(())
}

/// Sends the same policy queries and reads to every agent and compares the responses.
fn compare_responses(agents: &[Agent], seed: u64) -> Result<()> {
    let mut rng = SeededRng::new(seed);
    for _ in 0..QUERIES {
        let query = query(&mut rng);
        let responses = agents
            .iter()
            .map(|agent| agent.replicated().send_with_retries(&query, RESPONSE_TIMEOUT).last?.json())
            .collect::<Result<Vec<Value>>>()
            .with_context(|| format!("send {query:?}"))?;
        ensure!(responses.iter().all(|response| *response == responses[0]), "{query:?}: {responses:?}");
    }
    println!("{QUERIES} queries returned identical responses");
    Ok(())
}

fn query(rng: &mut SeededRng) -> Request {
    let client = rng.below(CLIENTS as u64);
    let path = match rng.below(3) {
        0 => {
            let input = json!({"input": {"token": format!("c{client}-{}", rng.below(60))}});
            let headers = vec![("content-type", "application/json".to_owned())];
            let path = "/v1/data/decide".to_owned();
            return Request { method: "POST", path, headers, body: input.to_string(), ..Request::default() };
        }
        1 => format!("/v1/data/clients/c{client}/k{}", rng.below(6)),
        _ => format!("/v1/data/c{client}_p{}", rng.below(3)),
    };
    Request { method: "GET", path, ..Request::default() }
}
