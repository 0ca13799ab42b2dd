//! Provokes each finding by changing manifests that have none.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Value, json};

use super::placement::{self, Placement};
use super::{Installation, check, check_files, check_operator, check_operator_namespace};
use crate::manifest::Object;
use crate::manifest::workload::items;
use crate::render::finding::Level;

/// `class` and `container` are inserted into `engine` and `pods`. The policy and the budget select other pods.
const SOUND: &str = "
class:
  class: a
  app: {port: 80, stateCheck: {path: /}}
  replicate: {rules: [{methods: [PUT], pathPrefix: /}], isolate: true, authorize: {path: /auth}}
engine:
  apiVersion: decree.dev/v1alpha1
  kind: DecisionEngine
  metadata: {name: e, namespace: shop}
  spec:
    consensusGroup: {name: g}
    restrictLocalApi: true
    sidecar: {volume: {name: log}}
    snapshots: {retain: 1h, s3: {bucket: b}}
group: {kind: ConsensusGroup, metadata: {name: g}}
container: {image: 'a:1', ports: [{name: http, containerPort: 80}]}
pods:
  kind: StatefulSet
  metadata: {name: p}
  spec:
    replicas: 3
    volumeClaimTemplates: [{metadata: {name: log}}]
    template:
      metadata: {labels: {decree.dev/engine: e}}
      spec: {topologySpreadConstraints: [{maxSkew: 1}], volumes: [{name: data, nfs: {}}, {name: tmp, emptyDir: {}}]}
service: {kind: Service, spec: {selector: {decree.dev/class: a}, ports: [{port: 80, targetPort: http}]}}
policy: {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, spec: {podSelector: {matchLabels: {a: b}}}}
budget: {kind: PodDisruptionBudget, spec: {selector: {matchLabels: {a: b}}, minAvailable: 1}}
operator: {spec: {replicas: 2, template: {metadata: {labels: {app: o}}, spec: {priorityClassName: high}}}}
operatorPolicy: {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, spec: {podSelector: {matchLabels: {app: o}}}}
alerts: {kind: PrometheusRule, spec: {groups: [{rules: [{alert: DecreeAgentHalted}]}]}}
";
const HANDOVER_WITH_ISTIO: &str = "class: {snapshot: {http: {save: /state, load: /state}}}, \
    namespace: {kind: Namespace, metadata: {name: shop, labels: {istio-injection: enabled}}}";
const AMBIENT: &str =
    "namespace: {kind: Namespace, metadata: {name: shop, labels: {istio.io/dataplane-mode: ambient}}}";
