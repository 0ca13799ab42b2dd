//! Plans the NetworkPolicies that close the applications' own ports.
//!
//! Policies add up, and Decree's allows every other port. So it has none where another policy selects the pods.

use std::collections::BTreeSet;
use std::sync::Arc;

use decree_crds::labels;
use decree_wire::document::Mode;
use decree_wire::pod::port;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use super::protection::{difference, selecting};
use crate::admission::inject::metadata::Status;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::spec::{Class, Engine};
use crate::resources;

/// The policies to apply or delete.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Isolation {
    pub(crate) policies: Vec<NetworkPolicy>,
    /// The policies to delete, as name and UID.
    pub(crate) gone: Vec<(String, String)>,
    /// The classes whose port is closed.
    pub(crate) classes: Vec<String>,
    pub(crate) alerts: Vec<Alert>,
}

/// `policies` are all those in the engine's namespace. `plugin_policy` says why a network plugin's own kind of policy may
/// select the pods, if one may.
pub(crate) fn plan(
    engine: &Engine,
    all_pods: &[Arc<Pod>],
    policies: &[Arc<NetworkPolicy>],
    plugin_policy: Option<&str>,
) -> Isolation {
    let mut isolation = Isolation::default();
    let mut wanted = Vec::new();
    for class in engine.classes.iter().filter(|class| class.isolate) {
        let is_agent = |pod: &&Pod| pods::class(pod, engine) == Some(class) && !pods::is_terminal(pod);
        let pods: Vec<&Pod> = all_pods.iter().map(AsRef::as_ref).filter(is_agent).collect();
        // Only a pod's labels tell which other policies select it.
        if class.isolates_by_default && pods.is_empty() {
            continue;
        }
        let placeholder = placeholder_pod(class, engine);
        let checked = if pods.is_empty() { vec![&placeholder] } else { pods.clone() };
        let others = selecting(engine, &checked, policies, ingress_selector);
        let pinned = pinned_ports(&pods);
        if !others.is_empty() {
            let names = pods::format_names(others.iter().map(String::as_str));
            let cause = format!("NetworkPolicy {names} selects agents of class {}", class.name);
            isolation.alerts.push(missing(class, &pinned, &cause, ""));
        } else if let Some(cause) = plugin_policy.filter(|_| class.isolates_by_default) {
            let alternative = " If no such policy selects the agents, set it to true instead.";
            isolation.alerts.push(missing(class, &pinned, cause, alternative));
        } else {
            wanted.push(resources::network_policy::isolation(engine, class, &pinned, &declared_ports(&pods)));
            isolation.classes.push(class.name.clone());
        }
    }
    (isolation.policies, isolation.gone) = difference(engine, wanted, policies);
    isolation
}

fn ingress_selector(policy: &NetworkPolicy) -> Option<&LabelSelector> {
    let spec = policy.spec.as_ref()?;
    let has_ingress =
        spec.policy_types.as_ref().is_none_or(|types| types.iter().any(|kind| kind == "Ingress"));
    if has_ingress { spec.pod_selector.as_ref() } else { None }
}

/// A stand-in pod with only Decree's labels, for matching selectors before any real pod exists.
fn placeholder_pod(class: &Class, engine: &Engine) -> Pod {
    let labels = [(labels::ENGINE, &engine.name.name), (labels::CLASS, &class.name)];
    let labels = labels.map(|(key, value)| (key.to_owned(), value.clone())).into();
    Pod { metadata: ObjectMeta { labels: Some(labels), ..ObjectMeta::default() }, ..Pod::default() }
}

/// Application ports that pods were injected with. A pod keeps its port after `app.port` changes, until it is
/// replaced.
fn pinned_ports(pods: &[&Pod]) -> BTreeSet<u16> {
    let injected = pods.iter().filter(|pod| pods::is_injected(pod));
    let pinned = injected.filter_map(|pod| u16::try_from(Status::of(pod)?.pinned?.port).ok());
    // Never treat a sidecar port as an application port, whatever the annotation says.
    pinned.filter(|port| *port > 0 && !(port::HEALTH..=port::PEERS).contains(port)).collect()
}

