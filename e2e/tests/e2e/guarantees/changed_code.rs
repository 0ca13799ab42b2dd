//! In a class with no strategy and no snapshot source, other code waits instead of replaying the commands.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::agents::{Agent, is_serving};
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::manifests::{self, APPROVER_PORT};
use decree_e2e::{Namespace, TestCluster, install};
use decree_wire::code::{CODE_VARIABLE, Code};
use serde_json::{Value, json};

use super::handover::fixture::{ENGINE, GUIDE, NEW_LIMIT, OLD_LIMIT};

const TIMEOUT: Duration = Duration::from_secs(180);
const PODS: usize = 3;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_deployment_waits_until_its_release_is_undone_or_accepted() -> Result<()> {
    run("Deployment", Backend::Raft, |namespace, workload| {
        namespace.restart(workload)?;
        wait_released(namespace, workload)?;

        // The exclusion also applies to the code that is already recorded.
        namespace.kubectl(&["set", "env", workload, "LOG_LEVEL=debug"])?;
        wait_at_gate(namespace, "variable LOG_LEVEL")?;
        patch_class(namespace, "rollout", &json!({"ignore": ["LOG_*"]}))?;
        wait_released(namespace, workload)?;

        set_limit(namespace, workload, NEW_LIMIT)?;
        wait_at_gate(namespace, "args")?;
        namespace.kubectl(&["rollout", "undo", workload])?;
        wait_released(namespace, workload)?;

        namespace.kubectl(&["set", "env", workload, "REGION=eu"])?;
        wait_at_gate(namespace, "variable REGION")?;
        namespace.accept_code(ENGINE, TIMEOUT)?;
        wait_released(namespace, workload)?;

        namespace.kubectl(&["annotate", "decisionengine", ENGINE, "decree.dev/accept-code-"])?;
        namespace.restart(workload)?;
        wait_released(namespace, workload)
    })
}

