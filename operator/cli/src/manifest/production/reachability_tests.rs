//! Which connections count as blocked, for policies as charts write them.

use serde_json::{Value, json};

use super::{Installation, gaps};
use crate::manifest::Object;
use crate::render::finding::Level;

const ENGINE: &str = "
metadata: {name: e, namespace: shop}
spec:
  consensusGroup: {name: g}
  agents:
  - class: a
    app: {port: 80}
    replicate: {rules: [], authorize: {jwt: {audiences: [e], subjects: ['*']}}}
";
const OBJECTS: &str = "
- kind: StatefulSet
  spec:
    template:
      metadata: {labels: {app: a, decree.dev/engine: e}}
      spec: {containers: [{ports: [{name: http, containerPort: 80}]}]}
- {kind: Service, metadata: {name: model}, spec: {selector: {app: model}, ports: [{port: 80, targetPort: api}]}}
- kind: Deployment
  spec:
    template:
      metadata: {labels: {app: model, tier: back}}
      spec: {containers: [{ports: [{name: api, containerPort: 9000}]}]}
- {kind: Namespace, metadata: {name: decree-system, labels: {team: platform}}}
";
/// Egress for everything but the connection under test.
const RAFT_AND_DNS: &str = "{ports: [{port: 7073}, {port: 8443}, {port: 53, protocol: UDP}]}";

struct Case {
    engine: Value,
    objects: Vec<Object>,
    installation: Installation,
}

impl Case {
    fn new() -> Self {
        let values: Vec<Value> = serde_yaml::from_str(OBJECTS).unwrap();
        Self {
            engine: serde_yaml::from_str(ENGINE).unwrap(),
            objects: values.into_iter().map(|value| Object { source: String::new(), value }).collect(),
            installation: Installation::in_namespace("decree-system"),
        }
    }

