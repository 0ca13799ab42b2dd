//! Lets each release write a Raft store and a Kafka topic, stops it, and continues them with this checkout.
//!
//! The engines use what the release has of snapshots, trimming, keys, handovers and subscriptions. The Raft group has
//! persistent volumes, and is scaled to zero. The Kafka engine has one pod, whose sidecar is replaced in place, so that it
//! continues from the release's journal. A second pod then starts from the release's snapshot and topic.

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::{self, APPROVER_PORT};
use decree_e2e::fixtures::s3;
use decree_e2e::parts::Release;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::PROTOCOL_LEVEL;
use serde_json::{Value, json};

use super::subscriptions::{self, subscription, wait_events};
use super::{
    TIMEOUT, ensure_no_alarm, is_trimmed, replace_operator, stop_operator, upgrade_in_place,
    upgrade_operator, wait_log_level,
};
use crate::guarantees::handover::fixture::{NEW_LIMIT, OLD_LIMIT};

const KAFKA: &str = "kafka";
const RAFT: &str = "raft";
const VOTERS: usize = 3;
const VOLUME: &str = "decree";
const SNAPSHOT_EVERY: u64 = 30;

/// To repeat only some releases, set `DECREE_RELEASES` to their commits, separated by commas.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_raft_stores_and_topics_of_every_release_open() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    let mut releases = Release::ALL.to_vec();
    if let Ok(commits) = std::env::var("DECREE_RELEASES") {
        releases.retain(|release| commits.split(',').any(|commit| commit == release.commit));
        ensure!(!releases.is_empty(), "DECREE_RELEASES has no commit of {:?}", Release::ALL);
    }
    let result = releases.into_iter().try_for_each(|release| {
        replace_operator(&cluster, release)?;
        cluster
            .in_namespace("stored", |namespace| open_stored_data(namespace, release))
            .with_context(|| format!("the data of release {}", release.commit))
    });
    // The remaining tests need this checkout's operator.
    result.and(upgrade_operator(&cluster))
}

fn open_stored_data(namespace: &Namespace, release: Release) -> Result<()> {
    let mut kafka = Engine { namespace, release, name: KAFKA, decisions: Vec::new(), sent: 0 };
    let mut raft = Engine { namespace, release, name: RAFT, decisions: Vec::new(), sent: 0 };
    namespace.start_s3()?;
    subscriptions::start_endpoint(namespace)?;
    kafka.start_on_kafka()?;
    raft.start_on_raft()?;
    kafka.write_history()?;
    raft.write_history()?;
    subscriptions::stop_endpoint(namespace)?;
    kafka.pay(5)?;
    raft.pay(5)?;
    if kafka.has_handovers_keys_and_subscriptions() {
        kafka.hand_over()?;
    }

    namespace.scale("statefulset/raft", 0)?;
    namespace.wait_agents(RAFT, 0, TIMEOUT)?;
    let agent = namespace.wait_agents(KAFKA, 1, TIMEOUT)?.remove(0);
    stop_operator(namespace.cluster())?;
    upgrade_in_place(namespace, &agent)?;
    subscriptions::start_endpoint(namespace)?;
    upgrade_operator(namespace.cluster())?;
    namespace.scale("statefulset/raft", VOTERS)?;
    namespace.scale("deployment/kafka", 2)?;

    kafka.continue_history(2).context(KAFKA)?;
    raft.continue_history(VOTERS).context(RAFT)?;
    namespace.wait_group(RAFT, VOTERS, VOTERS, TIMEOUT)
}

/// An engine of approvers that `release` has created.
struct Engine<'a> {
    namespace: &'a Namespace,
    release: Release,
    /// Also the name of its workload, Service and subscription.
    name: &'static str,
    /// The responses that the client has received.
    decisions: Vec<Value>,
    /// How many of them the release has sent as events.
    sent: usize,
}

