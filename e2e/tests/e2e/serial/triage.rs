//! The Kubernetes part of the triage guide, as written. Under steady load, calls reach the model pods that it adds.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use decree_e2e::client::Request;
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides;
use decree_e2e::fixtures::tutorial::{self, Step, Terminal};
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::{Namespace, TestCluster, install};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::applications::triage::{CLUSTER_HEADING, GUIDE};

const ENGINE: &str = "triage";
const RULES_PODS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(300);
/// Well below the time after which a sidecar closes an idle connection.
const PACE: Duration = Duration::from_millis(100);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_guide_is_deployed_and_added_model_pods_get_calls() -> Result<()> {
    let namespace = TestCluster::of_test()?.reserve_namespace("support")?;
    follow(&namespace).inspect_err(|_| namespace.explain())
}

fn follow(namespace: &Namespace) -> Result<()> {
    let cluster = namespace.cluster();
    let registry = cluster.image("operator").replace("/operator:dev", "");
    // The cluster has no registry, so the test loads the image onto the nodes.
    let setup = format!("podman() {{ :; }}\nREGISTRY={registry}\ncd docs/examples/triage");
    let mut terminal = Terminal::new(&install::target_directory(cluster)?.join("debug"), &setup)?;
    load_image(cluster, &format!("{registry}/triage:v1"), &terminal.add_example("triage")?)?;
    let steps = tutorial::steps(guides::after(GUIDE, CLUSTER_HEADING)?);
    let [Step::Run(deploy), Step::Run(load), Step::Run(scale)] = steps[..] else {
        bail!("the guide's steps have changed: {steps:?}");
    };
    let mut run = |script: &str, model_pods: usize| {
        let result = terminal.run(cluster.command_inside("sh"), script)?;
        ensure!(result.code == Some(0), "{result:?}");
        namespace.wait_agents(ENGINE, RULES_PODS + model_pods, TIMEOUT)?;
        Ok(result.stdout)
    };
    run(deploy, 2)?;
    let token = namespace.kubectl(&["create", "token", "triage-writer", "--audience=triage.support"])?;
    teach(namespace, &token)?;
    tutorial::ensure_shown("model-0: …\nmodel-1: …", &run(load, 2)?)?;

    let stop = AtomicBool::new(false);
    let called = Mutex::new(BTreeSet::<String>::new());
    std::thread::scope(|scope| {
        let client = scope.spawn(|| decide_until(&stop, namespace, &token, &called));
        stop_after(&stop, || {
            run(scale, 4)?;
            namespace.wait("a call to every model pod", TIMEOUT, || {
                let pods = called.lock().clone();
                ensure!(pods.len() == 4 || client.is_finished(), "{pods:?}");
                Ok(Some(()))
            })
        })?;
        join(client)?
    })?;
    namespace.wait_reported_digests_equal(ENGINE, TIMEOUT)
}

fn load_image(cluster: &TestCluster, name: &str, example: &Path) -> Result<()> {
    let part = cluster.parts().ensure_triage(&Progress::new())?;
    let image = Image::of_python(name, &part.join("packages"))?
        .with_directory("app", example)?
        .with_directory("app/minilm", &part.join("minilm"))?;
    images::load(cluster, &image)
}

fn post(path: &str, id: &str, token: &str, body: &Value) -> Request {
    let headers = vec![
        ("content-type", "application/json".into()),
        ("authorization", format!("Bearer {}", token.trim())),
    ];
    Request { headers, body: body.to_string(), ..Request::post_token(path, id) }
}

/// Adds an example, and waits until every pod has it.
fn teach(namespace: &Namespace, token: &str) -> Result<()> {
    let model = namespace.service_client("model")?;
    let example = json!({"team": "accounts", "text": "I forgot my password"});
    model.send_acknowledged(&post("/examples", "example", token, &example), TIMEOUT)?;
    let refused = model.send(&post("/examples", "refused", "invalid", &example))?;
    ensure!(refused.status == 401, "{refused:?}");
    for agent in namespace.wait_agents(ENGINE, RULES_PODS + 2, TIMEOUT)? {
        agent.read_after_barrier("/state")?;
    }
    Ok(())
}

/// Keeps one connection to each rules pod busy, and collects the model pods that respond.
fn decide_until(
    stop: &AtomicBool,
    namespace: &Namespace,
    token: &str,
    called: &Mutex<BTreeSet<String>>,
) -> Result<()> {
    let mut clients = Vec::new();
    for pod in namespace.wait_ready_pods("app=rules", RULES_PODS, TIMEOUT)? {
        clients.push(Agent::of_pod(&pod)?.replicated());
    }
    let ticket = json!({"text": "I cannot log in"});
    for (number, client) in clients.iter().cycle().enumerate() {
        if stop.load(Ordering::SeqCst) {
            break;
        }
        let request = post("/tickets", &format!("ticket-{number}"), token, &ticket);
        let decision = client.send_acknowledged(&request, TIMEOUT)?.json()?;
        // On a busy machine, a call can time out.
        if let Some(pod) = decision["match"]["pod"].as_str() {
            ensure!(decision["queue"] == "accounts", "{pod} lacks the example: {decision}");
            called.lock().insert(pod.to_owned());
        }
        std::thread::sleep(PACE);
    }
    Ok(())
}
