//! A poison command, which crashes the application every time, halts every agent at its position and is
//! reported. Later commands are applied once the application is fixed or the command is skipped. A
//! 500 response halts no agent.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::checkers::fold::Fold;
use decree_e2e::client::{Client, Reply, Request};
use decree_e2e::fixtures::agents::{Agent, status_of};
use decree_e2e::fixtures::manifests;
use decree_e2e::util::threads::join;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const ATTEMPTS: u64 = 3;
const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of commands before and after the poison command.
const BEFORE: usize = 20;
const AFTER: usize = 5;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_poison_command_halts_all_agents_until_it_is_skipped() -> Result<()> {
    TestCluster::of_test()?.in_namespace("poison", |namespace| {
        let service = counters(namespace)?;
        for number in 0..BEFORE {
            ensure_acknowledged(&service, &increment(&format!("before-{number}")))?;
        }
        let topic = namespace.log_topic(ENGINE);
        let poison = Request::post_token("/die", "poison");
        let address = namespace.service_address(ENGINE)?;
        let slow_client = Client::with_timeout(format!("http://{address}"), TIMEOUT);
        let condition = std::thread::scope(|scope| {
            let halted = scope.spawn(|| wait_all_halted(namespace));
            // The proposer learns that the outcome is unknown and that a retry is safe.
            let proposer = scope.spawn(|| slow_client.send(&poison));
            namespace.wait("the poison command in the log", TIMEOUT, || {
                Ok((Fold::of_topic(namespace.cluster(), &topic)?.times("poison") == 1).then_some(()))
            })?;
            produce_later_commands(namespace, &topic)?;
            let reply = join(proposer)?;
            ensure!(reply.as_ref().is_ok_and(is_retryable), "the poison command returned {reply:?}");
            join(halted)?
        })?;
        let pods = wait_all_crashed(namespace, ATTEMPTS)?;

        let fold = Fold::of_topic(namespace.cluster(), &topic)?;
        let position = position_of(&fold, "poison")?;
        ensure!(condition.contains(&format!("position {position} ")), "the position {position} is not named");
        for pod in &pods {
            let agent = Agent::of_pod(pod)?;
            // After the last crash, the application is rebuilt up to the poison command and no further.
            namespace.wait(&format!("{} to halt before position {position}", agent.pod), TIMEOUT, || {
                let replica = agent.replica()?;
                let is_halted = replica["state"] == "Halted" && replica["position"] == position - 1;
                if is_halted { Ok(Some(())) } else { bail!("{replica}") }
            })?;
            let crashes = crashes(&namespace.get_json("pod", &agent.pod)?);
            ensure!(crashes == ATTEMPTS, "{}: the application crashed {crashes} times", agent.pod);
        }
        ensure!(
            position_of(&fold, &later_token(0))? > position,
            "a later command precedes the poison command"
        );
        for number in 0..AFTER {
            ensure!(fold.times(&later_token(number)) == 1, "{} is lost", later_token(number));
        }
        for agent in pods.iter().map(Agent::of_pod) {
            let reply = agent?.replicated().send(&increment("after"))?;
            ensure!(is_retryable(&reply), "a proposal to a halted agent returned {reply:?}");
        }
        skip(namespace, &condition, position)?;
        // The Service refuses connections until kube-proxy has seen that the pods are ready again.
        let reply =
            namespace.wait("a reply through the Service", TIMEOUT, || service.send(&poison).map(Some))?;
        ensure!(
            reply.status == 422 && reply.body.contains("was skipped"),
            "a retry of the skipped command returned {reply:?}"
        );
        Ok(())
    })
}

/// Skips the command, as the engine's condition advises if the application cannot be fixed.
fn skip(namespace: &Namespace, condition: &str, position: u64) -> Result<()> {
    let start = Instant::now();
    let annotation = format!("decree.dev/skip={position}");
    ensure!(condition.contains(&annotation), "the condition does not explain how to skip: {condition}");
    namespace.kubectl(&["annotate", "decisionengine", ENGINE, "--overwrite", &annotation])?;
    let agents = wait_all_resumed(namespace, AFTER)?;
    namespace.wait_equal_digests(&agents, TIMEOUT)?;
    let skipped = namespace.get_json("decisionengine", ENGINE)?["status"]["skipped"].clone();
    ensure!(skipped[0]["position"] == position, "the status does not list the skipped command: {skipped}");
    println!("skipped {:.1} s later", start.elapsed().as_secs_f64());
    Ok(())
}

