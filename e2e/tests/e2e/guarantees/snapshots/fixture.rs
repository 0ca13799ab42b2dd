//! An engine with frequent snapshots, and a workload that overwrites some state and appends to some.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::{Client, Reply, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::{manifests, s3};
use serde_json::{Value, json};

const GUIDE: &str = include_str!("../../../../../docs/how-to/snapshots.md");
pub(super) const ENGINE: &str = "policy";
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);
const EVERY: usize = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Application {
    /// The guide's example: compacted commands.
    OpaInMemory,
    OpaOnDisk,
    /// Has endpoints for its state.
    Counter,
}

pub(super) struct Engine<'a> {
    namespace: &'a Namespace,
    application: Application,
    backend: Backend,
    pub(super) service: Client,
    written: usize,
}

impl Application {
    pub(super) fn engine(self, namespace: &Namespace, backend: Backend) -> Result<Value> {
        let mut engine = match self {
            Self::OpaInMemory => guides::example(GUIDE)?,
            Self::OpaOnDisk => manifests::opa_engine(namespace.cluster(), ENGINE),
            Self::Counter => manifests::counter_engine(namespace.cluster(), ENGINE),
        };
        let spec = &mut engine["spec"];
        match self {
            Self::OpaInMemory => spec["snapshots"]["everyCommands"] = json!(EVERY),
            Self::OpaOnDisk => spec["agents"][0]["snapshot"] = json!({"volume": {"name": "state"}}),
            Self::Counter => spec["agents"][0]["snapshot"] = manifests::counter_endpoints(),
        }
        if self != Self::OpaInMemory {
            spec["snapshots"] = s3::snapshots(EVERY as u64);
        }
        spec["snapshots"]["trimLog"] = json!(backend == Backend::Kafka);
        Ok(manifests::grouped(engine))
    }

    fn pods(self) -> Value {
        let mut pods = match self {
            Self::OpaInMemory => manifests::opa(ENGINE, 3),
            Self::OpaOnDisk => manifests::opa_on_disk(ENGINE, 3),
            Self::Counter => manifests::counters(ENGINE, 3),
        };
        // The counters seal their log when they scale to zero, so they get the time that the guide advises.
        let grace_period = if self == Self::Counter { 30 } else { 15 };
        pods["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = json!(grace_period);
        pods
    }

    fn command(self, number: usize) -> Request {
        let (method, path, body) = match (self, number) {
            (Self::Counter, _) => ("POST", "/increment".into(), format!("token-{number}")),
            (_, 0) => ("PUT", "/v1/data/history".into(), "[]".into()),
            (_, 2) => {
                ("PUT", "/v1/policies/seen".into(), "package seen\nentries := count(data.history)\n".into())
            }
            _ if number % 10 == 1 => (
                "PATCH",
                "/v1/data/history".into(),
                json!([{"op": "add", "path": "/-", "value": number}]).to_string(),
            ),
            _ => ("PUT", format!("/v1/data/keys/k{}", number % 7), number.to_string()),
        };
        let headers = vec![("content-type", "text/plain".to_owned())];
        Request { method, path, id: Some(format!("id-{number}")), headers, body }
    }
}

impl<'a> Engine<'a> {
    pub(super) fn start(
        namespace: &'a Namespace,
        application: Application,
        backend: Backend,
    ) -> Result<Self> {
        namespace.apply_on(application.engine(namespace, backend)?, backend)?;
        Self::start_agents(namespace, application, backend)
    }

    /// Like [`Self::start`], but on Raft the application's pods vote.
    pub(super) fn start_ephemeral(
        namespace: &'a Namespace,
        application: Application,
        backend: Backend,
    ) -> Result<Self> {
        namespace.apply_ephemeral_on(application.engine(namespace, backend)?, backend)?;
        Self::start_agents(namespace, application, backend)
    }

    /// Starts the agents of an engine that is already applied.
    pub(super) fn start_agents(
        namespace: &'a Namespace,
        application: Application,
        backend: Backend,
    ) -> Result<Self> {
        namespace.apply(&application.pods().to_string())?;
        namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        let service = namespace.service_client(ENGINE)?;
        let engine = Self { namespace, application, backend, service, written: 0 };
        engine.agents().map(|_| engine)
    }

