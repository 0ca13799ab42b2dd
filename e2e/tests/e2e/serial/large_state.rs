//! What `decree init` writes takes a SQLite database of 1 GiB through a restart and a release, under writes that are
//! retried only if a diverged pod refuses them. `DECREE_STATE_MIB` sets another size. The test needs ten times that on disk.

#[path = "../../../benches/large_state/application.rs"]
pub(super) mod application;
mod killed_handovers;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::{Agent, is_serving, status_of};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::manifests;
use decree_e2e::fixtures::namespace::restart_count;
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::util::usage;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::heartbeat::reason;
use decree_wire::pod::{CONTAINER, port};
use serde_json::{Value, json};

const ENGINE: &str = "ledger";
const SERVICE: &str = "ledger-decree";
const PODS: usize = 3;
const PORT: u16 = 8000;
const SIZE_VARIABLE: &str = "DECREE_STATE_MIB";
/// Set only in the application's container.
const DATABASE_VARIABLE: &str = "LEDGER_DATABASE";
const TIMEOUT: Duration = Duration::from_secs(400);
const PACE: Duration = Duration::from_millis(50);
const CHANGED_ROW: &str = "/1000";

fn mebibytes() -> Result<u64> {
    let Ok(text) = std::env::var(SIZE_VARIABLE) else { return Ok(1024) };
    text.parse().with_context(|| format!("read {SIZE_VARIABLE}"))
}

