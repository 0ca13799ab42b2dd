//! Releases with a migration hand a pinned SQLite database over, and an old or a new pod is killed at each step.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::{Agent, is_serving};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::{manifests, s3};
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::CONTAINER;
use rusqlite::Connection;
use serde_json::{Value, json};

use super::{ENGINE, PACE, PODS, PORT, TIMEOUT, application};

/// Above the size from which a handover is prepared.
const MEBIBYTES: u64 = 20;
/// Set only in the application's container.
const RELEASE_VARIABLE: &str = "LEDGER_RELEASE";
/// Lets the test see the step `Loading`.
const START_DELAY: Duration = Duration::from_secs(4);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, Debug)]
enum Step {
    /// An old pod has pinned its database for the snapshot ahead of the handover.
    Preparing,
    /// The new pod has fetched that snapshot.
    Prepared,
    Migrating,
    Activated,
}

/// Each release overwrites the row with its number with a random value.
#[test]
#[ignore = "the application in the pods of the next tests"]
fn child_application() -> Result<()> {
    let Ok(release) = std::env::var(RELEASE_VARIABLE) else { return Ok(()) };
    let release: u32 = release.parse()?;
    // A container's first process ignores the signal unless it has a handler.
    signal_hook::flag::register_conditional_shutdown(
        signal_hook::consts::SIGTERM,
        0,
        AtomicBool::new(true).into(),
    )?;
    let path = Path::new("/state/app.db");
    if !path.exists() {
        application::fill(path, MEBIBYTES)?;
    }
    let database = Connection::open(path)?;
    if database.query_row("PRAGMA user_version", [], |row| row.get::<_, u32>(0))? < release {
        database.execute_batch(&format!(
            "BEGIN; UPDATE decisions SET body = 'migrated ' || hex(randomblob(8)) WHERE id = {release}; \
             PRAGMA user_version = {release}; COMMIT"
        ))?;
        std::thread::sleep(START_DELAY);
    }
    drop(database);
    application::serve("0.0.0.0", PORT, path)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_kill_at_any_step_loses_no_write_with_raft() -> Result<()> {
    run(Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_kill_at_any_step_loses_no_write_with_kafka() -> Result<()> {
    run(Backend::Kafka)
}

fn run(backend: Backend) -> Result<()> {
    TestCluster::of_test()?.in_namespace("killed-handovers", |namespace| {
        install(namespace, backend)?;
        let stop = AtomicBool::new(false);
        let last_row = std::thread::scope(|scope| {
            let writer = scope.spawn(|| write_until(&stop, namespace));
            stop_after(&stop, || {
                let steps = [Step::Preparing, Step::Prepared, Step::Migrating, Step::Activated];
                let cases = steps.into_iter().flat_map(|step| [(step, false), (step, true)]);
                for (release, (step, kills_new)) in (1..).zip(cases) {
                    release_with_kill(namespace, release, step, kills_new)
                        .with_context(|| format!("release {release}, killed at {step:?}"))?;
                }
                anyhow::Ok(())
            })?;
            join(writer)?
        })?;
        let agents = namespace.wait_agents(ENGINE, PODS, TIMEOUT)?;
        for agent in &agents {
            ensure!(
                agent.read_after_barrier("/")? == last_row,
                "{} does not end at row {last_row}",
                agent.pod
            );
        }
        namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
    })
}

fn install(namespace: &Namespace, backend: Backend) -> Result<()> {
    let mut engine = json!({
        "apiVersion": "decree.dev/v1alpha1",
        "kind": "DecisionEngine",
        "metadata": {"name": ENGINE},
        "spec": {"consensusGroup": {"name": ENGINE}, "snapshots": {}, "agents": [{
            "class": "rules",
            "app": {"port": PORT, "volumeCheck": {}},
            "replicate": {"service": {"name": ENGINE, "port": 80}, "rules": [{"methods": ["POST"], "pathPrefix": "/"}]},
            "snapshot": {"volume": {"name": "state", "pinSqlite": true}},
            "rollout": {"strategy": "Handover"},
        }]},
    });
    if backend == Backend::Kafka {
        namespace.start_s3()?;
        engine["spec"]["snapshots"] = s3::snapshots(10_000);
    }
    namespace.apply_on(engine, backend)?;
    // Only the tests link SQLite.
    let image = Image::of_binary(&namespace.cluster().image(ENGINE), &std::env::current_exe()?)?;
    images::load(namespace.cluster(), &image)?;
    let container = json!({
        "name": ENGINE,
        "image": image.name(),
        "args": ["--ignored", "--nocapture", "--exact", "serial::large_state::killed_handovers::child_application"],
        "env": [{"name": RELEASE_VARIABLE, "value": "0"}],
    });
    let deployment = manifests::with_state_volume(manifests::deployment(ENGINE, PODS, container), &[]);
    namespace.apply(&deployment.to_string())?;
    namespace.wait_agents(ENGINE, PODS, TIMEOUT).map(drop)
}

/// The pods that are not being deleted, and have this release.
fn pods_of(namespace: &Namespace, release: u32) -> Result<Vec<Value>> {
    let variable = json!({"name": RELEASE_VARIABLE, "value": release.to_string()});
    let mut pods = namespace.agent_pods(ENGINE)?;
    pods.retain(|pod| {
        let environment = pod["spec"]["containers"][0]["env"].as_array();
        pod["metadata"]["deletionTimestamp"].is_null()
            && environment.is_some_and(|all| all.contains(&variable))
    });
    Ok(pods)
}

fn release_with_kill(namespace: &Namespace, release: u32, step: Step, kills_new: bool) -> Result<()> {
    let workload = format!("deployment/{ENGINE}");
    namespace.kubectl(&["set", "env", &workload, &format!("{RELEASE_VARIABLE}={release}")])?;
    let provider = namespace.wait("an old pod to prepare the handover", TIMEOUT, || {
        for pod in pods_of(namespace, release - 1)? {
            let agent = Agent::of_pod(&pod)?;
            if namespace.logs(&agent.pod, CONTAINER)?.contains("ahead of a handover") {
                return Ok(Some(agent));
            }
        }
        Ok(None)
    })?;
    let new = namespace.wait("the new pod's address", TIMEOUT, || {
        pods_of(namespace, release)?.first().map(Agent::of_pod).transpose()
    })?;
    // A step that the test misses counts as reached.
    namespace.wait(&format!("the step {step:?}"), TIMEOUT, || {
        let report = new.status()?["rollout"].take();
        let is_reached = match step {
            Step::Preparing => true,
            Step::Prepared => report["prepared"] == true || report["role"] == "Incoming",
            Step::Migrating => report["step"] == "Loading",
            Step::Activated => false,
        };
        Ok((is_reached || report["role"] == "Active").then_some(()))
    })?;
    kill(namespace, if kills_new { &new.pod } else { &provider.pod })?;

    let agents = namespace.wait("the rollout's end", TIMEOUT, || {
        let pods = pods_of(namespace, release)?;
        let is_complete = pods.len() == PODS && namespace.agent_pods(ENGINE)?.len() == PODS;
        ensure!(is_complete && pods.iter().all(is_serving), "{} pods have the release", pods.len());
        pods.iter().map(Agent::of_pod).collect::<Result<Vec<_>>>().map(Some)
    })?;
    let row = format!("/{release}");
    let rows = agents.iter().map(|agent| agent.read_after_barrier(&row)).collect::<Result<Vec<_>>>()?;
    let is_migrated = rows[0].as_str().is_some_and(|body| body.starts_with("migrated"));
    ensure!(is_migrated && rows.iter().all(|row| *row == rows[0]), "the pods have the rows {rows:?}");
    Ok(())
}

/// A suspended sidecar can neither abort a handover nor save its state.
fn kill(namespace: &Namespace, pod: &str) -> Result<()> {
    let stopped = namespace.stop_container(pod, CONTAINER)?;
    namespace.kill_pod(pod)?;
    namespace.wait("the sidecar to exit", TIMEOUT, || Ok((!stopped.exists()).then_some(())))
}

/// Appends rows, each until it is acknowledged. A lost or doubled one would shift the next ID. Returns the last ID.
fn write_until(stop: &AtomicBool, namespace: &Namespace) -> Result<u64> {
    let service =
        Client::with_timeout(format!("http://{}", namespace.service_address(ENGINE)?), CLIENT_TIMEOUT);
    let mut last = MEBIBYTES * application::ROWS_PER_MIB;
    while !stop.load(Ordering::SeqCst) {
        last += 1;
        let headers = vec![("connection", "close".into())];
        let request = Request { headers, ..Request::post_token("/", &last.to_string()) };
        let id =
            namespace.wait(&format!("row {last}"), TIMEOUT, || service.send(&request)?.json().map(Some))?;
        ensure!(id == last, "row {last} got the ID {id}");
        std::thread::sleep(PACE);
    }
    Ok(last)
}
