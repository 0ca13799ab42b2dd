//! Checks that the CRD schemas are structural, contain their validation rules and accept example manifests.

use decree_crds::group::{Durability, Guarantee, Ingest, Publish};
use decree_crds::{ConsensusGroup, ConsensusGroupSpec, DecisionEngine};
use kube::CustomResourceExt;
use serde_json::json;

#[test]
fn the_engine_crd_has_its_names_and_rules_and_a_structural_schema() {
    let crd = serde_json::to_value(DecisionEngine::crd()).unwrap();
    let text = crd.to_string();
    assert_eq!(crd["metadata"]["name"], "decisionengines.decree.dev");
    assert_eq!(crd["spec"]["names"]["shortNames"][0], "deng");
    assert!(text.contains(r#""x-kubernetes-list-map-keys":["class"]"#), "agents is a map list");
    assert!(text.contains("exactly one of replicate and apply"));
    assert!(!text.contains(r#""format":"uint"#), "Kubernetes has no unsigned formats");
    assert!(!text.contains(r#""$ref""#), "a structural schema has no references");
    let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let image = &spec["properties"]["sidecar"]["properties"]["image"];
    assert_eq!(
        (&image["minLength"], &image["maxLength"]),
        (&json!(null), &json!(512)),
        "the image may be empty"
    );
}

#[test]
fn an_engine_spec_gets_defaults_for_omitted_fields() {
    let engine: DecisionEngine = serde_yaml::from_str(
        "
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: policy}
spec:
  kafka: {bootstrapServers: [kafka-0.kafka:9092]}
  agents:
  - class: opa
    app: {port: 8181}
    replicate: {rules: [{methods: [PUT], pathPrefix: /v1/}], service: {name: policy}}
  - class: rules
    app: {port: 8181}
    apply: {path: /decisions}
",
    )
    .unwrap();
    assert_eq!(engine.spec.kafka.unwrap().replication_factor, 3);
    assert_eq!(engine.spec.consensus_group, None);
    assert_eq!(engine.spec.failure_detection.suspect_after, 3);
    assert_eq!(serde_json::to_value(&engine.spec.failure_detection).unwrap()["heartbeat"], "1s");

    // The API server applies no defaults inside a list, because the chart's CRDs declare none there.
    let agents = serde_json::to_value(&engine.spec.agents).unwrap();
    let app = json!({"port": 8181, "overdueAfter": "30s", "maxAttempts": 8, "onPoison": "Halt"});
    assert_eq!(agents[0]["app"], app);
    assert_eq!(agents[0]["digest"], "Outcome");
    // The operator chooses it by the pods' level.
    assert_eq!(agents[0]["replicate"].get("reads"), None);
    assert_eq!(agents[0]["replicate"]["rules"][0]["idempotent"], false);
    assert_eq!(agents[0]["replicate"]["service"]["port"], 80);
    assert_eq!(agents[1]["apply"]["idempotent"], false);
}

#[test]
fn the_schema_requires_a_backend_and_forbids_changing_it() {
    let crd = serde_json::to_value(DecisionEngine::crd()).unwrap();
    let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let rules = spec["x-kubernetes-validations"].to_string();
    for part in [
        "one of kafka and consensusGroup is required",
        "kafka.topic cannot be combined with consensusGroup",
        "consensusGroup cannot be added, removed or changed",
    ] {
        assert!(rules.contains(part), "{part} in {rules}");
    }
    assert_eq!(spec["required"].to_string(), r#"["agents"]"#);
}

#[test]
fn the_schema_forbids_deleting_an_adopted_topic() {
    let crd = serde_json::to_value(DecisionEngine::crd()).unwrap();
    let kafka =
        &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["kafka"];
    let rules = kafka["x-kubernetes-validations"].to_string();
    assert!(rules.contains("deletionPolicy Delete cannot be combined with topic.adopt"), "{rules}");
    assert_eq!(kafka["properties"]["deletionPolicy"]["default"], "Retain");
}

#[test]
fn the_group_crd_has_its_names_and_rules_and_a_structural_schema() {
    let crd = serde_json::to_value(ConsensusGroup::crd()).unwrap();
    assert_eq!(crd["metadata"]["name"], "consensusgroups.decree.dev");
    assert_eq!(crd["spec"]["names"]["shortNames"][0], "dcg");
    let text = crd.to_string();
    assert!(text.contains(r#""x-kubernetes-list-map-keys":["id"]"#), "members is a map list");
    assert!(text.contains("voters must be odd"));
    assert!(text.contains("ingest.topic and publish.topic must differ"));
    assert!(!text.contains(r#""format":"uint"#), "Kubernetes has no unsigned formats");
    assert!(!text.contains(r#""$ref""#), "a structural schema has no references");
}

#[test]
fn an_empty_group_spec_defaults_to_three_voters() {
    let group: ConsensusGroup = serde_yaml::from_str(
        "
apiVersion: decree.dev/v1alpha1
kind: ConsensusGroup
metadata: {name: policy}
spec: {}
",
    )
    .unwrap();
    assert_eq!(group.spec, ConsensusGroupSpec::default());
    assert_eq!((group.spec.voters, group.spec.election_timeout.to_string().as_str()), (3, "1s"));
}

#[test]
fn a_group_may_omit_its_topic_names() {
    let group: ConsensusGroup = serde_yaml::from_str(
        "
apiVersion: decree.dev/v1alpha1
kind: ConsensusGroup
metadata: {name: policy}
spec: {durability: Published, ingest: {}, publish: {guarantee: AtLeastOnce}}
",
    )
    .unwrap();
    assert_eq!(group.spec.durability, Some(Durability::Published));
    assert_eq!(group.spec.ingest, Some(Ingest::default()));
    assert_eq!(group.spec.publish, Some(Publish { topic: None, guarantee: Guarantee::AtLeastOnce }));
}

#[test]
fn every_rule_for_a_duration_names_the_units() {
    for crd in [DecisionEngine::crd(), ConsensusGroup::crd()] {
        let text = serde_json::to_string(&crd).unwrap();
        let rules = text.matches("(ms|s|m|h)").count();
        assert!(rules > 0);
        assert_eq!(text.matches("must use the units ms, s, m or h").count(), rules);
    }
}
