//! Checks an object against a CRD's CEL rules.

use serde_json::Value;

pub(super) fn check(schema: &Value, object: &Value) -> Result<(), Vec<String>> {
    kube_cel::Validator::new().validate_with_defaults(schema, object, None).map_err(|errors| {
        let describe = |error: kube_cel::ValidationError| match error.field_path.as_str() {
            "" => error.message,
            path => format!("{path}: {}", error.message),
        };
        errors.into_vec().into_iter().map(describe).collect::<Vec<_>>()
    })
}
