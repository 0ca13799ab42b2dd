//! Recognizes the two removed spellings that a stored engine can still have. No I/O.
//!
//! Validation refuses both. The controller first [converts](convert) them, because a running engine must keep its
//! behavior: otherwise clients would miss their own writes, or nothing would compare the files.

use decree_crds::DecisionEngine;
use decree_crds::engine::agents::{App, StateCheck};
use decree_wire::file_state::VOLUME;

use super::duration::milliseconds;

const READ_YOUR_WRITES: &str = "decree.dev/read-your-writes";

/// The state check of `app`, if its path is the word `volume`.
pub(super) fn check_of_volume(app: &App) -> Option<&StateCheck> {
    app.state_check.as_ref().filter(|check| check.path == VOLUME)
}

fn annotation(engine: &DecisionEngine) -> Option<bool> {
    Some(engine.metadata.annotations.as_ref()?.get(READ_YOUR_WRITES)? == "true")
}

fn runs_under_load(check: &StateCheck) -> bool {
    decree_wire::file_state::implies_under_load(milliseconds(check.every))
}

/// Names each removed spelling in `engine`, and the field that replaces it.
pub(super) fn errors(engine: &DecisionEngine) -> Vec<String> {
    let mut errors = Vec::new();
    for agent in &engine.spec.agents {
        let Some(check) = check_of_volume(&agent.app) else { continue };
        errors.push(format!(
            "spec.agents[{}].app.stateCheck.path can no longer be volume, so replace stateCheck with volumeCheck: \
             {{every: {}, underLoad: {}}}",
            agent.class,
            check.every,
            runs_under_load(check)
        ));
    }
    if let Some(value) = annotation(engine) {
        errors.push(format!(
            "the annotation {READ_YOUR_WRITES} no longer exists, so replace it with replicate.readYourWrites: {value} \
             in each class"
        ));
    }
    errors
}

/// Replaces the removed spellings in this copy of a stored engine, and returns their [`errors`]. A field that is set has priority.
#[cfg(feature = "controller")]
pub(crate) fn convert(engine: &mut DecisionEngine) -> Vec<String> {
    let errors = errors(engine);
    let read_your_writes = annotation(engine);
    if let Some(annotations) = &mut engine.metadata.annotations {
        annotations.remove(READ_YOUR_WRITES);
    }
    for agent in &mut engine.spec.agents {
        if let Some(replicate) = &mut agent.replicate {
            replicate.read_your_writes = replicate.read_your_writes.or(read_your_writes);
        }
        let Some(check) = check_of_volume(&agent.app) else { continue };
        let converted = decree_crds::engine::agents::VolumeCheck {
            every: Some(check.every),
            under_load: Some(runs_under_load(check)),
        };
        agent.app.volume_check.get_or_insert(converted);
        agent.app.state_check = None;
    }
    errors
}

#[cfg(feature = "controller")]
#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::model::sidecar_config::{Log, render};
    use crate::model::validate::validate;

    /// Each argument has further fields.
    fn engine(annotations: &str, app: &str, replicate: &str) -> DecisionEngine {
        let yaml = format!(
            "
            metadata: {{name: shop, annotations: {{{annotations}}}}}
            spec:
              consensusGroup: {{name: shop}}
              snapshots: {{}}
              agents:
              - class: web
                app: {{port: 80, {app}}}
                replicate: {{rules: [{{methods: [POST], pathPrefix: /}}], {replicate}}}
                snapshot: {{volume: {{name: data}}}}
              - {{class: audit, app: {{port: 80}}, apply: {{path: /}}}}
            "
        );
        serde_yaml::from_str(&yaml).unwrap()
    }

    /// The sidecar configuration and the log's settings.
    fn rendered(object: &DecisionEngine) -> Value {
        let engine = validate(object).unwrap();
        json!([render(object, &engine, "cluster", Log::Topic(None)), engine.settings("cluster")])
    }

    /// Checks that `stored` is refused and reported with the `advice`, and that it runs like `replaced`.
    fn assert_converted(mut stored: DecisionEngine, advice: &str, replaced: &DecisionEngine) {
        let refusal = validate(&stored).unwrap_err().message;
        let reported = convert(&mut stored).concat();
        assert!(refusal.contains(advice) && reported.contains(advice), "{refusal}\n{reported}");
        assert_eq!(rendered(&stored), rendered(replaced));
        assert!(convert(&mut stored).is_empty());
    }

    #[test]
    fn a_state_check_of_the_volume_runs_as_the_volume_check_that_the_message_advises() {
        for (check, advice) in [
            ("{path: volume}", "volumeCheck: {every: 10s, underLoad: false}"),
            ("{path: volume, every: 30s}", "volumeCheck: {every: 30s, underLoad: false}"),
            ("{path: volume, every: 1s}", "volumeCheck: {every: 1s, underLoad: true}"),
        ] {
            let stored = engine("", &format!("stateCheck: {check}"), "");
            assert_converted(stored, advice, &engine("", advice, ""));
        }
    }

    #[test]
    fn the_annotation_runs_as_the_field_that_the_message_advises() {
        for value in [true, false] {
            let stored = engine(&format!("{READ_YOUR_WRITES}: '{value}'"), "", "");
            let field = format!("readYourWrites: {value}");
            assert_converted(stored, &field, &engine("", "", &field));
        }
    }

    #[test]
    fn a_field_has_priority_over_a_removed_spelling() {
        let annotation = format!("{READ_YOUR_WRITES}: 'false'");
        let check = "volumeCheck: {every: 1m}";
        let stored =
            engine(&annotation, &format!("{check}, stateCheck: {{path: volume}}"), "readYourWrites: true");
        assert_converted(stored, "no longer", &engine("", check, "readYourWrites: true"));
    }
}
