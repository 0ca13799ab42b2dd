//! Settings that have both a field and an older spelling.

use decree_operator::model::{sidecar_config::options, validate};
use serde_json::{Value, json};

const VOLUME: &str = "snapshot: {volume: {name: data}}";

/// The extensions of the sidecar configuration, or the validation error. Each argument has further fields.
fn render(annotations: &str, class: &str, app: &str, replicate: &str) -> Result<Value, String> {
    let engine = serde_yaml::from_str(&format!(
        "
        metadata: {{name: shop, annotations: {{{annotations}}}}}
        spec:
          consensusGroup: {{name: shop}}
          snapshots: {{}}
          agents:
          - class: web
            app: {{port: 80, {app}}}
            replicate: {{rules: [{{methods: [POST], pathPrefix: /}}], {replicate}}}
            {class}
        "
    ))
    .unwrap();
    validate::validate(&engine).map_err(|problem| problem.message)?;
    Ok(json!(options::render(&engine)))
}

#[test]
fn both_spellings_of_the_volume_check_give_the_same_configuration() {
    for (field, older, every_ms) in [
        ("volumeCheck: {}", "stateCheck: {path: volume}", 10_000),
        ("volumeCheck: {every: 1m}", "stateCheck: {path: volume, every: 60s}", 60_000),
        ("volumeCheck: {every: 1s, underLoad: true}", "stateCheck: {path: volume, every: 1s}", 1000),
    ] {
        for app in [field, older, &format!("{field}, {older}")] {
            assert_eq!(render("", VOLUME, app, ""), Ok(json!({"fileChecks": {"web": every_ms}})), "{app}");
        }
    }
}

#[test]
fn the_interval_of_a_volume_check_does_not_decide_whether_it_runs_under_load() {
    for (app, expected) in [("volumeCheck: {every: 1s}", false), ("volumeCheck: {underLoad: true}", true)] {
        assert_eq!(render("", VOLUME, app, "").unwrap()["fileChecksUnderLoad"], json!({"web": expected}));
    }
}

#[test]
fn an_invalid_or_contradictory_volume_check_is_refused() {
    for (class, app, expected) in [
        (VOLUME, "volumeCheck: {}, stateCheck: {path: /state}", "contradicts"),
        (VOLUME, "volumeCheck: {}, stateCheck: {path: volume, every: 5s}", "contradicts"),
        (VOLUME, "volumeCheck: {every: 1s}, stateCheck: {path: volume, every: 1s}", "contradicts"),
        (VOLUME, "volumeCheck: {every: 10ms}", "at least 1s"),
        ("", "volumeCheck: {}", "requires snapshot.volume"),
    ] {
        let error = render("", class, app, "").unwrap_err();
        assert!(error.contains(expected), "{app}: {error}");
    }
}

#[test]
fn read_your_writes_must_agree_with_the_annotation() {
    let annotation = |value: bool| format!("decree.dev/read-your-writes: '{value}'");
    for (value, expected) in [(true, json!({"web": {"readYourWrites": true}})), (false, Value::Null)] {
        let field = format!("readYourWrites: {value}");
        assert_eq!(render("", "", "", &field).unwrap()["proxies"], expected);
        assert_eq!(render(&annotation(value), "", "", &field).unwrap()["proxies"], expected);
        assert!(render(&annotation(!value), "", "", &field).unwrap_err().contains("contradicts"));
    }
}
