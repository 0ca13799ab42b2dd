//! The fingerprint of an application's code, which keeps other code from replaying the commands that it applied.
//!
//! The webhook computes a pod's [`Code`]. It has a hash for each part of the pod template, so a user can exclude a part
//! later, and a message can say what has changed.
//!
//! | The class | Its code is recorded by | Other code |
//! | --- | --- | --- |
//! | Hands over | The handover's notes | Takes over from a snapshot |
//! | Does not | The operator, in [`CodeSettings::recorded`] | Waits at the [`CodeGate`] |

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The environment variable that gives a sidecar its pod's [`Code`], as JSON.
pub const CODE_VARIABLE: &str = "DECREE_CODE";

/// Limit on the total size of a code's parts, because settings entries and notes carry them.
const MAX_PARTS_BYTES: usize = 8 << 10;
/// The part that covers all those over the limit.
const REMAINDER: &str = "other";
const HASH_BYTES: usize = 6;

/// What determines the behavior of a pod's application. The log stores it, so the hashes are a format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Code {
    /// The hash of each part. A key is a kind, such as `image`, or a kind and a name, such as `variable LIMIT`.
    pub parts: BTreeMap<String, String>,
    /// The workload's own hash of the pod template. Pods that share it have the same code, whatever other webhooks did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
}

impl Code {
    /// Hashes the values of each part.
    pub fn new(values: &BTreeMap<String, Vec<String>>, template: Option<String>) -> Self {
        let mut parts = BTreeMap::new();
        let mut remainder = Vec::new();
        let mut size = 0;
        for (part, values) in values {
            let hash = hash(values);
            size += part.len() + hash.len();
            if size <= MAX_PARTS_BYTES {
                parts.insert(part.clone(), hash);
            } else {
                remainder.extend([part.clone(), hash]);
            }
        }
        if !remainder.is_empty() {
            parts.insert(REMAINDER.to_owned(), hash(&remainder));
        }
        Self { parts, template }
    }

    /// A short hash of all parts, by which a user accepts the code.
    pub fn name(&self) -> String {
        hash(self.parts.iter().flat_map(|(part, hash)| [part, hash]))
    }

    /// The parts that differ from `other`'s, except those whose names match `ignore`.
    pub fn differences<'a>(&'a self, other: &'a Self, ignore: &[String]) -> BTreeSet<&'a str> {
        if self.template.is_some() && self.template == other.template {
            return BTreeSet::new();
        }
        let all = self.parts.keys().chain(other.parts.keys()).map(String::as_str);
        all.filter(|part| self.parts.get(*part) != other.parts.get(*part) && !is_ignored(part, ignore))
            .collect()
    }

    /// Whether there are no [differences](Self::differences).
    pub fn is_same(&self, other: &Self, ignore: &[String]) -> bool {
        self.differences(other, ignore).is_empty()
    }
}

fn hash<'a>(values: impl IntoIterator<Item = &'a String>) -> String {
    let mut hasher = Sha256::new();
    for value in values {
        hasher.update((value.len() as u64).to_be_bytes());
        hasher.update(value);
    }
    hex::encode(&hasher.finalize()[..HASH_BYTES])
}

fn is_ignored(part: &str, ignore: &[String]) -> bool {
    let Some((_, name)) = part.split_once(' ') else { return false };
    ignore.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    })
}

/// What the log's settings say about a class's code. Needs [`CodeHashes`](crate::level::LogCapability::CodeHashes).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct CodeSettings {
    /// The code that applies the commands. In a class that hands over, it is the code from before that was turned on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recorded: Option<Code>,
    /// The names of the parts that do not count. One that ends in `*` is a prefix.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignore: Vec<String>,
    /// Every new revision takes over by a handover, even if it has the same code.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub every_revision: bool,
}

/// The configuration that mirrors a class's [`CodeSettings`], so that an agent need not search the log for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CodeGate {
    /// `None` until the operator has read the settings of a log that may be older than its engine.
    pub settings: Option<CodeSettings>,
    /// Those settings turn handovers on, so the log decides instead of this gate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hands_over: bool,
    /// The [names](Code::name) of other code that may replay the log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<String>,
}

impl CodeGate {
    /// Whether `code` may replay the class's commands.
    pub fn admits(&self, code: &Code) -> bool {
        let is_recorded = self.settings.as_ref().is_some_and(|settings| {
            settings.recorded.as_ref().is_none_or(|recorded| recorded.is_same(code, &settings.ignore))
        });
        self.hands_over || is_recorded || self.accepted.contains(&code.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(parts: &[(&str, &str)]) -> Code {
        let values = parts.iter().map(|(part, value)| ((*part).to_owned(), vec![(*value).to_owned()]));
        Code::new(&values.collect(), None)
    }

    #[test]
    fn changed_added_and_removed_parts_differ_unless_their_names_are_ignored() {
        let old = code(&[("image", "v1"), ("variable LOG_LEVEL", "info"), ("variable LIMIT", "5")]);
        let new = code(&[("image", "v2"), ("variable LOG_LEVEL", "debug"), ("annotation a/b", "")]);
        let differences = |ignore: &[&str]| {
            let ignore: Vec<String> = ignore.iter().map(|name| (*name).to_owned()).collect();
            Vec::from_iter(old.differences(&new, &ignore)).join(", ")
        };
        assert_eq!(differences(&[]), "annotation a/b, image, variable LIMIT, variable LOG_LEVEL");
        assert_eq!(differences(&["LOG_LEVEL", "a/*", "LIM"]), "image, variable LIMIT");
        assert_eq!(differences(&["*", "image"]), "image");
    }

    #[test]
    fn pods_of_one_template_have_the_same_code() {
        let of =
            |image, template: &str| Code { template: Some(template.into()), ..code(&[("image", image)]) };
        assert!(of("app", "a").is_same(&of("mirror/app", "a"), &[]));
        assert!(of("app", "a").is_same(&of("app", "b"), &[]));
        assert!(!of("app", "a").is_same(&of("mirror/app", "b"), &[]));
    }

    #[test]
    fn the_parts_over_the_limit_still_count() {
        let of = |last: &str| {
            let mut values: BTreeMap<_, _> = (0..2000).map(|n| (format!("variable A{n}"), vec![])).collect();
            values.insert("variable Z".into(), vec![last.to_owned()]);
            Code::new(&values, None)
        };
        assert!(serde_json::to_string(&of("1")).unwrap().len() < MAX_PARTS_BYTES * 2);
        assert_eq!(Vec::from_iter(of("1").differences(&of("2"), &[])), [REMAINDER]);
    }

    #[test]
    fn the_gate_admits_the_recorded_code_and_accepted_code() {
        let old = code(&[("image", "v1")]);
        let new = code(&[("image", "v2")]);
        let admitted = |gate: &CodeGate| [&old, &new].map(|code| gate.admits(code));
        let mut gate = CodeGate::default();
        assert_eq!(admitted(&gate), [false, false]);
        gate.settings = Some(CodeSettings { recorded: Some(old.clone()), ..CodeSettings::default() });
        assert_eq!(admitted(&gate), [true, false]);
        assert_eq!(admitted(&CodeGate { hands_over: true, ..gate.clone() }), [true, true]);
        gate.accepted.push(new.name());
        assert_eq!(admitted(&gate), [true, true]);
    }
}
