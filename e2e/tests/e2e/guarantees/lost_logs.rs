//! A deleted, recreated or trimmed log is detected and reported, and no agent applies a wrong entry.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::checkers::fold::{self, Fold};
use decree_e2e::fixtures::agents::{Agent, message_of};
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::CONTAINER;
use serde_json::{Value, json};

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(60);
/// The operator checks a topic infrequently unless an agent reports a problem.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of commands in the original log, and in the topic that replaces it.
const ORIGINAL_COMMANDS: usize = 10;
const REPLACEMENT_COMMANDS: usize = 40;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_deleted_topic_is_reported_as_lost_and_not_recreated_without_approval() -> Result<()> {
    TestCluster::of_test()?.in_namespace("lost", |namespace| {
        let (log, agents) = start(namespace)?;
        log.delete()?;
        let condition = namespace.wait_engine_reason(ENGINE, "LogLost", REPORT_TIMEOUT)?;
        println!("{condition}");
        ensure!(message_of(&condition).contains(&log.topic), "the topic is not named: {condition}");

        // Any spec change triggers a reconcile, which must not recreate the topic.
        let patch = r#"{"spec":{"failureDetection":{"suspectAfter":4}}}"#;
        namespace.patch_engine(ENGINE, patch)?;
        namespace.wait("the change to be observed", TIMEOUT, || {
            let engine = namespace.get_json("decisionengine", ENGINE)?;
            Ok((engine["status"]["observedGeneration"] == engine["metadata"]["generation"]).then_some(()))
        })?;
        namespace.wait_engine_reason(ENGINE, "LogLost", TIMEOUT)?;
        ensure!(!log.exists()?, "{} was recreated", log.topic);
        agents.iter().try_for_each(|agent| ensure_prefix(agent, &log.commands, ORIGINAL_COMMANDS))?;
        accept_new_log(namespace, &log, &agents, 0)
    })
}

