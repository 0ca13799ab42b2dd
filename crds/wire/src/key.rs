//! Keys, by which a class declares that commands share no state and may be applied at the same time.
//!
//! Giving two commands the same key, or a command no key, only costs concurrency. Different keys for one piece of
//! state make replicas diverge. Spellings of a value therefore share a key, and an ambiguous request has none.
//!
//! Replicas derive keys from the log at every replay, so changing this module needs a new protocol level.

mod message;
mod spelling;
#[cfg(test)]
mod tests;

use http::HeaderMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use self::message::{Message, Path};
use crate::command::Command;
use crate::pattern::surely_matches;

/// The CloudEvents attribute that has the key in an `apply` class.
pub const PARTITION_KEY: &str = "partitionkey";
const PARTITION_KEY_HEADER: &str = "ce-partitionkey";
/// The highest [`Concurrency::limit`].
pub const MAX_CONCURRENCY: u32 = 128;

/// A hash of a key's canonical spelling. A collision merges two keys, which is harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key(u64);

impl Key {
    /// The key of a value from any source, or `None` if the value is empty or ambiguous.
    #[must_use]
    pub fn of(value: &str) -> Option<Self> {
        let hash: [u8; 32] = Sha256::digest(spelling::canonical(value)?).into();
        hash.first_chunk().map(|bytes| Self(u64::from_be_bytes(*bytes)))
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Which commands of a class may overlap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Concurrency {
    /// Maximum number of commands in flight.
    pub limit: u32,
    /// All rules of a `replicate` class, in order. Without rules, keys come from [`PARTITION_KEY`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<KeyRule>,
}

/// Where matching requests have their key. The first match wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct KeyRule {
    /// HTTP methods.
    pub methods: Vec<String>,
    /// Path prefix. See [`crate::pattern`].
    pub path_prefix: String,
    /// `None` if matching requests run alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeySource>,
}

/// The part of a request that has its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum KeySource {
    /// A segment of the path, counted from 1.
    Segment(u32),
    /// The header with this name.
    Header(String),
    /// The string or number at this JSON pointer in the body.
    Json(String),
}

impl Concurrency {
    /// Settings without rules.
    #[must_use]
    pub fn new(limit: u32) -> Self {
        Self { limit, rules: Vec::new() }
    }

    /// The key of `command`, or `None` if it must run alone.
    ///
    /// A class with rules ignores [`PARTITION_KEY`], which may describe the state of another class.
    #[must_use]
    pub fn key_of(&self, command: &Command) -> Option<Key> {
        let message = Message::of_command(command);
        if self.rules.is_empty() {
            return match command.extensions.get(PARTITION_KEY) {
                _ if message.is_structured_event() => Key::of(&message.json("/partitionkey")?),
                Some(value) => Key::of(value),
                None => Key::of(message.header(PARTITION_KEY_HEADER)?),
            };
        }
        let method = &command.request.as_ref()?.method;
        let path = message.path()?;
        // Most frameworks run the GET handler for HEAD.
        let has_method =
            |rule: &KeyRule| rule.has_method(method) || method == "HEAD" && rule.has_method("GET");
        let rule = self.rules.iter().find(|rule| has_method(rule) && path.may_match(&rule.path_prefix))?;
        rule.key_of(&message, &path)
    }

    /// The key of a read of `target` (path and query), or `None` if it may depend on any command.
    ///
    /// Rules name the methods that write, so the first rule for the path decides, whatever its methods. A write to
    /// the same path with another method must have the same key, or none.
    #[must_use]
    pub fn key_of_read(&self, target: &str, headers: &HeaderMap) -> Option<Key> {
        let message = Message::of_read(target, headers);
        if self.rules.is_empty() {
            return Key::of(message.header(PARTITION_KEY_HEADER)?);
        }
        let path = message.path()?;
        let mut matching = self.rules.iter().filter(|rule| path.may_match(&rule.path_prefix));
        let first = matching.next()?;
        let key = first.key_of(&message, &path)?;
        matching
            .filter(|rule| rule.key.is_some() && !rule.methods.iter().all(|method| first.has_method(method)))
            .all(|rule| rule.key_of(&message, &path) == Some(key))
            .then_some(key)
    }
}

impl KeyRule {
    /// A rule for these methods under `path_prefix`.
    #[must_use]
    pub fn new(methods: Vec<String>, path_prefix: String, key: Option<KeySource>) -> Self {
        Self { methods, path_prefix, key }
    }

    fn has_method(&self, method: &str) -> bool {
        self.methods.iter().any(|listed| listed.eq_ignore_ascii_case(method))
    }

    fn key_of(&self, message: &Message<'_>, path: &Path<'_>) -> Option<Key> {
        let source = self.key.as_ref()?;
        if !surely_matches(&self.path_prefix, path.sent) || message.may_override_method() {
            return None;
        }
        match source {
            KeySource::Segment(number) => Key::of(path.segment(*number)?),
            KeySource::Header(name) => Key::of(message.header(name)?),
            KeySource::Json(pointer) => Key::of(&message.json(pointer)?),
        }
    }
}
