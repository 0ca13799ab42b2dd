//! The rollout guide's engine under steady writes, and the checks that follow every scenario.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::agents::{Agent, is_serving};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::manifests::APPROVER_PORT;
use decree_e2e::fixtures::{manifests, s3};
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

use super::clients::{Clients, Retries, Target};
use super::timeline::Timeline;

pub(crate) const GUIDE: &str = include_str!("../../../../../docs/how-to/rollouts.md");
pub(crate) const ENGINE: &str = "payments";
pub(super) const TIMEOUT: Duration = Duration::from_secs(240);
pub(crate) const OLD_LIMIT: u64 = 100;
pub(crate) const NEW_LIMIT: u64 = 50;
const PODS: usize = 3;
/// Low enough that ordinary snapshots are taken between the handovers.
const SNAPSHOT_EVERY: u64 = 400;
/// How long a sidecar waits for an outcome unless the client asks for more.
const DEFAULT_WAIT: Duration = Duration::from_secs(30);
/// Lets a write wait for an application's restart and a handover, even on a busy machine.
const UNDO_WAIT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    /// Has rolling updates, and the snapshot source `http`.
    Deployment,
    /// The same with the strategy `Recreate`. On Raft its pods vote, so each release seals the log.
    Recreate,
    /// Is `OrderedReady`, and has the snapshot source `volume`.
    StatefulSet,
    /// What `decree init` makes of a StatefulSet. Its pods vote.
    Init,
    /// The same for a class with `apply`.
    InitWithApply,
    /// What `decree init` makes of the Deployment. It has dedicated voters.
    InitDeployment,
}

pub(crate) struct Release<'a> {
    pub(crate) namespace: &'a Namespace,
    pub(super) workload: Workload,
    backend: Backend,
    pub(crate) clients: &'a Clients,
    timeline: &'a Timeline,
    /// The first position and the limit of each activation.
    handovers: Vec<(u64, u64)>,
}

