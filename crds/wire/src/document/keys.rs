//! Validates a class's [`Concurrency`].

use super::capture::check_header;
use super::features::ValidationErrors;
use crate::attributes::{CONTENT_TYPE, TRACEPARENT, TRACESTATE};
use crate::digest_ignore::is_pointer;
use crate::key::{Concurrency, KeySource, MAX_CONCURRENCY};
use crate::pattern::can_surely_match;

/// Headers that a command has in fields of their own.
const FIELD_HEADERS: [&str; 5] = [CONTENT_TYPE, TRACEPARENT, TRACESTATE, "ce-id", "ce-source"];

impl Concurrency {
    /// Returns a message for each validation error, beginning with the field's name under `replicate` or `apply`.
    pub fn validation_errors(&self) -> Vec<String> {
        let mut errors = ValidationErrors::default();
        let range = format!("must be from 1 to {MAX_CONCURRENCY}");
        errors.require((1..=MAX_CONCURRENCY).contains(&self.limit), "concurrency", &range);
        for (index, rule) in self.rules.iter().enumerate() {
            let Some(source) = &rule.key else { continue };
            let field = |name: &str| format!("rules[{index}].{name}");
            errors.require(
                can_surely_match(&rule.path_prefix),
                &field("pathPrefix"),
                "of a rule with a key may only have wildcards for one whole segment, as in /users/*/orders",
            );
            match source {
                KeySource::Segment(number) => {
                    errors.require((1..=32).contains(number), &field("key.segment"), "must be from 1 to 32");
                }
                KeySource::Header(name) => {
                    check_header(&mut errors, &field("key.header"), name);
                    errors.require(
                        !FIELD_HEADERS.iter().any(|header| header.eq_ignore_ascii_case(name)),
                        &field("key.header"),
                        &format!("cannot be {name:?}, which is stored separately from the other headers"),
                    );
                }
                KeySource::Json(pointer) => {
                    let message = format!("must be a JSON pointer such as /thread_id, not {pointer:?}");
                    errors.require(is_pointer(pointer), &field("key.json"), &message);
                }
            }
        }
        errors.0
    }
}
