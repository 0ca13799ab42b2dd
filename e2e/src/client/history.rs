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
pub struct Found {
    pub values: BTreeMap<String, String>,
    pub tokens: Vec<String>,
}

/// Attempts of all clients, in order per client.
#[derive(Debug, Default)]
pub struct History {
    attempts: Vec<(Change, ClientResult)>,
}

impl History {
    pub fn record(&mut self, change: Change, fate: ClientResult) {
        self.attempts.push((change, fate));
    }

    pub fn append(&mut self, other: Self) {
        self.attempts.extend(other.attempts);
    }

    /// Marks all tokens not in `held` as possibly lost, even acknowledged ones. Use after data loss was
    /// approved.
    pub fn lost_beyond(&mut self, held: &[String]) {
        for (change, fate) in &mut self.attempts {
            if matches!(change, Change::Append { token } if !held.contains(token)) {
                *fate = ClientResult::Unknown;
            }
        }
    }

    pub fn count(&self, fate: ClientResult) -> usize {
        self.attempts.iter().filter(|(_, each)| *each == fate).count()
    }

    /// Every way in which the state contradicts the history; empty if it does not.
    pub fn contradictions(&self, found: &Found) -> Vec<String> {
        let mut wrong = self.wrong_tokens(&found.tokens);
        let possible = self.possible_values();
        for (key, values) in &possible {
            let value = found.values.get(key);
            if !values.contains(&value.cloned()) {
                wrong.push(format!("{key} is {value:?}, not one of {values:?}"));
            }
        }
        let strange = found.values.keys().filter(|key| !possible.contains_key(*key));
        wrong.extend(strange.map(|key| format!("{key} was never set")));
        wrong
    }

    fn wrong_tokens(&self, found: &[String]) -> Vec<String> {
        let mut times: BTreeMap<&str, usize> = BTreeMap::new();
        found.iter().for_each(|token| *times.entry(token).or_default() += 1);
        let mut wrong = Vec::new();
        for (change, fate) in &self.attempts {
            let Change::Append { token } = change else { continue };
            match (fate, times.remove(token.as_str()).unwrap_or(0)) {
                (ClientResult::Acknowledged | ClientResult::Unknown, 1)
                | (ClientResult::Refused | ClientResult::Unknown, 0) => {}
                (fate, times) => wrong.push(format!("{token} ({fate:?}) appears {times} times")),
            }
        }
        wrong.extend(times.keys().map(|token| format!("{token} was never appended")));
        wrong
    }

    fn possible_values(&self) -> BTreeMap<String, BTreeSet<Option<String>>> {
        let mut keys: BTreeMap<String, Possible> = BTreeMap::new();
        for (change, fate) in &self.attempts {
            let (key, value) = match change {
                Change::Set { key, value } => (key, Some(value.clone())),
                Change::Remove { key } => (key, None),
                Change::Append { .. } => continue,
            };
            let possible = keys.entry(key.clone()).or_default();
            match fate {
                ClientResult::Acknowledged => possible.last = value,
                ClientResult::Refused => {}
                ClientResult::Unknown => drop(possible.late.insert(value)),
            }
        }
        keys.into_iter().map(|(key, possible)| (key, possible.all())).collect()
    }
}

/// Possible values of a key: the last acknowledged one, or that of any change with an unknown result.
#[derive(Debug, Default)]
struct Possible {
    last: Option<String>,
    late: BTreeSet<Option<String>>,
}

impl Possible {
    fn all(mut self) -> BTreeSet<Option<String>> {
        self.late.insert(self.last);
        self.late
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

    fn found(value: Option<&str>, tokens: &[&str]) -> Found {
        let values = value.map(|value| ("k".to_owned(), value.to_owned())).into_iter().collect();
        Found { values, tokens: tokens.iter().map(|token| (*token).to_owned()).collect() }
    }

    #[test]
    fn an_acknowledged_change_must_be_there() {
        let history = history(&[(set("1"), ClientResult::Acknowledged), (set("2"), ClientResult::Refused)]);
        assert!(history.contradictions(&found(Some("1"), &[])).is_empty());
        assert_eq!(history.contradictions(&found(Some("2"), &[])).len(), 1);
        assert_eq!(history.contradictions(&found(None, &[])).len(), 1);
    }

    #[test]
    fn an_unknown_change_may_be_there_also_late() {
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
    fn a_token_is_there_once_or_if_unknown_not_at_all() {
        let append = |token: &str, fate| (Change::Append { token: token.into() }, fate);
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
    fn what_nobody_set_is_strange() {
        assert_eq!(history(&[]).contradictions(&found(Some("1"), &[])), ["k was never set"]);
    }
}