/// Runs `scenario` under steady writes, starting with the old limit, and waits for its last rollout. Then checks the
/// decisions, before and after replacing every pod.
pub(super) fn run(
    workload: Workload,
    backend: Backend,
    retries: Retries,
    scenario: impl FnOnce(&mut Release<'_>) -> Result<()>,
) -> Result<()> {
    run_changed(workload, backend, retries, |_, _| Ok(()), scenario)
}

/// Like [`run`], with an engine that `change` has edited.
pub(crate) fn run_changed(
    workload: Workload,
    backend: Backend,
    retries: Retries,
    change: impl FnOnce(&Namespace, &mut Value) -> Result<()>,
    scenario: impl FnOnce(&mut Release<'_>) -> Result<()>,
) -> Result<()> {
    TestCluster::of_test()?.in_namespace("handover", |namespace| {
        Timeline::during(namespace, ENGINE, |timeline| {
            let clients = &Clients::default();
            let mut release =
                Release { namespace, workload, backend, clients, timeline, handovers: Vec::new() };
            release.start(change)?;
            clients.during(&release.target()?, timeline, || {
                release.wait_decisions()?;
                scenario(&mut release)?;
                release.wait_rolled_out()?;
                release.wait_decisions()
            })?;
            let most = timeline.most_terminating();
            let has_voting_pods = matches!(workload, Workload::Init | Workload::InitWithApply);
            ensure!(most <= 1 || !has_voting_pods, "{most} voters were deleted at once");
            release.ensure_limits()?;
            release.ensure_state()?;
            for agent in release.wait_rolled_out()? {
                namespace.delete_pod(&agent.pod)?;
                release.wait_rolled_out()?;
            }
            release.ensure_state().context("after replacing all pods")?;
            clients.ensure_retries(retries)
        })
    })
}

impl Workload {
    fn is_from_init(self) -> bool {
        matches!(self, Self::Init | Self::InitWithApply | Self::InitDeployment)
    }

    fn kind(self) -> &'static str {
        match self {
            Self::Deployment | Self::Recreate | Self::InitDeployment => "Deployment",
            Self::StatefulSet | Self::Init | Self::InitWithApply => "StatefulSet",
        }
    }

    pub(super) fn manifest(self, limit: u64, flags: &[&str]) -> Value {
        let mut manifest = manifests::approvers(ENGINE, PODS, limit, flags);
        match self {
            Self::Deployment | Self::Init | Self::InitWithApply | Self::InitDeployment => {}
            Self::Recreate => manifest["spec"]["strategy"] = json!({"type": "Recreate"}),
            Self::StatefulSet => manifest = manifests::with_state_volume(manifest, &["--state", "/state"]),
        }
        if self.kind() == "StatefulSet" {
            manifest["kind"] = json!("StatefulSet");
            manifest["spec"]["serviceName"] = json!(ENGINE);
        }
        manifest
    }
}

impl Release<'_> {
    fn start(&mut self, change: impl FnOnce(&Namespace, &mut Value) -> Result<()>) -> Result<()> {
        let mut engine = guides::examples(GUIDE)?.pop().context("find the guide's engine")?;
        engine["spec"]["snapshots"]["everyCommands"] = json!(SNAPSHOT_EVERY);
        if self.backend == Backend::Kafka || self.workload == Workload::Recreate {
            self.namespace.start_s3()?;
            engine["spec"]["snapshots"] = s3::snapshots(SNAPSHOT_EVERY);
        }
        if self.workload == Workload::StatefulSet {
            engine["spec"]["agents"][0]["snapshot"] = json!({"volume": {"name": "state"}});
        }
        change(self.namespace, &mut engine)?;
        if engine["spec"]["agents"][0]["rollout"]["initialState"] != "EachPod" {
            self.handovers.push((0, OLD_LIMIT));
        }
        if self.workload.is_from_init() {
            self.init(engine)?;
        } else if self.workload == Workload::Recreate {
            self.namespace.apply_ephemeral_on(engine, self.backend)?;
            self.deploy(OLD_LIMIT, &[])?;
        } else {
            self.namespace.apply_on(engine, self.backend)?;
            self.deploy(OLD_LIMIT, &[])?;
        }
        self.wait_rolled_out()?;
        let service = self.namespace.service_client(ENGINE)?;
        self.namespace.wait("the Service", TIMEOUT, || service.get_json("/health").map(Some)).map(drop)
    }

    /// Applies what `decree init` writes for the engine, its workload and the namespace's NetworkPolicies.
    fn init(&self, mut engine: Value) -> Result<()> {
        engine["metadata"] = json!({"name": ENGINE});
        let class = &mut engine["spec"]["agents"][0];
        class["app"]["maxAttempts"] = json!(2);
        let mut objects = vec![self.workload.manifest(OLD_LIMIT, &[])];
        if self.workload == Workload::InitWithApply {
            class.as_object_mut().context("find the class")?.remove("replicate");
            class["apply"] = json!({"path": "/payments"});
            objects.push(json!({
                "apiVersion": "v1", "kind": "Service", "metadata": {"name": ENGINE},
                "spec": {"selector": {"app": ENGINE}, "ports": [{"port": 80, "targetPort": APPROVER_PORT}]},
            }));
        }
        for mut policy in self.namespace.list_json("networkpolicies", "")? {
            // The items of a list have no type.
            policy["apiVersion"] = json!("networking.k8s.io/v1");
            policy["kind"] = json!("NetworkPolicy");
            objects.push(policy);
        }
        objects.push(engine);
        let documents: Vec<String> = objects.iter().map(Value::to_string).collect();
        let cli = Cli::new(self.namespace)?;
        std::fs::write(cli.file("payments.yaml"), documents.join("\n---\n"))?;
        cli.script("decree init -n shop -f payments.yaml\nkubectl apply -k decree").map(drop)
    }

    fn target(&self) -> Result<Target> {
        let base = format!("http://{}", self.namespace.service_address(ENGINE)?);
        let mut target = Target { base, path: "/payments", token: None, wait: DEFAULT_WAIT };
        match self.workload {
            Workload::Init | Workload::InitDeployment => {
                let audience = format!("--audience={ENGINE}.{}", self.namespace.name());
                let token =
                    self.namespace.kubectl(&["create", "token", &format!("{ENGINE}-writer"), &audience])?;
                target.token = Some(token.trim().to_owned());
                target.wait = UNDO_WAIT;
            }
            Workload::InitWithApply => target.path = "/propose",
            Workload::Deployment | Workload::Recreate | Workload::StatefulSet => {}
        }
        Ok(target)
    }

    pub(crate) fn deploy(&self, limit: u64, flags: &[&str]) -> Result<()> {
        let manifest = self.workload.manifest(limit, flags);
        if !self.workload.is_from_init() {
            return self.apply(&manifest);
        }
        let path = "/spec/template/spec/containers/0/args";
        let arguments = manifest.pointer(path).context("find the arguments")?;
        self.timeline.record("test", &format!("deploy {arguments}"));
        let patch = json!([{"op": "replace", "path": path, "value": arguments}]).to_string();
        self.namespace
            .kubectl(&["patch", self.workload.kind(), ENGINE, "--type=json", "-p", &patch])
            .map(drop)
    }

    pub(super) fn apply(&self, workload: &Value) -> Result<()> {
        let arguments = &workload["spec"]["template"]["spec"]["containers"][0]["args"];
        self.timeline.record("test", &format!("deploy {arguments}"));
        self.namespace.apply(&workload.to_string()).map(drop)
    }

    pub(super) fn undo(&self) -> Result<()> {
        self.timeline.record("test", "undo");
        self.namespace.kubectl(&["rollout", "undo", self.workload.kind(), ENGINE]).map(drop)
    }

    /// Waits for more decisions than can have been in flight.
    pub(crate) fn wait_decisions(&self) -> Result<()> {
        let goal = self.clients.acknowledged() + 10;
        self.namespace
            .wait("more decisions", TIMEOUT, || Ok((self.clients.acknowledged() >= goal).then_some(())))
    }

    /// Waits for the next handover, and for some decisions after it. They are expected to use `limit`.
    pub(crate) fn wait_activation(&mut self, limit: u64) -> Result<()> {
        let number = self.handovers.len() + 1;
        let status = self
            .namespace
            .wait(&format!("activation {number}"), TIMEOUT, || self.status_at(number).map(Some))?;
        self.handovers.push((status["firstPosition"].as_u64().context("find the first position")?, limit));
        self.wait_decisions()
    }

    /// The class's entry in `status.rollouts`, if the wanted revision is active under this number.
    fn status_at(&self, activation: usize) -> Result<Value> {
        let status = self.namespace.get_json("decisionengine", ENGINE)?["status"]["rollouts"][0].clone();
        let is_wanted = status["active"].is_string() && status["active"] == status["wanted"];
        ensure!(is_wanted && status["activation"] == activation, "the engine reports {status}");
        Ok(status)
    }

    /// Waits until exactly `count` agents have this role, and returns them.
    pub(super) fn wait_role(&self, role: &str, count: usize) -> Result<Vec<Agent>> {
        self.namespace.wait(&format!("{count} agents that are {role}"), TIMEOUT, || {
            let pods = self.namespace.agent_pods(ENGINE)?;
            let mut agents = pods.iter().map(Agent::of_pod).collect::<Result<Vec<_>>>()?;
            agents.retain(|agent| agent.status().is_ok_and(|status| status["rollout"]["role"] == role));
            ensure!(agents.len() == count, "{agents:?}");
            Ok(Some(agents))
        })
    }

    /// Waits until every agent has halted at a poison command, and Kubernetes has seen that it is unready.
    pub(super) fn wait_all_poisoned(&self) -> Result<()> {
        self.namespace.wait("all agents to halt", TIMEOUT, || {
            for pod in self.namespace.agent_pods(ENGINE)? {
                let unready = Agent::of_pod(&pod)?.status()?["unready"].take();
                ensure!(!is_serving(&pod) && unready[0]["reason"] == "Poisoned", "{unready}");
            }
            Ok(Some(()))
        })
    }

    pub(super) fn wait_event(&self, reason: &str) -> Result<()> {
        self.namespace.wait(&format!("the Event {reason}"), TIMEOUT, || {
            Ok(self
                .namespace
                .list_json("events", "")?
                .iter()
                .any(|event| event["reason"] == reason)
                .then_some(()))
        })
    }

    pub(crate) fn wait_rolled_out(&self) -> Result<Vec<Agent>> {
        self.namespace
            .wait("the rollout's end", TIMEOUT, || self.ensure_rolled_out(self.handovers.len()).map(Some))
    }

    /// Fails unless all pods are ready and active under this activation number.
    pub(super) fn ensure_rolled_out(&self, activation: usize) -> Result<Vec<Agent>> {
        let pods = self.namespace.agent_pods(ENGINE)?;
        let serving = pods.iter().filter(|pod| is_serving(pod)).count();
        ensure!(pods.len() == PODS && serving == PODS, "{serving} of {} pods are ready", pods.len());
        let status = self.status_at(activation)?;
        let agents = pods.iter().map(Agent::of_pod).collect::<Result<Vec<_>>>()?;
        for agent in &agents {
            let report = agent.status()?["rollout"].clone();
            ensure!(
                report["role"] == "Active" && report["revision"] == status["active"],
                "{}: {report}",
                agent.pod
            );
        }
        if self.backend == Backend::Raft {
            self.namespace.ensure_group(ENGINE, PODS, PODS)?;
        }
        Ok(agents)
    }

    /// Fails unless the limit changed exactly at the positions that the engine reported.
    fn ensure_limits(&self) -> Result<()> {
        for decision in self.clients.decisions() {
            let position = decision["position"].as_u64().context("find a decision's position")?;
            let last = self.handovers.iter().rfind(|(first, _)| *first <= position);
            let limit = last.map_or(OLD_LIMIT, |(_, limit)| *limit);
            ensure!(decision["limit"] == limit, "{decision} contradicts the handovers {:?}", self.handovers);
        }
        Ok(())
    }

    /// The decisions in one of `agents`, including all that any of them has acknowledged.
    fn state_of(&self, agent: &Agent, agents: &[Agent]) -> Result<Value> {
        if self.workload != Workload::InitWithApply {
            return agent.read_after_barrier("/snapshot");
        }
        self.namespace.wait_equal_digests(agents, TIMEOUT)?;
        agent.application(APPROVER_PORT).get_json("/snapshot")
    }

    /// Fails unless every pod holds exactly the decisions that the clients received.
    fn ensure_state(&self) -> Result<()> {
        let agents = self.wait_rolled_out()?;
        let acknowledged = self.clients.decisions();
        for agent in &agents {
            let held: Vec<Value> = serde_json::from_value(self.state_of(agent, &agents)?)?;
            let equal = held.iter().zip(&acknowledged).take_while(|(one, other)| one == other).count();
            ensure!(
                held == acknowledged,
                "{} holds {} of {} decisions, and first differs with {:?} for {:?}; handovers: {:?}",
                agent.pod,
                held.len(),
                acknowledged.len(),
                held.get(equal),
                acknowledged.get(equal),
                self.handovers
            );
        }
        self.namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
    }
}
