//! Runs kube-proxy on every node and in the switch namespace, to route Service addresses.

use std::fs;

use anyhow::{Context, Result};
use serde_json::json;

use crate::cluster::process::Program;
use crate::cluster::{POD_RANGE, TestCluster};

/// Starts kube-proxy on `host` under the name of `node`. The switch is not a node, so it borrows a node's
/// name.
pub(crate) fn start(cluster: &TestCluster, host: &str, node: &str) -> Result<()> {
    let config = json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "mode": "iptables",
        "clusterCIDR": POD_RANGE,
        "hostnameOverride": node,
        "clientConnection": {"kubeconfig": cluster.dir().join("pki/kube-proxy.kubeconfig")},
        // The conntrack table is shared with the host and must not be resized.
        "conntrack": {"maxPerCore": 0, "min": 0},
        "oomScoreAdj": 0,
    });
    let name = process_name(host);
    let file = cluster.dir().join(format!("{name}.json"));
    fs::write(&file, config.to_string()).with_context(|| format!("write {}", file.display()))?;
    let program = Program::new(name, host, cluster.parts.kubernetes.join("kube-proxy"));
    program.arg(format!("--config={}", file.display())).start(cluster)?;
    Ok(())
}

pub(crate) fn process_name(host: &str) -> String {
    format!("kube-proxy-{host}")
}

/// Whether the proxy of a host has written its rules.
pub(crate) fn is_ready(cluster: &TestCluster, host: &str) -> Result<()> {
    cluster.inside_host(host, || {
        ureq::get("http://127.0.0.1:10256/healthz")
            .config()
            .proxy(None)
            .build()
            .call()
            .context("check kube-proxy health")?;
        Ok(())
    })
}
