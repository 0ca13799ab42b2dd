//! The connections that agents and dedicated voters need. `docs/how-to/connect-an-application.md` has the same list.

use std::net::{IpAddr, Ipv4Addr};

use decree_crds::engine::agents::Agent;
use decree_crds::{DecisionEngine, labels};
use decree_wire::document::snapshots::Provider;
use decree_wire::pod::port;
use kube::ResourceExt;
use serde_json::{Value, json};
use url::Url;

use super::class::Class;
use super::installation::Installation;
use super::mesh;
use super::policy::Direction::{self, Egress, Ingress};
use super::policy::{DNS_PORT, Peer, Pods};
use super::scope::Scope;
use super::voters::Voters;
use crate::manifest::Object;
use crate::manifest::workload::{is_service_of, items, pod_labels, pod_spec, target_port, text};

/// A policy sees the API server's own port, not that of its Service. Most clusters use one of these.
const API_SERVER_PORTS: [i64; 2] = [443, 6443];
/// Where EKS Pod Identity serves credentials.
const POD_IDENTITY_AGENT: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 170, 23));
/// Where GKE serves credentials. Without Dataplane V2, policies see the second address.
const GKE_METADATA: [(IpAddr, i64); 2] = [
    (IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)), 80),
    (IpAddr::V4(Ipv4Addr::new(169, 254, 169, 252)), 988),
];
const ENTRA_URL: &str = "https://login.microsoftonline.com";

/// The name of the port for Raft, in agents and in voters.
const PEERS_PORT_NAME: &str = "decree-peers";
/// How messages call the dedicated voters.
pub(super) const VOTERS: &str = "the voters";

const PEERS_BLOCKED: &str = "PeersBlocked";
pub(super) const CLIENTS_BLOCKED: &str = "ClientsBlocked";
const EGRESS_BLOCKED: &str = "EgressBlocked";
pub(super) const UNVERIFIED: &str = "ConnectionUnverified";

pub(super) struct Connection {
    /// From the point of view of the agent or voter.
    pub(super) direction: Direction,
    pub(super) peer: Peer,
    /// Several if the port is one of these.
    pub(super) ports: Vec<i64>,
    /// How messages call the peer.
    pub(super) peer_name: String,
    pub(super) purpose: Purpose,
}

/// Why a connection is needed.
#[derive(Clone, Copy)]
pub(super) struct Purpose {
    /// The reason of the finding if it is blocked.
    pub(super) reason: &'static str,
    pub(super) consequence: &'static str,
}

const CLIENTS: Purpose = Purpose { reason: CLIENTS_BLOCKED, consequence: "no request reaches the sidecar" };
const FORWARDING: Purpose =
    Purpose { reason: CLIENTS_BLOCKED, consequence: "requests to old pods fail during a handover" };
const RAFT: Purpose = Purpose { reason: PEERS_BLOCKED, consequence: "no write can commit" };
const MEMBERSHIP: Purpose = Purpose { reason: PEERS_BLOCKED, consequence: "no pod can join the group" };
const NAMES: Purpose = Purpose { reason: EGRESS_BLOCKED, consequence: "the sidecar resolves no names" };
const TOKENS: Purpose = Purpose { reason: EGRESS_BLOCKED, consequence: "every write gets 502" };
const SERVICE: Purpose = Purpose { reason: EGRESS_BLOCKED, consequence: "the sidecar cannot use it" };
const TUNNEL: Purpose =
    Purpose { reason: PEERS_BLOCKED, consequence: "Istio's ambient mode cannot connect them" };
/// The manifests do not show which kind of workload identity the pods have, so this may not be needed.
const IDENTITY: Purpose =
    Purpose { reason: UNVERIFIED, consequence: "the sidecar gets no credentials from it" };

fn connection(direction: Direction, peer: Peer, port: i64, name: &str, purpose: Purpose) -> Connection {
    Connection { direction, peer, ports: vec![port], peer_name: name.to_owned(), purpose }
}

