//! Conflict-free replicated data types: a grow-only counter and an observed-remove set.
//!
//! Both are maps from a field to a number that only grows, merged by taking each field's maximum. The same map
//! is a hash in Redis, part of a [`TotalsRecord`] in the log, and a line of the sidecar's own file.
//!
//! | Type | Field | Value |
//! | --- | --- | --- |
//! | Counter | `SHARD` | The sum of that shard's increments |
//! | Set | `+SHARD:MEMBER` | How many times that shard has added the member |
//! | Set | `-SHARD:MEMBER` | How many of those additions a removal has observed |
//! | Set | `~SHARD#FIRST` | The last of a range of [numbered additions](Fields::insert_numbered) that are removed |
//!
//! For example, merging the counters `{a: 5, b: 1}` and `{a: 3, b: 2}` gives `{a: 5, b: 2}`, a count of 7.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

mod reclaim;

/// Maximum length of a counter's or a set's name in bytes.
pub const MAX_NAME: usize = 128;
/// Maximum length of a set member in bytes.
pub const MAX_MEMBER: usize = 256;
/// Maximum value of a counter: the largest integer that JSON parsers and Redis scripts represent exactly.
pub const MAX_COUNT: u64 = (1 << 53) - 1;

/// Returns whether `name` can name a counter or a set.
pub fn is_valid_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte);
    (1..=MAX_NAME).contains(&name.len()) && name.bytes().all(allowed)
}

/// The type of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A grow-only counter.
    Counter,
    /// An observed-remove set.
    Set,
}

/// Identifies a counter or a set. Written as `counter:NAME` or `set:NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ObjectId {
    /// The type. Each type has its own names.
    pub kind: Kind,
    /// The name.
    pub name: String,
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Counter => write!(f, "counter:{}", self.name),
            Kind::Set => write!(f, "set:{}", self.name),
        }
    }
}

impl From<ObjectId> for String {
    fn from(id: ObjectId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for ObjectId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.split_once(':') {
            Some(("counter", name)) if is_valid_name(name) => {
                Ok(Self { kind: Kind::Counter, name: name.into() })
            }
            Some(("set", name)) if is_valid_name(name) => Ok(Self { kind: Kind::Set, name: name.into() }),
            _ => Err("expected counter:NAME or set:NAME"),
        }
    }
}

/// The fields of one counter or set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fields(pub BTreeMap<String, u64>);

impl Fields {
    /// Raises each field to its value in `other`.
    pub fn merge(&mut self, other: &Self) {
        for (field, value) in &other.0 {
            match self.0.get_mut(field) {
                Some(current) => *current = (*current).max(*value),
                None => _ = self.0.insert(field.clone(), *value),
            }
        }
    }

    /// The value of a counter.
    pub fn total(&self) -> u64 {
        self.0.values().fold(0, |total, shard| total.saturating_add(*shard))
    }

    /// The members of a set: those with an addition that no removal has observed.
    pub fn members(&self) -> BTreeSet<&str> {
        self.live_additions(None).map(|(_, member, _)| member).collect()
    }

    /// Returns whether a set contains `member`.
    pub fn contains(&self, member: &str) -> bool {
        self.live_additions(Some(member)).next().is_some()
    }

    /// The change with which `shard` adds `amount` to a counter.
    #[must_use]
    pub fn increment(&self, shard: &str, amount: u64) -> Self {
        self.raised(shard.to_owned(), amount)
    }

    /// The change with which `shard` adds a member to a set. `shard` must not contain a colon.
    #[must_use]
    pub fn insert(&self, shard: &str, member: &str) -> Self {
        self.raised(format!("+{shard}:{member}"), 1)
    }

    /// Like [`Self::insert`], but the fields can be [reclaimed](Self::reclaim) completely. The addition replaces the
    /// earlier ones of the member. `shard` must not contain `:` or `#`.
    #[must_use]
    pub fn insert_numbered(&self, shard: &str, member: &str) -> Self {
        let mut change = self.remove(member);
        change.0.insert(format!("+{shard}#{}:{member}", reclaim::next_number(&self.0, shard)), 1);
        change
    }

    /// Replaces a set's removed additions with ranges. An addition without a number keeps its `-` field, because
    /// nothing else could tell its stale copies from a new addition. Needs
    /// [`SetReclamation`](crate::level::LogCapability::SetReclamation).
    pub fn reclaim(&mut self) {
        reclaim::apply_ranges(&mut self.0, true);
        for field in self.removed_additions().cloned().collect::<Vec<_>>() {
            self.0.remove(&field);
        }
    }

