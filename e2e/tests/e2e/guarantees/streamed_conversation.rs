//! An unmodified assistant streams its model's answers and runs each MCP tool once, through faults on Kafka and on Raft. A
//! connection that cannot be recorded is refused.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::{Agent, message_of};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::namespace::restart_count;
use decree_e2e::fixtures::{manifests, s3};
use decree_e2e::parts::Parts;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::CONTAINER;
use serde_json::{Value, json};

use crate::applications::streamed_conversation::client::TIMEOUT;
use crate::applications::streamed_conversation::scenario::{self, AGENT, Deployment, ENGINE, Snapshots};
use crate::applications::streamed_conversation::services::{self, Services};

const PODS: usize = 3;
const SERVICES: &str = "services:8000";
const REFUSED: &str = "CallRefused";
/// So rare that only the test takes snapshots.
const SNAPSHOT_EVERY: u64 = 100_000;

#[test]
#[ignore = "needs a cluster and Node: cargo verify"]
fn the_pods_stay_equal_through_kills_a_restore_of_commands_and_an_export_on_kafka() -> Result<()> {
    converse(Snapshots::Commands, Backend::Kafka)
}

#[test]
#[ignore = "needs a cluster and Node: cargo verify"]
fn the_pods_stay_equal_through_kills_a_restore_a_handover_and_an_export_on_kafka() -> Result<()> {
    converse(Snapshots::State, Backend::Kafka)
}