/// The expected reasons, and a merge patch.
const CASES: &str = "
| {}
WritersUnauthenticated | {class: {replicate: {authorize: null}}}
WritersUnauthenticated DeliverHeadersUnprotected | {class: {replicate: {authorize: {jwt: null, anyone: true}}, app: {deliverHeaders: {secret: {name: s}}}}}
| {class: {app: {deliverHeaders: {secret: {name: s}}}}}
LocalApiUnrestricted | {engine: {spec: {restrictLocalApi: false}}}
LocalApiOpened | {class: {localApi: [Commands]}}
ProcessesShared | {pods: {spec: {template: {spec: {shareProcessNamespace: true}}}}}
| {class: {app: {deterministic: {runtime: Java}}}}
| {class: {app: {deterministic: {runtime: Java}}}, engine: {spec: {sidecar: {image: 'mirror:1'}}}}
| {class: {app: {deterministic: {runtime: Java}}}, engine: {status: {generators: [{class: a, generator: 5}]}}}
SigningKeysExposed | {class: {app: {deterministic: {runtime: Java}}}, engine: {status: {generators: [{class: a, generator: 2}]}}}
SigningKeysExposed | {class: {app: {deterministic: {runtime: Java, generator: 4}}}}
GeneratorOutdated | {class: {app: {deterministic: {runtime: Python, generator: 4}}}}
| {class: {app: {deterministic: {runtime: Java, generator: 5}}}}
NoStateCheck | {class: {app: {stateCheck: null}}}
NoDigest | {class: {digest: None}}
NoSnapshots | {engine: {spec: {snapshots: null}}}
| {engine: {spec: {snapshots: null}, metadata: {annotations: {decree.dev/accept-findings: 'NoDigest, NoSnapshots'}}}}
SnapshotsInCluster NoRetention | {engine: {spec: {snapshots: {s3: null, retain: null}}}}
TopicUnderReplicated | {engine: {spec: {kafka: {KAFKA, admin: {}, replicationFactor: 2}}}}
TopicUnderReplicated | {engine: {spec: {kafka: {KAFKA, admin: {}, topic: {config: {min.insync.replicas: '1'}}}}}}
NoAdminCredentials | {engine: {spec: {kafka: {KAFKA}}}}
ConnectionUnencrypted ConnectionUnauthenticated | {engine: {spec: {kafka: {bootstrapServers: [k]}}}}
ConnectionUnencrypted ConnectionUnauthenticated | {engine: {spec: {pulsar: {serviceUrl: 'pulsar+ssl://p', adminUrl: 'http://p'}}}}
ConnectionUnencrypted ConnectionUnauthenticated | {engine: {spec: {conflictFree: {redis: {url: 'redis://r'}}}}}
ConnectionUnencrypted | {engine: {spec: {snapshots: {s3: {endpoint: 'http://s'}}}}}
ManifestMissing | {group: null}
ManifestMissing | {pods: {metadata: {namespace: other}}}
TooFewVoters | {group: {spec: {voters: 1}}}
TooFewVoters | {pods: {spec: {replicas: 2}}}
TooFewReplicas TooFewVoters | {scaler: {kind: HorizontalPodAutoscaler, spec: {scaleTargetRef: {kind: StatefulSet, name: p}}}}
LogEphemeral | {NO_LOG_VOLUME, group: {spec: {storage: {ephemeral: true}}}}
LogEphemeral | {engine: {spec: {sidecar: {volume: {name: tmp}}}}, group: {spec: {storage: {ephemeral: true}}}}
| {group: {spec: {storage: {ephemeral: true}}}}
| {NO_LOG_VOLUME}
| {engine: {spec: {sidecar: {volume: {name: tmp}}}}}
| {NO_LOG_VOLUME, group: {spec: {storage: {ephemeral: true}}, status: {dedicatedVoters: true}}}
| {NO_LOG_VOLUME, pods: {kind: Deployment, spec: {replicas: 2, volumeClaimTemplates: null}}, budget: {spec: {selector: {matchLabels: null}}}}
| {NO_LOG_VOLUME, budget: {spec: {selector: {matchLabels: null}}}}
| {NO_LOG_VOLUME, pods: {kind: Deployment, spec: {replicas: 0}}, rollout: {kind: Rollout, spec: {replicas: 2, workloadRef: {kind: Deployment, name: p}}}}
TooFewReplicas | {NO_LOG_VOLUME, pods: {spec: {replicas: 1}}}
TooFewVoters | {NO_LOG_VOLUME, group: {spec: {voters: 1}}}
LogEphemeral | {NO_LOG_VOLUME, group: {status: {members: [{pod: p-0, role: Voter}]}}}
| {NO_LOG_VOLUME, group: {status: {members: [{pod: p-0, role: Learner}, {pod: decree-raft-e-0, role: Voter, claim: c}]}}}
QuotaTooSmall | {NO_LOG_VOLUME, quota: {kind: ResourceQuota, spec: {hard: {requests.storage: 5Gi}}}}
| {quota: {kind: ResourceQuota, spec: {hard: {requests.storage: 5Gi}}}}
| {NO_LOG_VOLUME, quota: {kind: ResourceQuota, spec: {hard: {requests.storage: 6Gi, persistentvolumeclaims: 3, pods: 1}}}}
| {NO_LOG_VOLUME, quota: {kind: ResourceQuota, spec: {hard: {requests.storage: 5Gi}}}, group: {spec: {storage: {size: 1Gi}}}}
QuotaTooSmall | {NO_LOG_VOLUME, quota: {kind: ResourceQuota, spec: {hard: {requests.storage: 6Gi}}}, claim: {CLAIM, spec: {resources: {requests: {storage: 1Mi}}}}}
QuotaTooSmall | {NO_LOG_VOLUME, quota: {kind: ResourceQuota, spec: {hard: {persistentvolumeclaims: '3'}}}, claim: {CLAIM}}
| {NO_LOG_VOLUME, quota: {kind: ResourceQuota, spec: {hard: {persistentvolumeclaims: '3'}}}, claim: {kind: PersistentVolumeClaim, metadata: {labels: {decree.dev/voter: e}}}}
| {NO_LOG_VOLUME, quota: {kind: ResourceQuota, spec: {hard: {fast.storageclass.storage.k8s.io/requests.storage: 0}}}}
QuotaTooSmall | {NO_LOG_VOLUME, quota: {kind: ResourceQuota, spec: {hard: {fast.storageclass.storage.k8s.io/requests.storage: 0}}}, group: {spec: {storage: {class: fast}}}}
PeersBlocked | {NO_LOG_VOLUME, policy: {spec: {podSelector: {matchLabels: {a: null, decree.dev/voter: e}}}}}
ConnectionUnverified | {NO_LOG_VOLUME, AMBIENT, strict: {kind: PeerAuthentication, spec: {mtls: {mode: STRICT}}}}
ConnectionUnverified | {NO_LOG_VOLUME, AMBIENT, open: {kind: PeerAuthentication, spec: {selector: {matchLabels: {decree.dev/engine: e}}, OPEN_PORT}}}
| {NO_LOG_VOLUME, AMBIENT, strict: {kind: PeerAuthentication, spec: {mtls: {mode: STRICT}}}, open: {kind: PeerAuthentication, spec: {selector: {matchLabels: {decree.dev/voter: e}}, OPEN_PORT}}}
| {NO_LOG_VOLUME, AMBIENT}
| {NO_LOG_VOLUME, strict: {kind: PeerAuthentication, spec: {mtls: {mode: STRICT}}}}
| {engine: {spec: {sidecar: {volume: null}, kafka: {KAFKA, admin: {}}}}, group: {spec: {publish: {}}}}
TooFewVoters | {engine: {spec: {sidecar: {volume: null}, kafka: {KAFKA, admin: {}}}}, group: {spec: {publish: {}}}, pods: {spec: {replicas: 2}}}
| {engine: {spec: {sidecar: {volume: null}, kafka: {KAFKA, admin: {}}}}, group: {spec: {publish: {}, durability: Quorum}}}
LogEphemeral | {engine: {spec: {sidecar: {volume: null}, kafka: {KAFKA, admin: {}}}}, group: {spec: {publish: {}, durability: Quorum, storage: {ephemeral: true}}}}
LogEphemeral | {engine: {spec: {sidecar: {volume: null}, kafka: {KAFKA, admin: {}}}}, group: {spec: {publish: {guarantee: AtLeastOnce}, durability: Published}}}
NotSpread | {pods: {spec: {template: {spec: {topologySpreadConstraints: []}}}}}
VotersShareNode | {voters: [[a, x], [b, y], [a, x]]}
VotersShareNode | {voters: [[a], [a], [b], [c]]}
VotersShareZone | {voters: [[a, x], [b, x], [c, y]]}
| {voters: [[a, x], [a, x], [b, y], [b, y], [c, z]]}
| {voters: [[a], [], []]}
ImageNotPinned | {container: {image: 'registry:5000/a'}}
StateOutlivesPod | {container: {volumeMounts: [{name: data}, {name: tmp}]}}
| {container: {volumeMounts: [{name: data}]}, class: {app: {scratch: [data]}}}
AppPortExposed | {class: {replicate: {isolate: false}}}
AppPortExposed | {policy: {spec: {podSelector: null, ingress: [{}]}}}
AppPortExposed | {policy: {spec: {podSelector: null, ingress: [{ports: [{port: 1, endPort: 9000}]}]}}}
| {class: {replicate: {isolate: false}}, policy: {spec: {podSelector: null, ingress: [{ports: [{port: http}, {port: 7073}]}]}}}
ClientsBlocked PeersBlocked | {policy: {spec: {podSelector: null}}}
PeersBlocked EgressBlocked ConnectionUnverified | {policy: {spec: {podSelector: null, policyTypes: [Egress]}}}
PeersBlocked EgressBlocked ConnectionUnverified | {policy: {spec: {podSelector: null, ingress: [{ports: [{port: 7072, endPort: 7073}]}], egress: [{ports: [{port: 53}]}]}}}
ConnectionUnverified | {policy: {spec: {podSelector: null, policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8}}]}]}}}
| {policy: {spec: {podSelector: null, policyTypes: [Egress], egress: [{}]}}}
ClientsBlocked | {policy: {spec: {egress: [{to: [{podSelector: {matchLabels: {decree.dev/engine: e}}}], ports: [{port: 80}]}]}}}
ConnectionUnverified | {policy: {spec: {egress: [{ports: [{port: 80}]}]}}}
| {policy: {spec: {egress: [{ports: [{port: 80}]}, {ports: [{port: 7072}]}]}}}
| {policy: {spec: {egress: [{ports: [{port: http}]}]}}}
| {policy: {spec: {egress: [{to: [{podSelector: {matchLabels: {app: other}}}], ports: [{port: 80}]}]}}}
MeshBlocksForwarding | {ISTIO}
| {ISTIO, pods: {spec: {template: {metadata: {labels: {sidecar.istio.io/inject: 'false'}}}}}}
| {ISTIO, service: {spec: {clusterIP: None, publishNotReadyAddresses: true, ports: [{port: 7072, appProtocol: tcp}]}}}
ScrapeBlocked | {service: {metadata: {annotations: {prometheus.io/port: '80'}}}}
| {service: {metadata: {annotations: {prometheus.io/port: '7072'}}}}
PodsRejected | {pods: {metadata: {name: a.b}}}
PodsRejected | {pods: {spec: {template: {spec: {hostNetwork: true}}}}}
ClaimUnverified | {pods: {spec: {template: {spec: {MODELS}}}}}
ClaimShared | {pods: {spec: {template: {spec: {MODELS}}}}, claim: {CLAIM, spec: {accessModes: [ReadWriteOnce]}}}
| {pods: {spec: {template: {spec: {MODELS}}}}, claim: {CLAIM, spec: {accessModes: [ReadOnlyMany]}}}
ClaimShared | {STATE, pods: {spec: {template: {spec: {MODELS, securityContext: {runAsUser: 1}}}}}}
ClaimShared | {STATE, pods: {spec: {template: {spec: {MODELS, securityContext: {runAsUser: 1}}}}}, claim: {CLAIM, spec: {accessModes: [ReadWriteMany]}}}
| {STATE, pods: {spec: {volumeClaimTemplates: [{metadata: {name: log}}, {metadata: {name: m}}], template: {spec: {MODELS, securityContext: {runAsUser: 1}}}}}}
LogEphemeral ClaimShared | {engine: {spec: {sidecar: {volume: {name: m}}}}, pods: {spec: {template: {spec: {MODELS}}}}, claim: {CLAIM, spec: {accessModes: [ReadWriteMany]}}}
StaleReference | {scaler: {kind: ScaledObject, spec: {scaleTargetRef: {name: p}}}}
TooFewReplicas TooFewVoters | {scaler: {kind: ScaledObject, spec: {scaleTargetRef: {kind: StatefulSet, name: p}, minReplicaCount: 3, idleReplicaCount: 0}}}
ManifestUnchecked | {kustomization: {kind: Kustomization, patches: []}}
QuorumUnprotected | {budget: {spec: {selector: {matchLabels: null}}}}
QuorumUnprotected | {budget: {spec: {selector: {matchLabels: null}, minAvailable: null, maxUnavailable: 50%}}}
| {budget: {spec: {selector: {matchLabels: null}, minAvailable: 50%}}}
| {budget: {spec: {selector: {matchLabels: null}, minAvailable: 3}}, group: {spec: {voters: 5}}, pods: {spec: {replicas: 5}}}
ApplyEndpointExposed | {class: {replicate: null, apply: {path: /}}}
| {class: {replicate: null, apply: {path: /, isolate: true}}}
ApplyEndpointExposed PeersBlocked | {class: {replicate: null, apply: {path: /}}, policy: {spec: {podSelector: null, ingress: [{ports: [{port: http}]}]}}}
Bypassed | {service: {spec: {ports: [{port: 80}]}}}
OperatorNotRedundant OperatorPreemptible OperatorExposed | {operator: {spec: null}}
OperatorExposed NoAlerts | {operatorPolicy: null, alerts: {spec: {groups: [{rules: [{alert: Other}]}]}}}
";

