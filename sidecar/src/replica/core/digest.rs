//! The digest is a hash chain over positions and outcomes. Replicas at the same position must have the same
//! digest.
//!
//! Every outcome is included, even a 4xx, because an application that rejects what another accepts has
//! diverged. Entries that never reach the application are excluded: control entries, void entries and
//! duplicates.

use decree_wire::comparison::ResponseFingerprint;
use decree_wire::position::Position;
use decree_wire::settings::DigestOf;
use decree_wire::{digest_ignore, heartbeat, json_order};

use crate::app::Outcome;
use crate::replica::schema::Chain;
use crate::util::sha256::Sha256;

/// Digests are reported at the first entry past each multiple of this.
const STRIDE: u64 = 256;
/// Replaces the hash of a body that the application aborted.
const ABORTED_BODY: [u8; 32] = [0xff; 32];

impl Chain {
    /// Adds an idempotent command by position only, because a redelivery may produce a different response.
    pub(super) fn skip_response(&mut self, position: Position, coverage: DigestOf) {
        if coverage != DigestOf::None {
            self.hash = Sha256::of(&[&self.hash, &position.0.to_be_bytes()]);
        }
    }

    /// Adds an outcome to the chain. Returns a fingerprint of what was added, if anything.
    pub(super) fn add_outcome(
        &mut self,
        position: Position,
        outcome: &Outcome,
        coverage: DigestOf,
        ignored_fields: &[String],
        ignores_field_order: bool,
    ) -> Option<ResponseFingerprint> {
        let body: Option<[u8; 32]> = match (coverage, &outcome.omitted) {
            (DigestOf::None, _) => return None,
            // How much of the body arrived depends on timing.
            _ if outcome.is_aborted() => Some(ABORTED_BODY),
            (DigestOf::Status, _) => None,
            // How many comments were read before the end depends on timing.
            (DigestOf::Outcome, _) if outcome.is_stopped_stream() => None,
            // The hash of such a body includes the fields that differ.
            (DigestOf::Outcome, Some(_)) if !ignored_fields.is_empty() => None,
            (DigestOf::Outcome, Some(omitted)) => Some(omitted.sha256),
            (DigestOf::Outcome, None) => {
                let body = digest_ignore::remove(&outcome.body, ignored_fields);
                let sorted = ignores_field_order.then(|| json_order::sorted(&body)).flatten();
                Some(Sha256::of(&[sorted.as_deref().unwrap_or(&body)]))
            }
        };
        let body_hash = body.as_ref().map_or(&[][..], |hash| hash);
        self.hash =
            Sha256::of(&[&self.hash, &position.0.to_be_bytes(), &outcome.status.to_be_bytes(), body_hash]);
        Some(ResponseFingerprint::new(outcome.status, body.map_or([0; 2], |body| [body[0], body[1]])))
    }

    /// Updates the comparison digest if `position` starts a new stride. Call for every entry, after adding
    /// its outcome.
    pub(crate) fn mark_stride(&mut self, before: Option<Position>, position: Position) {
        if before.is_none_or(|before| before.0 / STRIDE != position.0 / STRIDE) {
            self.compared = Some(self.at(position).into());
        }
    }

    /// The start of the current digest, for a history record.
    pub(crate) fn prefix(&self) -> u32 {
        self.hash.first_chunk().copied().map_or(0, u32::from_be_bytes)
    }

    /// The current digest in its reported form.
    pub(crate) fn at(&self, position: Position) -> heartbeat::Digest {
        // This runs for every command, and `hex::encode` pushes one character at a time.
        let mut digits = vec![0; 2 * self.hash.len()];
        hex::encode_to_slice(self.hash, &mut digits).expect("there are two digits for each byte");
        heartbeat::Digest { position, hash: String::from_utf8(digits).expect("the digits are ASCII") }
    }
}

#[cfg(test)]
mod tests {

    use sha2::{Digest, Sha256};

    use super::*;
    use crate::app::Omitted;

    fn outcome(status: u16, body: &'static str) -> Outcome {
        Outcome { status, headers: vec![], body: body.into(), omitted: None }
    }

    fn chain(coverage: DigestOf, entries: &[(u64, u16, &'static str)]) -> [u8; 32] {
        let mut chain = Chain::default();
        for (position, status, body) in entries {
            chain.add_outcome(Position(*position), &outcome(*status, body), coverage, &[], false);
        }
        chain.hash
    }

    #[test]
    fn the_digest_covers_the_outcome_the_status_or_nothing_as_configured() {
        let a = [(0, 200, "a")];
        let b = [(0, 200, "b")];
        let c = [(0, 201, "a")];
        assert_ne!(chain(DigestOf::Outcome, &a), chain(DigestOf::Outcome, &b));
        assert_eq!(chain(DigestOf::Status, &a), chain(DigestOf::Status, &b));
        assert_ne!(chain(DigestOf::Status, &a), chain(DigestOf::Status, &c));
        assert_eq!(chain(DigestOf::None, &a), chain(DigestOf::None, &c));
        assert_ne!(chain(DigestOf::Status, &a), chain(DigestOf::Status, &[(1, 200, "a")]));
    }

    #[test]
    fn an_omitted_body_gives_the_same_digest_as_the_full_one() {
        let large = Omitted { bytes: 1, sha256: Sha256::digest(b"a").into() };
        let mut hashed = Chain::default();
        let omitted = Outcome { body: "".into(), omitted: Some(large), ..outcome(200, "") };
        hashed.add_outcome(Position(0), &omitted, DigestOf::Outcome, &[], false);
        assert_eq!(hashed.hash, chain(DigestOf::Outcome, &[(0, 200, "a")]));
    }

    #[test]
    fn the_digest_is_reported_at_the_first_entry_of_each_stride() {
        let mut chain = Chain::default();
        let mut before = None;
        let mut reported = vec![];
        for position in [0, 1, 255, 300, 301, 1024] {
            chain.mark_stride(before, Position(position));
            before = Some(Position(position));
            reported.push(chain.compared.as_ref().unwrap().position.0);
        }
        assert_eq!(reported, [0, 0, 0, 300, 300, 1024]);
    }

    #[test]
    fn the_order_of_json_fields_counts_only_without_the_setting() {
        let hash = |body, ignores_order| {
            let mut chain = Chain::default();
            chain.add_outcome(Position(0), &outcome(200, body), DigestOf::Outcome, &[], ignores_order);
            chain.hash
        };
        let [one, reordered, other] = [r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#, r#"{"b":1,"a":2}"#];
        assert_eq!(hash(one, true), hash(reordered, true));
        assert_ne!(hash(one, true), hash(other, true));
        assert_ne!(hash(one, false), hash(reordered, false));
    }

    #[test]
    fn the_digest_of_an_aborted_response_covers_its_status_and_the_abort() {
        for coverage in [DigestOf::Outcome, DigestOf::Status] {
            let aborted = |status, body| {
                let mut chain = Chain::default();
                let headers = vec![("decree-aborted".into(), "true".into())];
                chain.add_outcome(
                    Position(0),
                    &Outcome { headers, ..outcome(status, body) },
                    coverage,
                    &[],
                    false,
                );
                chain.hash
            };
            assert_eq!(aborted(200, "a"), aborted(200, "ab"));
            assert_ne!(aborted(200, "a"), aborted(201, "a"));
            assert_ne!(aborted(200, "a"), chain(coverage, &[(0, 200, "a")]));
        }
    }
}
