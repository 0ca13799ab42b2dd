//! Renders the NetworkPolicy that blocks the application's own port, so that clients cannot bypass the log.

use std::collections::BTreeSet;

use decree_crds::labels;
use decree_wire::pod::port;
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::metadata;
use crate::kubernetes::pods::selector;
use crate::model::spec::{Class, Engine};

/// A policy that blocks the class's port and `others`. NetworkPolicies can only allow traffic, so it allows
/// all other ports. Kubelet probes come from the node and are not affected.
pub fn isolation(
    engine: &Engine,
    class: &Class,
    others: &BTreeSet<u16>,
    declared: &BTreeSet<u16>,
) -> NetworkPolicy {
    let last = u16::MAX;
    let mut closed = others.clone();
    closed.insert(class.port);
    // Listed singly, because some network plugins ignore `endPort` and open only the first port of a range.
    let sidecar = BTreeSet::from([port::HEALTH, port::REPLICATE, port::PEERS]);
    let known = sidecar.union(declared).filter(|port| !closed.contains(port));
    let mut ports: Vec<_> = known.map(|port| range("TCP", *port, *port)).collect();
    let mut from = Some(1);
    for port in closed {
        ports.extend(from.filter(|from| *from < port).map(|from| range("TCP", from, port - 1)));
        from = port.checked_add(1);
    }
    ports.extend(from.map(|from| range("TCP", from, last)));
    ports.extend([range("UDP", 1, last), range("SCTP", 1, last)]);
    NetworkPolicy {
        metadata: metadata(engine, &labels::class_object(&engine.name.name, &class.name)),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(selector(engine, class)),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(vec![NetworkPolicyIngressRule { from: None, ports: Some(ports) }]),
            egress: None,
        }),
    }
}

fn range(protocol: &str, from: u16, to: u16) -> NetworkPolicyPort {
    NetworkPolicyPort {
        protocol: Some(protocol.to_owned()),
        port: Some(IntOrString::Int(from.into())),
        end_port: (to > from).then(|| to.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::spec::example;

    fn allows(policy: &NetworkPolicy, port: i32) -> bool {
        let ingress = policy.spec.as_ref().unwrap().ingress.as_ref().unwrap();
        ingress[0].ports.iter().flatten().filter(|each| each.protocol.as_deref() == Some("TCP")).any(|each| {
            let Some(IntOrString::Int(from)) = each.port else { return false };
            (from..=each.end_port.unwrap_or(from)).contains(&port)
        })
    }

    #[test]
    fn the_sidecars_and_the_declared_ports_are_open_without_end_port() {
        let engine = example();
        let mut policy = isolation(&engine, &engine.classes[0], &BTreeSet::new(), &[8181, 9090].into());
        let ports = policy.spec.as_mut().unwrap().ingress.as_mut().unwrap()[0].ports.as_mut().unwrap();
        for port in ports {
            port.end_port = None;
        }
        assert_eq!(
            [7071, 7072, 7073, 9090, 8181].map(|port| allows(&policy, port)),
            [true, true, true, true, false]
        );
    }

    #[test]
    fn every_port_except_the_applications_is_allowed() {
        let engine = example();
        for (port, old) in [(1, 1), (2, 1), (8181, 65535), (65534, 65533), (65535, 65534), (8181, 8180)] {
            let class = Class { port, ..engine.classes[0].clone() };
            let policy = isolation(&engine, &class, &BTreeSet::from([old]), &BTreeSet::new());
            for other in [1, 2, 3, 7071, 7072, 7073, 8180, 8181, 8182, 65533, 65534, 65535] {
                assert_eq!(
                    allows(&policy, other),
                    other != i32::from(port) && other != i32::from(old),
                    "{other} where {port} and {old} are closed"
                );
            }
        }
    }
}
