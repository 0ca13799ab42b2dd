//! Tests of the gate, for an operator whose newest level is 23.

use std::sync::Arc;

use decree_crds::labels::PROTOCOL_LEVEL;
use decree_wire::heartbeat::Heartbeat;
use decree_wire::key::Concurrency;
use kube::ResourceExt;
use serde_json::json;

use super::super::tests::fetched;
use super::*;
use crate::model::spec::example;
use crate::remediation::detector::suspect::{self, example_view};

/// Adds the agents `opa-0`, `opa-1` and so on, whose sidecars report these levels.
pub(crate) fn with_agents(levels: &[u32], mut state: Fetched) -> Fetched {
    let names: Vec<String> = (0..levels.len()).map(|number| format!("opa-{number}")).collect();
    state.pods = names.iter().map(|name| Arc::new(pods::example(name, true))).collect();
    state.view = example_view(names.iter().zip(levels).map(|(name, level)| Heartbeat {
        level: *level,
        pod: name.clone(),
        ..suspect::example(&format!("uid-{name}"))
    }));
    state
}

fn agents(levels: &[u32]) -> Fetched {
    with_agents(levels, Fetched { newest_level: 23, ..fetched(None) })
}

fn requesting(level: &str, mut state: Fetched) -> Fetched {
    state.object.annotations_mut().insert(PROTOCOL_LEVEL.into(), level.into());
    state
}

pub(crate) fn pinning(level: &str, mut state: Fetched) -> Fetched {
    state.object.annotations_mut().insert(MAX_PROTOCOL_LEVEL.into(), level.into());
    state
}

fn with_keys() -> Engine {
    let mut engine = example();
    engine.classes[0].settings.extensions.concurrency = Some(Concurrency::new(8));
    engine
}

/// The level and the reported reasons for a log at `current`.
fn decide(state: &Fetched, current: u32) -> (Option<u32>, Vec<&'static str>) {
    let Gate { level, alerts } = next(&example(), state, current);
    (level, alerts.iter().map(|alert| alert.reason).collect())
}

fn message(engine: &Engine, state: &Fetched, current: u32, reason: &str) -> String {
    let alerts = next(engine, state, current).alerts;
    alerts.into_iter().find(|alert| alert.reason == reason).unwrap().message
}

#[test]
fn a_log_rises_to_the_highest_level_that_every_pod_and_the_operator_support() {
    for (levels, current, expected) in [
        ([22, 22], 2, 22),
        ([23, 22], 21, 22),
        ([23, 22], 22, 22),
        ([23, 23], 11, 23),
        ([23, 23], 22, 23),
        ([24, 24], 22, 23),
    ] {
        assert_eq!(decide(&agents(&levels), current), (Some(expected), vec![]), "{levels:?} at {current}");
    }
}

#[test]
fn a_terminating_pod_with_another_image_holds_the_level_until_its_grace_period_ends() {
    for (image, seconds_left, expected) in [(Some("old"), 5, 22), (Some("old"), -1, 23), (None, 5, 23)] {
        let mut state = agents(&[23]);
        let mut leaving = pods::example("leaving", true);
        let end = state.now + k8s_openapi::jiff::SignedDuration::from_secs(seconds_left);
        leaving.metadata.deletion_timestamp = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(end));
        if let Some(image) = image {
            leaving.spec.as_mut().unwrap().init_containers.as_mut().unwrap()[0].image = Some(image.into());
        }
        state.pods.push(Arc::new(leaving));
        assert_eq!(decide(&state, 22), (Some(expected), vec![]), "{image:?} {seconds_left}");
    }
}

#[test]
fn the_level_is_never_lowered() {
    assert_eq!(decide(&agents(&[22]), 23), (Some(23), vec![]));
    assert_eq!(decide(&agents(&[23]), 24), (Some(24), vec![]), "a later release raised it");
}

#[test]
fn an_old_log_gets_no_settings_until_every_pod_reports_level_22() {
    let mixed = agents(&[22, 21, 22, 19]);
    assert_eq!(decide(&mixed, 15), (None, vec![PENDING]));
    let text = message(&example(), &mixed, 15, PENDING);
    assert!(text.starts_with("The log is at protocol level 15."), "{text}");
    assert!(text.contains("Waiting for opa-1, opa-3 to report level 22."), "{text}");
}

#[test]
fn a_log_keeps_its_level_until_a_pod_has_reported() {
    let mut silent = agents(&[23]);
    silent.view.agents.clear();
    for state in [silent, agents(&[])] {
        assert_eq!(decide(&state, 22), (Some(22), vec![]));
        assert_eq!(decide(&state, 21), (None, vec![PENDING]));
    }
}

#[test]
fn an_old_log_without_pods_rises_to_become_read_only() {
    let mut state = agents(&[]);
    state.object.spec.read_only = true;
    assert_eq!(decide(&state, 9), (Some(22), vec![]));
    assert_eq!(next(&with_keys(), &state, 13).level, None);
    assert_eq!(decide(&pinning("21", state), 9), (None, vec![PENDING]));
}

