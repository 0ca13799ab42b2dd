//! What `decree init` writes works where NetworkPolicies are enforced, and closes the application's own port.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::{self, APPROVER_PORT, ENGINE_LABEL, OPA_PORT};
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::port::REPLICATE;
use serde_json::{Value, json};

use crate::guarantees::handover::clients::Retries;
use crate::guarantees::handover::fixture::{NEW_LIMIT, Release, Workload, run_changed};

const TIMEOUT: Duration = Duration::from_secs(120);
const DENY_ALL: &str = "\
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny-all}
spec: {podSelector: {}, policyTypes: [Ingress, Egress]}
";
/// Leaves it to the agents' policies what the probe can reach.
const PROBE_EGRESS: &str = "\
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: probe}
spec: {podSelector: {matchLabels: {app: probe}}, policyTypes: [Egress], egress: [{}]}
";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn writes_and_a_handover_succeed_in_a_namespace_that_denies_everything() -> Result<()> {
    hand_over_where_everything_is_denied(Workload::Init)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn dedicated_voters_work_in_a_namespace_that_denies_everything() -> Result<()> {
    hand_over_where_everything_is_denied(Workload::InitDeployment)
}

fn hand_over_where_everything_is_denied(workload: Workload) -> Result<()> {
    TestCluster::of_test()?.with_network_policies(|| {
        let deny_all = |namespace: &Namespace, _: &mut Value| namespace.apply(DENY_ALL).map(drop);
        run_changed(workload, Backend::Raft, Retries::Forbidden, deny_all, |release| {
            ensure_only_sidecars_are_reachable(release)?;
            release.deploy(NEW_LIMIT, &[])?;
            release.wait_activation(NEW_LIMIT)
        })
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn isolate_closes_the_applications_port() -> Result<()> {
    TestCluster::of_test()?.with_network_policies(|| {
        run_changed(
            Workload::InitDeployment,
            Backend::Raft,
            Retries::Forbidden,
            |_, _| Ok(()),
            |release| ensure_only_sidecars_are_reachable(release),
        )
    })
}

fn ensure_only_sidecars_are_reachable(release: &Release<'_>) -> Result<()> {
    let namespace = release.namespace;
    let probe = start_probe(namespace)?;
    for agent in release.wait_rolled_out()? {
        namespace.wait("the probe to reach a sidecar", TIMEOUT, || {
            let response = get_from(&probe, &agent, REPLICATE)?;
            ensure!(response["status_code"] == 200, "{response}");
            Ok(Some(()))
        })?;
        // The test's own connections are not filtered, so this shows that the application listens.
        agent.application(APPROVER_PORT).get_json("/health")?;
        let response = get_from(&probe, &agent, APPROVER_PORT)?;
        ensure!(response["status_code"] == 0, "a pod reached the application of {}: {response}", agent.pod);
    }
    Ok(())
}

/// Starts an OPA that is not an agent. Its `http.send` makes requests from a pod.
fn start_probe(namespace: &Namespace) -> Result<Client> {
    let mut probe = manifests::opa("probe", 1);
    let labels =
        probe["spec"]["template"]["metadata"]["labels"].as_object_mut().context("find the labels")?;
    labels.remove(ENGINE_LABEL);
    namespace.apply(PROBE_EGRESS)?;
    namespace.apply(&probe.to_string())?;
    let pods = namespace.wait_ready_pods("app=probe", 1, TIMEOUT)?;
    let address = pods[0]["status"]["podIP"].as_str().context("find the probe's address")?;
    let probe = Client::new(format!("http://{address}:{OPA_PORT}"));
    // The pod has no readiness probe.
    namespace.wait("the probe to listen", TIMEOUT, || probe.get_json("/health").map(Some))?;
    // OPA allows `http.send` in policies, but not in ad hoc queries.
    let body = "package probe\n\nresponse := http.send(input)\n".to_owned();
    probe
        .send(&Request { method: "PUT", path: "/v1/policies/probe".into(), body, ..Request::default() })?
        .json()?;
    Ok(probe)
}

/// The response that the probe gets. Its `status_code` is 0 if there is none.
fn get_from(probe: &Client, agent: &Agent, port: u16) -> Result<Value> {
    let url = format!("http://{}:{port}/health", agent.address);
    let call = json!({"method": "GET", "url": url, "timeout": "3s", "raise_error": false});
    let body = json!({"input": call}).to_string();
    let request =
        Request { method: "POST", path: "/v1/data/probe/response".into(), body, ..Request::default() };
    Ok(probe.send(&request)?.json()?["result"].take())
}
