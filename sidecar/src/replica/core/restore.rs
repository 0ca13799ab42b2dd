//! Decides how a snapshot's stored commands are delivered again, and compares the responses with the original ones.

use std::ops::RangeInclusive;

use decree_wire::command::Command;
use decree_wire::comparison::ResponseFingerprint;
use decree_wire::delivery::Place;
use decree_wire::position::Position;
use decree_wire::settings::{ClassSettings, DigestOf};

use super::decision::{ActiveSettings, original_epoch};
use super::idempotent::idempotent;
use super::policy::RetryPolicy;
use crate::app::{Delivery, Outcome};
use crate::replica::diagnosis;
use crate::replica::schema::{Chain, Contradiction};
use crate::snapshot::command::{OriginalResponse, StoredCommand};
use crate::snapshot::manifest::Lineage;

/// Limit on the commands whose original result is looked up afterward.
const MAX_LOOKUPS: usize = 4096;

/// The delivery of a stored command. It has no deduplication, digest or outcome.
pub(crate) fn delivery<'a>(
    stored: &'a StoredCommand,
    lineage: &'a Lineage,
    settings: &'a ActiveSettings,
) -> (Delivery<'a>, RetryPolicy<'a>) {
    let StoredCommand { position, log_time, identity, succeeded, command, .. } = stored;
    let place = Place {
        incarnation: original_epoch(lineage, settings, *position),
        position: *position,
        log_time: *log_time,
    };
    let live = RetryPolicy::of(command, &settings.class);
    // A command that succeeded before must not be dropped because of a rejection now.
    let final_statuses = if *succeeded == Some(true) { &[] } else { live.final_statuses };
    (Delivery { command, identity, place }, RetryPolicy { idempotent: false, final_statuses, ..live })
}

/// The positions that a restore may still deliver.
///
/// An older sidecar could build a snapshot on a later one. It then has commands beyond its own position, and snapshots
/// that build on it have those commands twice.
#[derive(Debug)]
pub(crate) struct Remaining(RangeInclusive<Position>);

impl Remaining {
    pub(crate) fn up_to(last: Position) -> Self {
        Self(Position(0)..=last)
    }

    /// Whether to deliver the next stored command, which is at `position`.
    pub(crate) fn take(&mut self, position: Position) -> bool {
        let is_remaining = self.0.contains(&position);
        if is_remaining {
            self.0 = position.next()..=*self.0.end();
        }
        is_remaining
    }
}

/// What a restore needs to compare a response with `fingerprint`. `class` has the settings at the command's position.
pub(crate) fn original_response(
    fingerprint: ResponseFingerprint,
    command: &Command,
    class: &ClassSettings,
) -> OriginalResponse {
    OriginalResponse {
        fingerprint,
        digest_generation: class.digest_generation,
        covers_body: class.treatment(command).digest == DigestOf::Outcome,
        ignored_fields: class.ignored_fields(command).to_vec(),
        ignores_field_order: class.extensions.ignore_field_order,
    }
}

/// Whether `outcome` would have added the same to the digest as the original response did.
fn reproduces(original: &OriginalResponse, outcome: &Outcome) -> bool {
    let OriginalResponse { fingerprint, covers_body, ignored_fields, ignores_field_order, .. } = original;
    let coverage = if *covers_body { DigestOf::Outcome } else { DigestOf::Status };
    let has_fingerprint = |outcome: &Outcome| {
        Chain::default().add_outcome(Position(0), outcome, coverage, ignored_fields, *ignores_field_order)
            == Some(*fingerprint)
    };
    // A stored command does not say whether its protocol level counted an event stream's comments.
    has_fingerprint(outcome) || outcome.without_comments().as_ref().is_some_and(has_fingerprint)
}

/// How the responses to a snapshot's commands differed from the original ones.
#[derive(Debug, Default)]
pub(crate) struct CommandCheck {
    /// The first command that succeeded originally and failed now, or the reverse.
    pub(crate) first_difference: Option<Contradiction>,
    /// The first difference that is only reported: another response, or a new failure under `digest: None`.
    pub(crate) first_tolerated: Option<Position>,
    /// The commands whose responses and calls must be reproduced.
    pub(crate) strict_commands: Option<RangeInclusive<Position>>,
    /// The first of those with another response.
    pub(crate) first_strict_difference: Option<Position>,
    /// Commands that succeeded now, and that an older snapshot does not mark as either. Its window may.
    pub(crate) unverified: Vec<Contradiction>,
}

impl CommandCheck {
    /// `class` has the settings at the snapshot's position.
    pub(crate) fn add(&mut self, stored: &StoredCommand, class: &ClassSettings, outcome: &Outcome) {
        // A reset of the digests has accepted every difference before it.
        let original =
            stored.response.as_ref().filter(|response| response.digest_generation == class.digest_generation);
        let is_strict = stored.strict_generation == Some(class.digest_generation);
        if is_strict {
            let first = self.strict_commands.as_ref().map_or(stored.position, |commands| *commands.start());
            self.strict_commands = Some(first..=stored.position);
        }
        if original.is_some_and(|original| !reproduces(original, outcome)) {
            self.first_tolerated.get_or_insert(stored.position);
            if is_strict {
                self.first_strict_difference.get_or_insert(stored.position);
            }
        }
        self.compare_status(stored, class, outcome.status);
    }

