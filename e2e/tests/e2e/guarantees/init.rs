//! What `decree init` writes for an awkward chart is accepted by the API server, and gets working pods.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::{Namespace, TestCluster};

const TIMEOUT: Duration = Duration::from_secs(180);
/// Valid for a Deployment, but not for a StatefulSet, an engine or a Service.
const NAME: &str = "3rd.party-risk-scoring-and-fraud-decisions-for-card-payments-in-europe";
/// `DEPLOYMENT` and `IMAGE` are replaced. The volume has the name that the log's claim usually gets.
const MANIFESTS: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: DEPLOYMENT}
spec:
  replicas: 2.0
  progressDeadlineSeconds: 600
  strategy: {rollingUpdate: {maxSurge: 1}}
  selector: {matchLabels: {app: risk}}
  template:
    metadata: {labels: {app: risk}}
    spec:
      hostname: risk
      setHostnameAsFQDN: yes
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: {matchLabels: {app: risk}}
        matchLabelKeys: [pod-template-hash]
      volumes: [{name: decree, downwardAPI: {defaultMode: 0444, items: []}}]
      containers:
      - name: opa
        image: IMAGE
        args: [run, --server, '--addr=0.0.0.0:8181', --log-level=error]
        ports: [{containerPort: 8181}]
        resources: {requests: {cpu: 0.01}}
        securityContext: {capabilities: {drop: [NET_RAW]}}
        volumeMounts: [{name: decree, mountPath: /pod, readOnly: on}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: risk}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: DEPLOYMENT}, minReplicas: 2, maxReplicas: 2}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: risk}
spec: {minAvailable: 1, selector: {matchLabels: {app: risk}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny-all}
spec: {podSelector: {}, policyTypes: [Ingress, Egress]}
";
/// Its log volume needs a claim in each pod, so the Deployment becomes a StatefulSet.
const ENGINE_WITH_LOG_VOLUME: &str = "\
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: risk}
spec:
  consensusGroup: {name: risk}
  sidecar: {volume: {name: log}}
  agents: [{class: app, app: {port: 8181}, replicate: {rules: [{methods: [PUT], pathPrefix: /v1/}]}}]
";
const CHECK: &str = "decree check --production -n shop";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_awkward_chart_gets_pods_and_its_policies_are_checked() -> Result<()> {
    TestCluster::of_test()?.in_namespace("init", |namespace| {
        let cli = Cli::new(namespace)?;
        let engine = install(namespace, &cli, "--replicate 'PUT /v1/'", 2)?;
        let group = namespace.get_json("consensusgroup", &engine)?;
        ensure!(group["status"]["dedicatedVoters"] == true, "{group}");

        namespace.kubectl(&["delete", "networkpolicy", &format!("{engine}-voters")])?;
        ensure_check_fails(&cli, &["FAIL  PeersBlocked", "from the voters to the cluster's DNS"])?;
        ensure_agents_need_their_policy(namespace, &cli, &engine)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_awkward_chart_gets_pods_as_a_stateful_set() -> Result<()> {
    TestCluster::of_test()?.in_namespace("init-set", |namespace| {
        let cli = Cli::new(namespace)?;
        std::fs::write(cli.file("engine.yaml"), ENGINE_WITH_LOG_VOLUME)?;
        // The autoscaler must find the StatefulSet, or it stays at one pod.
        let engine = install(namespace, &cli, "-f engine.yaml", 3)?;
        ensure_agents_need_their_policy(namespace, &cli, &engine)
    })
}

/// Applies what `decree init` writes with `flags`, waits for `pods` and for the checks, and returns the engine's name.
fn install(namespace: &Namespace, cli: &Cli<'_>, flags: &str, pods: usize) -> Result<String> {
    let cluster = namespace.cluster();
    let level = "pod-security.kubernetes.io/enforce=restricted";
    cluster.kubectl(&["label", "namespace", namespace.name(), level])?;
    let manifests = MANIFESTS.replace("DEPLOYMENT", NAME).replace("IMAGE", &cluster.image("opa"));
    std::fs::write(cli.file("chart.yaml"), manifests)?;
    cli.script(&format!(
        "kubectl apply -n shop -f chart.yaml --dry-run=server
         decree init -n shop -f chart.yaml {flags} --state-check /v1/data --restricted
         decree validate --production -f decree
         kubectl apply -k decree"
    ))?;

    let engines = namespace.list_json("decisionengines", "")?;
    let engine = engines[0]["metadata"]["name"].as_str().context("find the engine's name")?;
    namespace.wait_agents(engine, pods, TIMEOUT)?;
    let report = namespace.wait("the production checks to pass", TIMEOUT, || cli.script(CHECK).map(Some))?;
    ensure!(!report.contains("ConnectionUnverified"), "{report}");
    Ok(engine.to_owned())
}

fn ensure_agents_need_their_policy(namespace: &Namespace, cli: &Cli<'_>, engine: &str) -> Result<()> {
    namespace.kubectl(&["delete", "networkpolicy", &format!("{engine}-agents")])?;
    ensure_check_fails(
        cli,
        &["FAIL  ClientsBlocked", "FAIL  PeersBlocked", "FAIL  EgressBlocked", "the API server at "],
    )
}

fn ensure_check_fails(cli: &Cli<'_>, expected: &[&str]) -> Result<()> {
    let run = cli.try_script(CHECK)?;
    ensure!(run.code == Some(1), "{run:?}");
    for text in expected {
        ensure!(run.stdout.contains(text), "{text}: {run:?}");
    }
    Ok(())
}
