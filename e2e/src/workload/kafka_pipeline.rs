//! Workload for a group that ingests from and publishes to Kafka. A Python client proposes values and reads
//! the decisions.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_wire::pod::{CONTAINER, port};
use serde_json::{Value, json};

use crate::client::{Client, Request};
use crate::cluster::TestCluster;
use crate::fixtures::agents::Agent;
use crate::fixtures::manifests;
use crate::fixtures::namespace::Namespace;
use crate::util::threads::join;
use crate::util::wait;

/// Produces `count` values, waiting for each acknowledgment.
const PROPOSE: &str = r#"
import json, sys, time
from kafka import KafkaProducer
brokers, topic, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
more = {"acks": sys.argv[4]} if len(sys.argv) > 4 else {}
producer = KafkaProducer(bootstrap_servers=brokers.split(","), value_serializer=lambda v: json.dumps(v).encode(), **more)
for n in range(count):
    producer.send(topic, {"n": n}).get(timeout=60)
    time.sleep(0.05)
print(count)
"#;

/// Prints a topic up to its end offset at startup, however slow the broker is.
const READ: &str = r#"
import json, sys
from kafka import KafkaConsumer, TopicPartition
brokers, topic = sys.argv[1], TopicPartition(sys.argv[2], 0)
more = {"isolation_level": sys.argv[3]} if len(sys.argv) > 3 else {}
consumer = KafkaConsumer(bootstrap_servers=brokers.split(","), auto_offset_reset="earliest", **more)
consumer.assign([topic])
end = consumer.end_offsets([topic])[topic]
while consumer.position(topic) < end:
    for record in consumer.poll(1000).get(topic, []):
        headers = {name: value.decode() for name, value in record.headers}
        print(json.dumps({"position": headers.get("decree-position"), "epoch": headers.get("decree-incarnation"), "proposal": headers.get("decree-proposal"), "ended": headers.get("decree-ended"), "value": json.loads(record.value)}))
"#;

/// Timeout for a Python client: a base time, plus a time per value.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(240);
const TIMEOUT_PER_VALUE: Duration = Duration::from_millis(500);
/// Timeout for the agents to start and catch up.
const READY_TIMEOUT: Duration = Duration::from_secs(180);

/// Timeout when the log must first be restored from Kafka, and a killed leader's open transaction must
/// expire.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(300);

/// Number of values proposed to show that a recreated group makes progress.
const EXTRA_VALUES: usize = 20;

/// How long values are proposed before a fault.
const WARMUP: Duration = Duration::from_secs(8);

/// Values from this one up are proposed over HTTP, and lower ones through Kafka.
pub const OVER_HTTP: u64 = 1_000_000;
/// Number of HTTP proposals acknowledged just before all pods are deleted.
const HTTP_VALUES: u64 = 10;
/// Timeout per attempt. Short, because the sidecar may be partitioned.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// A recorder engine whose group ingests from and publishes to Kafka, and its workload.
#[derive(Debug)]
pub struct KafkaPipeline<'a> {
    namespace: &'a Namespace,
    engine: &'static str,
    agents: usize,
    proposals: usize,
}

impl<'a> KafkaPipeline<'a> {
    /// Creates the resources and waits until the agents are ready.
    pub fn start(
        namespace: &'a Namespace,
        engine: &'static str,
        agents: usize,
        proposals: usize,
    ) -> Result<Self> {
        let this = Self { namespace, engine, agents, proposals };
        this.apply(READY_TIMEOUT)?;
        Ok(this)
    }

    fn apply(&self, timeout: Duration) -> Result<()> {
        let Self { namespace, engine, agents, .. } = *self;
        namespace.apply(&manifests::kafka_pipeline_group(engine, agents).to_string())?;
        let mut recorders = manifests::kafka_pipeline_engine(namespace.cluster(), engine);
        // Disk-full tests use a tmpfs, which counts against the sidecar's memory limit.
        recorders["spec"]["sidecar"] = json!({"resources": {"limits": {"memory": "512Mi"}}});
        namespace.apply(&recorders.to_string())?;
        namespace.apply(&manifests::recorders(engine, agents, &[]).to_string())?;
        namespace.wait_agents(engine, agents, timeout).map(drop)
    }

