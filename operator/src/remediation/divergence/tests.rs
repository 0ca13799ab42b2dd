//! Feeds heartbeats to the failure detector, and checks what it finds and which agents are rebuilt.

use std::time::{Duration, Instant};

use decree_wire::comparison::{Comparison, ResponseFingerprint, Responses, StateHash};
use decree_wire::heartbeat::{Digest, Heartbeat, State, Trouble};
use decree_wire::position::{Incarnation, Position};

use super::*;
use crate::model::spec::example;
use crate::remediation::detector::digests::Difference;
use crate::remediation::detector::suspect::{self, Detector, ExpectedPod};

struct Class(Detector, Instant);

impl Class {
    fn new() -> Self {
        let mut detector = Detector::new(Duration::from_secs(1), 3);
        let now = Instant::now();
        let pod = |name: &str| ExpectedPod {
            uid: name.into(),
            pod: name.into(),
            class: "opa".into(),
            image: None,
            runs: true,
        };
        detector.expect(["a", "b", "c"].map(pod).into(), now);
        Self(detector, now)
    }

    fn record_heartbeat(&mut self, uid: &str, change: impl FnOnce(&mut Heartbeat)) {
        let mut heartbeat = Heartbeat { incarnation: Some(Incarnation("i".into())), ..suspect::example(uid) };
        change(&mut heartbeat);
        self.0.record_heartbeat(heartbeat, self.1);
    }

    fn digest(&mut self, uid: &str, generation: u64, position: u64, hash: &str) {
        self.record_heartbeat(uid, |heartbeat| {
            heartbeat.digest = Some(Digest { position: Position(position), hash: hash.into() });
            heartbeat.comparison.generation = generation;
        });
    }

    fn state(&mut self, uid: &str, path: &str, hash: &str) {
        let state = Some(StateHash { position: Position(9), path: path.into(), hash: hash.into() });
        self.record_heartbeat(uid, |heartbeat| heartbeat.comparison.state = state);
    }

    /// Reports a status and a body for each position from 5 on.
    fn responses(&mut self, uid: &str, responses: &[(u16, u8)]) {
        let fingerprints =
            responses.iter().map(|(status, body)| ResponseFingerprint::new(*status, [0, *body]));
        let requests = vec![(Position(6), "PUT /x".to_owned())];
        let responses =
            Some(Responses { first: Position(5), fingerprints: fingerprints.collect(), requests });
        self.record_heartbeat(uid, |heartbeat| {
            heartbeat.comparison = Comparison { responses, ..Comparison::default() }
        });
    }

    fn found(&self) -> Option<(u64, Difference, usize)> {
        match &self.0.view(self.1).agreement["opa"] {
            found @ Agreement::Diverged { position, difference, .. } => {
                Some((position.0, difference.clone(), found.pods().count()))
            }
            _ => None,
        }
    }

    fn evicted(&self, rebuilds_diverged: bool) -> Vec<String> {
        let mut engine = example();
        engine.classes[0].rebuilds_diverged = rebuilds_diverged;
        evictions(&engine, &self.0.view(self.1)).into_keys().collect()
    }
}

#[test]
fn a_differing_response_replaces_the_digest_as_the_finding() {
    let mut class = Class::new();
    class.digest("a", 0, 7, "x");
    class.digest("b", 0, 7, "y");
    assert_eq!(class.found(), Some((7, Difference::Digest, 2)));
    class.responses("a", &[(204, 0), (200, 1), (200, 1)]);
    class.responses("b", &[(204, 0), (200, 2), (500, 1)]);
    assert_eq!(class.found(), Some((6, Difference::Body(Some("PUT /x".into())), 2)));
    class.responses("c", &[(204, 0), (404, 1)]);
    assert_eq!(class.found(), Some((6, Difference::Status(Some("PUT /x".into())), 3)));
}

#[test]
fn states_are_compared_for_the_same_path_and_only_a_minority_is_rebuilt() {
    let mut class = Class::new();
    class.state("a", "/state", "x");
    class.state("b", "/old", "y");
    assert_eq!(class.found(), None);
    class.state("b", "/state", "y");
    assert_eq!(class.found(), Some((9, Difference::State("/state".into()), 2)));
    assert!(class.evicted(true).is_empty(), "one against one");
    class.state("c", "/state", "z");
    assert!(class.evicted(true).is_empty(), "all differ");
    class.state("c", "/state", "x");
    assert_eq!((class.evicted(true), class.evicted(false)), (vec!["b".to_owned()], vec![]));
    class.record_heartbeat("b", |heartbeat| {
        heartbeat.state = State::Halted;
        heartbeat.troubles =
            vec![Trouble { reason: reason::HISTORY_MISMATCH.into(), message: String::new() }];
    });
    assert!(class.evicted(true).is_empty(), "its replacement would halt too");
    class.state("b", "/state", "y");
    assert_eq!(class.evicted(true), ["b"]);
    let changed = Trouble { reason: reason::STATE_CHANGED.into(), message: String::new() };
    class.record_heartbeat("c", |heartbeat| heartbeat.troubles = vec![changed]);
    assert!(class.evicted(true).is_empty(), "the majority has lost state");
}

