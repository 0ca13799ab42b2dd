//! The largest bodies, responses and recorded calls fit in the sidecar's default memory limit, and so do many of medium
//! size at once. So does their replay in a new pod. To repeat a run, set `DECREE_SEED`.

mod application;
mod sidecars;
mod traffic;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::SWITCH;
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::manifests;
use decree_e2e::util::random::{SeededRng, seed};
use decree_e2e::util::threads::join;
use decree_e2e::{Namespace, TestCluster};
use serde_json::json;

use super::server;
use application::{APPLICATION_VARIABLE, Model, PORT, State};
use sidecars::{ENGINE, Sidecars};
use traffic::{Command, KEYS, Part};

const PODS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_millis(500);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_largest_traffic_and_its_replay_kill_no_sidecar() -> Result<()> {
    let seed = seed();
    println!("DECREE_SEED={seed}");
    let mut rng = SeededRng::new(seed);
    TestCluster::of_test()?.in_namespace("memory-limit", |namespace| {
        let listener = TcpListener::bind((SWITCH, 0))?;
        let url = format!("http://{}", listener.local_addr()?);
        let _model = server::start(listener, Arc::new(Model::default()))?;
        install(namespace, &url)?;

        let mut agents = namespace.wait_agents(ENGINE, PODS, TIMEOUT)?;
        let mut sidecars = Sidecars::find(namespace, &agents)?;
        let mut sent = Vec::new();
        for (title, commands) in traffic::waves(&mut rng) {
            send_all(&title, &commands, &agents, &sidecars)?;
            sent.extend(commands);
        }

        let deleted = agents.remove(rng.below(PODS as u64) as usize);
        ensure_state(namespace, &deleted, &sent)?;
        sidecars.report(namespace, "before the rebuild")?;
        sidecars = Sidecars::find(namespace, &agents)?;
        namespace.kubectl(&["delete", "pod", &deleted.pod, "--wait=false"])?;
        let commands = traffic::mix(&mut rng);
        send_all("a mix during the rebuild", &commands, &agents, &sidecars)?;
        sent.extend(commands);

        let agents = wait_rebuilt(namespace, &deleted)?;
        let states =
            agents.iter().map(|agent| ensure_state(namespace, agent, &sent)).collect::<Result<Vec<_>>>()?;
        ensure!(states.iter().all(|state| *state == states[0]), "the copies differ: {states:?}");
        namespace.wait_equal_digests(&agents, TIMEOUT)?;
        sidecars.ensure_running()?;
        Sidecars::find(namespace, &agents)?.report(namespace, "after the rebuild")
    })
}

/// Without snapshots, a new pod replays every command.
fn install(namespace: &Namespace, model: &str) -> Result<()> {
    let image = Image::of_binary(&namespace.cluster().image(ENGINE), &std::env::current_exe()?)?;
    images::load(namespace.cluster(), &image)?;
    let rule = json!({"methods": ["POST"], "pathPrefix": "/keys/", "key": {"segment": 2}});
    let replicate = json!({"concurrency": KEYS, "rules": [rule]});
    let engine = json!({
        "apiVersion": "decree.dev/v1alpha1",
        "kind": "DecisionEngine",
        "metadata": {"name": ENGINE},
        "spec": {
            "consensusGroup": {"name": ENGINE},
            "upstreams": [{"name": "model", "url": model, "record": true, "timeout": "120s"}],
            "agents": [{"class": "app", "app": {"port": PORT}, "replicate": replicate}],
        },
    });
    let container = json!({
        "name": ENGINE,
        "image": image.name(),
        "args": ["--ignored", "--nocapture", "--exact", "serial::memory_limit::application::child_application"],
        "env": [{"name": APPLICATION_VARIABLE, "value": "1"}],
    });
    // The leader must be among the sidecars that are watched.
    namespace.apply(&manifests::ephemeral_group(ENGINE, PODS).to_string())?;
    namespace.apply(&engine.to_string())?;
    namespace.apply(&manifests::deployment(ENGINE, PODS, container).to_string())?;
    namespace.wait_group(ENGINE, PODS, PODS, TIMEOUT)
}