/// An `OrderedReady` StatefulSet does not replace the waiting pod by itself.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_stateful_set_waits_until_its_release_is_undone_or_the_class_can_hand_over() -> Result<()> {
    run("StatefulSet", Backend::Raft, |namespace, workload| {
        set_limit(namespace, workload, NEW_LIMIT)?;
        wait_at_gate(namespace, "args")?;
        namespace.kubectl(&["rollout", "undo", workload])?;
        wait_released(namespace, workload)?;

        set_limit(namespace, workload, NEW_LIMIT)?;
        wait_at_gate(namespace, "args")?;
        namespace.patch_engine(ENGINE, &json!({"spec": {"snapshots": {}}}).to_string())?;
        patch_class(namespace, "snapshot", &json!({"http": {"save": "/snapshot", "load": "/restore"}}))?;
        wait_released(namespace, workload)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_new_image_waits_without_a_snapshot_source_and_takes_over_with_one() -> Result<()> {
    run("Deployment", Backend::Raft, |namespace, workload| {
        let cluster = namespace.cluster();
        let release = |name: &str| {
            let binary = install::target_directory(cluster)?.join("debug/approver");
            let image = Image::of_binary(&cluster.image(name), &binary)?.with_environment("RELEASE", name);
            images::load(cluster, &image)?;
            namespace.kubectl(&["set", "image", workload, &format!("rules={}", image.name())])
        };
        let wait_handover = |number: u64| {
            wait_released(namespace, workload)?;
            let rollout = namespace.get_json("decisionengine", ENGINE)?["status"]["rollouts"][0].clone();
            ensure!(rollout["activation"] == number, "{rollout}");
            Ok(())
        };
        release("second-approver")?;
        wait_at_gate(namespace, "image")?;
        namespace.patch_engine(ENGINE, &json!({"spec": {"snapshots": {}}}).to_string())?;
        patch_class(namespace, "snapshot", &json!({"http": {"save": "/snapshot", "load": "/restore"}}))?;
        wait_handover(1)?;
        release("third-approver")?;
        wait_handover(2)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_re_created_engine_knows_the_code_from_its_log() -> Result<()> {
    run("Deployment", Backend::Kafka, |namespace, workload| {
        namespace.scale(workload, 0)?;
        namespace.wait("all pods to stop", TIMEOUT, || {
            Ok(namespace.agent_pods(ENGINE)?.is_empty().then_some(()))
        })?;
        namespace.kubectl(&["delete", "decisionengine", ENGINE, "--cascade=foreground"])?;
        set_limit(namespace, workload, NEW_LIMIT)?;
        namespace.apply_on(engine()?, Backend::Kafka)?;
        namespace.scale(workload, PODS)?;
        namespace.wait_engine_message(ENGINE, "Advice", &["CodeChanged", "(args)"], TIMEOUT)?;
        ensure!(!namespace.agent_pods(ENGINE)?.iter().any(is_serving), "the new code serves");
        namespace.kubectl(&["rollout", "undo", workload])?;
        wait_released(namespace, workload)
    })
}

/// The rollout guide's engine, without snapshots.
fn engine() -> Result<Value> {
    let mut engine = guides::examples(GUIDE)?.pop().context("find the guide's engine")?;
    engine["spec"].as_object_mut().context("find the spec")?.remove("snapshots");
    engine["spec"]["agents"][0].as_object_mut().context("find the class")?.remove("snapshot");
    Ok(engine)
}

/// Runs `scenario` after a payment that only the old limit approves. It gets the workload's kind and name.
fn run(kind: &str, backend: Backend, scenario: impl FnOnce(&Namespace, &str) -> Result<()>) -> Result<()> {
    TestCluster::of_test()?.in_namespace("code", |namespace| {
        namespace.apply_on(engine()?, backend)?;
        let mut workload = manifests::approvers(ENGINE, PODS, OLD_LIMIT, &[]);
        workload["kind"] = json!(kind);
        namespace.apply(&workload.to_string())?;
        let agents = namespace.wait_agents(ENGINE, PODS, TIMEOUT)?;
        ensure_only_the_template_counts(namespace)?;
        let body = json!({"id": "first", "payer": "ann", "amount": OLD_LIMIT}).to_string();
        let payment = Request { body, ..Request::post_token("/payments", "first") };
        let decision = agents[0].replicated().send(&payment)?.json()?;
        ensure!(decision["approved"] == true, "{decision}");
        scenario(namespace, &format!("{kind}/{ENGINE}").to_lowercase())
    })
}

/// Kubernetes has added the volume of the ServiceAccount before the webhook saw the pod.
fn ensure_only_the_template_counts(namespace: &Namespace) -> Result<()> {
    let pod = namespace.agent_pods(ENGINE)?.remove(0);
    let variables = pod["spec"]["initContainers"][0]["env"].as_array().context("find the variables")?;
    let variable = variables.iter().find(|variable| variable["name"] == CODE_VARIABLE);
    let code: Code =
        serde_json::from_str(variable.and_then(|found| found["value"].as_str()).unwrap_or_default())?;
    ensure!(code.parts.keys().eq(["args", "image"]), "{code:?}");
    Ok(())
}

fn set_limit(namespace: &Namespace, workload: &str, limit: u64) -> Result<()> {
    let path = "/spec/template/spec/containers/0/args/1";
    let patch = json!([{"op": "replace", "path": path, "value": limit.to_string()}]).to_string();
    namespace.kubectl(&["patch", workload, "--type=json", "-p", &patch]).map(drop)
}

fn patch_class(namespace: &Namespace, field: &str, value: &Value) -> Result<()> {
    let patch = json!([{"op": "add", "path": format!("/spec/agents/0/{field}"), "value": value}]).to_string();
    namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=json", "-p", &patch]).map(drop)
}

/// Waits for a pod whose `part` differs, and checks that it has applied nothing.
fn wait_at_gate(namespace: &Namespace, part: &str) -> Result<()> {
    namespace.wait_engine_message(ENGINE, "Advice", &["CodeChanged", &format!("({part})")], TIMEOUT)?;
    let (serving, waiting): (Vec<_>, Vec<_>) =
        namespace.agent_pods(ENGINE)?.into_iter().partition(is_serving);
    ensure!(serving.len() >= PODS - 1 && waiting.len() == 1, "{} pods serve", serving.len());
    let held = Agent::of_pod(&waiting[0])?.application(APPROVER_PORT).get_json("/snapshot")?;
    ensure!(held == json!([]), "the waiting pod has {held}");
    Ok(())
}

/// Waits until the rollout has ended and the condition has cleared, and checks that the payment is still approved.
fn wait_released(namespace: &Namespace, workload: &str) -> Result<()> {
    namespace.wait_rollout(workload)?;
    for agent in namespace.wait_agents(ENGINE, PODS, TIMEOUT)? {
        let held = agent.read_after_barrier("/snapshot")?;
        ensure!(held[0]["approved"] == true && held[0]["limit"] == OLD_LIMIT, "{} has {held}", agent.pod);
    }
    namespace.wait("CodeChanged to clear", TIMEOUT, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].take();
        ensure!(!status.to_string().contains("CodeChanged"), "{status}");
        Ok(Some(()))
    })
}