/// Fixes the application and replaces its pods, as the engine's condition advises.
fn fix_application(namespace: &Namespace, mut counters: Value) -> Result<()> {
    let start = Instant::now();
    let arguments = &mut counters["spec"]["template"]["spec"]["containers"][0]["args"];
    arguments.as_array_mut().context("find the application's arguments")?.push(json!("--mended"));
    // No pod is ready, so all can be replaced at once.
    counters["spec"]["strategy"] = json!({"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": "100%"}});
    namespace.apply(&counters.to_string())?;
    namespace.accept_code(ENGINE, TIMEOUT)?;
    wait_all_resumed(namespace, 0)?;
    println!("fixed and applied {:.1} s later", start.elapsed().as_secs_f64());
    Ok(())
}

/// Waits until all agents have applied the commands before the poison command and `later` commands after it.
fn wait_all_resumed(namespace: &Namespace, later: usize) -> Result<Vec<Agent>> {
    // Skipping takes two Secret updates, and the kubelet can delay each.
    let agents = namespace.wait_agents(ENGINE, AGENTS, 2 * TIMEOUT)?;
    let before = (0..BEFORE).map(|number| json!(format!("before-{number}")));
    let expected: Vec<Value> = before.chain((0..later).map(|number| json!(later_token(number)))).collect();
    for agent in &agents {
        let tokens = agent.read_after_barrier("/tokens")?;
        let applied = tokens.as_array().context("read a list of tokens")?;
        ensure!(applied.starts_with(&expected), "{} has applied {tokens}", agent.pod);
    }
    namespace.wait("AgentHalted to clear", TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        ensure!(engine["status"]["haltedAt"].is_null(), "{}", engine["status"]);
        if status_of(&engine, "AgentHalted").is_none() { Ok(Some(())) } else { bail!("{}", engine["status"]) }
    })?;
    Ok(agents)
}

