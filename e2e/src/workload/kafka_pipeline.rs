//! A group that Kafka feeds and mirrors, as a plain Python client sees it: it proposes, and reads what was decided.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use decree_wire::pod::{CONTAINER, port};
use serde_json::{Value, json};

use crate::client::{Client, Request};
use crate::cluster::TestCluster;
use crate::fixtures::agents::Agent;
use crate::fixtures::manifests;
use crate::fixtures::namespace::Namespace;
use crate::util::wait;

/// Proposes so many values, each acknowledged before the next.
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

/// Prints what stands on a topic: up to where it ends as this begins, however long a broker takes.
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
        print(json.dumps({"position": headers.get("decree-position"), "life": headers.get("decree-incarnation"), "proposal": headers.get("decree-proposal"), "ended": headers.get("decree-ended"), "value": json.loads(record.value)}))
"#;

/// What a client of Kafka's may take at all, and for each value beyond that.
const LIMIT: Duration = Duration::from_secs(240);
const EACH: Duration = Duration::from_millis(500);
/// Until the agents are there, and have applied all.
const WHOLE: Duration = Duration::from_secs(180);

/// The same where the log is read back from Kafka first, and what one that was killed had begun to write there has to time out.
const MADE_AGAIN: Duration = Duration::from_secs(300);

/// So many values show that a group goes on.
const MORE: usize = 20;

/// So long values are proposed before something happens.
const BEFORE: Duration = Duration::from_secs(8);

/// Values from here on are proposed over HTTP, those below on Kafka.
pub const OVER_HTTP: u64 = 1_000_000;
/// So many of them are acknowledged right before all pods are deleted.
const LAST: u64 = 10;
/// For one attempt: who was cut off is not waited for long.
const ATTEMPT: Duration = Duration::from_secs(5);

/// The group of that name, fed and mirrored, that orders for so many recorders; and the values that are proposed to it.
#[derive(Debug)]
pub struct Mirrored<'a> {
    namespace: &'a Namespace,
    engine: &'static str,
    agents: usize,
    proposals: usize,
}

impl<'a> Mirrored<'a> {
    /// Starts it, and waits until its agents are there.
    pub fn start(
        namespace: &'a Namespace,
        engine: &'static str,
        agents: usize,
        proposals: usize,
    ) -> Result<Self> {
        let this = Self { namespace, engine, agents, proposals };
        this.apply(WHOLE)?;
        Ok(this)
    }

    fn apply(&self, limit: Duration) -> Result<()> {
        let Self { namespace, engine, agents, .. } = *self;
        namespace.apply(&manifests::mirrored_group(engine, agents).to_string())?;
        let mut recorders = manifests::mirrored_recorder_engine(namespace.cluster(), engine);
        // A disk that is filled on purpose is one in memory, and counted as the sidecar's.
        recorders["spec"]["sidecar"] = json!({"resources": {"limits": {"memory": "512Mi"}}});
        namespace.apply(&recorders.to_string())?;
        namespace.apply(&manifests::recorders(engine, agents, &[]).to_string())?;
        namespace.wait_agents(engine, agents, limit).map(drop)
    }

    /// Proposes all of them, one every 50 ms and more, with what a client of Python's does by itself.
    pub fn propose(&self) -> Result<()> {
        self.propose_as(self.proposals, &[])
    }

    /// The same, each acknowledged by all brokers in sync: what only one of them has goes with that one.
    pub fn propose_to_all(&self) -> Result<()> {
        self.propose_as(self.proposals, &["all"])
    }

    fn propose_as(&self, count: usize, acks: &[&str]) -> Result<()> {
        let limit = LIMIT + EACH * u32::try_from(count)?;
        let (topic, count) = (self.topic("proposals"), count.to_string());
        self.cluster()
            .kafka_python(PROPOSE, &[&[topic.as_str(), count.as_str()], acks].concat(), limit)
            .map(drop)
    }

