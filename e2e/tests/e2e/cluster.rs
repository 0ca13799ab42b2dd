//! Smoke tests for the test cluster itself: pods on every node, Services, DNS, volumes and Kafka.

mod kafka;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::cluster::NODES;
use decree_e2e::cluster::images;
use decree_e2e::{Image, TestCluster};

const OPA: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: opa}
spec:
  replicas: 3
  selector: {matchLabels: {app: opa}}
  template:
    metadata: {labels: {app: opa}}
    spec:
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
        labelSelector: {matchLabels: {app: opa}}
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: opa
        image: decree-e2e-opa:1
        readinessProbe: {httpGet: {path: /health, port: 8181}, periodSeconds: 1}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
        resources: {limits: {memory: 256Mi}}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes:
      - name: data
        persistentVolumeClaim: {claimName: data}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: opa}
spec: {selector: {app: opa}, ports: [{port: 80, targetPort: 8181}]}
";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn pods_run_on_every_node_reach_services_by_dns_and_restart_when_killed() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    let image = Image::of_binary("decree-e2e-opa:1", &cluster.parts().opa_binary())?.with_command(&[
        "run",
        "--server",
        "--addr=:8181",
    ]);
    images::load(&cluster, &image)?;

    cluster.in_namespace("bed", |ns| {
        ns.apply(OPA)?;
        let pods = ns.wait_ready_pods("app=opa", 3, Duration::from_secs(60))?;
        let nodes: BTreeSet<&str> = pods.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect();
        ensure!(nodes.len() == NODES, "the pods are on {nodes:?} only");

        let url = format!("http://{}/health", ns.service_address("opa")?);
        let get_status = || ns.cluster().inside(|| Ok(ureq::get(&url).call()?.status().as_u16()));
        let status =
            ns.wait("the Service from the switch", Duration::from_secs(60), || get_status().map(Some))?;
        ensure!(status == 200, "the Service returned {status}");

        let names = r#"[http.send({"method": "GET", "url": "http://opa/health"}).status_code,
                        net.lookup_ip_addr("kafka-1.kafka")[_]]"#;
        for pod in pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str()) {
            // If either lookup fails, OPA prints nothing and still exits successfully.
            ns.wait("DNS lookups in a pod", Duration::from_secs(60), || {
                let output = ns.exec(pod, "opa", &["/opa", "eval", "--format=raw", names])?;
                let expected = r#"[200,"10.77.0.11"]"#;
                ensure!(output.split_whitespace().collect::<String>() == expected, "{pod} sees {output:?}");
                Ok(Some(()))
            })?;
        }

        let first = pods.first().and_then(|pod| pod["metadata"]["name"].as_str()).context("find a pod")?;
        let restarts = || -> Result<u64> {
            let pod = ns.get_json("pod", first)?;
            pod["status"]["containerStatuses"][0]["restartCount"].as_u64().context("read the restart count")
        };
        for kill in 1..=3 {
            ns.kill_container(first, "opa", "SIGKILL")?;
            ns.wait("the killed container to restart", Duration::from_secs(60), || {
                Ok((restarts()? >= kill).then_some(()))
            })?;
            ns.wait_ready_pods("app=opa", 3, Duration::from_secs(60))?;
        }
        Ok(())
    })
}