    /// Proposes all values, at least 50 ms apart, with the Python client's default settings.
    pub fn propose(&self) -> Result<()> {
        self.propose_values(self.proposals, &[])
    }

    /// Proposes all values with `acks=all`, so that they survive the loss of a broker.
    pub fn propose_with_acks_all(&self) -> Result<()> {
        self.propose_values(self.proposals, &["all"])
    }

    fn propose_values(&self, count: usize, acks: &[&str]) -> Result<()> {
        let timeout = CLIENT_TIMEOUT + TIMEOUT_PER_VALUE * u32::try_from(count)?;
        let topic = self.topic("proposals");
        let count = count.to_string();
        self.cluster()
            .kafka_python(PROPOSE, &[&[topic.as_str(), count.as_str()], acks].concat(), timeout)
            .map(drop)
    }

    /// Deletes all pods at once under load, and waits until the group recovers automatically into a child
    /// epoch without data loss. Calls `on_poll` with the group on every poll.
    ///
    /// Returns the values acknowledged over HTTP before the deletion. Unlike Kafka proposals, these cannot be
    /// ingested again.
    pub fn lose_all_pods(&self, mut on_poll: impl FnMut(&Value) -> Result<()>) -> Result<Vec<u64>> {
        let epoch = self.genesis()?["incarnation"].clone();
        let acknowledged: Vec<u64> = (OVER_HTTP..OVER_HTTP + HTTP_VALUES).collect();
        std::thread::scope(|scope| {
            let producer = scope.spawn(|| self.propose());
            std::thread::sleep(WARMUP);
            let pods = self.namespace.agent_pods(self.engine)?;
            for (value, pod) in acknowledged.iter().zip(pods.iter().cycle()) {
                wait::until(format!("a response to {value}"), READY_TIMEOUT, || {
                    propose_at(self.namespace, pod, *value).map(Some)
                })?;
            }
            let pods: Vec<&str> = pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str()).collect();
            let delete = ["delete", "pod", "--grace-period=0", "--force", "--wait=false"];
            self.namespace.kubectl(&[&delete[..], &pods].concat())?;
            println!("deleted at once: {}", pods.join(", "));
            wait::until("the group's next epoch", READY_TIMEOUT, || {
                let group = self.namespace.get_json("consensusgroup", self.engine)?;
                on_poll(&group)?;
                let now = &group["status"]["genesis"];
                Ok((now["incarnation"] != epoch && now["asked"] != 0).then_some(()))
            })?;
            join(producer)?
        })?;
        self.ensure_descends_from(&epoch)?;
        Ok(acknowledged)
    }

    /// Deletes the engine, group and pods, as an uninstall does, and recreates them. Checks that the group
    /// restores from its decisions topic, then proposes more values.
    pub fn recreate(&self) -> Result<()> {
        let epoch = self.genesis()?["incarnation"].clone();
        for kind in ["deployment", "decisionengine", "consensusgroup"] {
            self.namespace.kubectl(&["delete", kind, self.engine])?;
        }
        self.namespace.wait("all pods to terminate", READY_TIMEOUT, || {
            let pods = self.namespace.agent_pods(self.engine)?;
            let remaining: Vec<&str> =
                pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str()).collect();
            if !remaining.is_empty() {
                // The last members would otherwise spend their whole grace period waiting for replacement
                // voters.
                let delete = ["delete", "pod", "--grace-period=0", "--force", "--ignore-not-found"];
                self.namespace.kubectl(&[&delete[..], &remaining].concat())?;
            }
            Ok(remaining.is_empty().then_some(()))
        })?;
        self.apply(RESTORE_TIMEOUT)?;
        self.ensure_descends_from(&epoch)?;
        self.propose_values(EXTRA_VALUES, &[])
    }

    /// Fails unless the group's current epoch descends from `epoch` without data loss.
    fn ensure_descends_from(&self, epoch: &Value) -> Result<()> {
        let genesis = self.genesis()?;
        println!("{genesis}");
        let mut ancestor = genesis["ancestors"].as_array().into_iter().flatten();
        ensure!(
            ancestor.any(|ancestor| ancestor["incarnation"] == *epoch && ancestor["fork"].is_number()),
            "not a child of {epoch}: {genesis}"
        );
        ensure!(genesis["lost"].is_null(), "nothing that was acknowledged may be lost: {genesis}");
        self.namespace.wait_group(self.engine, self.agents, self.agents, READY_TIMEOUT)
    }

    /// The genesis in the group's status.
    pub fn genesis(&self) -> Result<Value> {
        Ok(self.namespace.get_json("consensusgroup", self.engine)?["status"]["genesis"].clone())
    }

    /// Checks the run:
    ///
    /// - Every acknowledged value is on the proposals topic, and each proposal is decided once, in topic
    ///   order.
    /// - Every agent applied exactly the published decisions, in order.
    /// - The only other decisions are the values in `over_http`, once each.
    pub fn verify(&self, over_http: &[u64]) -> Result<()> {
        let proposed = numbers(&self.read("proposals", &[])?);
        let missing = (0..self.proposals as u64).filter(|n| !proposed.contains(n)).count();
        ensure!(missing == 0, "the proposals topic itself lost {missing} values");

        let agents = self.namespace.wait_agents(self.engine, self.agents, READY_TIMEOUT)?;
        self.namespace.wait_equal_digests(&agents, READY_TIMEOUT)?;
        // A new leader ingests the proposals topic after a short delay, and publishes after that.
        let (decisions, published, applied) =
            wait::until("all proposals to be decided and published", READY_TIMEOUT, || {
                let decisions = self.decisions(&["read_committed"])?;
                let ingested = decisions.iter().filter(|each| each["proposal"].is_string()).count();
                ensure!(ingested >= proposed.len(), "{ingested} of {} proposals are decided", proposed.len());
                let published = numbers_applied(&decisions);
                let applied = agents.iter().map(values_applied).collect::<Result<Vec<_>>>()?;
                let counts: Vec<usize> = applied.iter().map(Vec::len).collect();
                let all = counts.iter().all(|count| *count == published.len());
                ensure!(all, "{} values are published, and {counts:?} applied", published.len());
                Ok(Some((decisions, published, applied)))
            })?;

        let positions: Vec<u64> = decisions.iter().filter_map(position).collect();
        let increasing = positions.windows(2).all(|pair| pair[0] < pair[1]);
        ensure!(increasing && positions.len() == decisions.len(), "positions do not increase: {positions:?}");
        self.ensure_same_at_default_isolation(&decisions)?;
        for values in &applied {
            ensure!(*values == published, "published {published:?}, but an agent applied {values:?}");
        }
        let (ingested, others): (Vec<Value>, Vec<Value>) =
            decisions.into_iter().partition(|each| each["proposal"].is_string());
        let decided = numbers(&ingested);
        ensure!(decided == proposed, "proposed {proposed:?}, but decided {decided:?}");
        let mut others = numbers_applied(&others);
        others.sort_unstable();
        ensure!(others == over_http, "over HTTP {over_http:?} were acknowledged, and {others:?} are decided");
        println!(
            "{} decisions, {} of them proposed on Kafka and {} over HTTP, in {} agents",
            published.len(),
            proposed.len(),
            others.len(),
            applied.len()
        );
        Ok(())
    }

    /// Checks that a consumer with the default isolation level sees the same decisions, plus aborted records
    /// that are repeated at the same positions. Covers only the current epoch, because aborted records of an
    /// earlier one may not be in the log.
    fn ensure_same_at_default_isolation(&self, decisions: &[Value]) -> Result<()> {
        let epoch = &decisions.last().context("find a decision")?["epoch"];
        let committed: Vec<&Value> = decisions.iter().filter(|each| each["epoch"] == *epoch).collect();
        let all = self.decisions(&[])?;
        let all: Vec<&Value> = all.iter().filter(|each| each["epoch"] == *epoch).collect();
        let mut once = all.clone();
        let mut highest = None::<u64>;
        once.retain(|each| {
            let is_new = position(each) > highest;
            highest = highest.max(position(each));
            is_new
        });
        let differs = committed.iter().zip(&once).find(|(one, other)| one != other);
        ensure!(
            differs.is_none() && committed.len() <= once.len(),
            "{} decisions are committed, {} are visible at the default isolation level; first difference: {differs:?}",
            committed.len(),
            once.len()
        );
        println!("{} decisions appear twice at the default isolation level", all.len() - once.len());
        Ok(())
    }

    /// The records on the decisions topic, without end-of-epoch markers.
    fn decisions(&self, isolation: &[&str]) -> Result<Vec<Value>> {
        let mut decisions = self.read("decisions", isolation)?;
        decisions.retain(|each| each["ended"].is_null());
        Ok(decisions)
    }

    /// Reads a topic at the given isolation level, or at the default level if `isolation` is empty.
    fn read(&self, suffix: &str, isolation: &[&str]) -> Result<Vec<Value>> {
        let topic = self.topic(suffix);
        let output =
            self.cluster().kafka_python(READ, &[&[topic.as_str()], isolation].concat(), CLIENT_TIMEOUT)?;
        let lines = output.lines();
        lines.map(|line| serde_json::from_str(line).with_context(|| format!("read {line}"))).collect()
    }

    fn topic(&self, suffix: &str) -> String {
        format!("decree.{}.{}.{suffix}", self.namespace.name(), self.engine)
    }

    fn cluster(&self) -> &TestCluster {
        self.namespace.cluster()
    }
}

