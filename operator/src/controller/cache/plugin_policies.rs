//! Finds the network plugins' own kinds of policy, which a NetworkPolicy of Decree could loosen.
//!
//! Each kind has its own selector language, so any such policy in the namespace or the cluster counts. They are listed and
//! cached, because a watch would need their CRDs to exist.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client, ResourceExt};
use parking_lot::Mutex;
use tokio::time::timeout;

const CACHE_TTL: Duration = Duration::from_secs(25);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

struct Kind {
    /// The API groups and versions under which a cluster may store it. The first that exists counts.
    apis: &'static [(&'static str, &'static str)],
    name: &'static str,
    is_namespaced: bool,
}

const CILIUM: &[(&str, &str)] = &[("cilium.io", "v2")];
const CALICO: &[(&str, &str)] = &[("crd.projectcalico.org", "v1"), ("projectcalico.org", "v3")];
const ANTREA: &[(&str, &str)] = &[("crd.antrea.io", "v1beta1")];
const POLICY_API: &str = "policy.networking.k8s.io";
/// The chart's RBAC rules list the same.
const KINDS: [Kind; 8] = [
    Kind { apis: CILIUM, name: "CiliumNetworkPolicy", is_namespaced: true },
    Kind { apis: CILIUM, name: "CiliumClusterwideNetworkPolicy", is_namespaced: false },
    Kind { apis: CALICO, name: "NetworkPolicy", is_namespaced: true },
    Kind { apis: CALICO, name: "GlobalNetworkPolicy", is_namespaced: false },
    Kind { apis: ANTREA, name: "NetworkPolicy", is_namespaced: true },
    Kind { apis: ANTREA, name: "ClusterNetworkPolicy", is_namespaced: false },
    Kind { apis: &[(POLICY_API, "v1alpha1")], name: "BaselineAdminNetworkPolicy", is_namespaced: false },
    Kind { apis: &[(POLICY_API, "v1alpha2")], name: "ClusterNetworkPolicy", is_namespaced: false },
];

/// The index of a kind, and a namespace. A result without one holds for all namespaces.
type Key = (usize, Option<String>);

/// The recent results of the search.
#[derive(Debug, Default)]
pub(crate) struct PluginPolicies {
    entries: Mutex<HashMap<Key, (Instant, Option<String>)>>,
}

impl PluginPolicies {
    /// Says why such a policy may select pods in `namespace`, if one may.
    ///
    /// # Errors
    /// Fails if the API server does not respond, so that it is unknown.
    pub(crate) async fn find(&self, client: &Client, namespace: &str) -> Result<Option<String>, String> {
        for (index, kind) in KINDS.iter().enumerate() {
            let found = match self.cached(index, namespace) {
                Some(found) => found,
                None => {
                    let listed = list(client, kind, namespace).await?;
                    let scope = (kind.is_namespaced && listed.is_some()).then(|| namespace.to_owned());
                    let found = listed.flatten();
                    self.entries.lock().insert((index, scope), (Instant::now(), found.clone()));
                    found
                }
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    #[expect(clippy::option_option, reason = "a cache of optional values")]
    fn cached(&self, index: usize, namespace: &str) -> Option<Option<String>> {
        let mut entries = self.entries.lock();
        entries.retain(|_, (at, _)| at.elapsed() < CACHE_TTL);
        let entry = entries.get(&(index, None)).or_else(|| entries.get(&(index, Some(namespace.to_owned()))));
        entry.map(|(_, found)| found.clone())
    }
}

/// Returns `None` if the cluster lacks the kind.
async fn list(client: &Client, kind: &Kind, namespace: &str) -> Result<Option<Option<String>>, String> {
    for (group, version) in kind.apis {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind.name));
        let api: Api<DynamicObject> = if kind.is_namespaced {
            Api::namespaced_with(client.clone(), namespace, &resource)
        } else {
            Api::all_with(client.clone(), &resource)
        };
        let name = format!("{}.{group}", resource.plural);
        let listed = timeout(LIST_TIMEOUT, api.list_metadata(&ListParams::default().limit(1))).await;
        let cause = match listed.map_err(|_| format!("Failed to list {name} within {LIST_TIMEOUT:?}"))? {
            Ok(list) => {
                list.items.first().map(|policy| format!("{name}/{} may select the agents", policy.name_any()))
            }
            Err(kube::Error::Api(status)) if status.code == 404 => continue,
            Err(kube::Error::Api(status)) if status.code == 403 => {
                Some(format!("The operator may not list {name}, which could select the agents"))
            }
            Err(error) => return Err(format!("Failed to list {name}: {error}")),
        };
        return Ok(Some(cause));
    }
    Ok(None)
}