pub(super) fn needed_by(agent: &Agent, scope: &Scope<'_>) -> Vec<Connection> {
    let proxy = i64::from(port::REPLICATE);
    let raft = i64::from(port::PEERS);
    let has_group = scope.engine.spec.consensus_group.is_some();
    let mut all = Vec::new();
    if agent.replicate.is_some() {
        all.push(connection(Ingress, Peer::Anyone, proxy, "clients", CLIENTS));
    }
    for class in &scope.classes {
        let forwards = class.agent.class == agent.class && agent.replicate.is_some() && agent.hands_over();
        for workload in &class.workloads {
            let pods = agents(scope, class, workload);
            let is_tunneled = (has_group || forwards) && mesh::is_ambient(&pods);
            let peer = Peer::Pods(pods);
            for direction in [Ingress, Egress] {
                if has_group {
                    all.push(connection(direction, peer.clone(), raft, "the engine's pods", RAFT));
                }
                if forwards {
                    all.push(connection(direction, peer.clone(), proxy, "the engine's pods", FORWARDING));
                }
                if is_tunneled {
                    all.push(connection(
                        direction,
                        peer.clone(),
                        mesh::TUNNEL_PORT,
                        "the engine's pods",
                        TUNNEL,
                    ));
                }
            }
        }
    }
    if scope.voters.is_some() {
        all.extend(with_members(scope, voters(scope), VOTERS));
    }
    if has_group {
        all.extend(with_operator(scope));
    }
    all.push(to_dns());
    let authorize = agent.replicate.as_ref().and_then(|replicate| replicate.authorize.as_ref());
    if let Some(authorize) = authorize {
        if authorize.uses_service_accounts() {
            all.extend(to_api_server(scope.installation));
        }
        let keys = authorize.jwt.as_ref().and_then(|jwt| jwt.jwks_url.as_ref().or(jwt.issuer.as_ref()));
        all.extend(keys.or(authorize.url.as_ref()).and_then(|url| to_url(scope, url, "authorize", TOKENS)));
    }
    let services = service_urls(scope.engine);
    all.extend(services.iter().filter_map(|(field, url)| to_url(scope, url, field, SERVICE)));
    all.extend(to_identity_services(scope, true));
    all
}

/// Voters have no application, so they need no service but the bucket and the group's Kafka topics.
pub(super) fn needed_by_voters(dedicated: &Voters, scope: &Scope<'_>) -> Vec<Connection> {
    let mut all = with_members(scope, voters(scope), "the other voters");
    for class in &scope.classes {
        for workload in &class.workloads {
            all.extend(with_members(scope, agents(scope, class, workload), "the engine's pods"));
        }
    }
    all.extend(with_operator(scope));
    all.push(to_dns());
    for (field, url) in service_urls(scope.engine) {
        if field.starts_with("snapshots.") || (field == "kafka" && dedicated.uses_kafka) {
            all.extend(to_url(scope, &url, field, SERVICE));
        }
    }
    all.extend(to_identity_services(scope, dedicated.uses_kafka));
    all
}

/// Raft's connections to and from `members`, if at least one end is a dedicated voter.
fn with_members(scope: &Scope<'_>, members: Pods, name: &str) -> Vec<Connection> {
    let is_tunneled = mesh::is_ambient(&members) && mesh::is_ambient(&voters(scope));
    let peer = Peer::Pods(members);
    let mut all = Vec::new();
    for direction in [Ingress, Egress] {
        all.push(connection(direction, peer.clone(), port::PEERS.into(), name, RAFT));
        if is_tunneled {
            all.push(connection(direction, peer.clone(), mesh::TUNNEL_PORT, name, TUNNEL));
        }
    }
    all
}

fn with_operator(scope: &Scope<'_>) -> [Connection; 2] {
    let installation = scope.installation;
    let name = format!("the operator in namespace {}", installation.operator_namespace);
    [
        connection(Ingress, operator(scope), port::PEERS.into(), &name, MEMBERSHIP),
        connection(Egress, operator(scope), installation.operator_port, &name, MEMBERSHIP),
    ]
}

fn to_dns() -> Connection {
    connection(Egress, Peer::Dns, DNS_PORT, "the cluster's DNS", NAMES)
}