/// Accepts the loss of the old log. Checks that every agent is replaced and replays the new log, which
/// already holds `existing` commands.
fn accept_new_log(namespace: &Namespace, log: &Log<'_>, before: &[Agent], existing: usize) -> Result<()> {
    let engine = namespace.get_json("decisionengine", ENGINE)?;
    let id = engine["status"]["topic"]["id"].as_str().context("find the lost topic's id")?;
    let accept = format!("decree.dev/accept-new-log={id}");
    namespace.kubectl(&["annotate", "decisionengine", ENGINE, &accept])?;
    namespace.wait_engine(ENGINE, "Ready", "True", REPORT_TIMEOUT)?;
    ensure!(log.exists()?, "{} was not created", log.topic);
    let fresh = namespace.wait("two agents of the new log", 2 * REPORT_TIMEOUT, || {
        let agents = namespace.wait_agents(ENGINE, 2, Duration::ZERO)?;
        let old = agents.iter().find(|agent| before.iter().any(|old| old.pod == agent.pod));
        ensure!(old.is_none(), "{old:?} still exists");
        Ok(Some(agents))
    })?;
    log.produce("new", ORIGINAL_COMMANDS)?;
    let fold = Fold::of_topic(log.cluster, &log.topic)?;
    fresh.iter().try_for_each(|agent| {
        agent.wait_recorded(existing + ORIGINAL_COMMANDS, TIMEOUT)?;
        fold.ensure_recorded(agent)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_recreated_topic_is_not_applied_without_approval() -> Result<()> {
    TestCluster::of_test()?.in_namespace("replaced", |namespace| {
        let (log, agents) = start(namespace)?;
        log.delete()?;
        log.create()?;
        log.produce("replacement", REPLACEMENT_COMMANDS)?;
        let condition = namespace.wait_engine_reason(ENGINE, "LogReplaced", REPORT_TIMEOUT)?;
        println!("{condition}");
        ensure!(message_of(&condition).contains(&log.topic), "the topic is not named: {condition}");
        for agent in &agents {
            println!("{}: {}", agent.pod, wait_problem(namespace, agent, "LogReplaced")?);
            ensure_prefix(agent, &log.commands, ORIGINAL_COMMANDS)?;
            // All agents have this problem. If it made them unready, reads would fail too.
            ensure!(agent.status()?["ready"] == true, "{} is not ready", agent.pod);
        }

        // A new agent that never saw the old log must not follow the new one either.
        namespace.kill_pod(&agents[0].pod)?;
        let fresh = fresh_agent(namespace, &agents)?;
        println!("{}: {}", fresh.pod, wait_problem(namespace, &fresh, "LogReplaced")?);
        ensure!(fresh.status()?["ready"] == false, "{} is ready without any state", fresh.pod);
        ensure!(fresh.recorded()?.is_empty(), "{} applied records of the new topic", fresh.pod);
        ensure_prefix(&agents[1], &log.commands, ORIGINAL_COMMANDS)?;
        accept_new_log(namespace, &log, &agents, REPLACEMENT_COMMANDS)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_log_trimmed_past_an_agent_halts_only_that_agent() -> Result<()> {
    TestCluster::of_test()?.in_namespace("trimmed", |namespace| {
        let (log, agents) = start(namespace)?;
        let behind = &agents[0];
        let ahead = &agents[1];
        let stopped = namespace.stop_container(&behind.pod, CONTAINER)?;
        // Two batches, because a fetch that was already in flight may still deliver the first.
        log.produce("missed", 1)?;
        log.produce("missed-too", ORIGINAL_COMMANDS)?;
        ahead.wait_recorded(2 * ORIGINAL_COMMANDS + 1, TIMEOUT)?;
        log.trim_to(log.end()? - 1)?;
        drop(stopped);

        println!("{}: {}", behind.pod, wait_problem(namespace, behind, "LogTrimmed")?);
        let condition = namespace.wait("the agent's name in LogTrimmed", REPORT_TIMEOUT, || {
            let condition = namespace.wait_engine_reason(ENGINE, "LogTrimmed", Duration::ZERO)?;
            ensure!(message_of(&condition).contains(&behind.pod), "{condition}");
            Ok(Some(condition))
        })?;
        println!("{condition}");

        log.produce("after", 1)?;
        let complete = ahead.wait_recorded(2 * ORIGINAL_COMMANDS + 2, TIMEOUT)?;
        let complete: Vec<String> = complete.iter().map(body).collect();
        ensure!(complete[..ORIGINAL_COMMANDS] == log.commands[..], "{complete:?}");
        // The application may have restarted, because its probes failed while the sidecar was stopped.
        let kept = namespace.wait("the recorder to respond", TIMEOUT, || behind.recorded().map(Some))?.len();
        ensure!(kept <= ORIGINAL_COMMANDS + 1, "{} has {kept} commands, some from after the gap", behind.pod);
        ensure_prefix(behind, &complete, kept)?;

        // A new pod needs the start of the log.
        namespace.scale(&format!("deployment/{ENGINE}"), 3)?;
        let fresh = fresh_agent(namespace, &agents)?;
        println!("{}: {}", fresh.pod, wait_problem(namespace, &fresh, "LogTrimmed")?);
        ensure!(fresh.recorded()?.is_empty(), "{} started in the middle of the log", fresh.pod);
        Ok(())
    })
}

/// Starts an engine with two recorders and waits until they have applied the first commands.
fn start(namespace: &Namespace) -> Result<(Log<'_>, Vec<Agent>)> {
    namespace.start_recorder_engine(ENGINE, TIMEOUT)?;
    let agents = namespace.start_recorders(ENGINE, 2)?;
    let mut log =
        Log { cluster: namespace.cluster(), topic: namespace.log_topic(ENGINE), commands: Vec::new() };
    log.produce("before", ORIGINAL_COMMANDS)?;
    agents.iter().try_for_each(|agent| agent.wait_recorded(ORIGINAL_COMMANDS, TIMEOUT).map(drop))?;
    let fold = Fold::of_topic(log.cluster, &log.topic)?;
    agents.iter().try_for_each(|agent| fold.ensure_recorded(agent))?;
    log.commands = fold.commands.into_iter().map(|command| command.body).collect();
    Ok((log, agents))
}

/// Administrative access to the engine's topic.
struct Log<'a> {
    cluster: &'a TestCluster,
    topic: String,
    /// The commands in the original log.
    commands: Vec<String>,
}

impl Log<'_> {
    fn topics(&self, arguments: &[&str]) -> Result<String> {
        self.cluster.kafka_tool("kafka-topics", &[arguments, &["--topic", &self.topic]].concat(), None)
    }

    fn delete(&self) -> Result<()> {
        self.topics(&["--delete"]).map(drop)
    }

    fn create(&self) -> Result<()> {
        self.topics(&["--create", "--partitions", "1", "--replication-factor", "3"]).map(drop)
    }

    fn exists(&self) -> Result<bool> {
        let all = self.cluster.kafka_tool("kafka-topics", &["--list"], None)?;
        Ok(all.lines().any(|line| line == self.topic))
    }

    fn produce(&self, what: &str, count: usize) -> Result<()> {
        let lines: String =
            (0..count).map(|number| format!("{}\n", json!({"what": what, "number": number}))).collect();
        self.cluster.kafka_tool("kafka-console-producer", &["--topic", &self.topic], Some(&lines)).map(drop)
    }

    fn end(&self) -> Result<u64> {
        fold::offset(self.cluster, &self.topic, "latest")
    }

    /// Deletes all records before `offset`.
    fn trim_to(&self, offset: u64) -> Result<()> {
        let file = tempfile::NamedTempFile::new().context("create a file for kafka-delete-records")?;
        let wanted = json!({
            "version": 1,
            "partitions": [{"topic": self.topic, "partition": 0, "offset": offset}],
        });
        std::fs::write(file.path(), wanted.to_string())?;
        let path = file.path().display().to_string();
        self.cluster.kafka_tool("kafka-delete-records", &["--offset-json-file", &path], None)?;
        let earliest = fold::offset(self.cluster, &self.topic, "earliest")?;
        ensure!(earliest == offset, "the log begins at {earliest} after a trim to {offset}");
        Ok(())
    }
}

/// Waits for an agent that is not in `before`.
fn fresh_agent(namespace: &Namespace, before: &[Agent]) -> Result<Agent> {
    namespace.wait("a new pod whose sidecar responds", TIMEOUT, || {
        let pods = namespace.list_json("pods", &format!("app={ENGINE}"))?;
        let is_new = |pod: &&Value| before.iter().all(|agent| pod["metadata"]["name"] != agent.pod.as_str());
        let Some(pod) = pods.iter().find(is_new) else { return Ok(None) };
        let agent = Agent::of_pod(pod)?;
        agent.status()?;
        agent.recorded()?;
        Ok(Some(agent))
    })
}

/// Waits until the sidecar's status reports this reason.
fn wait_problem(namespace: &Namespace, agent: &Agent, reason: &str) -> Result<Value> {
    namespace.wait(&format!("{reason} of {}", agent.pod), TIMEOUT, || {
        let status = agent.status()?;
        if status.to_string().contains(reason) {
            return Ok(Some(status["replica"].clone()));
        }
        bail!("{status}")
    })
}

/// Fails unless the agent's recorder received exactly the first `count` commands.
fn ensure_prefix(agent: &Agent, commands: &[String], count: usize) -> Result<()> {
    let recorded: Vec<String> = agent.recorded()?.iter().map(body).collect();
    ensure!(
        recorded[..] == commands[..count],
        "{} received {recorded:?}, not {:?}",
        agent.pod,
        &commands[..count]
    );
    Ok(())
}

fn body(recorded: &Value) -> String {
    recorded["body"].as_str().unwrap_or_default().to_owned()
}
