//! The objects that a chart has beside its Deployment.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{DEPLOYMENT, INIT, VALIDATE, deployment_with_claim, directory_with, documents, written};
use crate::support::assert_script;

const OWN_PODS: &str = "{matchLabels: {app: opa}}";

/// Runs `init` on `deployment` and on objects that are given as an API version, a kind and a spec.
fn convert(deployment: &str, others: &[(&str, &str, &str)], expected_note: &str) -> TempDir {
    let objects = others.iter().map(|(version, kind, spec)| {
        format!("---\n{{apiVersion: {version}, kind: {kind}, metadata: {{name: opa}}, spec: {spec}}}\n")
    });
    let directory = directory_with(&format!("{deployment}{}", objects.collect::<String>()));
    assert_script(
        directory.path(),
        &format!("{INIT} --state-check /v1/data --start-empty"),
        0,
        expected_note,
    );
    directory
}

fn with_policy(spec: &str, expected_note: &str) -> TempDir {
    convert(DEPLOYMENT, &[("networking.k8s.io/v1", "NetworkPolicy", spec)], expected_note)
}

/// The spec of each new policy.
fn added_policies<const N: usize>(directory: &TempDir) -> [Value; N] {
    let policies =
        documents(directory, "engine.yaml").into_iter().filter(|object| object["kind"] == "NetworkPolicy");
    policies.map(|mut policy| policy["spec"].take()).collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn a_namespace_that_denies_everything_gets_exactly_the_connections_that_agents_and_voters_need() {
    let directory =
        with_policy("{podSelector: {}, policyTypes: [Ingress, Egress]}", "only within the namespace");
    assert_script(directory.path(), VALIDATE, 0, "is valid");
    let tcp = |port: u16| json!({"port": port, "protocol": "TCP"});
    let agents = json!({"matchLabels": {"decree.dev/engine": "opa"}});
    let voters = json!({"matchLabels": {"decree.dev/voter": "opa"}});
    let dns = json!({"ports": [{"port": 53, "protocol": "UDP"}, tcp(53), {"port": 5353, "protocol": "UDP"}, tcp(5353)]});
    let operator = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "decree-system"}},
        "podSelector": {"matchLabels": {"app.kubernetes.io/name": "decree", "app.kubernetes.io/component": "operator"}},
    });
    let for_agents = json!({
        "podSelector": agents,
        "policyTypes": ["Ingress", "Egress"],
        "ingress": [
            {"from": [{"podSelector": {}}], "ports": [tcp(7072)]},
            {"from": [{"podSelector": agents}], "ports": [tcp(7073)]},
            {"from": [{"podSelector": voters}], "ports": [tcp(7073)]},
            {"from": [operator], "ports": [tcp(7073)]},
        ],
        "egress": [
            {"to": [{"podSelector": agents}], "ports": [tcp(7073)]},
            {"to": [{"podSelector": voters}], "ports": [tcp(7073)]},
            {"to": [operator], "ports": [tcp(8443)]},
            dns,
            {"ports": [tcp(443), tcp(6443)]},
        ],
    });
    let for_voters = json!({
        "podSelector": voters,
        "policyTypes": ["Ingress", "Egress"],
        "ingress": [
            {"from": [{"podSelector": voters}], "ports": [tcp(7073)]},
            {"from": [{"podSelector": agents}], "ports": [tcp(7073)]},
            {"from": [operator], "ports": [tcp(7073)]},
        ],
        "egress": [
            {"to": [{"podSelector": voters}], "ports": [tcp(7073)]},
            {"to": [{"podSelector": agents}], "ports": [tcp(7073)]},
            {"to": [operator], "ports": [tcp(8443)]},
            dns,
        ],
    });
    assert_eq!(added_policies::<2>(&directory), [for_agents, for_voters]);
    let elsewhere = format!("{VALIDATE} --operator-namespace ops");
    assert_script(
        directory.path(),
        &elsewhere,
        1,
        "from the operator in namespace ops to class app on port 7073",
    );
}

