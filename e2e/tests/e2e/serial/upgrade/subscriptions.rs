//! Subscriptions to an approver's decisions, and the endpoint that receives them.

use anyhow::{Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::Client;
use decree_e2e::fixtures::manifests::APPROVER_PORT;
use serde_json::{Value, json};

use super::TIMEOUT;

const ENDPOINT: &str = "ledger";

pub(super) fn start_endpoint(namespace: &Namespace) -> Result<()> {
    let image = namespace.cluster().image("approver");
    namespace.start_server(ENDPOINT, &image, &["--limit", "0"], APPROVER_PORT).map(drop)
}

/// The endpoint forgets its events, and later ones stay unsent until it starts again.
pub(super) fn stop_endpoint(namespace: &Namespace) -> Result<()> {
    namespace.delete_pod(ENDPOINT)
}

/// Gives the engine these subscriptions, and its class a key for each payer.
pub(super) fn add_with_keys(engine: &mut Value, subscriptions: &[Value]) {
    let spec = &mut engine["spec"];
    spec["upstreams"] = json!([{"name": ENDPOINT, "url": format!("http://{ENDPOINT}:{APPROVER_PORT}")}]);
    spec["subscriptions"] = json!(subscriptions);
    let replicate = &mut spec["agents"][0]["replicate"];
    replicate["concurrency"] = json!(4);
    replicate["rules"][0]["key"] = json!({"json": "/payer"});
}

pub(super) fn subscription(name: &str, is_paused: bool) -> Value {
    let from = json!({"class": "rules", "pathPrefix": "/payments"});
    let to = json!({"upstream": ENDPOINT, "path": format!("/events/{name}")});
    json!({"name": name, "from": from, "to": to, "paused": is_paused})
}

/// The decisions that a subscription has delivered, in order. A new sender may repeat some, which are left out.
pub(super) fn events(namespace: &Namespace, subscription: &str) -> Result<Vec<Value>> {
    let endpoint = Client::new(format!("http://{}:{APPROVER_PORT}", namespace.service_address(ENDPOINT)?));
    let received: Vec<Value> =
        serde_json::from_value(endpoint.get_json(&format!("/events/{subscription}"))?)?;
    let mut events = Vec::new();
    for event in received {
        if !events.contains(&event) {
            events.push(event);
        }
    }
    Ok(events)
}

/// Waits until a subscription has delivered all of `decisions`, in log order.
pub(super) fn wait_events(namespace: &Namespace, subscription: &str, decisions: &[Value]) -> Result<()> {
    let events = namespace.wait(&format!("the events of {subscription}"), TIMEOUT, || {
        let events = events(namespace, subscription)?;
        let missing = decisions.iter().find(|decision| !events.contains(decision));
        ensure!(missing.is_none(), "{missing:?} is not among {} events", events.len());
        Ok(Some(events))
    })?;
    let disorder =
        events.windows(2).find(|pair| pair[0]["position"].as_u64() >= pair[1]["position"].as_u64());
    ensure!(disorder.is_none(), "subscription {subscription} sent {disorder:?}");
    Ok(())
}
