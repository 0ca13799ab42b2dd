//! What the previous release's `decree init` wrote is upgraded under load, after only the changelog's steps.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::manifests::{self, ENGINE_LABEL};
use decree_e2e::parts::{Parts, Release};
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::{Namespace, install};
use decree_wire::PROTOCOL_LEVEL;
use serde_json::{Value, json};

use super::{
    TIMEOUT, ensure_no_alarm, upgrade_operator, wait_log_level, wait_upgraded, with_previous_release,
};

const ENGINE: &str = "policy";
/// A query, which OPA takes as a POST.
const QUERY: &str = "/v1/data/limits";
const PACE: Duration = Duration::from_millis(100);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn no_request_fails_with_an_api_key_and_a_post_that_only_reads() -> Result<()> {
    with_previous_release(|cluster| {
        cluster.in_namespace("defaults", |namespace| {
            let shop = start(namespace)?;
            let stop = AtomicBool::new(false);
            std::thread::scope(|scope| {
                let client = scope.spawn(|| shop.order_until(&stop));
                let upgraded = stop_after(&stop, || upgrade(namespace, &shop));
                join(client)?.and(upgraded)
            })?;

            let agents = wait_upgraded(namespace, ENGINE, 3)?;
            namespace.wait_equal_digests(&agents, TIMEOUT)?;
            let count = shop.orders.load(Ordering::SeqCst);
            for agent in agents {
                let orders = agent.read_after_barrier("/v1/data/orders")?["result"].take();
                ensure!(orders.as_object().map(|orders| orders.len()) == Some(count), "{count}: {orders}");
            }
            println!("{count} writes and as many queries succeeded");
            ensure_no_alarm(namespace, ENGINE)
        })
    })
}

/// A client that never retries.
struct Shop {
    service: Client,
    token: String,
    orders: AtomicUsize,
}

impl Shop {
    fn send(&self, method: &'static str, path: String) -> Result<()> {
        let headers =
            vec![("authorization", format!("Bearer {}", self.token)), ("x-api-key", "ann".to_owned())];
        let reply = self.service.send(&Request { method, path, headers, body: "{}".into(), id: None })?;
        ensure!(reply.status < 300, "{method}: {reply:?}");
        Ok(())
    }

    fn order_until(&self, stop: &AtomicBool) -> Result<()> {
        while !stop.load(Ordering::SeqCst) {
            self.send("PUT", format!("/v1/data/orders/n{}", self.orders.load(Ordering::SeqCst)))?;
            self.orders.fetch_add(1, Ordering::SeqCst);
            self.send("POST", QUERY.into())?;
            std::thread::sleep(PACE);
        }
        Ok(())
    }

    fn wait_orders(&self, namespace: &Namespace) -> Result<()> {
        let goal = self.orders.load(Ordering::SeqCst) + 20;
        namespace
            .wait("more orders", TIMEOUT, || Ok((self.orders.load(Ordering::SeqCst) >= goal).then_some(())))
    }
}

fn start(namespace: &Namespace) -> Result<Shop> {
    let cli = Cli::new(namespace)?;
    let mut deployment = manifests::opa(ENGINE, 3);
    if let Some(labels) = deployment["spec"]["template"]["metadata"]["labels"].as_object_mut() {
        labels.remove(ENGINE_LABEL);
    }
    // Otherwise OPA exits while the Service still sends it requests, with or without Decree.
    deployment["spec"]["template"]["spec"]["containers"][0]["lifecycle"] =
        json!({"preStop": {"sleep": {"seconds": 5}}});
    std::fs::write(cli.file("opa.yaml"), deployment.to_string())?;
    let released = Parts::locate()?.released(Release::PREVIOUS).join("decree");
    cli.script(&format!(
        "'{}' init -n shop -f opa.yaml --replicate 'PUT,POST /v1/data/orders'\nkubectl apply -k decree",
        released.display()
    ))?;
    namespace.wait_group(ENGINE, 3, 3, TIMEOUT)?;
    wait_upgraded(namespace, ENGINE, 0)?;
    let audience = format!("--audience={ENGINE}.{}", namespace.name());
    let token = namespace.kubectl(&["create", "token", &format!("{ENGINE}-writer"), &audience])?;
    let service = namespace.service_client(&format!("{ENGINE}-decree"))?;
    let shop = Shop { service, token: token.trim().into(), orders: 0.into() };
    namespace.wait("the Service", TIMEOUT, || shop.send("POST", QUERY.into()).map(Some))?;
    Ok(shop)
}

fn upgrade(namespace: &Namespace, shop: &Shop) -> Result<()> {
    let set = |field: &str, value: Value| {
        let patch =
            json!([{"op": "add", "path": format!("/spec/agents/0/replicate/{field}"), "value": value}]);
        namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=json", "-p", &patch.to_string()])
    };
    shop.wait_orders(namespace)?;
    set("storeHeaders", json!(["X-Api-Key"]))?;
    install::crds(namespace.cluster())?;
    set("passThrough", json!([{"methods": ["POST"], "pathPrefix": QUERY}]))?;
    upgrade_operator(namespace.cluster())?;
    shop.wait_orders(namespace)?;

    let workload = format!("statefulset/{ENGINE}");
    namespace.restart(&workload)?;
    namespace.wait_rollout(&workload)?;
    wait_log_level(namespace, ENGINE, PROTOCOL_LEVEL)?;
    shop.wait_orders(namespace)?;
    ensure!(shop.send("POST", "/v1/data/other".into()).is_err(), "a POST without a rule is not refused");
    Ok(())
}
