//! An engine of the previous release rises to the newest generator under load, with no edit.
//!
//! That generator records or refuses every call. The engine's commands use a recorded upstream and a Redis in their own
//! pod, for which the release reports no `DirectCall`, so both must keep working.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests;
use decree_e2e::util::threads::{join, stop_after};
use decree_wire::hook::DEFAULT_GENERATOR;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{TIMEOUT, ensure_no_alarm, upgrade_operator, wait_upgraded, with_previous_release};

const ENGINE: &str = "orders";
const APPLICATION: &str = include_str!("generator/orders.py");
const BANK: &str = include_str!("generator/bank.py");
const BANK_URL: &str = "http://bank:8000";
const RELEASED_GENERATOR: u32 = 7;
const PACE: Duration = Duration::from_millis(200);

#[test]
#[ignore = "needs a cluster, Python and Redis: cargo verify"]
fn no_request_fails_with_a_redis_in_the_pod_and_a_recorded_upstream() -> Result<()> {
    with_previous_release(|cluster| {
        cluster.in_namespace("generator", |namespace| {
            let (shop, bank) = start(namespace)?;
            let stop = AtomicBool::new(false);
            std::thread::scope(|scope| {
                let client = scope.spawn(|| stop_after(&stop, || shop.order_until(&stop)));
                let upgraded = stop_after(&stop, || upgrade(namespace, &shop, &stop));
                join(client)?.and(upgraded)
            })?;

            let orders = shop.orders.into_inner();
            let agents = wait_upgraded(namespace, ENGINE, 3)?;
            for agent in &agents {
                let stored = agent.read_after_barrier("/orders")?;
                ensure!(stored == json!(orders), "{} has {stored} instead of {orders:?}", agent.pod);
            }
            let expected: Value =
                orders.iter().map(|order| json!([order["name"], order["receipt"]])).collect();
            let charges = bank.get_json("/")?;
            ensure!(charges == expected, "the bank has {charges} instead of {expected}");
            println!("{} orders succeeded, and each was charged once", orders.len());
            namespace.wait_equal_digests(&agents, TIMEOUT)?;
            ensure_no_finding(&agents)?;
            ensure_no_alarm(namespace, ENGINE)
        })
    })
}

/// A client that never retries.
struct Shop {
    service: Client,
    /// The responses so far.
    orders: Mutex<Vec<Value>>,
}

impl Shop {
    fn count(&self) -> usize {
        self.orders.lock().len()
    }

    fn order_until(&self, stop: &AtomicBool) -> Result<()> {
        while !stop.load(Ordering::SeqCst) {
            let name = format!("order-{}", self.count());
            let order = self.service.send(&Request::post_token("/orders", &name))?.json().context(name)?;
            self.orders.lock().push(order);
            std::thread::sleep(PACE);
        }
        Ok(())
    }

    /// Fails at once if the client has stopped.
    fn wait_orders(&self, namespace: &Namespace, stop: &AtomicBool) -> Result<()> {
        let goal = self.count() + 20;
        namespace.wait("more orders", TIMEOUT, || {
            Ok((self.count() >= goal || stop.load(Ordering::SeqCst)).then_some(()))
        })?;
        ensure!(self.count() >= goal, "the client has stopped");
        Ok(())
    }
}

/// Also returns a client of the bank.
fn start(namespace: &Namespace) -> Result<(Shop, Client)> {
    let packages = tempfile::tempdir()?;
    let python = Image::of_python(&namespace.cluster().image("python"), packages.path())?;
    images::load(namespace.cluster(), &python)?;
    let bank = namespace.start_server("bank", python.name(), &["-c", BANK], 8000)?;

    namespace.apply_on(engine(), Backend::Raft)?;
    namespace.apply(&deployment(python.name(), &namespace.load_redis()?).to_string())?;
    namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
    wait_upgraded(namespace, ENGINE, 0)?;
    let service = Client::with_timeout(format!("http://{}", namespace.service_address(ENGINE)?), TIMEOUT);
    namespace.wait("the Service", TIMEOUT, || service.get_json("/orders").map(Some))?;
    Ok((Shop { service, orders: Mutex::default() }, Client::new(format!("http://{bank}:8000"))))
}