    /// Deletes all pods at once while values are proposed, and waits until the group has gone on by itself, as the child of the
    /// life before and with nothing lost. `meanwhile` is given what the group says, again and again. Gives the values that were
    /// acknowledged over HTTP before: of those on Kafka the group could take the proposals once more, of these nobody else knows.
    pub fn lose_all_pods(&self, mut meanwhile: impl FnMut(&Value) -> Result<()>) -> Result<Vec<u64>> {
        let life = self.genesis()?["incarnation"].clone();
        let acknowledged: Vec<u64> = (OVER_HTTP..OVER_HTTP + LAST).collect();
        std::thread::scope(|scope| {
            let producer = scope.spawn(|| self.propose());
            std::thread::sleep(BEFORE);
            let pods = self.namespace.agent_pods(self.engine)?;
            for (value, pod) in acknowledged.iter().zip(pods.iter().cycle()) {
                wait::until(format!("an answer to {value}"), WHOLE, || {
                    propose_at(self.namespace, pod, *value).map(Some)
                })?;
            }
            let pods: Vec<&str> = pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str()).collect();
            let delete = ["delete", "pod", "--grace-period=0", "--force", "--wait=false"];
            self.namespace.kubectl(&[&delete[..], &pods].concat())?;
            println!("deleted at once: {}", pods.join(", "));
            wait::until("the next life of the group", WHOLE, || {
                let group = self.namespace.get_json("consensusgroup", self.engine)?;
                meanwhile(&group)?;
                let now = &group["status"]["genesis"];
                Ok((now["incarnation"] != life && now["asked"] != 0).then_some(()))
            })?;
            producer.join().map_err(|_| anyhow!("the producer panicked"))?
        })?;
        self.ensure_goes_on(&life)?;
        Ok(acknowledged)
    }

    /// Deletes the engine, its group and all pods, as an uninstall does, and applies them again: the group goes on with what stands
    /// on its topic, and with some more values.
    pub fn make_again(&self) -> Result<()> {
        let life = self.genesis()?["incarnation"].clone();
        for kind in ["deployment", "decisionengine", "consensusgroup"] {
            self.namespace.kubectl(&["delete", kind, self.engine])?;
        }
        self.namespace.wait("the end of all pods", WHOLE, || {
            let pods = self.namespace.agent_pods(self.engine)?;
            let left: Vec<&str> = pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str()).collect();
            if !left.is_empty() {
                // A group's last members would use all of their grace to find somebody who votes in their place.
                let delete = ["delete", "pod", "--grace-period=0", "--force", "--ignore-not-found"];
                self.namespace.kubectl(&[&delete[..], &left].concat())?;
            }
            Ok(left.is_empty().then_some(()))
        })?;
        self.apply(MADE_AGAIN)?;
        self.ensure_goes_on(&life)?;
        self.propose_as(MORE, &[])
    }

    /// Fails unless the group has gone on in the place of that life, with nothing lost.
    fn ensure_goes_on(&self, life: &Value) -> Result<()> {
        let genesis = self.genesis()?;
        println!("{genesis}");
        let mut before = genesis["ancestors"].as_array().into_iter().flatten();
        ensure!(
            before.any(|before| before["incarnation"] == *life && before["fork"].is_number()),
            "not a child of {life}: {genesis}"
        );
        ensure!(genesis["lost"].is_null(), "nothing that was acknowledged may be lost: {genesis}");
        self.namespace.wait_group(self.engine, self.agents, self.agents, WHOLE)
    }

    /// The genesis that the group's status says.
    pub fn genesis(&self) -> Result<Value> {
        Ok(self.namespace.get_json("consensusgroup", self.engine)?["status"]["genesis"].clone())
    }

    /// Each proposal that is on its topic is decided once, in that order, and every value that was acknowledged is among them;
    /// what every agent applied is what was published, in that order. Beside them those are decided, once, that were acknowledged
    /// over HTTP, and no others.
    pub fn judge(&self, over_http: &[u64]) -> Result<()> {
        let proposed = numbers(&self.read("proposals", &[])?);
        let missing = (0..self.proposals as u64).filter(|n| !proposed.contains(n)).count();
        ensure!(missing == 0, "the topic of proposals itself has lost {missing}");

        let agents = self.namespace.wait_agents(self.engine, self.agents, WHOLE)?;
        self.namespace.wait_equal_digests(&agents, WHOLE)?;
        // A leader that has just begun takes what is on the topic of proposals a little later, and publishes behind that.
        let (decisions, published, applied) =
            wait::until("all that was proposed to be decided and published", WHOLE, || {
                let decisions = self.decisions(&["read_committed"])?;
                let fed = decisions.iter().filter(|each| each["proposal"].is_string()).count();
                ensure!(fed >= proposed.len(), "{fed} of {} proposals are decided", proposed.len());
                let published = numbers_applied(&decisions);
                let applied = agents.iter().map(values_applied).collect::<Result<Vec<_>>>()?;
                let counts: Vec<usize> = applied.iter().map(Vec::len).collect();
                let all = counts.iter().all(|count| *count == published.len());
                ensure!(all, "{} values are published, and {counts:?} applied", published.len());
                Ok(Some((decisions, published, applied)))
            })?;

        let positions: Vec<u64> = decisions.iter().filter_map(position).collect();
        let grow = positions.windows(2).all(|pair| pair[0] < pair[1]);
        ensure!(grow && positions.len() == decisions.len(), "positions don't grow: {positions:?}");
        self.ensure_alike_by_default(&decisions)?;
        for own in &applied {
            ensure!(*own == published, "of {published:?} an agent applied {own:?}");
        }
        let (fed, others): (Vec<Value>, Vec<Value>) =
            decisions.into_iter().partition(|each| each["proposal"].is_string());
        let decided = numbers(&fed);
        ensure!(decided == proposed, "of {proposed:?} are decided: {decided:?}");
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

    /// A consumer that was told nothing of transactions sees the same, and beside it what was aborted: that is there again, at the
    /// same positions. Only of the life that goes on: what one that has ended did not finish may have no place in the log.
    fn ensure_alike_by_default(&self, decisions: &[Value]) -> Result<()> {
        let life = &decisions.last().context("find a decision")?["life"];
        let committed: Vec<&Value> = decisions.iter().filter(|each| each["life"] == *life).collect();
        let all = self.decisions(&[])?;
        let all: Vec<&Value> = all.iter().filter(|each| each["life"] == *life).collect();
        let (mut once, mut highest) = (all.clone(), None::<u64>);
        once.retain(|each| {
            let is_new = position(each) > highest;
            highest = highest.max(position(each));
            is_new
        });
        let differs = committed.iter().zip(&once).find(|(one, other)| one != other);
        ensure!(
            differs.is_none() && committed.len() <= once.len(),
            "of {} decisions {} are seen by default, and {differs:?}",
            committed.len(),
            once.len()
        );
        println!("{} decisions are there twice by default", all.len() - once.len());
        Ok(())
    }

    /// What is on the topic of decisions, but for what ends a life.
    fn decisions(&self, isolation: &[&str]) -> Result<Vec<Value>> {
        let mut decisions = self.read("decisions", isolation)?;
        decisions.retain(|each| each["ended"].is_null());
        Ok(decisions)
    }

    /// As a consumer with that isolation level sees it; none: with the one that it has by default.
    fn read(&self, of: &str, isolation: &[&str]) -> Result<Vec<Value>> {
        let topic = self.topic(of);
        let printed = self.cluster().kafka_python(READ, &[&[topic.as_str()], isolation].concat(), LIMIT)?;
        let lines = printed.lines();
        lines.map(|line| serde_json::from_str(line).with_context(|| format!("read {line}"))).collect()
    }

    fn topic(&self, of: &str) -> String {
        format!("decree.{}.{}.{of}", self.namespace.name(), self.engine)
    }

    fn cluster(&self) -> &TestCluster {
        self.namespace.cluster()
    }
}

