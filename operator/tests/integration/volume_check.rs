//! The validation and the sidecar configuration of `app.volumeCheck`.

use decree_operator::model::sidecar_config::options;
use decree_operator::model::validate::validate;
use serde_json::{Value, json};

const VOLUME: &str = "snapshot: {volume: {name: data}}";

/// The options in the sidecar configuration, or the validation error. Each argument has further fields.
fn render(class: &str, app: &str) -> Result<Value, String> {
    let engine = serde_yaml::from_str(&format!(
        "
        metadata: {{name: shop}}
        spec:
          consensusGroup: {{name: shop}}
          snapshots: {{}}
          agents:
          - class: web
            app: {{port: 80, {app}}}
            apply: {{path: /}}
            {class}
        "
    ))
    .unwrap();
    validate(&engine).map_err(|problem| problem.message)?;
    Ok(json!(options::render(&engine)))
}

#[test]
fn a_volume_check_reaches_the_sidecars_with_its_interval() {
    for (app, every_ms) in [
        ("volumeCheck: {}", 10_000),
        ("volumeCheck: {every: 1m}", 60_000),
        ("volumeCheck: {every: 1s, underLoad: true}", 1000),
    ] {
        let rendered = render(VOLUME, app).unwrap();
        assert_eq!(rendered["fileChecks"], json!({"web": every_ms}), "{app}");
        assert_eq!(rendered["fileChecksUnderLoad"], Value::Null, "{app}");
    }
}

#[test]
fn the_interval_of_a_volume_check_does_not_decide_whether_it_runs_under_load() {
    for (app, expected) in [("volumeCheck: {every: 1s}", false), ("volumeCheck: {underLoad: true}", true)] {
        assert_eq!(render(VOLUME, app).unwrap()["fileChecksUnderLoad"], json!({"web": expected}));
    }
}

#[test]
fn an_invalid_or_contradictory_volume_check_is_refused() {
    for (class, app, expected) in [
        (VOLUME, "volumeCheck: {}, stateCheck: {path: /state}", "contradicts"),
        (VOLUME, "volumeCheck: {every: 10ms}", "at least 1s"),
        ("", "volumeCheck: {}", "requires snapshot.volume"),
    ] {
        let error = render(class, app).unwrap_err();
        assert!(error.contains(expected), "{app}: {error}");
    }
}