/// The TCP ports that the pods' containers declare.
fn declared_ports(pods: &[&Pod]) -> BTreeSet<u16> {
    let specs = pods.iter().filter_map(|pod| pod.spec.as_ref());
    let containers =
        specs.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    containers
        .flat_map(|container| container.ports.iter().flatten())
        .filter(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"))
        .filter_map(|port| u16::try_from(port.container_port).ok())
        .collect()
}

fn missing(class: &Class, pinned: &BTreeSet<u16>, cause: &str, alternative: &str) -> Alert {
    let closed: BTreeSet<u16> = pinned.iter().copied().chain([class.port]).collect();
    let closed = closed.iter().map(u16::to_string).collect::<Vec<_>>().join(" and ");
    let mode = if matches!(class.mode, Mode::Apply { .. }) { "apply" } else { "replicate" };
    Alert {
        reason: "IsolationMissing",
        message: format!(
            "{cause}. Decree does not add its own policy, because policies are additive and it would open every port \
             except {closed}. Make your policy block port {closed} and allow ports {} to {}, then set {mode}.isolate to \
             false.{alternative}",
            port::HEALTH,
            port::PEERS,
        ),
    }
}

#[cfg(test)]
mod tests {
    use kube::ResourceExt;
    use serde_json::json;

    use super::*;
    use crate::kubernetes::pods::example;
    use crate::model::spec::example as engine;

    #[test]
    fn the_default_waits_for_a_pod_and_yields_to_a_plugin_s_policy_unlike_a_request() {
        let mut engine = engine();
        engine.classes[0].isolates_by_default = false;
        let pods = [Arc::new(example("a", true))];
        let cilium = Some("CiliumNetworkPolicy web may select the agents");
        let requested = plan(&engine, &pods, &[], cilium);
        assert!(requested.policies.len() == 1 && requested.alerts.is_empty());

        engine.classes[0].isolates_by_default = true;
        assert_eq!(plan(&engine, &[], &[], None), Isolation::default());
        assert_eq!(plan(&engine, &pods, &[], None), requested);
        let yielded = plan(&engine, &pods, &[Arc::new(requested.policies[0].clone())], cilium);
        assert!(yielded.policies.is_empty() && yielded.classes.is_empty() && yielded.gone.len() == 1);
        assert!(yielded.alerts[0].message.starts_with("CiliumNetworkPolicy web"));
    }

    #[test]
    fn isolation_is_applied_on_request_unless_another_policy_selects_the_pods() {
        let mut engine = engine();
        let pods = [Arc::new(example("a", true))];
        engine.classes[0].isolate = true;
        let isolated = plan(&engine, &pods, &[], None);
        assert_eq!(isolated.policies.len(), 1);
        let managed = Arc::new(isolated.policies[0].clone());
        let deny = json!({"metadata": {"name": "deny", "namespace": "shop"}, "spec": {"podSelector": {}}});
        let deny = Arc::new(serde_json::from_value::<NetworkPolicy>(deny).unwrap());
        let beside = plan(&engine, &pods, &[managed.clone(), deny], None);
        assert!(beside.policies.is_empty() && beside.gone.len() == 1);
        assert!(beside.alerts[0].message.contains("NetworkPolicy deny"));
        engine.classes[0].isolate = false;
        assert_eq!(plan(&engine, &pods, &[managed], None).gone[0].0, "decree-policy.opa");
    }

    #[test]
    fn a_command_endpoint_is_isolated_on_request() {
        for isolate in [false, true] {
            let class =
                json!({"class": "a", "app": {"port": 9000}, "apply": {"path": "/", "isolate": isolate}});
            let object = json!({
                "metadata": {"name": "policy", "namespace": "shop", "uid": "u"},
                "spec": {"consensusGroup": {"name": "policy"}, "agents": [class]},
            });
            let engine = crate::model::validate::validate(&serde_json::from_value(object).unwrap()).unwrap();
            assert_eq!(plan(&engine, &[], &[], None).policies.len(), usize::from(isolate));
        }
    }

    #[test]
    fn a_port_stays_blocked_while_a_pod_was_injected_with_it() {
        let mut engine = engine();
        engine.classes[0].isolate = true;
        let injected_with = |port: i32| {
            let status = json!({
                "operator": "1", "engine": "policy", "class": "opa", "application": "opa", "container": "decree",
                "image": "image:1", "volumes": [], "pinned": {"port": port, "container": "opa", "mode": "replicate",
                "scratch": [], "image": "image:1", "resources": {}},
            });
            let mut pod = example("a", true);
            pod.annotations_mut().insert(labels::STATUS.into(), status.to_string());
            [Arc::new(pod)]
        };
        let policy = |port| plan(&engine, &injected_with(port), &[], None).policies;
        let current = policy(engine.classes[0].port.into());
        assert_eq!(
            policy(4000),
            [resources::network_policy::isolation(
                &engine,
                &engine.classes[0],
                &[4000].into(),
                &declared_ports(&[&example("a", true)])
            )]
        );
        assert_ne!(policy(4000), current);
        assert_eq!(policy(port::HEALTH.into()), current, "the sidecar's own port is never closed");
        let deny = json!({"metadata": {"name": "deny", "namespace": "shop"}, "spec": {"podSelector": {}}});
        let deny = Arc::new(serde_json::from_value::<NetworkPolicy>(deny).unwrap());
        let alerts = plan(&engine, &injected_with(4000), &[deny], None).alerts;
        let both = format!("block port 4000 and {} and allow", engine.classes[0].port);
        assert!(alerts[0].message.contains(&both), "{}", alerts[0].message);
    }
}