/// Proposes a value once through a sidecar's local API, and fails unless it is acknowledged. The id derives
/// from the value, so retries are safe.
pub fn propose_at(namespace: &Namespace, pod: &Value, value: u64) -> Result<()> {
    let request = Request {
        method: "POST",
        path: "/v1/commands".to_owned(),
        headers: vec![("content-type", "application/json".to_owned())],
        body: json!({"n": value}).to_string(),
        id: Some(format!("beside-{value}")),
    };
    let sidecar = namespace.cluster().container_process(pod, CONTAINER)?;
    let api = format!("http://127.0.0.1:{}", port::API);
    let reply = sidecar.inside(|| Client::with_timeout(api, ATTEMPT_TIMEOUT).send(&request))?;
    ensure!(reply.status == 200, "{reply:?}");
    Ok(())
}

fn position(decision: &Value) -> Option<u64> {
    decision["position"].as_str()?.parse().ok()
}

fn numbers(values: &[Value]) -> Vec<u64> {
    values.iter().filter_map(|each| each["value"]["n"].as_u64()).collect()
}

/// The values that agents must apply. An HTTP retry may create a duplicate entry, which is not applied. Kafka
/// proposals have no id and are never deduplicated.
fn numbers_applied(decisions: &[Value]) -> Vec<u64> {
    let mut seen = BTreeSet::new();
    let is_applied = |each: &&Value| {
        each["proposal"].is_string() || each["value"]["n"].as_u64().is_none_or(|n| seen.insert(n))
    };
    numbers(&decisions.iter().filter(is_applied).cloned().collect::<Vec<_>>())
}

/// The values that an agent's recorder received.
fn values_applied(agent: &Agent) -> Result<Vec<u64>> {
    let recorded = agent.recorded()?;
    let bodies = recorded.iter().filter_map(|each| each["body"].as_str());
    let values = bodies.map(|body| Ok(serde_json::from_str::<Value>(body)?["n"].as_u64()));
    Ok(values.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
}