/// The application's files outlive its container, so each attempt costs a pod and its sidecar's attempt
/// count.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_poison_command_that_causes_evictions_halts_all_agents_until_the_application_is_fixed() -> Result<()> {
    const PODS: u64 = 2;
    /// Longer than the backoff after the first evictions of an owner's pods.
    const QUIET: Duration = Duration::from_secs(30);
    TestCluster::of_test()?.in_namespace("poison", |namespace| {
        let service = agents(namespace, PODS, &manifests::counters_on_disk(ENGINE, AGENTS))?;
        for number in 0..BEFORE {
            ensure_acknowledged(&service, &increment(&format!("before-{number}")))?;
        }
        let topic = namespace.log_topic(ENGINE);
        let address = namespace.service_address(ENGINE)?;
        let slow_client = Client::with_timeout(format!("http://{address}"), TIMEOUT);
        let condition = std::thread::scope(|scope| {
            let halted = scope.spawn(|| wait_all_halted(namespace));
            // The connection breaks if the agent that handles the request is evicted.
            let reply = slow_client.send(&Request::post_token("/die", "poison"));
            ensure!(reply.as_ref().map_or(true, is_retryable), "the poison command returned {reply:?}");
            join(halted)?
        })?;
        wait_all_crashed(namespace, 1)?;
        let position = position_of(&Fold::of_topic(namespace.cluster(), &topic)?, "poison")?;
        ensure!(condition.contains(&format!("position {position} ")), "the position {position} is not named");

        let uids = || -> Result<Vec<String>> {
            let mut uids: Vec<String> =
                running_pods(namespace)?.iter().map(|pod| pod["metadata"]["uid"].to_string()).collect();
            uids.sort();
            Ok(uids)
        };
        let before = uids()?;
        std::thread::sleep(QUIET);
        ensure!(uids()? == before, "pods are still being evicted");
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        ensure!(engine["status"]["agents"]["halted"] == AGENTS, "{}", engine["status"]);
        let events = namespace.list_json("events", "")?;
        let evicted = events.iter().filter(|event| event["reason"] == "Evicted").count();
        println!("{evicted} pods were evicted");
        ensure!((1..=AGENTS).contains(&evicted), "{evicted} pods were evicted");
        fix_application(namespace, manifests::counters_on_disk(ENGINE, AGENTS))
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_500_response_halts_no_agent() -> Result<()> {
    TestCluster::of_test()?.in_namespace("failing", |namespace| {
        let service = counters(namespace)?;
        for number in 0..2 * ATTEMPTS {
            let request = Request::post_token("/fail", &format!("failing-{number}"));
            let reply = service.send_with_retries(&request, TIMEOUT).last?;
            ensure!(
                reply.status == 500 && reply.body.contains("as you wish"),
                "not the application's response: {reply:?}"
            );
            ensure_acknowledged(&service, &increment(&format!("between-{number}")))?;
        }
        let agents = namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
        namespace.wait_equal_digests(&agents, TIMEOUT)?;
        for agent in &agents {
            ensure!(agent.replica()?["state"] == "Running", "{:?}", agent.replica());
            let count = agent.read_after_barrier("/count")?;
            ensure!(count["count"] == 2 * ATTEMPTS, "{}: {count}", agent.pod);
        }
        Ok(())
    })
}

fn counters(namespace: &Namespace) -> Result<Client> {
    agents(namespace, ATTEMPTS, &manifests::counters(ENGINE, AGENTS))
}

fn agents(namespace: &Namespace, attempts: u64, deployment: &Value) -> Result<Client> {
    let mut engine = manifests::counter_engine(namespace.cluster(), ENGINE);
    engine["spec"]["agents"][0]["app"]["maxAttempts"] = json!(attempts);
    namespace.apply(&engine.to_string())?;
    namespace.apply(&deployment.to_string())?;
    namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
    namespace.service_client(ENGINE)
}

fn increment(token: &str) -> Request {
    Request::post_token("/increment", token)
}

fn later_token(number: usize) -> String {
    format!("behind-{number}")
}

fn ensure_acknowledged(service: &Client, request: &Request) -> Result<()> {
    let reply = service.send_with_retries(request, TIMEOUT).last?;
    ensure!(reply.status == 200, "{request:?} returned {reply:?}");
    Ok(())
}

/// Whether the response is a temporary failure that is safe to retry.
fn is_retryable(reply: &Reply) -> bool {
    matches!(reply.status, 503 | 504)
}

/// Produces replicated requests directly to Kafka, because the agents no longer accept proposals.
fn produce_later_commands(namespace: &Namespace, topic: &str) -> Result<()> {
    let lines: String = (0..AFTER)
        .map(|number| {
            let token = later_token(number);
            let headers = [
                "ce_specversion:1.0",
                &format!("ce_id:{token}"),
                "ce_type:dev.decree.http",
                "ce_decreemethod:POST",
                "ce_decreetarget:/increment",
            ];
            format!("{}\t{token}\n", headers.join(","))
        })
        .collect();
    let arguments = ["--topic", topic, "--property", "parse.headers=true"];
    namespace.cluster().kafka_tool("kafka-console-producer", &arguments, Some(&lines)).map(drop)
}

/// Waits until the engine reports all agents as halted. Returns the condition's message.
fn wait_all_halted(namespace: &Namespace) -> Result<String> {
    let start = Instant::now();
    let report = namespace.wait("all agents halted, in the engine's status", TIMEOUT, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].clone();
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let halted = conditions.find(|condition| condition["type"] == "AgentHalted");
        match halted {
            Some(condition) if status["agents"]["halted"] == AGENTS && condition["status"] == "True" => {
                let message = condition["message"].as_str().unwrap_or_default();
                ensure!(
                    message.contains(&format!("command at position {} ", status["haltedAt"])),
                    "{status}"
                );
                Ok(Some(message.to_owned()))
            }
            _ => bail!("{status}"),
        }
    })?;
    println!("all halted {:.1} s after the command was sent", start.elapsed().as_secs_f64());
    Ok(report)
}

/// The agents' pods, excluding terminating ones, which can linger.
fn running_pods(namespace: &Namespace) -> Result<Vec<Value>> {
    let mut pods = namespace.agent_pods(ENGINE)?;
    pods.retain(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    Ok(pods)
}

/// Waits until the kubelet reports at least `times` application crashes for each pod. Returns the pods.
fn wait_all_crashed(namespace: &Namespace, times: u64) -> Result<Vec<Value>> {
    namespace.wait("each pod to show its application's last crash", TIMEOUT, || {
        let pods = running_pods(namespace)?;
        let counts: Vec<u64> = pods.iter().map(crashes).collect();
        ensure!(counts.iter().all(|counts| *counts >= times), "restart counts: {counts:?}");
        Ok(Some(pods))
    })
}

fn crashes(pod: &Value) -> u64 {
    pod["status"]["containerStatuses"][0]["restartCount"].as_u64().unwrap_or(0)
}

fn position_of(fold: &Fold, id: &str) -> Result<u64> {
    let found = fold.commands.iter().find(|command| command.id.as_deref() == Some(id));
    found.map(|command| command.position).with_context(|| format!("find {id} in the log"))
}
