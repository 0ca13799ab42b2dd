//! Named ports route to the sidecar, probes reach the application, and a failing liveness probe still
//! restarts it.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::agents::ensure_same_commands_once;
use decree_e2e::fixtures::manifests;
use decree_e2e::fixtures::namespace::restart_count;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::{CONTAINER, port};
use serde_json::{Value, json};

const ENGINE: &str = "policy";
/// A Service that the user had before installing Decree.
const USER_SERVICE: &str = "own";
const CHANGES: usize = 12;
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_user_service_with_a_named_port_routes_through_the_sidecar() -> Result<()> {
    TestCluster::of_test()?.in_namespace("named", |namespace| {
        namespace.apply(&manifests::opa_engine(namespace.cluster(), ENGINE).to_string())?;
        let mut opa = manifests::opa(ENGINE, 3);
        let container = &mut opa["spec"]["template"]["spec"]["containers"][0];
        let health = json!({"httpGet": {"path": "/health", "port": "http"}, "timeoutSeconds": 10});
        container["startupProbe"] = json!({"tcpSocket": {"port": "http"}, "failureThreshold": 60});
        container["readinessProbe"] = health.clone();
        container["livenessProbe"] = health;
        namespace.apply(&opa.to_string())?;
        namespace.apply(&user_service().to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, Duration::from_secs(120))?;

        let client = namespace.service_client(USER_SERVICE)?;
        for number in 0..CHANGES {
            // OPA responds with 204 for a new document.
            let request = change("PUT", format!("/v1/data/named/k{number}"), number);
            let reply = client.send_with_retries(&request, TIMEOUT).last?;
            ensure!(reply.status < 300, "{request:?}: {reply:?}");
            ensure!(reply.header("decree-position").is_some(), "the request bypassed the log: {reply:?}");
        }
        let expected: Value = (0..CHANGES).map(|number| (format!("k{number}"), json!(number))).collect();
        for agent in &agents {
            let found = agent.read_after_barrier("/v1/data/named")?;
            ensure!(found["result"] == expected, "{}: {found}", agent.pod);
            let pod = namespace.get_json("pod", &agent.pod)?;
            let container = &pod["spec"]["containers"][0];
            let entry = &container["ports"][0];
            ensure!(entry["name"] == "http" && entry["containerPort"] == port::REPLICATE, "{entry}");
            for probe in ["startupProbe", "readinessProbe"] {
                let ports = [&container[probe]["httpGet"]["port"], &container[probe]["tcpSocket"]["port"]];
                ensure!(ports.contains(&&json!(manifests::OPA_PORT)), "{probe}: {}", container[probe]);
            }
            ensure!(restart_count(&pod, "opa")? == 0, "a probe failed: {}", pod["status"]);
        }
        println!("{CHANGES} changes through a Service with targetPort http are in every pod");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_failing_liveness_probe_restarts_the_application_and_replay_rebuilds_it() -> Result<()> {
    TestCluster::of_test()?.in_namespace("liveness", |namespace| {
        namespace.apply(&manifests::replicated_recorder_engine(namespace.cluster(), ENGINE).to_string())?;
        let mut recorders = manifests::recorders(ENGINE, 2, &[]);
        recorders["spec"]["template"]["spec"]["containers"][0]["livenessProbe"] = json!({
            "httpGet": {"path": "/livez", "port": "http"},
            "periodSeconds": 1, "timeoutSeconds": 10, "failureThreshold": 2
        });
        namespace.apply(&recorders.to_string())?;
        let agents = namespace.wait_agents(ENGINE, 2, Duration::from_secs(120))?;
        let service = namespace.service_client(ENGINE)?;
        for number in 0..CHANGES {
            let reply = service.send_with_retries(&change("POST", "/decisions".to_owned(), number), TIMEOUT);
            ensure!(reply.last?.status == 200, "change {number} was not applied");
        }

        let unhealthy = &agents[0];
        let application = unhealthy.application(manifests::RECORDER_PORT);
        let reply = application.send(&change("POST", "/sicken".to_owned(), 0))?;
        ensure!(reply.status == 200, "{reply:?}");
        wait_restarted(namespace, &unhealthy.pod)?;
        let event = namespace.wait_event(&unhealthy.pod, "failed liveness probe", TIMEOUT)?;
        println!("{}: {}", unhealthy.pod, event["message"]);

        let agents = namespace.wait_agents(ENGINE, 2, Duration::from_secs(120))?;
        ensure!(agents.iter().any(|agent| agent.pod == unhealthy.pod), "the pod was replaced");
        for agent in &agents {
            agent.wait_recorded(CHANGES, TIMEOUT)?;
        }
        let recorded = ensure_same_commands_once(&agents)?;
        ensure!(recorded.len() == CHANGES, "{} commands were recorded", recorded.len());
        let pod = namespace.get_json("pod", &unhealthy.pod)?;
        ensure!(restart_count(&pod, CONTAINER)? == 0, "the sidecar was restarted as well: {}", pod["status"]);
        Ok(())
    })
}

fn wait_restarted(namespace: &Namespace, pod: &str) -> Result<()> {
    namespace.wait("the application to be restarted", Duration::from_secs(120), || {
        let pod = namespace.get_json("pod", pod)?;
        ensure!(restart_count(&pod, "recorder")? > 0, "{}", pod["status"]["containerStatuses"]);
        Ok(Some(()))
    })
}

fn user_service() -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": USER_SERVICE},
        "spec": {"selector": {"app": ENGINE}, "ports": [{"port": 80, "targetPort": "http"}]},
    })
}

fn change(method: &'static str, path: String, number: usize) -> Request {
    let headers = vec![("content-type", "application/json".to_owned())];
    Request { method, path, id: Some(format!("change-{number}")), headers, body: number.to_string() }
}
