//! A web application without a route for its state: a changed row is reported, and a replaced worker is rebuilt.

mod own_image;
mod own_service;
mod removed_spellings;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::{Agent, is_serving};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const GUIDE: &str = include_str!("../../../../docs/how-to/find-divergence.md");
const APPLICATION: &str = include_str!("../../../../operator/cli/tests/cli/bookings.py");
pub(crate) const ENGINE: &str = "bookings";
pub(crate) const PORT: u16 = 8000;
const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn a_row_that_is_changed_in_one_pod_is_reported_and_enters_no_snapshot_and_no_revision() -> Result<()> {
    TestCluster::of_test()?.in_namespace("changed-row", |namespace| {
        let mut engine = engine()?;
        engine["spec"]["agents"][0]["rollout"] = json!({"strategy": "Handover"});
        namespace.apply_on(engine, Backend::Raft)?;
        let mut deployment = manifests::with_state_volume(deployment(namespace)?, &["/state/app.db"]);
        namespace.apply(&deployment.to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        let newest_snapshot = || anyhow::Ok(agents[2].status()?["snapshots"]["newest"]["position"].as_u64());
        let first_start = newest_snapshot()?;
        book(namespace, "/late", "1")?;
        wait_bookings(namespace, &agents, &json!([["late", 0]]))?;

        let changed = &agents[0];
        changed.application(PORT).get_json("/open")?;
        namespace.wait_engine_message(
            ENGINE,
            "Diverged",
            &["table bookings in app.db", &changed.pod],
            TIMEOUT,
        )?;

        book(namespace, "/bookings", "2")?;
        let expected = json!([["late", 0], ["prompt", 0]]);
        Cli::new(namespace)?.script(&format!("decree snapshot {ENGINE} -n shop"))?;
        namespace.wait("the snapshot", TIMEOUT, || Ok((newest_snapshot()? > first_start).then_some(())))?;
        namespace.wait("the pod to be withdrawn", TIMEOUT, || {
            Ok((!is_serving(&namespace.get_json("pod", &changed.pod)?)).then_some(()))
        })?;
        namespace.delete_pod(&agents[2].pod)?;
        let mut restored = namespace.wait_sidecars(ENGINE, 3, TIMEOUT)?;
        restored.retain(|agent| agents.iter().all(|old| old.pod != agent.pod));
        wait_bookings(namespace, &restored, &expected)?;
        let position =
            restored.first().context("find the new pod")?.status()?["snapshots"]["restored"].as_u64();
        ensure!(position > first_start, "the new pod restored {position:?}");
        ensure!(changed.application(PORT).get_json("/bookings")? != expected, "the changed pod was rebuilt");

        deployment["spec"]["template"]["spec"]["containers"][0]["env"] = environment("2");
        namespace.apply(&deployment.to_string())?;
        namespace.kubectl(&["rollout", "status", "deployment", ENGINE, "--timeout=240s"])?;
        let released = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        ensure!(released.iter().all(|agent| agent.pod != changed.pod));
        wait_bookings(namespace, &released, &expected)
    })
}

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn a_replaced_worker_is_rebuilt_before_it_serves() -> Result<()> {
    TestCluster::of_test()?.in_namespace("new-worker", |namespace| {
        let mut engine = engine()?;
        engine["spec"]["agents"][0].as_object_mut().context("find the class")?.remove("snapshot");
        engine["spec"]["agents"][0]["app"]
            .as_object_mut()
            .context("find the application")?
            .remove("volumeCheck");
        namespace.apply_on(engine, Backend::Raft)?;
        namespace.apply(&deployment(namespace)?.to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        book(namespace, "/bookings", "1")?;
        let expected = json!([["prompt", 0]]);
        wait_bookings(namespace, &agents, &expected)?;

        let recycled = &agents[0];
        recycled.application(PORT).get_json("/recycle")?;
        let served =
            namespace.wait("a read", TIMEOUT, || recycled.replicated().get_json("/bookings").map(Some))?;
        ensure!(served == expected, "the new worker served {served}");
        namespace.wait("the rebuild", TIMEOUT, || {
            Ok((recycled.replica()?["tally"]["rebuilds"] == 1).then_some(()))
        })?;
        wait_bookings(namespace, &agents, &expected)
    })
}

pub(crate) fn engine() -> Result<Value> {
    guides::example(guides::after(GUIDE, "Compare files")?)
}

/// Keeps the bookings in memory, unless a further argument names a database.
pub(crate) fn deployment(namespace: &Namespace) -> Result<Value> {
    let packages = tempfile::tempdir()?;
    let image = Image::of_python(&namespace.cluster().image(namespace.name()), packages.path())?;
    images::load(namespace.cluster(), &image)?;
    let container = json!({"name": "bookings", "image": image.name(), "args": ["-c", APPLICATION], "env": environment("1")});
    Ok(manifests::deployment(ENGINE, 3, container))
}

fn environment(release: &str) -> Value {
    json!([{"name": "PORT", "value": PORT.to_string()}, {"name": "RELEASE", "value": release}])
}

fn book(namespace: &Namespace, path: &str, id: &str) -> Result<()> {
    let request = Request {
        method: "POST",
        path: path.into(),
        id: Some(id.into()),
        headers: Vec::new(),
        body: String::new(),
    };
    namespace.service_client(ENGINE)?.send_acknowledged(&request, TIMEOUT).map(drop)
}

pub(crate) fn wait_bookings(namespace: &Namespace, agents: &[Agent], expected: &Value) -> Result<()> {
    namespace.wait("the bookings", TIMEOUT, || {
        for agent in agents {
            let found = agent.read_after_barrier("/bookings")?;
            ensure!(found == *expected, "{} has {found}", agent.pod);
        }
        Ok(Some(()))
    })
}