impl Engine<'_> {
    fn has_snapshots(&self) -> bool {
        self.release.level >= Release::WITH_SNAPSHOTS.level
    }

    fn has_handovers_keys_and_subscriptions(&self) -> bool {
        self.release.level >= Release::V0_3.level
    }

    fn manifest(&self) -> Value {
        let name = self.name;
        let rule = json!({"methods": ["POST"], "pathPrefix": "/payments"});
        let class = json!({
            "class": "rules",
            "app": {"port": APPROVER_PORT, "health": {"path": "/health"}},
            "replicate": {"service": {"name": name, "port": 80}, "rules": [rule]},
        });
        let mut engine = json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": name},
            "spec": {"consensusGroup": {"name": name}, "agents": [class]},
        });
        if self.has_handovers_keys_and_subscriptions() {
            let class = &mut engine["spec"]["agents"][0];
            class["snapshot"] = json!({"http": {"save": "/snapshot", "load": "/restore"}});
            class["rollout"] = json!({"strategy": "Handover"});
            subscriptions::add_with_keys(&mut engine, &[subscription(name, false)]);
        }
        engine
    }

    fn start_on_kafka(&self) -> Result<()> {
        let mut engine = self.manifest();
        if self.has_snapshots() {
            engine["spec"]["snapshots"] = s3::snapshots(SNAPSHOT_EVERY);
            engine["spec"]["snapshots"]["trimLog"] = json!(true);
        }
        self.namespace.apply_on(engine, Backend::Kafka)?;
        self.namespace.apply(&manifests::approvers(KAFKA, 1, OLD_LIMIT, &[]).to_string()).map(drop)
    }

    fn start_on_raft(&self) -> Result<()> {
        let mut engine = self.manifest();
        engine["spec"]["sidecar"] = json!({"volume": {"name": VOLUME}});
        if self.has_snapshots() {
            engine["spec"]["snapshots"] = json!({"everyCommands": SNAPSHOT_EVERY});
        }
        self.namespace.apply_on(engine, Backend::Raft)?;
        let pods = manifests::persistent(manifests::approvers(RAFT, VOTERS, OLD_LIMIT, &[]), VOLUME);
        self.namespace.apply(&pods.to_string())?;
        self.namespace.wait_group(RAFT, VOTERS, VOTERS, TIMEOUT)
    }

    /// Pays until the log is trimmed, and waits for the events.
    fn write_history(&mut self) -> Result<()> {
        let Self { namespace, name, .. } = *self;
        self.pay(5)?;
        if self.has_snapshots() {
            let agent = Agent::of_pod(&namespace.agent_pods(name)?[0])?;
            namespace.wait("a trimmed log", TIMEOUT, || {
                self.pay(1)?;
                Ok(is_trimmed(namespace, name, &agent)?.then_some(()))
            })?;
        }
        if self.has_handovers_keys_and_subscriptions() {
            wait_events(namespace, name, &self.decisions)?;
            self.sent = self.decisions.len();
        }
        Ok(())
    }

    fn hand_over(&mut self) -> Result<()> {
        self.namespace.apply(&manifests::approvers(self.name, 1, NEW_LIMIT, &[]).to_string())?;
        self.namespace.wait_rollout(&format!("deployment/{}", self.name))?;
        self.namespace.wait_agents(self.name, 1, TIMEOUT)?;
        self.pay(5)?;
        ensure!(self.decisions.last().is_some_and(|last| last["limit"] == NEW_LIMIT), "{:?}", self.decisions);
        Ok(())
    }

    /// Checks the state and the outcomes. Then checks that the log rises to the newest level, and takes more payments.
    fn continue_history(&mut self, pods: usize) -> Result<()> {
        let Self { namespace, name, .. } = *self;
        self.ensure_state(pods)?;
        for (number, decision) in self.decisions.iter().enumerate() {
            let retried = self.send(number)?;
            ensure!(retried == *decision, "a retry got {retried} instead of {decision}");
        }

        // Only this release gives a log with keys a level below 19.
        if self.release.commit == Release::V0_3.commit {
            namespace.wait_engine_message(name, "ProtocolLevelPending", &["keys"], TIMEOUT)?;
            namespace.kubectl(&["annotate", "decisionengine", name, "decree.dev/protocol-level=19"])?;
        }
        wait_log_level(namespace, name, PROTOCOL_LEVEL)?;
        self.pay(5)?;
        self.ensure_state(pods)?;
        if self.has_handovers_keys_and_subscriptions() {
            wait_events(namespace, name, &self.decisions[self.sent..])?;
        }
        ensure_no_alarm(namespace, name)
    }

    fn pay(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            let decision = self.send(self.decisions.len())?;
            self.decisions.push(decision);
        }
        Ok(())
    }

    fn send(&self, number: usize) -> Result<Value> {
        let id = number.to_string();
        let payment = Request {
            headers: vec![("content-type", "application/json".into())],
            body: json!({"id": id, "payer": format!("payer{}", number % 3), "amount": 75}).to_string(),
            ..Request::post_token("/payments", &id)
        };
        self.namespace.service_client(self.name)?.send_acknowledged(&payment, TIMEOUT)?.json()
    }

    /// Fails unless all `pods` have exactly the client's decisions.
    fn ensure_state(&self, pods: usize) -> Result<()> {
        let agents = self.namespace.wait_agents(self.name, pods, TIMEOUT)?;
        for agent in &agents {
            let state = agent.read_after_barrier("/snapshot")?;
            ensure!(
                state == json!(self.decisions),
                "{} has {state} instead of {:?}",
                agent.pod,
                self.decisions
            );
        }
        self.namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
    }
}