/// Where a sidecar without a Secret may get its credentials for the bucket and for Amazon MSK.
fn to_identity_services(scope: &Scope<'_>, uses_kafka: bool) -> Vec<Connection> {
    let bucket =
        scope.engine.spec.bucket().filter(|bucket| bucket.secret.is_none() && bucket.endpoint.is_none());
    let provider = bucket.map(|bucket| bucket.provider);
    let iam = scope.engine.spec.kafka.as_ref().and_then(|kafka| kafka.aws_iam.as_ref());
    let mut all = Vec::new();
    if provider == Some(Provider::S3) || (uses_kafka && iam.is_some_and(|iam| iam.secret.is_none())) {
        all.push(connection(Egress, Peer::Address(POD_IDENTITY_AGENT), 80, "EKS Pod Identity", IDENTITY));
    }
    if provider == Some(Provider::Azure) {
        all.extend(to_url(scope, ENTRA_URL, "snapshots.azure", IDENTITY));
    }
    if provider == Some(Provider::Gcs) {
        for (address, port) in GKE_METADATA {
            all.push(connection(Egress, Peer::Address(address), port, "GKE's metadata server", IDENTITY));
        }
    }
    all
}

/// A workload's pods after injection.
pub(super) fn agents(scope: &Scope<'_>, class: &Class<'_>, workload: &Object) -> Pods {
    let mut named_ports = named_ports(workload);
    if class.agent.replicate.is_some() {
        // Injection moves the names of the application's port to the sidecar.
        for (_, number) in
            named_ports.iter_mut().filter(|(_, number)| *number == i64::from(class.agent.app.port))
        {
            *number = port::REPLICATE.into();
        }
    }
    named_ports.push((port::REPLICATE_NAME.into(), port::REPLICATE.into()));
    named_ports.push((PEERS_PORT_NAME.into(), port::PEERS.into()));
    pods(scope, scope.namespace, class.pod_labels(workload), selector(scope, labels::ENGINE), named_ports)
}

/// The dedicated voters' pods. They have none of the workload's labels.
pub(super) fn voters(scope: &Scope<'_>) -> Pods {
    let own = selector(scope, labels::VOTER);
    pods(scope, scope.namespace, own.clone(), own, vec![(PEERS_PORT_NAME.into(), port::PEERS.into())])
}

/// Whether `pods` are the engine's agents or its voters.
pub(super) fn are_members(scope: &Scope<'_>, pods: &Pods) -> bool {
    [labels::ENGINE, labels::VOTER].into_iter().any(|label| pods.selector == selector(scope, label))
}

fn selector(scope: &Scope<'_>, label: &str) -> Value {
    json!({(label): scope.engine.name_any()})
}

fn pods(
    scope: &Scope<'_>,
    namespace: &str,
    labels: Value,
    selector: Value,
    named_ports: Vec<(String, i64)>,
) -> Pods {
    let namespace_labels = scope.namespace_labels(namespace);
    Pods { namespace: namespace.to_owned(), namespace_labels, labels, selector, named_ports }
}

fn named_ports(workload: &Object) -> Vec<(String, i64)> {
    let entries =
        items(&pod_spec(workload)["containers"]).iter().flat_map(|container| items(&container["ports"]));
    entries
        .filter_map(|entry| Some((entry["name"].as_str()?.to_owned(), entry["containerPort"].as_i64()?)))
        .collect()
}

fn operator(scope: &Scope<'_>) -> Peer {
    let installation = scope.installation;
    if installation.is_on_host_network {
        return Peer::Node;
    }
    let labels = installation.operator_labels.clone();
    let named_ports = vec![("webhook".to_owned(), installation.operator_port)];
    Peer::Pods(pods(
        scope,
        &installation.operator_namespace,
        labels,
        Installation::operator_selector(),
        named_ports,
    ))
}

fn to_api_server(installation: &Installation) -> Vec<Connection> {
    let name = "the API server";
    if installation.api_servers.is_empty() {
        return vec![Connection {
            ports: API_SERVER_PORTS.into(),
            ..connection(Egress, Peer::Node, 0, name, TOKENS)
        }];
    }
    let known = installation.api_servers.iter().map(|server| {
        let name = format!("{name} at {}", server.ip());
        let addresses = std::iter::once(server.ip()).chain(installation.api_service).collect();
        connection(Egress, Peer::ApiServer(addresses), server.port().into(), &name, TOKENS)
    });
    known.collect()
}

