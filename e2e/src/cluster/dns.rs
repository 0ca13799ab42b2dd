//! Cluster DNS: a CoreDNS process in the switch namespace, behind the `kube-dns` Service.

use std::fs;

use anyhow::{Context, Result};

use crate::cluster::TestCluster;
use crate::cluster::process::Program;

pub(crate) fn start(cluster: &TestCluster) -> Result<()> {
    let corefile = format!(
        ".:53 {{
    errors
    ready 127.0.0.1:8181
    kubernetes cluster.local in-addr.arpa {{
        kubeconfig {}
        ttl 5
    }}
    cache 5
}}
",
        cluster.kubeconfig().display()
    );
    let file = cluster.dir().join("Corefile");
    fs::write(&file, corefile).with_context(|| format!("write {}", file.display()))?;
    let program = Program::new("coredns", "switch", cluster.parts.coredns.join("coredns"));
    program.args(["-conf".to_owned(), file.display().to_string()]).start(cluster)?;
    Ok(())
}

/// Succeeds once CoreDNS has synced the cluster's Services.
pub(crate) fn is_ready(cluster: &TestCluster) -> Result<()> {
    cluster.inside(|| {
        ureq::get("http://127.0.0.1:8181/ready")
            .config()
            .proxy(None)
            .build()
            .call()
            .context("check CoreDNS readiness")?;
        Ok(())
    })
}