    fn compare_status(&mut self, stored: &StoredCommand, class: &ClassSettings, status: u16) {
        let StoredCommand { position, command, .. } = stored;
        let succeeded = (200..300).contains(&status);
        let found = || Contradiction {
            position: *position,
            what: diagnosis::differed_in_restore(*position, command, status),
        };
        let is_compared = || class.treatment(command).digest != DigestOf::None;
        match stored.succeeded {
            Some(original) if original == succeeded => {}
            Some(_) if is_compared() => _ = self.first_difference.get_or_insert_with(found),
            Some(true) => _ = self.first_tolerated.get_or_insert(*position),
            None if succeeded
                && self.unverified.len() < MAX_LOOKUPS
                && is_compared()
                && !idempotent(command, class) =>
            {
                self.unverified.push(found());
            }
            Some(false) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::{Identity, Request};
    use serde_json::{Value, json};

    use super::*;
    use crate::replica::core::tests::outcome;

    const APPROVED: &str = r#"{"approved":true,"ms":1}"#;
    const REORDERED: &str = r#"{"ms":1,"approved":true}"#;
    const SLOWER: &str = r#"{"approved":true,"ms":2}"#;
    const DECLINED: &str = r#"{"approved":false,"ms":1}"#;

    fn class(digest: &str, extensions: &Value) -> ClassSettings {
        let rules = json!([{"methods": ["POST"], "pathPrefix": "/"}]);
        serde_json::from_value(
            json!({"digest": digest, "maxAttempts": 1, "rules": rules, "extensions": extensions}),
        )
        .unwrap()
    }

    /// Whether a restore reports `body` for a command that got [`APPROVED`] under the settings `then`.
    fn is_reported(then: &ClassSettings, now: &ClassSettings, body: &'static str) -> bool {
        let request = Request { method: "POST".into(), target: "/".into(), headers: vec![] };
        let command = Command { request: Some(request), ..Command::default() };
        let position = Position(7);
        let [first, again] = [APPROVED, body].map(|body| Outcome { body: body.into(), ..outcome(200) });
        let fingerprint = Chain::default().add_outcome(
            position,
            &first,
            then.digest,
            then.ignored_fields(&command),
            then.extensions.ignore_field_order,
        );
        let stored = StoredCommand {
            position,
            identity: Identity { source: "s".into(), id: "i".into() },
            succeeded: Some(true),
            response: fingerprint.map(|fingerprint| original_response(fingerprint, &command, then)),
            command,
            ..StoredCommand::default()
        };
        let mut check = CommandCheck::default();
        check.add(&stored, now, &again);
        assert_eq!(check.first_difference, None);
        check.first_tolerated == Some(position)
    }

    #[test]
    fn a_response_is_compared_by_the_settings_at_its_own_position() {
        let cases = [
            (class("Outcome", &json!({})), [false, true, true, true]),
            (class("Outcome", &json!({"ignoreFieldOrder": true})), [false, false, true, true]),
            (class("Outcome", &json!({"digestIgnore": [["/ms"]]})), [false, false, false, true]),
            (class("Status", &json!({})), [false; 4]),
            (class("None", &json!({})), [false; 4]),
        ];
        for (then, expected) in &cases {
            for (now, _) in &cases {
                assert_eq!(
                    [APPROVED, REORDERED, SLOWER, DECLINED].map(|body| is_reported(then, now, body)),
                    *expected
                );
            }
        }
    }

    #[test]
    fn an_event_stream_reproduces_an_original_that_was_hashed_with_or_without_its_comments() {
        let stream = |body: &'static str| Outcome {
            headers: vec![("content-type".into(), "text/event-stream".into())],
            body: body.into(),
            ..outcome(200)
        };
        let commented = ": hello\n\ndata: 1\n\n";
        for hashed in [commented, "data: 1\n\n"] {
            let fingerprint =
                Chain::default().add_outcome(Position(7), &stream(hashed), DigestOf::Outcome, &[], false);
            let class = class("Outcome", &json!({}));
            let original = original_response(fingerprint.unwrap(), &Command::default(), &class);
            assert!(reproduces(&original, &stream(commented)));
            assert!(!reproduces(&original, &stream(": hello\n\ndata: 2\n\n")));
        }
    }

    #[test]
    fn a_response_from_before_a_reset_of_the_digests_is_not_compared() {
        let then = class("Outcome", &json!({}));
        assert!(!is_reported(&then, &ClassSettings { digest_generation: 1, ..then.clone() }, DECLINED));
    }

    #[test]
    fn only_a_marked_command_of_the_current_generation_must_be_reproduced() {
        let class = class("Outcome", &json!({}));
        let response = original_response(ResponseFingerprint::new(201, [0; 2]), &Command::default(), &class);
        for (strict_generation, expected) in [(None, None), (Some(1), None), (Some(0), Some(Position(0)))] {
            let stored =
                StoredCommand { response: Some(response.clone()), strict_generation, ..Default::default() };
            let mut check = CommandCheck::default();
            check.add(&stored, &class, &outcome(200));
            assert_eq!(check.strict_commands, expected.map(|position| position..=position));
            assert_eq!(check.first_strict_difference, expected);
        }
    }

    #[test]
    fn a_repeated_command_and_one_beyond_the_snapshot_are_not_delivered() {
        let mut remaining = Remaining::up_to(Position(30));
        let stored = [0, 21, 22, 21, 22, 30, 31].into_iter();
        let delivered: Vec<_> = stored.filter(|position| remaining.take(Position(*position))).collect();
        assert_eq!(delivered, [0, 21, 22, 30]);
    }
}