#[test]
#[ignore = "the application in the pods of the next test"]
fn child_application() -> Result<()> {
    let Some(path) = std::env::var_os(DATABASE_VARIABLE) else { return Ok(()) };
    let path = Path::new(&path);
    // A container's first process ignores the signal unless it has a handler.
    signal_hook::flag::register_conditional_shutdown(
        signal_hook::consts::SIGTERM,
        0,
        AtomicBool::new(true).into(),
    )?;
    if !path.exists() {
        application::fill(path, mebibytes()?)?;
    }
    application::serve("0.0.0.0", PORT, path)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_restart_and_a_release_fail_no_write_and_spread_no_changed_row() -> Result<()> {
    TestCluster::of_test()?.in_namespace("large-state", |namespace| {
        install(namespace)?;
        let original = agent(namespace, 0)?.application(PORT).get_json(CHANGED_ROW)?;
        let stop = AtomicBool::new(false);
        let is_releasing = AtomicBool::new(false);
        let last_row = std::thread::scope(|scope| {
            let writer = scope.spawn(|| write_until(&stop, &is_releasing, namespace));
            stop_after(&stop, || restart_and_release(namespace, &original, &is_releasing))?;
            join(writer)?
        })?;
        for agent in namespace.wait_agents(ENGINE, PODS, TIMEOUT)? {
            ensure!(
                agent.read_after_barrier("/")? == last_row,
                "{} does not end at row {last_row}",
                agent.pod
            );
            ensure!(agent.read_after_barrier(CHANGED_ROW)? == original, "{} has the changed row", agent.pod);
            ensure_restored_in_place(namespace, &agent)?;
        }
        namespace.wait("the divergence to end", TIMEOUT, || {
            let engine = namespace.get_json("decisionengine", ENGINE)?;
            Ok((status_of(&engine, "Diverged") != Some("True")).then_some(()))
        })?;
        ensure_within_memory_limit(namespace)
    })
}

fn install(namespace: &Namespace) -> Result<()> {
    // Only the tests link SQLite.
    let image = Image::of_binary(&namespace.cluster().image(ENGINE), &std::env::current_exe()?)?;
    images::load(namespace.cluster(), &image)?;
    let container = json!({
        "name": ENGINE,
        "image": image.name(),
        "args": ["--ignored", "--nocapture", "--exact", "serial::large_state::child_application"],
        "env": [
            {"name": DATABASE_VARIABLE, "value": "/data/app.db"},
            {"name": SIZE_VARIABLE, "value": mebibytes()?.to_string()},
        ],
        "ports": [{"containerPort": PORT}],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });
    let mut deployment = manifests::deployment(ENGINE, PODS, container);
    deployment["spec"]["template"]["metadata"]["labels"] = json!({"app": ENGINE});
    deployment["spec"]["template"]["spec"]["volumes"] =
        json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    let cli = Cli::new(namespace)?;
    std::fs::write(cli.file("ledger.yaml"), deployment.to_string())?;
    cli.script(
        "decree init -n shop -f ledger.yaml --replicate 'POST /' --handover --start-empty
         kubectl apply -k decree",
    )?;
    namespace.wait_group(ENGINE, PODS, PODS, TIMEOUT)
}

fn agent(namespace: &Namespace, ordinal: usize) -> Result<Agent> {
    Agent::of_pod(&namespace.get_json("pod", &format!("{ENGINE}-{ordinal}"))?)
}

fn restart_and_release(namespace: &Namespace, original: &Value, is_releasing: &AtomicBool) -> Result<()> {
    take_snapshot(namespace)?;
    // The release replaces this pod first. The other two are then the handover's majority.
    let changed = agent(namespace, PODS - 1)?;
    changed.application(PORT).send(&Request::post_token(CHANGED_ROW, "changed"))?.json()?;
    let requested = request_snapshot(namespace, &changed)?;
    let refused = namespace.wait("the changed pod's snapshot to fail", TIMEOUT, || {
        let snapshots = changed.status()?["snapshots"].take();
        Ok((snapshots["failed"].as_u64() > Some(0)).then_some(snapshots))
    })?;
    ensure!(refused["newest"]["position"].as_u64() < Some(requested), "{refused}");
    let position = take_snapshot(namespace)?;
    namespace.wait_engine_message(
        ENGINE,
        "Diverged",
        &["table decisions in app.db", &changed.pod],
        TIMEOUT,
    )?;
    ensure_within_memory_limit(namespace)?;

    let started = Instant::now();
    namespace.delete_pod(&agent(namespace, 0)?.pod)?;
    // The changed pod is not ready.
    namespace.wait("the new pod", TIMEOUT, || {
        Ok(is_serving(&namespace.get_json("pod", &format!("{ENGINE}-0"))?).then_some(()))
    })?;
    println!("the restart took {:.0?}", started.elapsed());
    let restarted = agent(namespace, 0)?;
    ensure!(restarted.status()?["snapshots"]["restored"].as_u64() >= Some(position));
    ensure!(restarted.read_after_barrier(CHANGED_ROW)? == *original, "the snapshot has the changed row");
    ensure!(changed.application(PORT).get_json(CHANGED_ROW)? == "changed", "the changed pod was rebuilt");
    ensure_restored_in_place(namespace, &restarted)?;
    ensure_within_memory_limit(namespace)?;

    is_releasing.store(true, Ordering::SeqCst);
    let workload = format!("statefulset/{ENGINE}");
    namespace.kubectl(&["set", "env", &workload, "RELEASE=2"])?;
    namespace.wait_rollout(&workload)?;
    namespace.wait_group(ENGINE, PODS, PODS, TIMEOUT)?;
    let active = agent(namespace, 0)?.status()?["rollout"]["active"].take();
    println!("the handover paused writes for {} ms", active["pauseMs"]);
    // The first start has number 1.
    ensure!(active["number"] == 2, "{active}");
    Ok(())
}

/// Asks one pod, whereas `decree snapshot` would choose any. Returns the least position that the snapshot can have.
fn request_snapshot(namespace: &Namespace, agent: &Agent) -> Result<u64> {
    let output = "--output=go-template={{.data.token | base64decode}}";
    let token = namespace.kubectl(&["get", "secret", &format!("decree-{ENGINE}.api"), output])?;
    let headers = vec![("authorization", format!("Bearer {}", token.trim()))];
    let request = Request { method: "POST", path: "/v1/snapshots".into(), headers, ..Request::default() };
    let api = Client::new(format!("http://127.0.0.1:{}", port::API));
    let sidecar =
        namespace.cluster().container_process(&namespace.get_json("pod", &agent.pod)?, CONTAINER)?;
    let reply = sidecar.inside(|| api.send_acknowledged(&request, TIMEOUT))?;
    serde_json::from_str::<Value>(&reply.body)?["position"].as_u64().context("find the position")
}

/// Requests a snapshot from an intact pod, and waits until every pod has it.
fn take_snapshot(namespace: &Namespace) -> Result<u64> {
    let position = request_snapshot(namespace, &agent(namespace, 1)?)?;
    namespace.wait("every pod to have the snapshot", TIMEOUT, || {
        for ordinal in 0..PODS {
            let snapshots = agent(namespace, ordinal)?.status()?["snapshots"].take();
            ensure!(snapshots["newest"]["position"].as_u64() >= Some(position), "{snapshots}");
        }
        Ok(Some(position))
    })
}

/// Appends rows through the Service, with the default wait. Returns the last row's ID.
fn write_until(stop: &AtomicBool, is_releasing: &AtomicBool, namespace: &Namespace) -> Result<u64> {
    let audience = format!("--audience={ENGINE}.{}", namespace.name());
    let token = namespace.kubectl(&["create", "token", &format!("{ENGINE}-writer"), &audience])?;
    let service = Client::with_timeout(format!("http://{}", namespace.service_address(SERVICE)?), TIMEOUT);
    namespace.wait("the Service", TIMEOUT, || service.get_json("/").map(Some))?;
    // A new connection for each write reaches every pod.
    let headers = vec![("authorization", format!("Bearer {}", token.trim())), ("connection", "close".into())];
    let first = mebibytes()? * application::ROWS_PER_MIB;
    let mut last = first;
    let mut slowest = Duration::ZERO;
    while !stop.load(Ordering::SeqCst) {
        last += 1;
        let request = Request { headers: headers.clone(), ..Request::post_token("/", &last.to_string()) };
        let started = Instant::now();
        let reply = service.send(&request)?;
        // The pod with the changed row refuses writes until it has left the Service. The next ID shows that none was applied.
        if reply.status == 503
            && reply.body.contains(reason::WITHDRAWN)
            && !is_releasing.load(Ordering::SeqCst)
        {
            last -= 1;
            std::thread::sleep(PACE);
            continue;
        }
        let id = reply.json().with_context(|| format!("write row {last}"))?;
        ensure!(id == last, "row {last} got the ID {id}");
        slowest = slowest.max(started.elapsed());
        std::thread::sleep(PACE);
    }
    println!("{} writes, of which the slowest took {slowest:.1?}", last - first);
    Ok(last)
}

fn ensure_restored_in_place(namespace: &Namespace, agent: &Agent) -> Result<()> {
    let log = namespace.logs(&agent.pod, CONTAINER)?;
    for line in log.lines().filter(|line| line.contains("\"took\"")) {
        println!("{}: {line}", agent.pod);
    }
    let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let restore = lines.find(|line| line["message"] == "restored a snapshot").context("find the restore")?;
    let written = restore["written_bytes"].as_u64().context("find the written bytes")?;
    // SQLite's write-ahead log has 4 MiB.
    ensure!(written < 16 << 20, "{} rewrote {written} bytes", agent.pod);
    Ok(())
}

fn ensure_within_memory_limit(namespace: &Namespace) -> Result<()> {
    for pod in namespace.agent_pods(ENGINE)? {
        let name = &pod["metadata"]["name"];
        let mut containers = pod["spec"]["initContainers"].as_array().into_iter().flatten();
        let sidecar =
            containers.find(|container| container["name"] == CONTAINER).context("find the sidecar")?;
        let limit =
            sidecar["resources"]["limits"]["memory"].as_str().and_then(|text| text.strip_suffix("Mi"));
        let limit: u64 = limit.context("find the memory limit")?.parse()?;
        let peak =
            usage::peak_resident_kib(namespace.cluster().container_process(&pod, CONTAINER)?.id())? >> 10;
        println!("the sidecar of {name} has used up to {peak} of {limit} MiB");
        ensure!(peak < limit && restart_count(&pod, CONTAINER)? == 0, "{name}: {}", pod["status"]);
    }
    Ok(())
}