    /// Waits until there are three ready agents, and on the Raft backend three voters.
    pub(super) fn agents(&self) -> Result<Vec<Agent>> {
        if self.backend == Backend::Raft {
            self.namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
        }
        self.namespace.wait_agents(ENGINE, 3, TIMEOUT)
    }

    pub(super) fn write(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.write_one().map(drop))
    }

    fn write_one(&mut self) -> Result<Reply> {
        let reply = self.service.send_acknowledged(&self.application.command(self.written), TIMEOUT)?;
        self.written += 1;
        Ok(reply)
    }

    /// Writes enough for `count` more snapshots and waits for each. Returns the positions of the kept ones.
    pub(super) fn write_snapshots(&mut self, count: usize) -> Result<Vec<u64>> {
        let agent = self.agents()?.remove(0);
        let kept = || {
            let kept = agent.status()?["snapshots"]["kept"].take();
            serde_json::from_value::<Vec<u64>>(kept).context("find the kept snapshots")
        };
        for _ in 0..count {
            // A snapshot from before these commands may still be on its way, such as a new class's first.
            let first = Some(self.write_one()?.position()?);
            self.write(EVERY - 1)?;
            self.namespace.wait("a new snapshot", TIMEOUT, || Ok((kept()?.pop() >= first).then_some(())))?;
        }
        kept()
    }

    /// Waits until the start of the log is gone.
    pub(super) fn wait_trimmed(&self) -> Result<()> {
        if self.backend == Backend::Kafka {
            return self.namespace.wait_event(ENGINE, "Deleted", TIMEOUT).map(drop);
        }
        self.agents()?;
        let members = self.namespace.member_pods(ENGINE)?;
        let members = members.iter().map(Agent::of_pod).collect::<Result<Vec<_>>>()?;
        self.namespace.wait("a purged log on every member", TIMEOUT, || {
            let first = |agent: &Agent| Ok(agent.status()?["group"]["first"].as_u64());
            Ok((members.iter().map(first).collect::<Result<Vec<_>>>()?.into_iter().min().flatten() > Some(0))
                .then_some(()))
        })
    }

    /// Deletes a pod, and returns its replacement once that has started from a snapshot.
    pub(super) fn replace_agent(&self) -> Result<Agent> {
        let before = self.agents()?;
        self.namespace.delete_pod(&before[2].pod)?;
        let is_new = |agent: &Agent| before.iter().all(|old| old.pod != agent.pod);
        let new = self.agents()?.into_iter().find(is_new).context("find the new pod")?;
        ensure!(new.status()?["snapshots"]["restored"].is_number(), "{} replayed the log", new.pod);
        Ok(new)
    }

    /// Sends the first command that appends again, with its original ID.
    pub(super) fn repeat_first_command(&self, to: &Agent) -> Result<()> {
        to.replicated().send_acknowledged(&self.application.command(1), TIMEOUT)?;
        Ok(())
    }

    pub(super) fn state(&self, agent: &Agent) -> Result<Value> {
        let path = if self.application == Application::Counter { "/tokens" } else { "/v1/data" };
        self.namespace.wait("the application's state", TIMEOUT, || agent.read_after_barrier(path).map(Some))
    }

    /// Checks that all agents have the same digest and state, and returns that state.
    pub(super) fn ensure_agreement(&self) -> Result<Value> {
        let agents = self.agents()?;
        let states = agents.iter().map(|agent| self.state(agent)).collect::<Result<Vec<_>>>()?;
        self.namespace.wait_equal_digests(&agents, TIMEOUT)?;
        ensure!(states.iter().all(|state| *state == states[0]), "{states:?}");
        Ok(states[0].clone())
    }

    /// Checks that every counter holds each written command once, in order.
    pub(super) fn ensure_nothing_lost(&self) -> Result<()> {
        let expected: Vec<String> = (0..self.written).map(|number| format!("token-{number}")).collect();
        let state = self.ensure_agreement()?;
        ensure!(state == json!(expected), "{state} lacks some of {} tokens", self.written);
        Ok(())
    }
}
