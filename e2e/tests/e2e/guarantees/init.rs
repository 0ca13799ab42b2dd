//! What `decree init` writes for an awkward chart is accepted by the API server, and gets working pods.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::fixtures::cli::Cli;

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
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: DEPLOYMENT}, maxReplicas: 2}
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

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_awkward_chart_gets_pods_and_its_policies_are_checked() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    cluster.in_namespace("init", |namespace| {
        let level = "pod-security.kubernetes.io/enforce=restricted";
        cluster.kubectl(&["label", "namespace", namespace.name(), level])?;
        let cli = Cli::new(namespace)?;
        let manifests = MANIFESTS.replace("DEPLOYMENT", NAME).replace("IMAGE", &cluster.image("opa"));
        std::fs::write(cli.file("chart.yaml"), manifests)?;
        cli.script(
            "kubectl apply -n shop -f chart.yaml --dry-run=server
             decree init -n shop -f chart.yaml --replicate 'PUT /v1/' --state-check /v1/data --restricted
             decree validate --production -f decree
             kubectl apply -k decree",
        )?;

        // The autoscaler must find the StatefulSet, or it stays at one pod.
        namespace.make_volumes_writable(3)?;
        let engines = namespace.list_json("decisionengines", "")?;
        let engine = engines[0]["metadata"]["name"].as_str().context("find the engine's name")?;
        namespace.wait_agents(engine, 3, TIMEOUT)?;
        let check = "decree check --production -n shop";
        let report =
            namespace.wait("the production checks to pass", TIMEOUT, || cli.script(check).map(Some))?;
        ensure!(!report.contains("ConnectionUnverified"), "{report}");

        namespace.kubectl(&["delete", "networkpolicy", &format!("{engine}-agents")])?;
        let run = cli.try_script(check)?;
        ensure!(run.code == Some(1), "{run:?}");
        for expected in
            ["FAIL  ClientsBlocked", "FAIL  PeersBlocked", "FAIL  EgressBlocked", "the API server at "]
        {
            ensure!(run.stdout.contains(expected), "{expected}: {run:?}");
        }
        Ok(())
    })
}