/// Sends the commands at once, spread over the agents.
fn send_all(title: &str, commands: &[Command], agents: &[Agent], sidecars: &Sidecars) -> Result<()> {
    let started = Instant::now();
    let results: Vec<_> = std::thread::scope(|scope| {
        let targets = commands.iter().zip(agents.iter().cycle());
        let clients: Vec<_> =
            targets.map(|(command, agent)| scope.spawn(move || send(command, agent, sidecars))).collect();
        clients.into_iter().map(|client| join(client)?).collect()
    });
    sidecars.ensure_running().with_context(|| format!("send {title}"))?;
    let mut attempts = BTreeMap::<String, usize>::new();
    for result in results {
        for attempt in result.with_context(|| format!("send {title}"))? {
            *attempts.entry(attempt).or_default() += 1;
        }
    }
    println!("{title}: {:.1?}, attempts {attempts:?}, peaks {:?} MiB", started.elapsed(), sidecars.peaks()?);
    Ok(())
}

/// Retries a command with its ID until it is known to be applied. Returns each attempt's status or error.
fn send(command: &Command, agent: &Agent, sidecars: &Sidecars) -> Result<Vec<String>> {
    let client = Client::with_timeout(agent.replicated_base(), TIMEOUT);
    let request = Request {
        method: "POST",
        path: command.path(),
        id: Some(command.id.to_string()),
        headers: vec![("prefer", "wait=60".into())],
        body: command.content(Part::Body).into(),
    };
    let started = Instant::now();
    let mut attempts = Vec::new();
    loop {
        let is_retry = !attempts.is_empty();
        let failure = match client.send(&request) {
            Ok(reply) => {
                attempts.push(reply.status.to_string());
                match reply.status {
                    200 => {
                        let is_intact = reply.body == command.content(Part::Response);
                        ensure!(is_intact, "{command:?} got another response");
                        return Ok(attempts);
                    }
                    // Later responses have displaced this one.
                    410 if is_retry => return Ok(attempts),
                    429 | 503 | 504 => reply.body,
                    _ => bail!("{command:?} got {attempts:?} from {}: {}", agent.pod, reply.body),
                }
            }
            // A sidecar that refuses a request may close the connection before the whole body is sent.
            Err(error) => {
                attempts.push(error.root_cause().to_string());
                format!("{error:#}")
            }
        };
        sidecars.ensure_running()?;
        ensure!(started.elapsed() < TIMEOUT, "{command:?} got {attempts:?} from {}: {failure}", agent.pod);
        std::thread::sleep(RETRY_DELAY);
    }
}

/// Waits for the deleted pod's replacement, or until a sidecar has restarted.
fn wait_rebuilt(namespace: &Namespace, deleted: &Agent) -> Result<Vec<Agent>> {
    let started = Instant::now();
    namespace.wait("the new pod", TIMEOUT, || {
        let pods = namespace.agent_pods(ENGINE)?;
        if let Some(restart) = pods.iter().find_map(sidecars::restart) {
            return Ok(Some(Err(restart)));
        }
        ensure!(
            pods.iter().all(|pod| pod["metadata"]["name"] != deleted.pod),
            "{} still exists",
            deleted.pod
        );
        namespace.ensure_group(ENGINE, PODS, PODS)?;
        Ok(Some(Ok(())))
    })??;
    println!("the rebuild took another {:.1?}", started.elapsed());
    namespace.wait_agents(ENGINE, PODS, TIMEOUT)
}

/// Checks that the agent has applied each command once and in its key's order, with intact contents.
fn ensure_state(namespace: &Namespace, agent: &Agent, sent: &[Command]) -> Result<State> {
    let state = namespace.wait("the state", TIMEOUT, || agent.read_after_barrier("/").map(Some))?;
    let state: State = serde_json::from_value(state)?;
    for key in 0..KEYS {
        let expected: Vec<_> =
            sent.iter().filter(|command| command.key == key).map(|command| command.id).collect();
        let applied = state.get(&key).map(Vec::as_slice).unwrap_or_default();
        ensure!(
            applied.iter().map(|entry| entry.id).eq(expected.iter().copied())
                && applied.iter().all(|entry| entry.result.is_ok()),
            "{} has {applied:?} for the key {key}, instead of {expected:?}",
            agent.pod
        );
    }
    Ok(state)
}
