//! Classifies differing values by what they look like. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use decree_sidecar::mask;
use regex::Regex;

use super::rounding;
use crate::render::compare::difference::{Difference, Place};

/// Only the start of a large value is examined.
const MAX_EXAMINED_WORDS: usize = 10_000;
/// A fraction, a long number, a time of day, or a word that is long or mixes letters with digits.
const GENERATED_WORD: &str = r"[0-9]\.[0-9]|[0-9]{5}|[0-9]:[0-9]{2}|[[:word:]-]{16}|[0-9][a-zA-Z][[:word:]-]{4}|[[:word:]-]{4}[a-zA-Z][0-9]";
/// A date, a time of day, or a Unix time in any unit from seconds to nanoseconds.
const TIME_WORD: &str = r"(?x) ^[0-9]{4}-[0-9]{2}-[0-9]{2}(T|$) | ^[0-9]{1,2}:[0-9]{2}:[0-9]{2}
    | ^[12][0-9]{9}([0-9]{3}){0,3}(\.[0-9]+)?$";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pattern {
    /// Only some copies respond with a server error.
    ServerError,
    /// The copies have the same values in another order.
    Reordered,
    /// Only the last digits of numbers differ.
    Rounding,
    /// Only timestamps differ.
    Times,
    /// IDs, tokens or random numbers differ.
    Generated,
    /// Anything else, such as a counter.
    Other,
    /// The values could not be compared, for example because a copy has halted.
    Unknown,
}

impl Pattern {
    pub(super) fn of(differences: &[&Difference]) -> Self {
        if differences.iter().any(|found| is_server_error(found)) {
            Self::ServerError
        } else if rounding::explains(differences) {
            Self::Rounding
        } else if is_reordered(differences) {
            Self::Reordered
        } else if !differences.iter().any(|found| looks_generated(found)) {
            Self::Other
        } else if differences.iter().all(|found| is_time(found)) {
            Self::Times
        } else {
            Self::Generated
        }
    }
}

pub(super) fn looks_generated(found: &Difference) -> bool {
    static WORD: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(GENERATED_WORD).ok());
    differing_words(found).iter().any(|word| word.contains(mask::HIDDEN) || matches(&WORD, word))
}

fn is_server_error(found: &Difference) -> bool {
    found.place == Place::Status && found.values.iter().any(|status| status.starts_with('5'))
}

fn is_time(found: &Difference) -> bool {
    static WORD: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(TIME_WORD).ok());
    let words = differing_words(found);
    !words.is_empty() && words.iter().all(|word| matches(&WORD, word))
}

/// Whether some field, taken over all items of its list, has the same words in every copy but in another order.
fn is_reordered(differences: &[&Difference]) -> bool {
    let mut fields: BTreeMap<Place, Vec<Vec<&str>>> = BTreeMap::new();
    for found in differences {
        let copies = fields.entry(found.place.generalized()).or_default();
        copies.resize(found.values.len(), Vec::new());
        for (copy, value) in copies.iter_mut().zip(&found.values) {
            copy.extend(words(value));
        }
    }
    let are_equal = |copies: &[Vec<&str>]| copies.windows(2).all(|pair| pair[0] == pair[1]);
    fields.into_values().any(|mut copies| {
        let has_same_order = are_equal(&copies);
        for copy in &mut copies {
            copy.sort_unstable();
        }
        !has_same_order && are_equal(&copies)
    })
}

/// The words that only some of the values contain.
fn differing_words(found: &Difference) -> Vec<&str> {
    let sets: Vec<BTreeSet<_>> = found.values.iter().map(|value| words(value).collect()).collect();
    sets.windows(2).flat_map(|pair| pair[0].symmetric_difference(&pair[1])).copied().collect()
}

fn words(value: &str) -> impl Iterator<Item = &str> {
    let is_separator = |character: char| !character.is_alphanumeric() && !"-_.:<".contains(character);
    value.split(is_separator).filter(|word| !word.is_empty()).take(MAX_EXAMINED_WORDS)
}

pub(super) fn matches(pattern: &Option<Regex>, text: &str) -> bool {
    pattern.as_ref().is_some_and(|pattern| pattern.is_match(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::compare::difference::between;
    use crate::render::compare::response::Response;

    #[test]
    fn bodies_are_classified_by_their_differing_values() {
        for (bodies, expected) in [
            (
                [r#"[{"city":"Rome"},{"city":"Lima"}]"#, r#"[{"city":"Lima"},{"city":"Rome"}]"#],
                Pattern::Reordered,
            ),
            (["Rome, Lima", "Lima, Rome"], Pattern::Reordered),
            ([r#"{"at":"2026-01-01T10:00:01.05Z"}"#, r#"{"at":"2026-01-01T10:00:01.1Z"}"#], Pattern::Times),
            ([r#"{"at":1790000000.25}"#, r#"{"at":1790000000.5}"#], Pattern::Times),
            (
                [r#"{"at":1790000000,"id":"0b9e6c1e"}"#, r#"{"at":1790000001,"id":"7d1f0a44"}"#],
                Pattern::Generated,
            ),
            (["[1,2]", "[2,3]"], Pattern::Other),
            (["a b", "a  b"], Pattern::Other),
        ] {
            let differences =
                between(&bodies.map(|body| Response { data: body.into(), ..Response::default() }));
            assert_eq!(Pattern::of(&Vec::from_iter(&differences)), expected, "{bodies:?}");
        }
    }
}