#[test]
fn an_engine_with_keys_crosses_level_19_only_by_the_annotation() {
    let level = |state: &Fetched, current| next(&with_keys(), state, current).level;
    for state in [agents(&[22]), requesting("18", agents(&[22])), requesting("all", agents(&[22]))] {
        assert_eq!(level(&state, 18), None);
        let text = message(&with_keys(), &state, 18, PENDING);
        let command =
            "kubectl -n shop annotate decisionengine policy --overwrite decree.dev/protocol-level=22";
        assert!(text.ends_with(command) && !text.contains("Waiting"), "{text}");
    }
    assert_eq!(level(&pinning("22", agents(&[22])), 18), None, "a maximum is no request");
    assert_eq!(level(&requesting("19", agents(&[22])), 13), Some(22));
    assert_eq!(level(&requesting("22", agents(&[22, 21])), 13), None);
    assert_eq!(level(&agents(&[22]), 19), Some(22));
}

#[test]
fn a_pin_holds_the_level_and_is_reported_until_it_is_removed() {
    let state = pinning("22", agents(&[23, 23]));
    for current in [20, 22] {
        assert_eq!(decide(&state, current), (Some(22), vec!["ProtocolLevelPinned"]));
    }
    let text = message(&example(), &state, 22, "ProtocolLevelPinned");
    assert!(
        text.ends_with("-n shop annotate decisionengine policy decree.dev/max-protocol-level-"),
        "{text}"
    );
    for pin in ["23", " 23 ", "24"] {
        assert_eq!(decide(&pinning(pin, agents(&[23, 23])), 22), (Some(23), vec![]), "{pin}");
    }
}

#[test]
fn a_pin_below_22_keeps_an_old_log_as_it_is() {
    let state = pinning("21", agents(&[23]));
    assert_eq!(decide(&state, 20), (None, vec![PENDING]));
    assert!(message(&example(), &state, 20, PENDING).ends_with("Set it to 22, or remove it."));
}

#[test]
fn a_pin_below_the_log_is_reported_and_lets_the_settings_change() {
    let state = pinning("22", agents(&[23]));
    assert_eq!(decide(&state, 23), (Some(23), vec!["ProtocolLevelRefused"]));
    assert!(message(&example(), &state, 23, "ProtocolLevelRefused").contains("never lowered"));
}

#[test]
fn an_invalid_pin_holds_the_level() {
    for value in ["0.7.0", "", "-1", "true"] {
        let state = pinning(value, agents(&[23]));
        assert_eq!(decide(&state, 22), (Some(22), vec!["ProtocolLevelRefused", "ProtocolLevelPinned"]));
        assert_eq!(decide(&state, 21), (None, vec!["ProtocolLevelRefused", PENDING]));
        assert!(message(&example(), &state, 22, "ProtocolLevelRefused").contains(&format!("{value:?}")));
        assert_eq!(of_new_log(&state), 22);
    }
}

#[test]
fn an_invalid_request_is_reported_and_ignored() {
    for value in ["newest", "", "-1", "24"] {
        let state = requesting(value, agents(&[22]));
        assert_eq!(decide(&state, 11), (Some(22), vec!["ProtocolLevelRefused"]), "{value}");
    }
}

#[test]
fn a_request_is_a_minimum_that_waits_for_every_pod() {
    assert_eq!(decide(&requesting("20", agents(&[23, 23])), 11), (Some(23), vec![]));
    let mixed = requesting("23", agents(&[23, 22]));
    assert_eq!(decide(&mixed, 22), (Some(22), vec![PENDING]));
    assert!(message(&example(), &mixed, 22, PENDING).contains("Waiting for opa-1 to report level 23."));
}

#[test]
fn the_pin_overrides_a_higher_request() {
    let state = pinning("22", requesting("23", agents(&[23])));
    assert_eq!(decide(&state, 22), (Some(22), vec!["ProtocolLevelRefused", "ProtocolLevelPinned"]));
    assert_eq!(of_new_log(&state), 22);
}

#[test]
fn a_new_log_has_the_newest_level_that_its_sidecars_are_known_to_support() {
    let levels: [&[u32]; 4] = [&[], &[24], &[23, 22], &[21]];
    assert_eq!(levels.map(|levels| of_new_log(&agents(levels))), [23, 23, 22, 22]);
    assert_eq!(["21", "22", "24"].map(|pin| of_new_log(&pinning(pin, agents(&[])))), [22, 22, 23]);

    let mut own_image = agents(&[]);
    own_image.object.spec.sidecar.image = Some("mirror/sidecar".into());
    assert_eq!(of_new_log(&own_image), 22);
    assert_eq!(of_new_log(&requesting("23", own_image)), 23);

    let status = json!({
        "operator": "earlier", "engine": "policy", "class": "opa", "application": "opa", "container": "decree",
        "image": "", "volumes": [],
    });
    let mut pod = pods::example("silent", true);
    pod.annotations_mut().insert(decree_crds::labels::STATUS.into(), status.to_string());
    assert_eq!(of_new_log(&Fetched { pods: vec![Arc::new(pod)], ..agents(&[]) }), 22);
}

#[test]
fn the_configuration_follows_the_log_within_the_levels_that_the_operator_writes() {
    let beside_log = |level: Option<u32>| {
        let mut state = agents(&[23]);
        let status =
            json!({"log": {"incarnation": "one", "settings": {"position": 0, "hash": "", "level": level}}});
        state.object.status = serde_json::from_value(status).unwrap();
        of_configuration(&state)
    };
    assert_eq!([None, Some(13), Some(22), Some(23), Some(24)].map(beside_log), [22, 22, 22, 23, 23]);
}