#[test]
fn a_new_generation_clears_the_divergence_and_replays_of_older_ones_are_ignored() {
    let mut class = Class::new();
    class.digest("a", 0, 7, "x");
    class.digest("b", 0, 7, "y");
    let object: DecisionEngine = serde_yaml::from_str(
        "{metadata: {annotations: {decree.dev/reset-digests: now}}, spec: {agents: []}}",
    )
    .unwrap();
    let alerts = advice(&example(), &object, &class.0.view(class.1));
    assert_eq!(alerts.iter().map(|alert| alert.reason).collect::<Vec<_>>(), ["ResetRefused", "Diverged"]);
    assert!(
        alerts[1]
            .message
            .contains("-n shop annotate decisionengine policy --overwrite decree.dev/reset-digests=1`")
    );

    class.digest("a", 1, 8, "z");
    class.digest("c", 0, 7, "w");
    assert_eq!(class.found(), None);
    class.digest("b", 1, 8, "other");
    assert_eq!(class.found(), Some((8, Difference::Digest, 2)));
}

#[test]
fn a_difference_in_a_class_with_keys_suggests_that_the_key_is_wrong() {
    let object: DecisionEngine = serde_yaml::from_str("{metadata: {}, spec: {agents: []}}").unwrap();
    let mut keyed = example();
    keyed.classes[0].settings.extensions.concurrency = Some(decree_wire::key::Concurrency::new(8));
    let suggestion = |engine: &Engine, class: &Class| {
        let alerts = advice(engine, &object, &class.0.view(class.1));
        alerts.iter().find(|alert| alert.message.contains("key is probably wrong")).map(|alert| alert.reason)
    };
    let mut class = Class::new();
    for (reported, expected) in [
        (reason::STATE_CHANGED, None),
        (reason::NOT_DETERMINISTIC, Some("Diverged")),
        (reason::HISTORY_MISMATCH, Some("AgentHalted")),
    ] {
        class.record_heartbeat("a", |heartbeat| {
            heartbeat.state = decree_wire::heartbeat::State::Halted;
            heartbeat.troubles = vec![Trouble { reason: reported.into(), message: String::new() }];
        });
        assert_eq!(suggestion(&keyed, &class), expected);
    }
    class.digest("a", 0, 7, "x");
    class.digest("b", 0, 7, "y");
    assert_eq!([suggestion(&keyed, &class), suggestion(&example(), &class)], [Some("Diverged"), None]);
}

#[test]
fn a_class_without_a_majority_is_told_how_to_repair_it() {
    let remedy = |class: &Class, snapshot: &str| {
        let text =
            format!("{{metadata: {{}}, spec: {{agents: [{{class: opa, app: {{port: 1}}, {snapshot}}}]}}}}");
        let alerts = advice(&example(), &serde_yaml::from_str(&text).unwrap(), &class.0.view(class.1));
        alerts.into_iter().map(|alert| alert.message).find(|message| message.starts_with("No majority"))
    };
    let with_source = "snapshot: {volume: {name: data}}";
    let mut class = Class::new();
    for uid in ["a", "b", "c"] {
        class.digest(uid, 0, 7, uid);
    }
    assert!(remedy(&class, with_source).unwrap().contains("`decree resync policy -n shop --from POD`"));
    assert!(remedy(&class, "").unwrap().contains("restart the pods so that they replay the log"));

    let mut class = Class::new();
    for (uid, hash) in [("a", "x"), ("b", "x"), ("c", "y")] {
        class.digest(uid, 0, 7, hash);
    }
    assert_eq!(remedy(&class, with_source), None);
}

#[test]
fn a_resync_clears_the_divergence() {
    let mut class = Class::new();
    class.digest("a", 0, 7, "x");
    class.digest("b", 0, 7, "y");
    let report = serde_json::json!({"role": "Active", "active": {"number": 1}});
    class.record_heartbeat("a", |heartbeat| heartbeat.rollout = serde_json::from_value(report).unwrap());
    assert_eq!(class.found(), None);
}

#[test]
fn processors_are_named_only_while_the_pods_differ_where_their_processors_do() {
    let object: DecisionEngine = serde_yaml::from_str("{metadata: {}, spec: {agents: []}}").unwrap();
    let mut class = Class::new();
    let mut generation = 0;
    let mut named = |processors: [&str; 3], hashes: [&str; 3]| {
        generation += 1;
        for (index, uid) in ["a", "b", "c"].into_iter().enumerate() {
            class.record_heartbeat(uid, |heartbeat| {
                heartbeat.comparison.generation = generation;
                heartbeat.digest = Some(Digest { position: Position(7), hash: hashes[index].into() });
                heartbeat.troubles =
                    vec![Trouble { reason: reason::PROCESSOR.into(), message: processors[index].into() }];
            });
        }
        let later = class.0.view(class.1 + Duration::from_secs(3600));
        assert!(later.agents.values().all(|agent| agent.lasting.is_empty()), "a processor is no problem");
        let alerts = advice(&example(), &object, &class.0.view(class.1));
        alerts.into_iter().map(|alert| alert.message).find(|message| message.contains("processors"))
    };
    let mixed = ["Xeon", "EPYC", "Xeon"];
    let message = named(mixed, ["x", "y", "x"]).unwrap();
    assert!(message.contains("EPYC (b), Xeon (a, c)") && message.contains("node affinity"), "{message}");
    assert_eq!(named(mixed, ["x", "x", "x"]), None);
    assert_eq!(named(mixed, ["x", "x", "y"]), None);
    assert_eq!(named(["Xeon"; 3], ["x", "y", "x"]), None);
}