fn engine() -> Value {
    let class = json!({
        "class": "app",
        "app": {"container": "app", "port": 8000, "deterministic": {"runtime": "Python"}},
        "replicate": {"service": {"name": ENGINE}, "rules": [{"methods": ["POST"], "pathPrefix": "/"}]},
    });
    let bank = json!({"name": "bank", "url": BANK_URL, "matchUrl": BANK_URL, "record": true});
    json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": ENGINE},
        "spec": {"consensusGroup": {"name": ENGINE}, "upstreams": [bank], "agents": [class]},
    })
}

/// The application outlasts the requests that its pod has accepted, also on a busy machine. Redis outlasts the application.
fn deployment(python_image: &str, redis_image: &str) -> Value {
    let stop_after_seconds = |seconds: u32| json!({"preStop": {"sleep": {"seconds": seconds}}});
    let application = json!({
        "name": "app",
        "image": python_image,
        "args": ["-c", APPLICATION],
        "env": [{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        "lifecycle": stop_after_seconds(15),
    });
    let redis = json!({
        "name": "redis",
        "image": redis_image,
        "imagePullPolicy": "IfNotPresent",
        "args": ["--save", "", "--protected-mode", "no"],
        "lifecycle": stop_after_seconds(18),
    });
    let mut deployment = manifests::deployment(ENGINE, 3, application);
    if let Some(containers) = deployment["spec"]["template"]["spec"]["containers"].as_array_mut() {
        containers.push(redis);
    }
    deployment
}

fn upgrade(namespace: &Namespace, shop: &Shop, stop: &AtomicBool) -> Result<()> {
    shop.wait_orders(namespace, stop)?;
    wait_generator(namespace, RELEASED_GENERATOR)?;
    ensure_no_finding(&wait_upgraded(namespace, ENGINE, 0)?)?;

    upgrade_operator(namespace.cluster())?;
    shop.wait_orders(namespace, stop)?;
    let workload = format!("deployment/{ENGINE}");
    namespace.restart(&workload)?;
    namespace.wait_rollout(&workload)?;
    wait_generator(namespace, DEFAULT_GENERATOR)?;
    println!("generator {DEFAULT_GENERATOR} after {} orders", shop.count());
    wait_dedicated_voters(namespace)?;
    shop.wait_orders(namespace, stop)?;

    // A new pod fills its empty Redis from the commands of both generators.
    namespace.delete_pod(&wait_upgraded(namespace, ENGINE, 3)?[0].pod)?;
    wait_upgraded(namespace, ENGINE, 3)?;
    shop.wait_orders(namespace, stop)
}

/// Nothing pins the log, so the group moves to dedicated voters at the new level.
fn wait_dedicated_voters(namespace: &Namespace) -> Result<()> {
    namespace.wait("the move to dedicated voters", TIMEOUT, || {
        ensure!(!namespace.voter_pods(ENGINE)?.is_empty(), "no dedicated voter exists");
        namespace.ensure_group(ENGINE, 3, 3).map(Some)
    })
}

fn wait_generator(namespace: &Namespace, generator: u32) -> Result<()> {
    namespace.wait(&format!("generator {generator}"), TIMEOUT, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].take();
        ensure!(status["generators"] == json!([{"class": "app", "generator": generator}]), "{status}");
        Ok(Some(()))
    })
}

fn ensure_no_finding(agents: &[Agent]) -> Result<()> {
    for agent in agents {
        let problems = agent.status()?["troubles"].to_string();
        for reason in ["DirectCall", "CallRefused", "NotDeterministic"] {
            ensure!(!problems.contains(reason), "{}: {problems}", agent.pod);
        }
    }
    Ok(())
}