#[test]
fn the_applications_clients_and_no_others_reach_the_sidecar() {
    let edge = json!([{"namespaceSelector": {"matchLabels": {"name": "edge"}}}]);
    let spec = |selector: &str| {
        format!("{{podSelector: {selector}, ingress: [{{from: {edge}, ports: [{{port: 8181}}]}}]}}")
    };

    let own = with_policy(&spec(OWN_PODS), "now admits clients to port 7072 instead of 8181");
    assert_script(own.path(), VALIDATE, 0, "is valid");
    let [changed] = written(&own, "resources.yaml");
    assert_eq!(changed["spec"]["ingress"], json!([{"from": edge, "ports": [{"port": 7072}]}]));
    // No policy restricts the voters, so they get none.
    let [added] = added_policies(&own);
    assert!(added.to_string().contains("decree.dev/voter"), "{added}");
    assert_eq!(added["policyTypes"], json!(["Ingress"]));
    assert!(!added.to_string().contains("7072"), "{added}");

    // Other workloads still need the port.
    let shared = with_policy(&spec("{}"), "FAIL  AppPortExposed");
    let [unchanged] = written(&shared, "resources.yaml");
    assert_eq!(unchanged["spec"]["ingress"][0]["ports"], json!([{"port": 8181}]));
    let [for_agents, for_voters] = added_policies(&shared);
    assert_eq!(for_agents["ingress"][0], json!({"from": edge, "ports": [{"port": 7072, "protocol": "TCP"}]}));
    assert_eq!(for_voters["policyTypes"], json!(["Ingress"]));
}

#[test]
fn pods_that_vote_need_no_rules_for_dedicated_voters() {
    let deny_all =
        ("networking.k8s.io/v1", "NetworkPolicy", "{podSelector: {}, policyTypes: [Ingress, Egress]}");
    let directory = convert(&deployment_with_claim(""), &[deny_all], "only within the namespace");
    assert_script(directory.path(), VALIDATE, 0, "is valid");
    let [added] = added_policies(&directory);
    assert!(!added.to_string().contains("decree.dev/voter"), "{added}");
}

#[test]
fn a_deployments_rollout_autoscaler_and_budget_are_kept() {
    let autoscaler = "{scaleTargetRef: {kind: Rollout, name: opa}, minReplicas: 2, maxReplicas: 30}";
    let budget = format!("{{minAvailable: 1, selector: {OWN_PODS}}}");
    let others = [
        ("argoproj.io/v1alpha1", "Rollout", "{workloadRef: {kind: Deployment, name: opa}}"),
        ("autoscaling/v2", "HorizontalPodAutoscaler", autoscaler),
        ("policy/v1", "PodDisruptionBudget", &budget),
    ];
    let directory = convert(&DEPLOYMENT.replace("replicas: 2", "replicas: 0"), &others, "opa scales on CPU");
    assert_script(directory.path(), VALIDATE, 0, "is valid");
    let kept: [Value; 3] = written(&directory, "resources.yaml");
    for (object, (_, kind, spec)) in kept.iter().zip(others) {
        assert_eq!(object["spec"], serde_yaml::from_str::<Value>(spec).unwrap(), "{kind}");
    }
}

#[test]
fn a_quota_without_room_for_the_voters_is_reported() {
    let quota = ("v1", "ResourceQuota", "{hard: {persistentvolumeclaims: 2}}");
    convert(DEPLOYMENT, &[quota], "FAIL  QuotaTooSmall: persistentvolumeclaims of ResourceQuota opa");
}

#[test]
fn a_stateful_sets_autoscalers_and_budgets_keep_a_quorum() {
    let keda =
        "{scaleTargetRef: {name: opa}, idleReplicaCount: 0, maxReplicaCount: 2, fallback: {replicas: 1}}";
    let budget = format!("{{minAvailable: 1, selector: {OWN_PODS}}}");
    let others = [("keda.sh/v1alpha1", "ScaledObject", keda), ("policy/v1", "PodDisruptionBudget", &budget)];
    let directory =
        convert(&deployment_with_claim(""), &others, "ScaledObject opa now keeps at least 3 pods");
    assert_script(directory.path(), VALIDATE, 0, "is valid");
    let [keda, budget] = written(&directory, "resources.yaml");
    let expected = json!({
        "scaleTargetRef": {"kind": "StatefulSet", "name": "opa"},
        "minReplicaCount": 3, "maxReplicaCount": 3, "fallback": {"replicas": 3},
    });
    assert_eq!(keda["spec"], expected);
    assert_eq!(budget["spec"], json!({"maxUnavailable": 1, "selector": {"matchLabels": {"app": "opa"}}}));
}

#[test]
fn the_notes_say_to_trust_one_more_proxy() {
    let directory = directory_with(DEPLOYMENT);
    let script = format!("{INIT} --state-check /v1/data >out 2>&1 && grep -c 'trust one more proxy' out");
    assert_script(directory.path(), &script, 0, "1");
}