/// The field and the URL of each service that the sidecar calls for the whole engine.
fn service_urls(engine: &DecisionEngine) -> Vec<(&'static str, String)> {
    let spec = &engine.spec;
    let mut urls = Vec::new();
    for server in spec.kafka.iter().flat_map(|kafka| &kafka.bootstrap_servers) {
        urls.push(("kafka", format!("kafka://{server}")));
    }
    urls.extend(spec.pulsar.as_ref().map(|pulsar| ("pulsar", pulsar.service_url.clone())));
    if let Some(bucket) = engine.spec.bucket() {
        let account = bucket.name.split('/').next().unwrap_or_default();
        let (field, default) = match bucket.provider {
            Provider::Azure => ("snapshots.azure", format!("https://{account}.blob.core.windows.net")),
            Provider::Gcs => ("snapshots.gcs", "https://storage.googleapis.com".into()),
            _ => ("snapshots.s3", "https://s3.amazonaws.com".into()),
        };
        urls.push((field, bucket.endpoint.unwrap_or(default)));
    }
    if let Some(redis) = spec.conflict_free.as_ref().map(|settings| &settings.redis) {
        urls.push(("conflictFree", redis.url.clone()));
        for address in redis.sentinel.iter().flat_map(|sentinel| &sentinel.addresses) {
            urls.push(("conflictFree", format!("redis://{address}")));
        }
    }
    let proxy = spec.sidecar.env.iter().find(|variable| variable.name.eq_ignore_ascii_case("HTTPS_PROXY"));
    for upstream in &spec.upstreams {
        let proxy = proxy.filter(|_| upstream.use_proxy);
        urls.push(("upstreams", proxy.map_or(&upstream.url, |variable| &variable.value).clone()));
    }
    urls.extend(spec.telemetry.as_ref().map(|telemetry| ("telemetry", telemetry.otlp.endpoint.clone())));
    urls
}

/// `None` for a service in the same pod.
fn to_url(scope: &Scope<'_>, url: &str, field: &str, purpose: Purpose) -> Option<Connection> {
    let url = Url::parse(url).ok()?;
    let host = url.host_str()?.trim_matches(['[', ']']).trim_end_matches('.');
    let default_port = match url.scheme() {
        "redis" | "rediss" => Some(6379),
        "pulsar" => Some(6650),
        "pulsar+ssl" => Some(6651),
        _ => None,
    };
    let port = i64::from(url.port_or_known_default().or(default_port)?);
    let (peer, port) = match host.parse::<IpAddr>() {
        Ok(address) if address.is_loopback() => return None,
        Ok(address) => (Peer::Address(address), port),
        Err(_) if host == "localhost" => return None,
        Err(_) => behind_service(scope, host, port).unwrap_or_else(|| (guess_peer(host, port), port)),
    };
    Some(connection(Egress, peer, port, &format!("{host} ({field})"), purpose))
}

/// The pods and their port, if the manifests have the Service that `host` names.
fn behind_service(scope: &Scope<'_>, host: &str, port: i64) -> Option<(Peer, i64)> {
    let (name, domain) = host.split_once('.').unwrap_or((host, scope.namespace));
    let is_local = domain == scope.namespace || domain.starts_with(&format!("{}.svc", scope.namespace));
    if !is_local {
        return None;
    }
    let service = scope.find("Service", name)?;
    let selector = service.value["spec"].get("selector").filter(|selector| selector.is_object())?;
    let entry = items(&service.value["spec"]["ports"]).iter().find(|entry| entry["port"] == port)?;
    let workload = scope.objects.iter().find(|object| is_service_of(service, pod_labels(object)));
    let labels = workload.map_or(selector, |workload| pod_labels(workload));
    let named_ports = workload.map(|workload| named_ports(workload)).unwrap_or_default();
    let target = target_port(entry);
    let by_name = named_ports.iter().find(|(name, _)| name == text(target)).map(|(_, number)| *number);
    let port = target.as_i64().or(by_name)?;
    Some((Peer::Pods(pods(scope, scope.namespace, labels.clone(), selector.clone(), named_ports)), port))
}

/// `kafka.data:9092` is taken for a Service in another namespace, and `example.com:443` for an external host.
fn guess_peer(host: &str, port: i64) -> Peer {
    let parts: Vec<_> = host.split('.').collect();
    let is_service = parts.contains(&"svc") || parts.len() == 1 || (parts.len() == 2 && port != 443);
    if is_service { Peer::Service } else { Peer::External }
}