#[test]
#[ignore = "needs a cluster and Node: cargo verify"]
fn the_pods_stay_equal_through_kills_a_restore_a_handover_and_an_export_on_raft() -> Result<()> {
    converse(Snapshots::State, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster and Node: cargo verify"]
fn the_sidecars_containers_restart_without_a_broken_turn_or_a_rebuild_on_kafka() -> Result<()> {
    with_pods(Snapshots::Commands, Backend::Kafka, scenario::restart_sidecars)
}

#[test]
#[ignore = "needs a cluster and Node: cargo verify"]
fn the_sidecars_containers_restart_without_a_broken_turn_or_a_rebuild_on_raft() -> Result<()> {
    with_pods(Snapshots::Commands, Backend::Raft, scenario::restart_sidecars)
}

#[test]
#[ignore = "needs a cluster and Node: cargo verify"]
fn a_connection_is_refused_until_its_address_is_allowed() -> Result<()> {
    TestCluster::of_test()?.in_namespace("refused-call", |namespace| {
        let (services, pod_address) = start_services(namespace)?;
        let engine = scenario::engine(&services, Snapshots::Commands);
        namespace.apply_on(engine, Backend::Raft)?;
        let service = Client::new(start_agents(namespace, &services)?);
        let notify = |id: &str, address: &str| {
            let body = format!("{address} {id}");
            service.send(&Request { body, ..Request::post_token("/notify/ann?private-query", id) })
        };
        let ensure_refused = |id: &str, address: &str| {
            // The handler's 503 is the command's outcome, so it has a position.
            let reply = notify(id, address)?;
            let refusal = format!("Decree refused this command's connection to {address}");
            ensure!(reply.status == 503 && reply.body.contains(&refusal), "{reply:?}");
            reply.position()
        };

        ensure_refused("first", SERVICES)?;
        let condition = namespace.wait_engine_reason(ENGINE, REFUSED, TIMEOUT)?;
        let message = message_of(&condition);
        let expected = [SERVICES, "POST /notify", "subscription", "allowDirect"];
        ensure!(expected.iter().all(|text| message.contains(text)), "{message}");
        ensure!(!message.contains("private"), "{message}");

        let agents = namespace.wait_agents(ENGINE, PODS, TIMEOUT)?;
        for agent in &agents {
            namespace.wait_event(&agent.pod, "allowDirect", TIMEOUT)?;
        }

        let path = "/spec/agents/0/app/deterministic/allowDirect";
        let patch = json!([{"op": "add", "path": path, "value": [SERVICES]}]).to_string();
        namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=json", "-p", &patch])?;
        namespace.wait("CallRefused to clear", TIMEOUT, || {
            // Each pod gets the new configuration at another time.
            for agent in &agents {
                let problems = agent.status()?["troubles"].to_string();
                ensure!(!problems.contains(REFUSED), "{}: {problems}", agent.pod);
            }
            let conditions = namespace.get_json("decisionengine", ENGINE)?["status"]["conditions"].take();
            let all = conditions.as_array().context("find the conditions")?;
            ensure!(all.iter().all(|condition| condition["reason"] != REFUSED), "{conditions}");
            Ok(Some(()))
        })?;

        // Only the allowed address is exempt.
        let reply = notify("allowed", SERVICES)?;
        ensure!(reply.status == 200, "{reply:?}");
        ensure_refused("other", &pod_address)?;
        namespace.wait("a report of only the other address", TIMEOUT, || {
            let condition = namespace.wait_engine_reason(ENGINE, REFUSED, TIMEOUT)?;
            let message = message_of(&condition);
            ensure!(message.contains(&pod_address) && !message.contains(SERVICES), "{message}");
            Ok(Some(()))
        })?;

        // The log has `allowDirect`, so a new pod's replay is refused the first connection too.
        namespace.wait_equal_digests(&agents, TIMEOUT)?;
        namespace.delete_pod(&agents[0].pod)?;
        namespace.wait_equal_digests(&namespace.wait_agents(ENGINE, PODS, TIMEOUT)?, TIMEOUT)?;
        let notices: Vec<String> = services.calls()?.into_iter().map(|call| call.question).collect();
        ensure!(notices == ["allowed"; PODS + 1], "{notices:?}");
        Ok(())
    })
}

fn converse(snapshots: Snapshots, backend: Backend) -> Result<()> {
    with_pods(snapshots, backend, |pods, services| scenario::converse(pods, services, snapshots))
}

fn with_pods(
    snapshots: Snapshots,
    backend: Backend,
    test: impl FnOnce(&dyn Deployment, &Services) -> Result<()>,
) -> Result<()> {
    TestCluster::of_test()?.in_namespace("conversation", |namespace| {
        namespace.start_s3()?;
        let (services, _) = start_services(namespace)?;
        let mut engine = scenario::engine(&services, snapshots);
        engine["spec"]["snapshots"] = s3::snapshots(SNAPSHOT_EVERY);
        namespace.apply_on(engine, backend)?;
        let url = start_agents(namespace, &services)?;
        test(&Pods { namespace, cli: Cli::new(namespace)?, url }, &services)
    })
}

/// Loads the image that the agents use too. Also returns the `HOST:PORT` of the services' pod.
fn start_services(namespace: &Namespace) -> Result<(Services, String)> {
    // The hook's values depend on the name of the application's file, so it must be the one that opens the export.
    let image = Image::of_binary(&namespace.cluster().image(ENGINE), &Parts::node()?)?
        .with_file("agent.cjs", std::fs::read(AGENT)?)
        .with_directory("node_modules", &services::node_modules()?)?;
    images::load(namespace.cluster(), &image)?;
    let arguments = ["-e", services::SOURCE, "0.0.0.0", "8000"];
    let address = format!("{}:8000", namespace.start_server("services", image.name(), &arguments, 8000)?);
    // The application that opens the export connects to the MCP server from this machine, which cannot resolve a Service.
    Ok((Services::running(&format!("http://{address}")), address))
}

/// Returns the URL of their Service.
fn start_agents(namespace: &Namespace, services: &Services) -> Result<String> {
    let container = json!({
        "name": "agent",
        "image": namespace.cluster().image(ENGINE),
        "args": ["/agent.cjs"],
        "env": [{"name": "PORT", "value": "8000"}, {"name": "SERVICES_URL", "value": services.url}],
    });
    let mut deployment = manifests::deployment(ENGINE, PODS, container);
    // As a container's first process, Node ignores SIGTERM.
    deployment["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = json!(15);
    namespace.apply(&deployment.to_string())?;
    namespace.wait_agents(ENGINE, PODS, TIMEOUT)?;
    let url = format!("http://{}", namespace.service_address(ENGINE)?);
    namespace.wait("the Service", TIMEOUT, || Client::new(&url).get_json("/state").map(Some))?;
    Ok(url)
}

struct Pods<'a> {
    namespace: &'a Namespace,
    cli: Cli<'a>,
    url: String,
}

impl Pods<'_> {
    fn agents(&self) -> Result<Vec<Agent>> {
        self.namespace.wait_agents(ENGINE, PODS, TIMEOUT)
    }
}

impl Deployment for Pods<'_> {
    fn url(&self) -> &str {
        &self.url
    }

    fn states(&self) -> Result<Vec<Value>> {
        let agents = self.agents()?;
        let read = |agent: &Agent| {
            self.namespace.wait("the state", TIMEOUT, || agent.read_after_barrier("/state").map(Some))
        };
        let states = agents.iter().map(read).collect::<Result<_>>()?;
        self.namespace.wait_equal_digests(&agents, TIMEOUT)?;
        self.namespace.wait("no problem", TIMEOUT, || {
            for agent in &agents {
                let problems = agent.status()?["troubles"].take();
                ensure!(problems.as_array().is_none_or(Vec::is_empty), "{}: {problems}", agent.pod);
            }
            Ok(Some(()))
        })?;
        Ok(states)
    }

    fn read(&self, pod: &str, path: &str) -> Result<Value> {
        Agent::of_pod(&self.namespace.get_json("pod", pod)?)?.replicated().get_json(path)
    }

    fn kill(&self, pod: &str) -> Result<()> {
        // Deletion alone would let the sidecar finish its streams.
        self.namespace.kill_container(pod, CONTAINER, "KILL")?;
        self.namespace.kill_pod(pod)
    }

    fn applications(&self) -> Result<BTreeMap<String, u64>> {
        let restarts = |pod: &str| restart_count(&self.namespace.get_json("pod", pod)?, "agent");
        self.agents()?.into_iter().map(|agent| Ok((agent.pod.clone(), restarts(&agent.pod)?))).collect()
    }

    fn restart_sidecar(&self, pod: &str, meanwhile: &mut dyn FnMut() -> Result<()>) -> Result<()> {
        let before = self.namespace.get_json("pod", pod)?;
        self.namespace.kill_container(pod, CONTAINER, "TERM")?;
        meanwhile()?;
        self.namespace.wait_restarted(&before, CONTAINER, TIMEOUT)
    }

    fn restore(&self) -> Result<u64> {
        let before = self.agents()?;
        self.cli.script(&format!("decree snapshot {ENGINE} -n shop"))?;
        self.namespace.delete_pod(&before[0].pod)?;
        let is_new = |agent: &Agent| before.iter().all(|old| old.pod != agent.pod);
        let new = self.agents()?.into_iter().find(is_new).context("find the new pod")?;
        new.status()?["snapshots"]["restored"]
            .as_u64()
            .with_context(|| format!("{} replayed the log", new.pod))
    }

    fn begin_handover(&self) -> Result<()> {
        let agents = self.agents()?;
        self.namespace.restart(&format!("deployment/{ENGINE}"))?;
        self.namespace.wait("the step Stopping", TIMEOUT, || {
            Ok((agents[0].status()?["rollout"]["step"] == "Stopping").then_some(()))
        })
    }

    fn finish_handover(&self) -> Result<()> {
        self.namespace.wait_rollout(&format!("deployment/{ENGINE}"))?;
        for agent in self.agents()? {
            let rollout = agent.status()?["rollout"].take();
            // The first start has number 1.
            ensure!(
                rollout["role"] == "Active" && rollout["active"]["number"] == 2,
                "{}: {rollout}",
                agent.pod
            );
        }
        Ok(())
    }

    fn export(&self, file: &Path) -> Result<()> {
        self.cli.script(&format!("decree export {ENGINE} -n shop -o '{}'", file.display())).map(drop)
    }
}
