//! Oracle for ordering and data loss: checks an agent's state against the results that clients observed.
//!
//! An attempt without a response is *unknown*. It may have taken effect, even after the client's later
//! changes.

use std::collections::{BTreeMap, BTreeSet};

/// A change that a client attempted. Each key belongs to one client, which sends its next change only after
/// the previous one completes or is abandoned. All clients append tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Set { key: String, value: String },
    Remove { key: String },
    Append { token: String },
}

/// The final result that the client observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientResult {
    Acknowledged,
    /// The change definitely had no effect.
    Refused,
    Unknown,
}

/// The observed state of an agent.
#[derive(Debug, Default)]
pub struct ObservedState {
    pub values: BTreeMap<String, String>,
    pub tokens: Vec<String>,
}

/// Attempts of all clients, in order per client.
#[derive(Debug, Default)]
pub struct History {
    attempts: Vec<(Change, ClientResult)>,
}

impl History {
    pub fn record(&mut self, change: Change, result: ClientResult) {
        self.attempts.push((change, result));
    }

    pub fn append(&mut self, other: Self) {
        self.attempts.extend(other.attempts);
    }

    /// Marks all tokens not in `surviving` as possibly lost, even acknowledged ones. Use after data loss was
    /// approved.
    pub fn mark_lost_except(&mut self, surviving: &[String]) {
        for (change, result) in &mut self.attempts {
            if matches!(change, Change::Append { token } if !surviving.contains(token)) {
                *result = ClientResult::Unknown;
            }
        }
    }

    pub fn count(&self, result: ClientResult) -> usize {
        self.attempts.iter().filter(|(_, each)| *each == result).count()
    }

    /// Every way in which the state contradicts the history; empty if it does not.
    pub fn contradictions(&self, found: &ObservedState) -> Vec<String> {
        let mut wrong = self.wrong_tokens(&found.tokens);
        let possible = self.possible_values();
        for (key, values) in &possible {
            let value = found.values.get(key);
            if !values.contains(&value.cloned()) {
                wrong.push(format!("{key} is {value:?}, not one of {values:?}"));
            }
        }
        let unexpected = found.values.keys().filter(|key| !possible.contains_key(*key));
        wrong.extend(unexpected.map(|key| format!("{key} was never set")));
        wrong
    }

    fn wrong_tokens(&self, found: &[String]) -> Vec<String> {
        let mut times: BTreeMap<&str, usize> = BTreeMap::new();
        for token in found {
            *times.entry(token).or_default() += 1;
        }
        let mut wrong = Vec::new();
        for (change, result) in &self.attempts {
            let Change::Append { token } = change else { continue };
            match (result, times.remove(token.as_str()).unwrap_or(0)) {
                (ClientResult::Acknowledged | ClientResult::Unknown, 1)
                | (ClientResult::Refused | ClientResult::Unknown, 0) => {}
                (result, times) => wrong.push(format!("{token} ({result:?}) appears {times} times")),
            }
        }
        wrong.extend(times.keys().map(|token| format!("{token} was never appended")));
        wrong
    }

    fn possible_values(&self) -> BTreeMap<String, BTreeSet<Option<String>>> {
        let mut keys: BTreeMap<String, Possible> = BTreeMap::new();
        for (change, result) in &self.attempts {
            let (key, value) = match change {
                Change::Set { key, value } => (key, Some(value.clone())),
                Change::Remove { key } => (key, None),
                Change::Append { .. } => continue,
            };
            let possible = keys.entry(key.clone()).or_default();
            match result {
                ClientResult::Acknowledged => possible.last = value,
                ClientResult::Refused => {}
                ClientResult::Unknown => drop(possible.unknown.insert(value)),
            }
        }
        keys.into_iter().map(|(key, possible)| (key, possible.all())).collect()
    }
}

/// Possible values of a key: the last acknowledged one, or that of any change with an unknown result.
#[derive(Debug, Default)]
struct Possible {
    last: Option<String>,
    unknown: BTreeSet<Option<String>>,
}

impl Possible {
    fn all(mut self) -> BTreeSet<Option<String>> {
        self.unknown.insert(self.last);
        self.unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(value: &str) -> Change {
        Change::Set { key: "k".into(), value: value.into() }
    }

    fn history(attempts: &[(Change, ClientResult)]) -> History {
        History { attempts: attempts.to_vec() }
    }

    fn found(value: Option<&str>, tokens: &[&str]) -> ObservedState {
        let values = value.map(|value| ("k".to_owned(), value.to_owned())).into_iter().collect();
        ObservedState { values, tokens: tokens.iter().map(|token| (*token).to_owned()).collect() }
    }

    #[test]
    fn an_acknowledged_change_must_be_visible_and_a_refused_one_must_not() {
        let history = history(&[(set("1"), ClientResult::Acknowledged), (set("2"), ClientResult::Refused)]);
        assert!(history.contradictions(&found(Some("1"), &[])).is_empty());
        assert_eq!(history.contradictions(&found(Some("2"), &[])).len(), 1);
        assert_eq!(history.contradictions(&found(None, &[])).len(), 1);
    }

    #[test]
    fn a_change_with_an_unknown_result_may_take_effect_after_later_changes() {
        let history = history(&[
            (set("1"), ClientResult::Acknowledged),
            (Change::Remove { key: "k".into() }, ClientResult::Unknown),
            (set("3"), ClientResult::Acknowledged),
        ]);
        assert!(history.contradictions(&found(Some("3"), &[])).is_empty());
        assert!(history.contradictions(&found(None, &[])).is_empty());
        assert_eq!(history.contradictions(&found(Some("1"), &[])).len(), 1);
    }

    #[test]
    fn a_token_appears_once_if_acknowledged_and_at_most_once_if_unknown() {
        let append = |token: &str, result| (Change::Append { token: token.into() }, result);
        let history = history(&[
            append("a", ClientResult::Acknowledged),
            append("b", ClientResult::Unknown),
            append("c", ClientResult::Refused),
        ]);
        assert!(history.contradictions(&found(None, &["a"])).is_empty());
        assert!(history.contradictions(&found(None, &["b", "a"])).is_empty());
        for wrong in [&["b"][..], &["a", "a"], &["a", "b", "b"], &["a", "c"], &["a", "d"]] {
            assert_eq!(history.contradictions(&found(None, wrong)).len(), 1, "{wrong:?}");
        }
    }

    #[test]
    fn a_key_that_no_client_set_is_a_contradiction() {
        assert_eq!(history(&[]).contradictions(&found(Some("1"), &[])), ["k was never set"]);
    }
}
