//! Checks `spec.import`.

use decree_crds::engine::DecisionEngineSpec;
use decree_wire::document::features::Features;
use decree_wire::document::snapshots::{S3, Snapshots};

use super::snapshots::check_buckets;
use crate::model::conditions::ValidationErrors;
use crate::model::sidecar_config::options;

/// Leaves room below 2^53, the limit for exact integers in JSON parsers.
const MAX_FIRST_POSITION: i64 = 1 << 52;

/// Records an error for each field that cannot work.
pub(super) fn check(spec: &DecisionEngineSpec, errors: &mut ValidationErrors) {
    let Some(import) = &spec.import else { return };
    errors.require(
        import.first_position.is_none_or(|first| (1..=MAX_FIRST_POSITION).contains(&first)),
        format!("spec.import.firstPosition must be from 1 to {MAX_FIRST_POSITION}"),
    );
    check_buckets("spec.import", &import.objects(), errors);
    let Some(object) = options::import(spec).and_then(|import| import.s3) else { return };
    let field = format!("spec.import.{}", object.provider().field());
    errors.require(import.first_position.is_some(), format!("{field} requires spec.import.firstPosition"));
    let key = &object.prefix;
    errors.require(
        !key.contains(char::is_control) && key.split('/').all(|segment| !matches!(segment, "" | "." | "..")),
        format!("{field}.key must not contain control characters, or empty or dot segments"),
    );
    // The other fields follow the rules of the snapshots' bucket.
    let snapshots = Snapshots { s3: Some(S3 { prefix: String::new(), ..object }), ..Snapshots::default() };
    for error in (Features { snapshots: Some(snapshots), ..Features::default() }).validation_errors() {
        errors.require(false, error.replacen("snapshots.", "spec.import.", 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors_of(import: &str) -> String {
        let mut errors = ValidationErrors::default();
        check(&serde_yaml::from_str(&format!("{{agents: [], import: {import}}}")).unwrap(), &mut errors);
        errors.into_message().unwrap_or_default()
    }

    #[test]
    fn an_import_that_cannot_work_is_rejected() {
        let object = |fields: &str| errors_of(&format!("{{firstPosition: 9, s3: {{{fields}}}}}"));
        assert_eq!([errors_of("{}"), object("bucket: b, key: a/.b..c")], ["", ""]);
        for (errors, expected) in [
            (errors_of("{firstPosition: 0}"), "spec.import.firstPosition must be from 1"),
            (errors_of("{s3: {bucket: b, key: k}}"), "spec.import.s3 requires"),
            (object("bucket: 's3://b', key: k"), "spec.import.s3.bucket must"),
            (object("bucket: b, key: k, endpoint: 'http://s3', tls: {}"), "spec.import.s3.endpoint must"),
        ] {
            assert!(errors.starts_with(expected), "{expected} in {errors}");
        }
        for key in ["", "/a", "a/", "a//b", "./a", "a/../b", "a\\nb"] {
            let errors = object(&format!("bucket: b, key: \"{key}\""));
            assert!(errors.starts_with("spec.import.s3.key must"), "{key}: {errors}");
        }
    }
}
