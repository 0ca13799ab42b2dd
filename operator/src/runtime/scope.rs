//! The namespaces that the operator serves.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_crds::DecisionEngine;
use futures::future::join_all;
use kube::api::ListParams;
use kube::{Api, Client};
use tokio::time::{sleep, timeout};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks of the namespaces that were forbidden at startup.
const RECHECK_INTERVAL: Duration = Duration::from_secs(15);

/// The namespaces to watch. They do not change while the process runs.
#[derive(Debug)]
pub(super) struct Scope {
    /// `None` means all namespaces.
    pub(super) namespaces: Option<BTreeSet<String>>,
    forbidden: Vec<String>,
}

impl Scope {
    /// Takes a comma-separated list, and leaves out the namespaces that the operator may not read.
    ///
    /// Deleting a namespace deletes the operator's Role in it. Its watches would never sync, and the operator would
    /// serve no other namespace either.
    pub(super) async fn resolve(client: &Client, list: Option<&str>) -> Self {
        let listed = parse(list.unwrap_or_default());
        if listed.is_empty() {
            return Self { namespaces: None, forbidden: Vec::new() };
        }
        let mut checks = Vec::new();
        for namespace in &listed {
            checks.push(is_allowed(client, namespace));
        }
        let results = join_all(checks).await;
        let mut namespaces = BTreeSet::new();
        let mut forbidden = Vec::new();
        for (namespace, allowed) in listed.into_iter().zip(results) {
            if allowed == Some(false) {
                tracing::error!(
                    %namespace,
                    "skipping a namespace without the operator's Role; apply the chart again, or change watchNamespaces"
                );
                forbidden.push(namespace);
            } else {
                namespaces.insert(namespace);
            }
        }
        Self { namespaces: Some(namespaces), forbidden }
    }

    /// Waits until a namespace that was left out can be read, and returns it.
    pub(super) async fn newly_allowed(self, client: Client) -> String {
        loop {
            sleep(RECHECK_INTERVAL).await;
            for namespace in &self.forbidden {
                if is_allowed(&client, namespace).await == Some(true) {
                    return namespace.clone();
                }
            }
        }
    }
}

fn parse(list: &str) -> BTreeSet<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Whether the operator may list the namespace's engines, or `None` if the request failed for another reason.
async fn is_allowed(client: &Client, namespace: &str) -> Option<bool> {
    let api = Api::<DecisionEngine>::namespaced(client.clone(), namespace);
    let first = ListParams::default().limit(1);
    match timeout(REQUEST_TIMEOUT, Box::pin(api.list(&first))).await.ok()? {
        Ok(_) => Some(true),
        Err(kube::Error::Api(status)) if status.code == 403 => Some(false),
        Err(_) => None,
    }
}