fn merge(target: &mut Value, patch: &Value) {
    let (Some(fields), Some(changes)) = (target.as_object_mut(), patch.as_object()) else {
        return target.clone_from(patch);
    };
    for (key, change) in changes {
        merge(fields.entry(key).or_insert(Value::Null), change);
    }
    fields.retain(|_, value| !value.is_null());
}

/// Checks that each case has exactly its findings, and returns the level of every reason.
pub(crate) fn provoke_each_finding() -> BTreeMap<String, Level> {
    // Only running sidecars can provoke this one.
    let mut levels = BTreeMap::from([("StoreNotCompared".to_owned(), Level::Failure)]);
    for (expected, patch) in CASES.lines().filter_map(|line| line.split_once('|')) {
        let patch = patch.replace("KAFKA", "bootstrapServers: [k], tls: {clientSecret: {name: s}}");
        let patch = patch.replace("MODELS", "volumes: [{name: m, persistentVolumeClaim: {claimName: m}}]");
        let patch = patch.replace(
            "STATE",
            "class: {snapshot: {volume: {name: m}}}, container: {volumeMounts: [{name: m}]}",
        );
        let patch = patch.replace("NO_LOG_VOLUME", "engine: {spec: {sidecar: {volume: null}}}");
        let patch = patch.replace("AMBIENT", AMBIENT);
        let patch = patch.replace("OPEN_PORT", "portLevelMtls: {'7073': {mode: PERMISSIVE}}");
        let patch = patch.replace("ISTIO", HANDOVER_WITH_ISTIO);
        let patch = patch.replace("CLAIM", "kind: PersistentVolumeClaim, metadata: {name: m}");
        let mut all: Value = serde_yaml::from_str(SOUND).unwrap();
        merge(&mut all, &serde_yaml::from_str::<Value>(&patch).unwrap());
        all["engine"]["spec"]["agents"] = json!([all["class"]]);
        all["pods"]["spec"]["template"]["spec"]["containers"] = json!([all["container"]]);
        let values = all.as_object().unwrap().values().cloned();
        let objects: Vec<_> = values.map(|value| Object { source: String::new(), value }).collect();

        let engine = serde_json::from_value(all["engine"].clone()).unwrap();
        let mut findings = check(&engine, &objects, &Installation::in_namespace("decree-system"));
        findings.extend(check_files(&objects));
        let operator: Deployment = serde_json::from_value(all["operator"].clone()).unwrap();
        findings.extend(check_operator(&operator));
        findings.extend(check_operator_namespace(&operator, &objects));
        let voters = items(&all["voters"]).iter().map(|place| Placement {
            node: place[0].as_str().map(str::to_owned),
            zone: place[1].as_str().map(str::to_owned),
        });
        findings.extend(placement::check(&voters.collect::<Vec<_>>(), false));
        findings.retain(|finding| finding.level != Level::Ok);
        let reasons: Vec<_> = findings.iter().map(|finding| finding.reason.as_deref().unwrap()).collect();
        let mut distinct = reasons.clone();
        distinct.dedup();
        assert_eq!(distinct.join(" "), expected.trim(), "{patch}");
        for (finding, reason) in findings.iter().zip(reasons) {
            let level = levels.entry(reason.to_owned()).or_insert(finding.level);
            assert_eq!(*level, finding.level, "{reason} has two levels");
        }
    }
    levels
}