    fn with_policy(mut self, namespace: &str, direction: &str, rules: &str) -> Self {
        let value = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": "p", "namespace": namespace},
            "spec": {"policyTypes": [direction], (direction): serde_yaml::from_str::<Value>(&format!("[{rules}]")).unwrap()},
        });
        self.objects.push(Object { source: String::new(), value });
        self
    }

    /// Adds the group, for which the operator runs voters because the pods have no claim.
    fn with_voters(mut self, spec: &Value) -> Self {
        let value = json!({"kind": "ConsensusGroup", "metadata": {"name": "g"}, "spec": spec});
        self.objects.push(Object { source: String::new(), value });
        self
    }

    /// Each blocked connection without the class, or with a `?` if it is only unverified.
    fn blocked(&self) -> String {
        let engine = serde_json::from_value(self.engine.clone()).unwrap();
        let found = gaps(&engine, &self.objects, &self.installation).into_iter().map(|gap| {
            let short = gap.description.replace(" to class a", "").replace("class a to ", "");
            let short = short
                .replace("the ", "")
                .replace(" in namespace decree-system", "")
                .replace(" on port ", ":");
            if gap.finding.level == Level::Failure { short } else { short + "?" }
        });
        found.collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn ingress_needs_clients_peers_and_the_operator() {
    let own =
        "{ports: [{port: http}]}, {from: [{podSelector: {matchLabels: {app: a}}}], ports: [{port: 7073}]}";
    let with_own = |peer: &str| format!("{own}, {{from: [{peer}], ports: [{{port: decree-peers}}]}}");
    for (rules, expected) in [
        ("{ports: [{port: 80}]}".into(), "clients:7072, engine's pods:7073, operator:7073"),
        ("{ports: [{port: 7070, endPort: 7080}]}".into(), ""),
        ("{ports: [{port: 7072}, {port: 7073, protocol: UDP}]}".into(), "engine's pods:7073, operator:7073"),
        (
            "{from: [{namespaceSelector: {matchLabels: {name: edge}}}]}".into(),
            "engine's pods:7073, operator:7073",
        ),
        ("{from: [{podSelector: {}}]}".into(), "operator:7073"),
        ("{from: [{namespaceSelector: {}}]}".into(), ""),
        ("{from: [{ipBlock: {cidr: 10.0.0.0/8}}]}".into(), "engine's pods:7073?, operator:7073?"),
        ("{from: [{ipBlock: {cidr: 203.0.113.0/24}}]}".into(), "engine's pods:7073, operator:7073"),
        (with_own("{namespaceSelector: {matchLabels: {team: platform}}}"), ""),
        (with_own("{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: decree-system}}}"), ""),
        (with_own("{namespaceSelector: {}, podSelector: {matchLabels: {app: prometheus}}}"), "operator:7073"),
        (with_own("{podSelector: {matchLabels: {app.kubernetes.io/name: decree}}}"), "operator:7073"),
    ] {
        assert_eq!(Case::new().with_policy("shop", "ingress", &rules).blocked(), expected, "{rules}");
    }
}

#[test]
fn egress_needs_peers_the_operator_dns_and_the_api_server() {
    let internet = "{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}]}";
    for (rules, expected) in [
        (String::new(), "engine's pods:7073, operator:8443, cluster's DNS:53, API server:443 or 6443"),
        ("{}".into(), ""),
        ("{to: [{namespaceSelector: {}}]}".into(), "cluster's DNS:53?, API server:443 or 6443"),
        (format!("{RAFT_AND_DNS}, {{to: [{{ipBlock: {{cidr: 0.0.0.0/0}}}}]}}"), "API server:443 or 6443?"),
        (internet.into(), "engine's pods:7073, operator:8443, cluster's DNS:53, API server:443 or 6443?"),
        ("{ports: [{port: 1, endPort: 9000}]}".into(), "cluster's DNS:53"),
        (format!("{RAFT_AND_DNS}, {{ports: [{{port: 443}}]}}"), "API server:443 or 6443?"),
    ] {
        assert_eq!(Case::new().with_policy("shop", "egress", &rules).blocked(), expected, "{rules}");
    }
}

#[test]
fn a_known_api_server_is_compared_with_the_blocks() {
    for (block, expected) in [
        ("{cidr: 10.1.0.0/16}", "API server at 10.1.2.3:6443?"),
        ("{cidr: 10.96.0.1/32}", "API server at 10.1.2.3:6443?"),
        ("{cidr: 10.2.0.0/16}", "API server at 10.1.2.3:6443"),
        ("{cidr: 0.0.0.0/0, except: [10.0.0.0/8]}", "API server at 10.1.2.3:6443"),
    ] {
        let rules = format!("{RAFT_AND_DNS}, {{to: [{{ipBlock: {block}}}], ports: [{{port: 6443}}]}}");
        let mut case = Case::new().with_policy("shop", "egress", &rules);
        case.installation.api_servers = vec!["10.1.2.3:6443".parse().unwrap()];
        case.installation.api_service = "10.96.0.1".parse().ok();
        assert_eq!(case.blocked(), expected, "{block}");
    }
}

#[test]
fn the_rule_for_a_known_api_server_has_no_address() {
    let mut case = Case::new().with_policy("shop", "egress", RAFT_AND_DNS);
    case.installation.api_servers = vec!["10.1.2.3:6443".parse().unwrap()];
    let engine = serde_json::from_value(case.engine.clone()).unwrap();
    let rules: Vec<_> =
        gaps(&engine, &case.objects, &case.installation).into_iter().map(|gap| gap.rule).collect();
    assert_eq!(rules, [json!({"ports": [{"port": 6443, "protocol": "TCP"}]})]);
}

#[test]
fn dns_may_be_a_cache_on_the_node() {
    for (peer, expected) in [
        ("{ipBlock: {cidr: 169.254.20.10/32}}", ""),
        ("{ipBlock: {cidr: 203.0.113.0/24}}", "cluster's DNS:53"),
        ("{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}", "cluster's DNS:53?"),
    ] {
        let rules =
            format!("{{ports: [{{protocol: TCP}}]}}, {{to: [{peer}], ports: [{{port: 53, protocol: UDP}}]}}");
        assert_eq!(Case::new().with_policy("shop", "egress", &rules).blocked(), expected, "{peer}");
    }
}

#[test]
fn s3_without_a_secret_may_need_the_pod_identity_agent() {
    let rules = format!("{RAFT_AND_DNS}, {{ports: [{{port: 443}}, {{port: 6443}}]}}");
    let mut case = Case::new().with_policy("shop", "egress", &rules);
    case.engine["spec"]["snapshots"] = json!({"s3": {"bucket": "b"}});
    assert_eq!(case.blocked(), "EKS Pod Identity:80?");
    case.engine["spec"]["snapshots"]["s3"]["secret"] = json!({"name": "s"});
    assert_eq!(case.blocked(), "");
}

#[test]
fn gcs_without_a_secret_may_need_the_metadata_server() {
    let rules = format!("{RAFT_AND_DNS}, {{ports: [{{port: 443}}, {{port: 6443}}, {{port: 988}}]}}");
    let mut case = Case::new().with_policy("shop", "egress", &rules);
    case.engine["spec"]["snapshots"] = json!({"gcs": {"bucket": "b"}});
    assert!(case.blocked().ends_with("metadata server:80?"), "{}", case.blocked());
    case.engine["spec"]["snapshots"]["gcs"]["secret"] = json!({"name": "s"});
    assert_eq!(case.blocked(), "");
}

#[test]
fn ambient_mode_needs_its_tunnel_between_pods() {
    let mut case = Case::new().with_policy("shop", "ingress", "{ports: [{port: 7072}, {port: 7073}]}");
    let labels = json!({"istio.io/dataplane-mode": "ambient"});
    let value = json!({"kind": "Namespace", "metadata": {"name": "shop", "labels": labels}});
    case.objects.push(Object { source: String::new(), value });
    assert_eq!(case.blocked(), "engine's pods:15008");
    case.objects[0].value["spec"]["template"]["metadata"]["labels"]["istio.io/dataplane-mode"] =
        json!("none");
    assert_eq!(case.blocked(), "");
}

#[test]
fn an_upstream_is_reached_at_the_port_of_its_pods() {
    for (url, rule, expected) in [
        ("http://model", "{ports: [{port: 80}]}", "model (upstreams):9000"),
        (
            "http://model.shop.svc",
            "{to: [{podSelector: {matchLabels: {tier: back}}}], ports: [{port: api}]}",
            "",
        ),
        ("http://model.ml", "{ports: [{port: 80}]}", "model.ml (upstreams):80?"),
        ("http://model.ml:8000", "{ports: [{port: 8000}]}", ""),
        ("https://llm.example", "{ports: [{port: 443}]}", ""),
        ("https://llm.example", "{to: [{namespaceSelector: {}}]}", "llm.example (upstreams):443"),
        ("https://llm.example", "{to: [{ipBlock: {cidr: 203.0.113.0/24}}]}", "llm.example (upstreams):443?"),
        ("http://[fd00::1]:8000", "{to: [{ipBlock: {cidr: 'fd00::/64'}}]}", ""),
        ("http://localhost:8000", "{ports: [{port: 1}]}", ""),
    ] {
        let mut case = Case::new().with_policy("shop", "egress", &format!("{RAFT_AND_DNS}, {rule}"));
        case.engine["spec"]["agents"][0]["replicate"]["authorize"] = Value::Null;
        case.engine["spec"]["upstreams"] = json!([{"name": "u", "url": url}]);
        assert_eq!(case.blocked(), expected, "{url} {rule}");
    }
}

#[test]
fn the_operators_own_policies_count_too() {
    let case = Case::new().with_policy("decree-system", "ingress", "{ports: [{port: 8080}]}");
    assert_eq!(case.with_policy("decree-system", "egress", "").blocked(), "operator:7073, operator:8443");
    assert_eq!(Case::new().with_policy("elsewhere", "ingress", "").blocked(), "");
}

#[test]
fn a_policy_for_the_applications_labels_admits_no_voter() {
    let rules = "{ports: [{port: 7072}]}, {from: [{podSelector: {matchLabels: {app: a}}}]}, \
                 {from: [{namespaceSelector: {matchLabels: {team: platform}}}]}";
    let case = Case::new().with_policy("shop", "ingress", rules);
    assert_eq!(case.blocked(), "");
    assert_eq!(case.with_voters(&json!({})).blocked(), "voters:7073, other voters to voters:7073");
    let ephemeral = json!({"storage": {"ephemeral": true}});
    assert_eq!(Case::new().with_policy("shop", "ingress", rules).with_voters(&ephemeral).blocked(), "");
}

#[test]
fn voters_need_the_bucket_and_the_groups_topics_but_no_service_of_the_application() {
    let of_voters = |group: Value| {
        let mut case = Case::new().with_voters(&group).with_policy("shop", "egress", RAFT_AND_DNS);
        let spec = &mut case.engine["spec"];
        spec["kafka"] = json!({"bootstrapServers": ["kafka.data:9092"]});
        spec["snapshots"] = json!({"s3": {"bucket": "b", "secret": {"name": "s"}}});
        spec["upstreams"] = json!([{"name": "u", "url": "https://llm.example"}]);
        let blocked = case.blocked();
        blocked.split(", ").filter_map(|gap| gap.strip_prefix("voters to ")).collect::<Vec<_>>().join(", ")
    };
    let bucket = "s3.amazonaws.com (snapshots.s3):443";
    assert_eq!(of_voters(json!({})), bucket);
    assert_eq!(of_voters(json!({"ingest": {}})), format!("kafka.data (kafka):9092, {bucket}"));
}

#[test]
fn ambient_mode_needs_its_tunnel_to_and_between_voters() {
    let rules = "{ports: [{port: 7072}, {port: 7073}]}, {from: [{podSelector: {matchLabels: {app: a}}}]}";
    let mut case = Case::new().with_voters(&json!({})).with_policy("shop", "ingress", rules);
    assert_eq!(case.blocked(), "");
    let labels = json!({"istio.io/dataplane-mode": "ambient"});
    let value = json!({"kind": "Namespace", "metadata": {"name": "shop", "labels": labels}});
    case.objects.push(Object { source: String::new(), value });
    assert_eq!(case.blocked(), "voters:15008, other voters to voters:15008");
}

#[test]
fn a_handover_needs_the_proxy_port_between_pods() {
    let rules = "{from: [{namespaceSelector: {matchLabels: {name: edge}}}]}, {ports: [{port: 7073}]}";
    let mut case = Case::new().with_policy("shop", "ingress", rules);
    assert_eq!(case.blocked(), "");
    case.engine["spec"]["agents"][0]["snapshot"] = json!({"http": {"save": "/state", "load": "/state"}});
    let blocked = "engine's pods:7072";
    for (strategy, expected) in [(None, blocked), (Some("Handover"), blocked), (Some("Replay"), "")] {
        case.engine["spec"]["agents"][0]["rollout"] = json!({"strategy": strategy});
        assert_eq!(case.blocked(), expected, "{strategy:?}");
    }
}