#[test]
fn only_an_autoscaler_on_cpu_gets_a_warning() {
    let horizontal = ("autoscaling/v2", "HorizontalPodAutoscaler");
    let keda = ("keda.sh/v1alpha1", "ScaledObject");
    let metric = |kind: &str, field: &str, fields: &str| {
        format!(
            "maxReplicas: 9, metrics: [{{type: {kind}, {field}: {{{fields}, target: {{type: Utilization}}}}}}]"
        )
    };
    for ((version, kind), metrics, is_on_cpu) in [
        (horizontal, "maxReplicas: 9", true),
        (horizontal, &metric("Resource", "resource", "name: cpu"), true),
        (horizontal, &metric("ContainerResource", "containerResource", "name: cpu, container: opa"), true),
        (horizontal, &metric("Resource", "resource", "name: memory"), false),
        (keda, "triggers: [{type: cpu}]", true),
        (keda, "triggers: [{type: prometheus}]", false),
    ] {
        let spec = format!("{{scaleTargetRef: {{kind: Deployment, name: opa}}, {metrics}}}");
        let autoscaler =
            format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: opa}}, spec: {spec}}}");
        let directory = directory_with(&format!("{DEPLOYMENT}---\n{autoscaler}\n"));
        let script =
            format!("{INIT} --state-check /v1/data >out 2>&1 && grep -c '{kind} opa scales on CPU' out");
        let (code, count) = if is_on_cpu { (0, "1") } else { (1, "0") };
        assert_script(directory.path(), &script, code, count);
    }
}

#[test]
fn a_rollout_hands_over_its_replicas_and_what_cannot_be_converted_is_named() {
    let others = [
        ("argoproj.io/v1alpha1", "Rollout", "{replicas: 4, workloadRef: {kind: Deployment, name: opa}}"),
        ("autoscaling.k8s.io/v1", "VerticalPodAutoscaler", "{targetRef: {kind: Rollout, name: opa}}"),
        ("flagger.app/v1beta1", "Canary", "{targetRef: {kind: Deployment, name: opa}}"),
    ];
    let directory = convert(
        &deployment_with_claim(""),
        &others,
        "in.yaml: Canary opa still refers to Deployment opa, in spec.targetRef",
    );
    assert_script(directory.path(), VALIDATE, 1, "FAIL  StaleReference: spec.targetRef of Canary opa");
    let [set] = written(&directory, "workload.yaml");
    assert_eq!(set["spec"]["replicas"], 4);
    let [vertical, _canary] = written(&directory, "resources.yaml");
    assert_eq!(vertical["spec"]["targetRef"], json!({"kind": "StatefulSet", "name": "opa"}));
}

#[test]
fn prometheus_scrapes_through_the_sidecar() {
    let annotations = "annotations: {prometheus.io/port: '8181', checks: 'http://%%host%%:8181/metrics'}";
    let deployment =
        DEPLOYMENT.replace("{labels: {app: opa}}", &format!("{{labels: {{app: opa}}, {annotations}}}"));
    let service = format!("{{selector: {}, ports: [{{port: 8181}}]}}", "{app: opa}");
    let pod_monitor =
        format!("{{selector: {OWN_PODS}, podMetricsEndpoints: [{{portNumber: 8181}}, {{port: api}}]}}");
    let others = [
        ("v1", "Service", service.as_str()),
        ("monitoring.coreos.com/v1", "PodMonitor", &pod_monitor),
        ("monitoring.coreos.com/v1", "ServiceMonitor", "{selector: {}, endpoints: [{targetPort: 8181}]}"),
    ];
    let directory = convert(&deployment, &others, "annotation checks names port 8181");
    let [workload] = written(&directory, "workload.yaml");
    assert_eq!(workload["spec"]["template"]["metadata"]["annotations"]["prometheus.io/port"], "7072");
    let [_service, pods, services] = written(&directory, "resources.yaml");
    assert_eq!(pods["spec"]["podMetricsEndpoints"], json!([{"portNumber": 7072}, {"port": "api"}]));
    assert_eq!(services["spec"]["endpoints"], json!([{"targetPort": 7072}]));
}

#[test]
fn names_that_only_a_deployment_may_have_are_replaced() {
    let name = format!("3rd.{}", "x".repeat(60));
    let deployment = deployment_with_claim("")
        .replacen("name: opa", &format!("name: {name}"), 1)
        .replace("name: key,", "name: decree,");
    let autoscaler = format!("{{scaleTargetRef: {{kind: Deployment, name: {name}}}, maxReplicas: 3}}");
    let others = [("autoscaling/v2", "HorizontalPodAutoscaler", autoscaler.as_str())];
    let directory = convert(&deployment, &others, "The StatefulSet is called 3rd-xxx");
    assert_script(directory.path(), VALIDATE, 0, "is valid");
    let [set] = written(&directory, "workload.yaml");
    assert_eq!(set["metadata"]["name"].as_str().unwrap().len(), 52);
    assert_eq!(set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"], "decree-log");
    let [autoscaler] = written(&directory, "resources.yaml");
    assert_eq!(autoscaler["spec"]["scaleTargetRef"]["name"], set["metadata"]["name"]);
}
