//! The injected hook keeps the unmodified pouchdb-server identical, although it generates random IDs and revisions.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::manifests;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::workload::during_reads;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::PROTOCOL_LEVEL;
use serde_json::{Value, json};

const GUIDE: &str = include_str!("../../../../docs/how-to/deterministic.md");
const ENGINE: &str = "documents";
const TIMEOUT: Duration = Duration::from_secs(150);

#[test]
#[ignore = "needs a cluster and Node: cargo verify"]
fn an_injected_hook_keeps_restricted_pods_identical_through_a_snapshot_restore() -> Result<()> {
    TestCluster::of_test()?.in_namespace("deterministic", |namespace| {
        let label = "pod-security.kubernetes.io/enforce=restricted";
        namespace.cluster().kubectl(&["label", "namespace", namespace.name(), label])?;
        let mut engine = guides::example(GUIDE)?;
        engine["spec"]["snapshots"] = json!({"everyCommands": 10});
        namespace.apply_on(engine, Backend::Raft)?;
        let (service, before) = start(namespace)?;
        write(&service, "PUT", "/shop", "database")?;
        let readers: Vec<_> = before.iter().map(Agent::replicated).collect();
        let mut ids = during_reads(&readers, "/_uuids?count=3", || add_documents(&service, 0..12))?;
        for agent in &before {
            let has_snapshot = || Ok(agent.status()?["snapshots"]["newest"].is_object().then_some(()));
            namespace.wait("a snapshot", TIMEOUT, has_snapshot)?;
        }

        namespace.delete_pod(&before[2].pod)?;
        namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        let is_new = |agent: &&Agent| before.iter().all(|old| old.pod != agent.pod);
        let new = agents.iter().find(is_new).context("find the new pod")?;
        ensure!(new.status()?["snapshots"]["restored"].is_number(), "{} replayed the log", new.pod);
        ids.extend(add_documents(&service, 12..15)?);
        ensure_identical(namespace, &agents, ids)
    })
}

#[test]
#[ignore = "needs a cluster and Node: cargo verify"]
fn the_hook_is_turned_on_after_a_rollout_and_a_pod_without_it_stays_unready() -> Result<()> {
    TestCluster::of_test()?.in_namespace("hook-rollout", |namespace| {
        let with_hook = guides::example(GUIDE)?;
        let mut without_hook = guides::example(GUIDE)?;
        let app = without_hook["spec"]["agents"][0]["app"].as_object_mut().context("find the application")?;
        app.remove("deterministic");
        namespace.apply_on(without_hook.clone(), Backend::Kafka)?;
        let (service, _) = start(namespace)?;
        write(&service, "PUT", "/shop", "database")?;

        namespace.apply_on(with_hook, Backend::Kafka)?;
        namespace.wait_event(ENGINE, "(app.deterministic)", TIMEOUT)?;
        let waiting = wait_for_settings(namespace, None)?;
        // The old pods would stop at a command with entropy.
        write(&service, "PUT", "/other", "second database")?;
        namespace.kubectl(&["rollout", "restart", "deployment", ENGINE])?;
        let turned_on = wait_for_settings(namespace, Some(waiting))?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        ensure_identical(namespace, &agents, add_documents(&service, 0..3)?)?;

        namespace.apply_on(without_hook, Backend::Kafka)?;
        wait_for_settings(namespace, Some(turned_on))?;
        namespace.delete_pod(&agents[0].pod)?;
        namespace.wait_event(ENGINE, "this pod has none", TIMEOUT).map(drop)
    })
}

/// Waits for a settings entry of the newest protocol level beyond the position `after`, and returns its position.
fn wait_for_settings(namespace: &Namespace, after: Option<u64>) -> Result<u64> {
    namespace.wait("a new settings entry", TIMEOUT, || {
        let settings = namespace.get_json("decisionengine", ENGINE)?["status"]["topic"]["settings"].take();
        Ok(settings["position"]
            .as_u64()
            .filter(|position| Some(*position) > after && settings["level"] == PROTOCOL_LEVEL))
    })
}

/// A module that stops Node if the kubelet has left a reference in its options.
const REFUSE_REFERENCE: &str = "data:text/javascript,if (process.env.NODE_OPTIONS && process.env.NODE_OPTIONS.includes('NODE_OPTIONS')) process.exit(1)";

/// Starts three agents, and returns them with a client of their Service.
fn start(namespace: &Namespace) -> Result<(Client, Vec<Agent>)> {
    let packages = namespace.cluster().parts().ensure_pouchdb(&Progress::new())?;
    let image = Image::of_binary(&namespace.cluster().image("pouchdb"), &Parts::node()?)?
        .with_directory("node_modules", &packages)?;
    images::load(namespace.cluster(), &image)?;
    let container = json!({
        "name": "pouchdb",
        "image": image.name(),
        "args": ["--import", REFUSE_REFERENCE, "/node_modules/pouchdb-server/bin/pouchdb-server", "--in-memory", "--host", "127.0.0.1", "--no-stdout-logs"],
        "workingDir": "/tmp",
        // Injection refers to NODE_OPTIONS for such a container, although this source does not define it.
        "envFrom": [{"configMapRef": {"name": "absent", "optional": true}}],
    });
    namespace.apply(&manifests::deployment(ENGINE, 3, container).to_string())?;
    let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
    Ok((namespace.service_client(ENGINE)?, agents))
}

fn write(service: &Client, method: &'static str, path: &str, id: &str) -> Result<Value> {
    let headers = vec![("content-type", "application/json".to_owned())];
    let request = Request { method, path: path.into(), id: Some(id.into()), headers, body: "{}".into() };
    let reply = service.send_acknowledged(&request, TIMEOUT)?;
    Ok(serde_json::from_str(&reply.body)?)
}

/// Returns the IDs that the application generated.
fn add_documents(service: &Client, numbers: std::ops::Range<usize>) -> Result<Vec<String>> {
    let add = |number| {
        let created = write(service, "POST", "/shop", &format!("document-{number}"))?;
        Ok(created["id"].as_str().with_context(|| format!("find the ID in {created}"))?.to_owned())
    };
    numbers.map(add).collect()
}

/// Checks that every agent has exactly the documents `ids`, with the same revisions.
fn ensure_identical(namespace: &Namespace, agents: &[Agent], mut ids: Vec<String>) -> Result<()> {
    let read = |agent: &Agent| {
        namespace.wait("the documents", TIMEOUT, || agent.read_after_barrier("/shop/_all_docs").map(Some))
    };
    let states = agents.iter().map(read).collect::<Result<Vec<_>>>()?;
    ensure!(states.iter().all(|state| *state == states[0]), "{states:?}");
    let stored: Vec<_> =
        states[0]["rows"].as_array().into_iter().flatten().map(|row| row["id"].clone()).collect();
    ids.sort();
    ensure!(stored == ids, "stored {stored:?}, acknowledged {ids:?}");
    namespace.wait_equal_digests(agents, TIMEOUT).map(drop)
}