    /// Drops the fields that a set's ranges cover. Call this or [`Self::reclaim`] after each merge, because the other
    /// methods do not consult the ranges.
    pub fn drop_reclaimed(&mut self) {
        reclaim::apply_ranges(&mut self.0, false);
    }

    /// The fields that hold a set's ranges, with their values.
    pub fn ranges(&self) -> impl Iterator<Item = (&String, &u64)> {
        reclaim::with_prefix(&self.0, "~")
    }

    /// The `+` fields of a set whose additions are all removed.
    pub fn removed_additions(&self) -> impl Iterator<Item = &String> {
        let additions = reclaim::with_prefix(&self.0, "+");
        additions
            .filter(|(field, count)| **count <= self.get(&field.replacen('+', "-", 1)))
            .map(|(field, _)| field)
    }

    /// The change that removes a member from a set. It leaves concurrent additions in place.
    #[must_use]
    pub fn remove(&self, member: &str) -> Self {
        let observed = self.live_additions(Some(member));
        Self(observed.map(|(shard, _, count)| (format!("-{shard}:{member}"), count)).collect())
    }

    fn raised(&self, field: String, amount: u64) -> Self {
        let value = self.get(&field).saturating_add(amount);
        Self([(field, value)].into())
    }

    fn get(&self, field: &str) -> u64 {
        self.0.get(field).copied().unwrap_or_default()
    }

    /// The shard, member and count of each addition that is not removed, optionally for one member only.
    fn live_additions(&self, only: Option<&str>) -> impl Iterator<Item = (&str, &str, u64)> {
        reclaim::with_prefix(&self.0, "+").filter_map(move |(field, count)| {
            let addition = field.strip_prefix('+')?;
            let (shard, member) =
                addition.split_once(':').filter(|(_, member)| only.is_none_or(|only| only == *member))?;
            (*count > self.get(&format!("-{addition}"))).then_some((shard, member, *count))
        })
    }
}

/// Counters and sets, or changes to them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shards(pub BTreeMap<ObjectId, Fields>);

impl Shards {
    /// Merges `other` into this state. Commutative, associative and idempotent.
    pub fn merge(&mut self, other: &Self) {
        for (id, fields) in &other.0 {
            self.merge_object(id, fields);
        }
    }

    /// Merges one object, creating it if necessary.
    pub fn merge_object(&mut self, id: &ObjectId, fields: &Fields) {
        match self.0.get_mut(id) {
            Some(existing) => existing.merge(fields),
            None => _ = self.0.insert(id.clone(), fields.clone()),
        }
    }

    /// The sets among the objects.
    pub fn sets(&self) -> impl Iterator<Item = (&ObjectId, &Fields)> {
        self.0.iter().filter(|(id, _)| id.kind == Kind::Set)
    }

    /// Calls [`Fields::reclaim`] on every set.
    pub fn reclaim(&mut self) {
        for (id, fields) in &mut self.0 {
            if id.kind == Kind::Set {
                fields.reclaim();
            }
        }
    }

    /// The smallest change that gives `other` everything in this state.
    #[must_use]
    pub fn missing_from(&self, other: &Self) -> Self {
        let missing = self.0.iter().filter_map(|(id, fields)| {
            let Some(known) = other.0.get(id) else { return Some((id.clone(), fields.clone())) };
            let newer = fields.0.iter().filter(|(field, value)| known.0.get(*field) < Some(value));
            let newer = Fields(newer.map(|(field, value)| (field.clone(), *value)).collect());
            (!newer.0.is_empty()).then(|| (id.clone(), newer))
        });
        Self(missing.collect())
    }

    /// The value of every counter and set.
    pub fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for (ObjectId { kind, name }, fields) in &self.0 {
            match kind {
                Kind::Counter => _ = totals.counters.insert(name.clone(), fields.total()),
                Kind::Set => {
                    totals.sets.insert(name.clone(), fields.members().into_iter().map(Into::into).collect());
                }
            }
        }
        totals
    }
}

/// The merged values, as an application receives them. The encoding is deterministic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Counter values by name.
    pub counters: BTreeMap<String, u64>,
    /// Set members by name.
    pub sets: BTreeMap<String, BTreeSet<String>>,
}

/// The payload of a record of type [`crate::attributes::TYPE_TOTALS`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalsRecord {
    /// Every counter and each changed set as the aggregator sees them, for readers of the log. Replicas compute
    /// their own totals from the shards, so a stale aggregator cannot lower them.
    pub totals: Totals,
    /// The fields that changed since the last record that the aggregator had applied.
    pub shards: Shards,
}

#[cfg(test)]
mod reclaim_tests;
#[cfg(test)]
mod tests;
