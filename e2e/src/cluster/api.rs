//! Reads Kubernetes objects through one long-running `kubectl proxy`. Tests poll several times per second,
//! and starting a process per poll accounted for half of their cost.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::client::{Client, Request};
use crate::cluster::TestCluster;
use crate::cluster::process::{self, Program};

const PROCESS: &str = "kubectl-proxy";
/// A fixed port is safe because the switch namespace has its own loopback interface.
const PORT: u16 = 8001;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Frequently read kinds: kubectl names, API path prefix and plural.
const KINDS: [(&[&str], &str, &str); 7] = [
    (&["pod", "pods"], "api/v1", "pods"),
    (&["secret", "secrets"], "api/v1", "secrets"),
    (&["event", "events"], "api/v1", "events"),
    (&["service", "services"], "api/v1", "services"),
    (&["serviceaccount", "serviceaccounts"], "api/v1", "serviceaccounts"),
    (&["decisionengine", "decisionengines"], "apis/decree.dev/v1alpha1", "decisionengines"),
    (&["consensusgroup", "consensusgroups"], "apis/decree.dev/v1alpha1", "consensusgroups"),
];

/// Starts the proxy and waits until it responds.
pub(crate) fn start(cluster: &TestCluster) -> Result<()> {
    Program::new(PROCESS, "switch", cluster.parts.kubernetes.join("kubectl"))
        .arg(format!("--kubeconfig={}", cluster.kubeconfig().display()))
        .args(["proxy".to_owned(), format!("--port={PORT}")])
        .start(cluster)?;
    process::wait_ready(cluster, &[PROCESS], TIMEOUT, || cluster.read("/version").map(drop))
}

impl TestCluster {
    /// Gets an object. If it does not exist, the error contains `NotFound`.
    pub fn get(&self, namespace: &str, kind: &str, name: &str) -> Result<Value> {
        match self.path(namespace, kind) {
            Some(path) => self.read(&format!("{path}/{name}")),
            None => self.kubectl_json(&["--namespace", namespace, "get", kind, name]),
        }
    }

    /// Lists objects of a kind. An empty selector matches all.
    pub fn list(&self, namespace: &str, kind: &str, selector: &str) -> Result<Vec<Value>> {
        let mut list = match self.path(namespace, kind) {
            Some(path) => self.read(&format!("{path}?labelSelector={}", encoded(selector)))?,
            None => self.kubectl_json(&["--namespace", namespace, "get", kind, "--selector", selector])?,
        };
        match list["items"].take() {
            Value::Array(items) => Ok(items),
            other => bail!("a list of {kind} has items {other}"),
        }
    }

    /// Whether a namespace exists, even if it is terminating.
    pub fn has_namespace(&self, name: &str) -> Result<bool> {
        let found = match self.as_external() {
            None => self.read(&format!("/api/v1/namespaces/{name}")),
            Some(_) => self.kubectl_json(&["get", "namespace", name]),
        };
        match found {
            Err(error) if error.to_string().contains("(NotFound)") => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// Returns a container's log.
    pub(crate) fn container_log(&self, namespace: &str, pod: &str, container: &str) -> Result<String> {
        if self.as_external().is_some() {
            return self.kubectl(&["--namespace", namespace, "logs", pod, "--container", container]);
        }
        self.get_text(&format!("/api/v1/namespaces/{namespace}/pods/{pod}/log?container={container}"))
    }

    /// API path of a kind. `None` for other kinds and for external clusters, which are read with kubectl.
    fn path(&self, namespace: &str, kind: &str) -> Option<String> {
        let (_, group, plural) = KINDS.iter().find(|(names, ..)| names.contains(&kind))?;
        self.as_external().is_none().then(|| format!("/{group}/namespaces/{namespace}/{plural}"))
    }

    fn read(&self, path: &str) -> Result<Value> {
        serde_json::from_str(&self.get_text(path)?)
            .with_context(|| format!("parse the response to GET {path}"))
    }

    fn get_text(&self, path: &str) -> Result<String> {
        let client =
            self.api.get_or_init(|| Client::with_timeout(format!("http://127.0.0.1:{PORT}"), TIMEOUT));
        let request = Request { method: "GET", path: path.to_owned(), ..Request::default() };
        let reply = self.inside(|| client.send(&request))?;
        if reply.status != 200 {
            let status: Value = serde_json::from_str(&reply.body).unwrap_or_default();
            // Same format as kubectl.
            let reason = status["reason"].as_str().unwrap_or("Unknown");
            bail!("Error from server ({reason}): {}", status["message"].as_str().unwrap_or(&reply.body));
        }
        Ok(reply.body)
    }
}

/// Percent-encodes a label selector for a query string.
fn encoded(selector: &str) -> String {
    let byte = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => char::from(byte).to_string(),
        other => format!("%{other:02X}"),
    };
    selector.bytes().map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_selector_is_percent_encoded() {
        assert_eq!(encoded("app=a,decree.dev/b in (c)"), "app%3Da%2Cdecree.dev%2Fb%20in%20%28c%29");
    }
}
