//! Values that the receiving sidecar puts into a command's JSON body before it is ordered.

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::features::ValidationErrors;
use crate::digest_ignore::is_pointer;
use crate::json_pointer::{fold, segments};
use crate::path::is_target;

const MAX_PER_COMMAND: usize = 16;
/// Bounds the recursion that inserts a value.
const MAX_POINTER_SEGMENTS: usize = 32;

/// One value. Exactly one of `generate` and `upstream` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Enrichment {
    /// A JSON pointer to the member that receives the value.
    pub into: String,
    /// A value that the sidecar generates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generate: Option<Generate>,
    /// The name of the upstream whose response is the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream: Option<String>,
    /// Path and query below the upstream's URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The value if the call fails, as JSON text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_json: Option<String>,
}

/// A kind of generated value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Generate {
    /// A random UUID.
    #[serde(rename = "UUID")]
    Uuid,
    /// The sidecar's clock, in RFC 3339 format.
    Time,
}

/// Checks the list named `field`. `upstreams` are the names of the engine's upstreams.
pub(super) fn check(errors: &mut ValidationErrors, field: &str, list: &[Enrichment], upstreams: &[&str]) {
    let limit = format!("must have at most {MAX_PER_COMMAND} entries");
    errors.require(list.len() <= MAX_PER_COMMAND, field, &limit);
    for (index, enrichment) in list.iter().enumerate() {
        let field = format!("{field}[{index}]");
        enrichment.check(errors, &field, upstreams);
        if let Some(earlier) = list[..index].iter().find(|earlier| overlap(&earlier.into, &enrichment.into)) {
            let message =
                format!("{:?} overlaps {:?}; give each value its own field", enrichment.into, earlier.into);
            errors.require(false, &format!("{field}.into"), &message);
        }
    }
}

impl Enrichment {
    fn check(&self, errors: &mut ValidationErrors, field: &str, upstreams: &[&str]) {
        let Self { into, generate, upstream, path, default_json } = self;
        let mut require = |is_valid: bool, member: &str, requirement: &str| {
            errors.require(is_valid, &format!("{field}{member}"), requirement);
        };
        require(
            is_pointer(into) && segments(into).all(|name| !name.is_empty()),
            ".into",
            &format!("must be a JSON pointer such as /risk, not {into:?}"),
        );
        require(
            segments(into).count() <= MAX_POINTER_SEGMENTS,
            ".into",
            &format!("must have at most {MAX_POINTER_SEGMENTS} segments"),
        );
        require(
            generate.is_some() != upstream.is_some(),
            "",
            "must have exactly one of generate and upstream",
        );
        match upstream.as_deref() {
            Some(name) => require(
                upstreams.contains(&name),
                ".upstream",
                &format!("must be the name of one of the engine's upstreams, not {name:?}"),
            ),
            None => {
                require(path.is_none(), ".path", "requires upstream");
                require(default_json.is_none(), ".defaultJson", "requires upstream");
            }
        }
        require(
            path.as_deref().is_none_or(is_below_base),
            ".path",
            "must be a valid path such as /score, without a .. segment",
        );
        if let Some(Err(error)) = default_json.as_deref().map(serde_json::from_str::<&RawValue>) {
            let advice = r#"must be JSON text, such as 'null', '{"score": 0}' or '"unknown"'"#;
            require(false, ".defaultJson", &format!("{advice}: {error}"));
        }
    }
}

fn is_below_base(target: &str) -> bool {
    let path = percent_decode_str(target.split('?').next().unwrap_or_default()).decode_utf8_lossy();
    is_target(target) && !path.split(['/', '\\', ';']).any(|segment| segment == "..")
}

/// Whether one pointer leads into the other, or they part at names that some parsers take for the same.
fn overlap(a: &str, b: &str) -> bool {
    segments(a).zip(segments(b)).find(|(a, b)| a != b).is_none_or(|(a, b)| fold(&a) == fold(&b))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn errors(list: Value) -> String {
        let mut errors = ValidationErrors::default();
        check(&mut errors, "enrich", &serde_json::from_value::<Vec<_>>(list).unwrap(), &["fraud"]);
        errors.0.join("; ")
    }

    #[test]
    fn an_entry_that_cannot_work_is_rejected_with_the_name_of_its_field() {
        let valid =
            json!({"into": "/a~1b", "upstream": "fraud", "path": "/score?v=..", "defaultJson": "1e999"});
        assert_eq!(errors(json!([valid, {"into": "/id", "generate": "UUID"}])), "");
        for (entry, expected) in [
            (json!({"into": "/a"}), " must have exactly one of"),
            (json!({"into": "/a", "generate": "Time", "upstream": "fraud"}), " must have exactly one of"),
            (json!({"into": "/a", "upstream": "frod"}), ".upstream must be the name of one"),
            (json!({"into": "a", "generate": "Time"}), ".into must be a JSON pointer"),
            (json!({"into": "/a/", "generate": "Time"}), ".into must be a JSON pointer"),
            (json!({"into": "/a".repeat(33), "generate": "Time"}), ".into must have at most 32"),
            (json!({"into": "/a", "generate": "Time", "path": "/"}), ".path requires upstream"),
            (json!({"into": "/a", "generate": "Time", "defaultJson": "1"}), ".defaultJson requires upstream"),
            (json!({"into": "/a", "upstream": "fraud", "path": "/a b"}), ".path must be a valid path"),
            (json!({"into": "/a", "upstream": "fraud", "path": "/%2e./a"}), ".path must be a valid path"),
            (
                json!({"into": "/a", "upstream": "fraud", "defaultJson": "unknown"}),
                ".defaultJson must be JSON",
            ),
            (json!({"into": "/a", "upstream": "fraud", "defaultJson": "1, 2"}), ".defaultJson must be JSON"),
        ] {
            let error = errors(json!([entry]));
            assert!(error.starts_with(&format!("enrich[0]{expected}")), "{entry}: {error}");
        }
    }

    #[test]
    fn pointers_may_share_a_parent_but_not_overlap() {
        for (a, b, overlaps) in [
            ("/a/x", "/a/y", false),
            ("/a", "/ab", false),
            ("/a", "/a", true),
            ("/a/x", "/a", true),
            ("/a", "/a/x", true),
            ("/id", "/ID", true),
            ("/a/x", "/A/y", true),
        ] {
            let error = errors(json!([{"into": a, "generate": "UUID"}, {"into": b, "generate": "Time"}]));
            assert_eq!(error.starts_with("enrich[1].into"), overlaps, "{a} {b}: {error}");
        }
    }
}