/// Proposes a value once over the local API of a pod's sidecar; fails unless it was acknowledged. Its id is its own, so that it may
/// be proposed again.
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
    let reply = sidecar.inside(|| Client::patient(api, ATTEMPT).send(&request))?;
    ensure!(reply.status == 200, "{reply:?}");
    Ok(())
}

fn position(decision: &Value) -> Option<u64> {
    decision["position"].as_str()?.parse().ok()
}

fn numbers(values: &[Value]) -> Vec<u64> {
    values.iter().filter_map(|each| each["value"]["n"].as_u64()).collect()
}

/// The same of decisions. Whoever asks again under an id may have another entry made, which is then applied nowhere; what comes from
/// Kafka without an id is another command each time.
fn numbers_applied(decisions: &[Value]) -> Vec<u64> {
    let mut seen = BTreeSet::new();
    let own = |each: &&Value| {
        each["proposal"].is_string() || each["value"]["n"].as_u64().is_none_or(|n| seen.insert(n))
    };
    numbers(&decisions.iter().filter(own).cloned().collect::<Vec<_>>())
}

/// The values that an agent's recorder was given.
fn values_applied(agent: &Agent) -> Result<Vec<u64>> {
    let recorded = agent.recorded()?;
    let bodies = recorded.iter().filter_map(|each| each["body"].as_str());
    let values = bodies.map(|body| Ok(serde_json::from_str::<Value>(body)?["n"].as_u64()));
    Ok(values.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
}
