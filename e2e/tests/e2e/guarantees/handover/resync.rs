//! Three pods that all differ are repaired under traffic.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::Client;
use decree_e2e::fixtures::agents::{Agent, status_of};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::APPROVER_PORT;
use serde_json::{Value, json};

use super::clients::Retries;
use super::fixture::{ENGINE, NEW_LIMIT, OLD_LIMIT, Release, TIMEOUT, Workload, run, run_changed};
use super::scenarios::lower;

const ENDPOINT: &str = "ledger";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_resync_repairs_the_pods_and_their_subscription_and_a_handover_follows() -> Result<()> {
    run_changed(Workload::Deployment, Backend::Raft, Retries::Allowed, subscribe, |release| {
        let namespace = release.namespace;
        let Diverged { position, responder, other } = diverge(release)?;
        ensure!(!events(namespace)?.contains_key(&position), "an event was sent without a majority");

        let cli = Cli::new(namespace)?;
        let preview = cli.json(&["resync", ENGINE, "--from", &other.pod, "--dry-run"])?.remove(0);
        let contradicted = &preview["contradicted"];
        ensure!(contradicted[0]["position"] == position && contradicted[1].is_null(), "{preview}");
        ensure!(contradicted[0]["acknowledgedBy"] == responder.pod, "{preview}");
        ensure!(preview["verifier"].is_string() && preview["verifier"] != other.pod, "{preview}");
        cli.script(&format!("decree resync {ENGINE} -n shop --from {} --yes", responder.pod))?;
        release.wait_activation(OLD_LIMIT)?;
        release.wait_rolled_out()?;
        release.wait_event("Resynced")?;
        wait_repaired(release)?;
        wait_events(release)?;
        let story = cli.script(&format!("decree explain {ENGINE} -n shop {position}"))?;
        ensure!(story.contains(&format!("the state and outcomes of {}", responder.pod)), "{story}");

        lower(release)?;
        wait_events(release)
    })
}

/// The request is an annotation, as with GitOps.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_release_carries_the_resync_of_a_volume_that_the_first_pod_created() -> Result<()> {
    run(Workload::StatefulSet, Backend::Kafka, Retries::Allowed, |release| {
        let namespace = release.namespace;
        let mut responder = diverge(release)?.responder;
        // The StatefulSet replaces its last pod first.
        while responder.pod == format!("{ENGINE}-2") {
            Cli::new(namespace)?
                .script(&format!("decree resync {ENGINE} -n shop --from {} --yes", responder.pod))?;
            release.wait_activation(OLD_LIMIT)?;
            wait_repaired(release)?;
            responder = diverge(release)?.responder;
        }
        let annotate = |value: &str| {
            let annotation = format!("decree.dev/resync={value}");
            namespace.kubectl(&["annotate", "decisionengine", ENGINE, "--overwrite", &annotation])
        };
        let last = format!("{ENGINE}-2");
        let preview = Cli::new(namespace)?.json(&["resync", ENGINE, "--from", &last, "--dry-run"])?.remove(0);
        annotate(&format!("{}/release", preview["request"].as_str().context("find the request")?))?;
        namespace.wait_engine_message(ENGINE, "ResyncRefused", &["replaces its last pod first"], TIMEOUT)?;

        let arguments = ["resync", ENGINE, "--from", &responder.pod, "--with-release", "--dry-run"];
        let preview = Cli::new(namespace)?.json(&arguments)?.remove(0);
        let request = preview["request"].as_str().context("find the request")?;
        let mut parts: Vec<_> = request.split('/').collect();
        parts[2] = "0";
        annotate(&parts.join("/"))?;
        namespace.wait_engine_message(ENGINE, "ResyncRefused", &["restarted or been rebuilt"], TIMEOUT)?;

        annotate(request)?;
        release.deploy(NEW_LIMIT, &["--fixed"])?;
        release.wait_activation(NEW_LIMIT)?;
        wait_repaired(release)
    })
}

fn subscribe(namespace: &Namespace, engine: &mut Value) -> Result<()> {
    namespace.start_server(
        ENDPOINT,
        &namespace.cluster().image("approver"),
        &["--limit", "0"],
        APPROVER_PORT,
    )?;
    engine["spec"]["upstreams"] =
        json!([{"name": ENDPOINT, "url": format!("http://{ENDPOINT}:{APPROVER_PORT}")}]);
    let to = json!({"upstream": ENDPOINT, "path": "/events/book"});
    engine["spec"]["subscriptions"] = json!([{"name": "book", "from": {"class": "rules"}, "to": to}]);
    Ok(())
}

struct Diverged {
    position: u64,
    /// The pod whose decision the client got.
    responder: Agent,
    other: Agent,
}

/// Sends a payment that every pod decides differently, and waits for the operator's advice.
fn diverge(release: &Release<'_>) -> Result<Diverged> {
    let namespace = release.namespace;
    let agents = release.wait_rolled_out()?;
    let earlier = release.clients.acknowledged();
    release.clients.send_poison("random");
    release.wait_decisions()?;
    let decisions = release.clients.decisions();
    let decision = decisions[earlier..].iter().find(|decision| !decision["reference"].is_null());
    let decision = decision.context("find the random decision")?;
    let advice = format!("`decree resync {ENGINE} -n {} --from POD`", namespace.name());
    println!("{}", namespace.wait_engine_message(ENGINE, "Diverged", &[&advice], TIMEOUT)?);
    let has_decision = |agent: &Agent| {
        let held = agent.application(APPROVER_PORT).get_json("/snapshot").unwrap_or_default();
        held.as_array().is_some_and(|held| held.contains(decision))
    };
    let (mut responders, mut others): (Vec<_>, Vec<_>) = agents.into_iter().partition(has_decision);
    ensure!(responders.len() == 1, "{responders:?} have {decision}");
    let position = decision["position"].as_u64().context("find the position")?;
    Ok(Diverged { position, responder: responders.remove(0), other: others.remove(0) })
}

fn wait_repaired(release: &Release<'_>) -> Result<()> {
    release.wait_rolled_out()?;
    release.namespace.wait("equal digests and no warning", TIMEOUT, || {
        let engine = release.namespace.get_json("decisionengine", ENGINE)?;
        let has_warning = ["Diverged", "ResyncRefused", "ResyncFailed"]
            .iter()
            .any(|name| status_of(&engine, name).is_some());
        ensure!(engine["status"]["digests"] == "equal" && !has_warning, "{}", engine["status"]);
        Ok(Some(()))
    })
}

/// The decisions that the endpoint has received, by position.
fn events(namespace: &Namespace) -> Result<BTreeMap<u64, Value>> {
    let endpoint = Client::new(format!("http://{}:{APPROVER_PORT}", namespace.service_address(ENDPOINT)?));
    let received: Vec<Value> = serde_json::from_value(endpoint.get_json("/events/book")?)?;
    Ok(received.into_iter().filter_map(|event| Some((event["position"].as_u64()?, event))).collect())
}

/// Waits until the endpoint has every decision that the clients have so far.
fn wait_events(release: &Release<'_>) -> Result<()> {
    let decisions = release.clients.decisions();
    release.namespace.wait("the events", TIMEOUT, || {
        let events: Vec<_> = events(release.namespace)?.into_values().collect();
        let missing = decisions.iter().find(|decision| !events.contains(decision));
        ensure!(missing.is_none(), "{missing:?} is not among {} events", events.len());
        Ok(Some(()))
    })
}
