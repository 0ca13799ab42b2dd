//! Keys, by which a class declares that commands share no state and may be applied at the same time.
//!
//! Giving two commands the same key, or a command no key, only costs concurrency. Different keys for one piece of
//! state make replicas diverge. Spellings of a value therefore share a key, and an ambiguous request has none.
//!
//! Replicas derive keys from the log at every replay, so changing this module needs a new protocol level. There are
//! two versions: that of level 13, and that of level 19, which [`Concurrency::any_script`] selects.

mod characters;
mod message;
mod path;
mod reason;
mod spelling;
#[cfg(test)]
mod tests;

use http::HeaderMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use self::message::Message;
use self::path::Path;
pub use self::reason::{NoKey, Reason};
use self::spelling::Extraction;
use crate::command::Command;

/// The CloudEvents attribute that has the key in an `apply` class.
pub const PARTITION_KEY: &str = "partitionkey";
const PARTITION_KEY_HEADER: &str = "ce-partitionkey";
/// The highest [`Concurrency::limit`].
pub const MAX_CONCURRENCY: u32 = 1024;
/// The commands that any sidecar can overlap. A higher limit needs [more memory](crate::pod::MEMORY_PER_COMMAND).
pub const BASE_CONCURRENCY: u32 = 128;

/// A hash of a key's canonical spelling. A collision merges two keys, which is harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key(u64);

impl Key {
    /// The key that protocol level 13 gives a value from any source, or `None` if the value is empty or ambiguous.
    pub fn of(value: &str) -> Option<Self> {
        Self::of_value(value, Extraction::Level13).ok()
    }

    fn of_value(value: &str, extraction: Extraction) -> Result<Self, Reason> {
        let hash: [u8; 32] = Sha256::digest(spelling::canonical(value, extraction)?).into();
        Ok(Self(u64::from_be_bytes(std::array::from_fn(|index| hash[index]))))
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Which commands of a class may overlap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Concurrency {
    /// Maximum number of commands in flight.
    pub limit: u32,
    /// All rules of a `replicate` class, in order. Without rules, keys come from [`PARTITION_KEY`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<KeyRule>,
    /// Values in every script have a key, and fewer requests count as ambiguous. Needs
    /// [`KeysInAnyScript`](crate::level::LogCapability::KeysInAnyScript).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub any_script: bool,
}

/// Where matching requests have their key. The first match wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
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
    pub fn new(limit: u32) -> Self {
        Self { limit, rules: Vec::new(), any_script: false }
    }

    /// By how much the limit exceeds [`BASE_CONCURRENCY`].
    pub fn extra(&self) -> u32 {
        self.limit.saturating_sub(BASE_CONCURRENCY)
    }

    /// The key of `command`, or `None` if it must run alone.
    ///
    /// A class with rules ignores [`PARTITION_KEY`], which may describe the state of another class.
    pub fn key_of(&self, command: &Command) -> Option<Key> {
        self.try_key_of(command).ok()
    }

    /// Like [`Self::key_of`], but says why a command has no key.
    pub fn try_key_of(&self, command: &Command) -> Result<Key, NoKey> {
        let message = Message::of_command(command, self.extraction());
        let without_rule = |reason| NoKey { reason, rule: None };
        if self.rules.is_empty() {
            return self.partition_key(command, &message).map_err(without_rule);
        }
        let method = &command.request.as_ref().ok_or(without_rule(Reason::Rule))?.method;
        let path = message.path().map_err(without_rule)?;
        // Most frameworks run the GET handler for HEAD.
        let has_method =
            |rule: &KeyRule| rule.has_method(method) || method == "HEAD" && rule.has_method("GET");
        let index = self.rules.iter().position(|rule| has_method(rule) && path.may_match(&rule.path_prefix));
        let index = index.ok_or(without_rule(Reason::Rule))?;
        self.key_by_rule(&self.rules[index], &message, &path)
            .map_err(|reason| NoKey { reason, rule: Some(index) })
    }

    /// The key of a read of `target` (path and query), or `None` if it may depend on any command.
    ///
    /// Rules name the methods that write, so the first rule for the path decides, whatever its methods. A write to
    /// the same path with another method must have the same key, or none.
    pub fn key_of_read(&self, target: &str, headers: &HeaderMap) -> Option<Key> {
        let message = Message::of_read(target, headers, self.extraction());
        if self.rules.is_empty() {
            return self.key_of_value(message.header(PARTITION_KEY_HEADER).ok()?).ok();
        }
        let path = message.path().ok()?;
        let mut matching = self.rules.iter().filter(|rule| path.may_match(&rule.path_prefix));
        let first = matching.next()?;
        let key = self.key_by_rule(first, &message, &path).ok()?;
        matching
            .filter(|rule| rule.key.is_some() && !rule.methods.iter().all(|method| first.has_method(method)))
            .all(|rule| self.key_by_rule(rule, &message, &path) == Ok(key))
            .then_some(key)
    }

    fn partition_key(&self, command: &Command, message: &Message<'_>) -> Result<Key, Reason> {
        match command.extensions.get(PARTITION_KEY) {
            _ if message.is_structured_event() => self.key_of_value(&message.json("/partitionkey")?),
            Some(value) => self.key_of_value(value),
            None => self.key_of_value(message.header(PARTITION_KEY_HEADER)?),
        }
    }

    fn key_by_rule(&self, rule: &KeyRule, message: &Message<'_>, path: &Path<'_>) -> Result<Key, Reason> {
        let source = rule.key.as_ref().ok_or(Reason::Rule)?;
        if !path.surely_matches(&rule.path_prefix) {
            return Err(Reason::Prefix);
        }
        if message.may_override_method() {
            return Err(Reason::Method);
        }
        match source {
            KeySource::Segment(number) => self.key_of_value(path.segment(*number)?),
            KeySource::Header(name) => self.key_of_value(message.header(name)?),
            KeySource::Json(pointer) => self.key_of_value(&message.json(pointer)?),
        }
    }

    fn key_of_value(&self, value: &str) -> Result<Key, Reason> {
        Key::of_value(value, self.extraction())
    }

    fn extraction(&self) -> Extraction {
        if self.any_script { Extraction::Level19 } else { Extraction::Level13 }
    }
}

impl KeyRule {
    /// A rule for these methods under `path_prefix`.
    pub fn new(methods: Vec<String>, path_prefix: String, key: Option<KeySource>) -> Self {
        Self { methods, path_prefix, key }
    }

    fn has_method(&self, method: &str) -> bool {
        self.methods.iter().any(|listed| listed.eq_ignore_ascii_case(method))
    }
}
