//! Remediation for running agents. They are evicted one at a time when nothing else helps, and exactly one
//! disruption budget protects them. Services that bypass the log and outdated pods are reported.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::agents::{message_of, status_of};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "policy";
const TIMEOUT: Duration = Duration::from_secs(60);
const START_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn exactly_one_disruption_budget_prevents_evicting_all_agents_at_once() -> Result<()> {
    TestCluster::of_test()?.in_namespace("budget", |namespace| {
        namespace.apply(&manifests::opa_engine(namespace.cluster(), ENGINE).to_string())?;
        namespace.apply(&manifests::opa(ENGINE, 2).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 2, START_TIMEOUT)?;
        let budget = format!("decree-{ENGINE}.opa");
        let counts_both = |budget: &str| {
            namespace.wait(&format!("budget {budget} to count both"), TIMEOUT, || {
                let found = namespace.get_json("poddisruptionbudget", budget)?;
                ensure!(found["status"]["currentHealthy"] == 2, "{}", found["status"]);
                Ok(Some(found))
            })
        };
        let found = counts_both(&budget)?;
        ensure!(found["spec"]["maxUnavailable"] == 1, "{}", found["spec"]);
        ensure!(found["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow", "{}", found["spec"]);
        evict(namespace, &agents[0].pod)?;
        let refusal = match evict(namespace, &agents[1].pod) {
            Ok(()) => bail!("both agents were evicted at once"),
            Err(refusal) => format!("{refusal:#}"),
        };
        ensure!(refusal.contains("disruption budget"), "{refusal}");
        println!("the second eviction: {}", refusal.lines().last().unwrap_or_default());
        namespace.wait_agents(ENGINE, 2, START_TIMEOUT)?;

        // Decree must remove its budget, because evictions fail for a pod that two budgets select.
        let user_budget = json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "own"},
            "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": ENGINE}}},
        });
        namespace.apply(&user_budget.to_string())?;
        let condition = namespace.wait_engine_reason(ENGINE, "OtherDisruptionBudget", TIMEOUT)?;
        println!("{}", condition["message"]);
        ensure!(message_of(&condition).contains("PodDisruptionBudget own selects"), "{condition}");
        namespace.wait("Decree's budget to be deleted", TIMEOUT, || {
            ensure!(names(namespace, "poddisruptionbudget")? == ["own"], "it still exists");
            Ok(Some(()))
        })?;
        let agents = namespace.wait_agents(ENGINE, 2, START_TIMEOUT)?;
        counts_both("own")?;
        evict(namespace, &agents[0].pod).context("evict a pod that one budget selects")?;
        namespace.kubectl(&["delete", "poddisruptionbudget", "own"])?;
        wait_no_condition(namespace, "OtherDisruptionBudget")?;
        namespace.wait("Decree's budget to be recreated", TIMEOUT, || {
            ensure!(names(namespace, "poddisruptionbudget")? == [budget.as_str()], "it does not exist");
            Ok(Some(()))
        })
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn services_that_bypass_the_log_and_outdated_pods_are_reported() -> Result<()> {
    TestCluster::of_test()?.in_namespace("around", |namespace| {
        let mut engine = manifests::opa_engine(namespace.cluster(), ENGINE);
        namespace.apply(&engine.to_string())?;
        namespace.apply(&manifests::opa(ENGINE, 1).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 1, START_TIMEOUT)?;
        let service = |name: &str, target: Value| {
            json!({
                "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
                "spec": {"selector": {"app": ENGINE}, "ports": [{"port": 80, "targetPort": target}]},
            })
        };
        namespace.apply(&service("named", json!("http")).to_string())?;
        namespace.apply(&service("numbered", json!(manifests::OPA_PORT)).to_string())?;
        let condition = namespace.wait_engine_reason(ENGINE, "Bypassed", TIMEOUT)?;
        println!("{}", condition["message"]);
        ensure!(message_of(&condition).contains("Service numbered"), "{condition}");
        ensure!(!message_of(&condition).contains("Service named"), "{condition}");
        namespace.kubectl(&["delete", "service", "numbered"])?;
        wait_no_condition(namespace, "Bypassed")?;

        // The test cluster does not enforce NetworkPolicies, so only the object can be checked.
        let policy = namespace.wait("a NetworkPolicy", TIMEOUT, || {
            namespace.get_json("networkpolicy", &format!("decree-{ENGINE}.opa")).map(Some)
        })?;
        let ports = policy["spec"]["ingress"][0]["ports"].to_string();
        ensure!(ports.contains("8180") && ports.contains("8182") && !ports.contains("8181"), "{ports}");
        let annotate = |annotation| namespace.kubectl(&["annotate", "service", "named", annotation]);
        annotate("prometheus.io/port=8181")?;
        namespace.wait_engine_message(
            ENGINE,
            "Advice",
            &["Service named has prometheus.io/port"],
            TIMEOUT,
        )?;
        annotate("prometheus.io/port-")?;
        namespace.wait("no advice about the scrape", TIMEOUT, || {
            let status = namespace.get_json("decisionengine", ENGINE)?["status"].to_string();
            Ok((!status.contains("prometheus.io/port")).then_some(()))
        })?;
        yield_to_a_plugin_s_policy(namespace)?;
        engine["spec"]["agents"][0]["replicate"]["isolate"] = json!(false);
        namespace.apply(&engine.to_string())?;
        namespace.wait("no NetworkPolicy", TIMEOUT, || {
            ensure!(names(namespace, "networkpolicy")?.is_empty(), "it still exists");
            Ok(Some(()))
        })?;

        engine["spec"]["agents"][0]["app"]["port"] = json!(manifests::OPA_PORT + 1);
        namespace.apply(&engine.to_string())?;
        let condition = namespace.wait_engine_reason(ENGINE, "PodsOutdated", TIMEOUT)?;
        println!("{}", condition["message"]);
        ensure!(
            message_of(&condition).contains(&agents[0].pod) && message_of(&condition).contains("app.port"),
            "{condition}"
        );
        engine["spec"]["agents"][0]["app"]["port"] = json!(manifests::OPA_PORT);
        namespace.apply(&engine.to_string())?;
        wait_no_condition(namespace, "PodsOutdated")
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn pods_without_a_sidecar_are_found_and_replaced() -> Result<()> {
    TestCluster::of_test()?.in_namespace("uninjected", |namespace| {
        let label = format!("{}={ENGINE}", manifests::ENGINE_LABEL);
        namespace.start_recorder_engine(ENGINE, TIMEOUT)?;
        let mut deployment = manifests::recorders(ENGINE, 1, &[]);
        unlabelled(&mut deployment["spec"]["template"]);
        let mut ownerless = manifests::recorder_pod(ENGINE);
        unlabelled(&mut ownerless);
        ownerless["metadata"]["labels"] = json!({"app": "lone"});
        namespace.apply(&deployment.to_string())?;
        namespace.apply(&ownerless.to_string())?;
        let owned = pod_name(&namespace.wait_ready_pods(&format!("app={ENGINE}"), 1, START_TIMEOUT)?[0])?;
        namespace.wait_ready_pods("app=lone", 1, START_TIMEOUT)?;

        // Simulates a pod that started while the webhook was unavailable.
        namespace.kubectl(&["label", "pod", "lone", &label])?;
        let condition = namespace.wait_engine_reason(ENGINE, "BareAgents", TIMEOUT)?;
        println!("{}", condition["message"]);
        ensure!(message_of(&condition).contains("lone"), "{condition}");
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        ensure!(engine["status"]["agents"]["summary"] == "0/1", "{}", engine["status"]["agents"]);

        namespace.kubectl(&["label", "pod", &owned, &label])?;
        let event = namespace.wait_event(&owned, "evicted by Decree", TIMEOUT)?;
        println!("{}: {}", event["reason"], event["message"]);
        namespace.wait("a replacement pod", START_TIMEOUT, || {
            let pods = namespace.list_json("pods", &format!("app={ENGINE}"))?;
            ensure!(pods.iter().all(|pod| pod["metadata"]["name"] != owned.as_str()), "{owned} still exists");
            Ok(Some(()))
        })?;
        ensure!(
            namespace.get_json("pod", "lone")?["metadata"]["deletionTimestamp"].is_null(),
            "the pod without an owner is terminating"
        );
        namespace.delete_pod("lone")?;
        wait_no_condition(namespace, "BareAgents")
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_pod_with_leftover_state_is_evicted_or_reported_if_it_has_no_owner() -> Result<()> {
    TestCluster::of_test()?.in_namespace("evicted", |namespace| {
        namespace.apply(&manifests::counter_engine(namespace.cluster(), ENGINE).to_string())?;
        let deployment = manifests::counters_on_disk(ENGINE, 2);
        let mut ownerless = deployment["spec"]["template"].clone();
        ownerless["apiVersion"] = json!("v1");
        ownerless["kind"] = json!("Pod");
        ownerless["metadata"]["name"] = json!("lone");
        ownerless["metadata"]["labels"]["app"] = json!("lone");
        namespace.apply(&deployment.to_string())?;
        namespace.apply(&ownerless.to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, START_TIMEOUT)?;
        let owned: Vec<&str> =
            agents.iter().map(|agent| agent.pod.as_str()).filter(|pod| *pod != "lone").collect();
        let group = |pod: &str| format!("decree.{}.{ENGINE}.{pod}", namespace.name());
        let groups = || namespace.cluster().kafka_tool("kafka-consumer-groups", &["--list"], None);
        namespace.wait("a consumer group for each agent", TIMEOUT, || {
            let listed = groups()?;
            ensure!(agents.iter().all(|agent| listed.contains(&group(&agent.pod))), "{listed}");
            Ok(Some(()))
        })?;

        // Apply some commands first. Until then, a restart leaves no state behind and needs no eviction.
        let client = namespace.service_client(ENGINE)?;
        for number in 0..3 {
            let request = Request::post_token("/increment", &format!("one-{number}"));
            client.send_with_retries(&request, TIMEOUT).last?;
        }
        for agent in &agents {
            agent.read_after_barrier("/count")?;
        }
        for pod in &owned {
            namespace.kill_container(pod, "counter", "SIGKILL")?;
        }
        for pod in &owned {
            let event = namespace.wait_event(pod, "evicted by Decree", START_TIMEOUT)?;
            println!("{}: {}", event["reason"], event["message"]);
        }
        namespace.wait("replacements for both pods", START_TIMEOUT, || {
            let engine = namespace.get_json("decisionengine", ENGINE)?;
            ensure!(engine["status"]["agents"]["summary"] == "3/3", "{}", engine["status"]);
            let pods = names(namespace, "pods")?;
            ensure!(owned.iter().all(|pod| !pods.contains(&(*pod).to_owned())), "{pods:?}");
            Ok(Some(()))
        })?;
        namespace.wait("their consumer groups to be deleted", TIMEOUT, || {
            let listed = groups()?;
            ensure!(owned.iter().all(|pod| !listed.contains(&group(pod))), "{listed}");
            ensure!(listed.contains(&group("lone")), "{listed}");
            Ok(Some(()))
        })?;

        namespace.kill_container("lone", "counter", "SIGKILL")?;
        let condition = namespace.wait_engine_reason(ENGINE, "EvictionCalledFor", TIMEOUT)?;
        println!("{}", condition["message"]);
        ensure!(
            message_of(&condition).contains("lone") && message_of(&condition).contains("no controller"),
            "{condition}"
        );
        namespace.wait_event("lone", "no controller owns the pod", TIMEOUT)?;
        ensure!(
            namespace.get_json("pod", "lone")?["metadata"]["deletionTimestamp"].is_null(),
            "the pod without an owner is terminating"
        );
        Ok(())
    })
}

fn evict(namespace: &Namespace, pod: &str) -> Result<()> {
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod, "namespace": namespace.name()},
    });
    let path = format!("/api/v1/namespaces/{}/pods/{pod}/eviction", namespace.name());
    namespace
        .cluster()
        .kubectl_with_input(&["create", "--raw", &path, "-f", "-"], &eviction.to_string())
        .map(drop)
}

/// Needs Decree's NetworkPolicy, and ends with it. The CRD stays, because it is harmless without objects.
fn yield_to_a_plugin_s_policy(namespace: &Namespace) -> Result<()> {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "ciliumnetworkpolicies.cilium.io"},
        "spec": {
            "group": "cilium.io", "scope": "Namespaced",
            "names": {"kind": "CiliumNetworkPolicy", "plural": "ciliumnetworkpolicies"},
            "versions": [{"name": "v2", "served": true, "storage": true, "schema": schema}],
        },
    });
    namespace.apply(&crd.to_string())?;
    let policy =
        json!({"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": "web"}});
    namespace.wait("the CRD", TIMEOUT, || namespace.apply(&policy.to_string()).map(Some))?;
    namespace.wait_engine_message(
        ENGINE,
        "IsolationMissing",
        &["ciliumnetworkpolicies.cilium.io/web"],
        TIMEOUT,
    )?;
    ensure!(names(namespace, "networkpolicy")?.is_empty(), "Decree's policy would loosen that one");
    namespace.kubectl(&["delete", "ciliumnetworkpolicies", "web"])?;
    wait_no_condition(namespace, "IsolationMissing")?;
    ensure!(names(namespace, "networkpolicy")?.len() == 1, "the port stays open");
    Ok(())
}

fn wait_no_condition(namespace: &Namespace, condition: &str) -> Result<()> {
    namespace.wait(&format!("no condition {condition}"), TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        ensure!(status_of(&engine, condition).is_none(), "{}", engine["status"]["conditions"]);
        Ok(Some(()))
    })
}

fn names(namespace: &Namespace, kind: &str) -> Result<Vec<String>> {
    namespace.list_json(kind, "")?.iter().map(pod_name).collect()
}

fn pod_name(object: &Value) -> Result<String> {
    object["metadata"]["name"].as_str().map(str::to_owned).context("find an object's name")
}

fn unlabelled(template: &mut Value) {
    if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
        labels.remove(manifests::ENGINE_LABEL);
    }
}
