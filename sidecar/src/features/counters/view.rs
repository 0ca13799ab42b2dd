//! Everything that this agent knows about the counters and sets, and the limits on updates to them. No I/O.

use decree_wire::crdt::{Fields, Kind, MAX_COUNT, ObjectId, Shards};
use decree_wire::level::LogCapability;

use super::error::Error;

/// Maximum number of counters and sets together.
const MAX_OBJECTS: usize = 1000;
/// Maximum JSON size of all sets' members. Every delivery of the totals contains them.
const MAX_MEMBER_BYTES: usize = 256 << 10;
/// Maximum number of fields in all sets, apart from those that reclaiming leaves.
const MAX_SET_FIELDS: usize = 50_000;

/// A change to one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Update {
    Increment(u64),
    Insert(String),
    Remove(String),
}

/// The merge of this agent's disk, Redis and the log.
#[derive(Debug, Default)]
pub(super) struct View {
    shards: Shards,
    /// An upper bound on the sets' size. `None` after a merge, until it is needed.
    usage: Option<Usage>,
    /// Whether the log has been seen at a level that allows reclaiming.
    reclaims: bool,
}

/// Updates that are not stored yet.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) changes: Shards,
    /// Each changed object as it will be afterward.
    objects: Shards,
}

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    member_bytes: usize,
    fields: usize,
}

impl View {
    pub(super) fn shards(&self) -> &Shards {
        &self.shards
    }

    pub(super) fn merge(&mut self, other: &Shards) {
        for (id, fields) in &other.0 {
            self.merge_object(id, fields);
        }
    }

    pub(super) fn merge_object(&mut self, id: &ObjectId, fields: &Fields) {
        self.shards.merge_object(id, fields);
        if let Some(set) = self.shards.0.get_mut(id)
            && id.kind == Kind::Set
        {
            if self.reclaims {
                set.reclaim()
            } else {
                set.drop_reclaimed()
            }
            self.usage = None;
        }
    }

    /// Starts to reclaim the fields of removed members. There is no way back, because an unnumbered addition needs
    /// the fields of the earlier ones.
    pub(super) fn start_reclaiming(&mut self) {
        if !self.reclaims {
            self.shards.reclaim();
            self.reclaims = true;
            self.usage = None;
        }
    }

    /// The fields in `merged` that the view has reclaimed. It must have merged all of them.
    pub(super) fn reclaimed(&self, merged: &Shards) -> Shards {
        let sets = merged.sets().filter_map(|(id, set)| {
            let in_view = self.shards.0.get(id)?;
            let gone = set.0.iter().filter(|(field, _)| !in_view.0.contains_key(*field));
            Some((id.clone(), Fields(gone.map(|(field, value)| (field.clone(), *value)).collect())))
        });
        Shards(sets.filter(|(_, gone)| !gone.0.is_empty()).collect())
    }

    /// Adds the effect of `update` to `batch`. The view changes only once the caller has stored the batch and
    /// merges it.
    pub(super) fn stage(
        &mut self,
        batch: &mut Batch,
        shard: &str,
        id: &ObjectId,
        update: &Update,
    ) -> Result<(), Error> {
        let empty = Fields::default();
        let known = batch.objects.0.get(id).or_else(|| self.shards.0.get(id));
        let fields = known.unwrap_or(&empty);
        let change = match update {
            Update::Increment(amount) if fields.total().saturating_add(*amount) > MAX_COUNT => {
                return Err(Error::Limit(format!("a counter cannot exceed {MAX_COUNT}")));
            }
            Update::Increment(amount) => fields.increment(shard, *amount),
            // Ranges show that the log is at that level, even if this agent's replica has not got there yet.
            Update::Insert(member) if self.reclaims || has_ranges(fields) => {
                fields.insert_numbered(shard, member)
            }
            Update::Insert(member) => fields.insert(shard, member),
            Update::Remove(member) => fields.remove(member),
        };
        if change.0.is_empty() {
            return Ok(());
        }
        if known.is_none() {
            let created = batch.objects.0.keys().filter(|id| !self.shards.0.contains_key(id)).count();
            if self.shards.0.len() + created >= MAX_OBJECTS {
                let message =
                    format!("an engine can have at most {MAX_OBJECTS} counters and sets; reuse a name");
                return Err(Error::Limit(message));
            }
        }
        if let Update::Insert(member) = update {
            let added = Usage {
                member_bytes: if fields.contains(member) { 0 } else { json_size(member) },
                fields: change.0.keys().filter(|field| !fields.0.contains_key(*field)).count(),
            };
            self.reserve(added)?;
        }
        let stored = || self.shards.0.get(id).cloned().unwrap_or_default();
        batch.objects.0.entry(id.clone()).or_insert_with(stored).merge(&change);
        batch.changes.merge_object(id, &change);
        Ok(())
    }

    fn reserve(&mut self, added: Usage) -> Result<(), Error> {
        let usage = self.usage.get_or_insert_with(|| measure(&self.shards, self.reclaims));
        if added.member_bytes > 0 && usage.member_bytes + added.member_bytes > MAX_MEMBER_BYTES {
            return Err(Error::Limit(format!(
                "the members of all sets are limited to {MAX_MEMBER_BYTES} bytes; remove some first"
            )));
        }
        if added.fields > 0 && usage.fields + added.fields > MAX_SET_FIELDS {
            return Err(Error::Limit(format!(
                "the sets have reached their limit of {MAX_SET_FIELDS} fields, which includes removed members until \
                 the log is at protocol level {}",
                LogCapability::SetReclamation.first_level()
            )));
        }
        usage.member_bytes += added.member_bytes;
        usage.fields += added.fields;
        Ok(())
    }
}

fn has_ranges(set: &Fields) -> bool {
    set.ranges().next().is_some()
}

fn measure(shards: &Shards, reclaims: bool) -> Usage {
    let sets = || shards.sets().map(|(_, fields)| fields);
    // No update can free what reclaiming leaves, so counting it could block additions for good.
    let is_counted = |field: &&String| !reclaims || field.starts_with('+');
    Usage {
        member_bytes: sets().flat_map(Fields::members).map(json_size).sum(),
        fields: sets().flat_map(|fields| fields.0.keys()).filter(is_counted).count(),
    }
}

/// The size of `text` as an element of a JSON array.
pub(super) fn json_size(text: &str) -> usize {
    serde_json::to_string(text).map_or(0, |json| json.len()) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> ObjectId {
        text.to_owned().try_into().unwrap()
    }

    fn apply(view: &mut View, object: &str, updates: &[Update]) -> Result<(), Error> {
        let mut batch = Batch::default();
        updates.iter().try_for_each(|update| view.stage(&mut batch, "p", &id(object), update))?;
        view.merge(&batch.changes);
        Ok(())
    }

    fn is_limit(result: Result<(), Error>, text: &str) -> bool {
        matches!(result, Err(Error::Limit(message)) if message.contains(text))
    }

    #[test]
    fn updates_in_one_batch_see_each_other() {
        let mut view = View::default();
        apply(&mut view, "counter:n", &[Update::Increment(1), Update::Increment(2)]).unwrap();
        let a = || "a".to_owned();
        let b = || "b".to_owned();
        let updates = [Update::Insert(a()), Update::Remove(a()), Update::Remove(b()), Update::Insert(b())];
        apply(&mut view, "set:s", &updates).unwrap();
        apply(&mut view, "set:never", &[Update::Remove(a())]).unwrap();
        let totals = serde_json::to_string(&view.shards().totals()).unwrap();
        assert_eq!(totals, r#"{"counters":{"n":3},"sets":{"s":["b"]}}"#);
    }

    #[test]
    fn counter_values_and_the_number_of_objects_are_limited() {
        let mut view = View::default();
        for number in 0..MAX_OBJECTS {
            apply(&mut view, &format!("counter:{number}"), &[Update::Increment(MAX_COUNT - 1)]).unwrap();
        }
        assert!(is_limit(apply(&mut view, "counter:more", &[Update::Increment(1)]), "at most 1000"));
        apply(&mut view, "counter:0", &[Update::Increment(1)]).unwrap();
        assert!(is_limit(apply(&mut view, "counter:0", &[Update::Increment(1)]), "cannot exceed"));
    }

    #[test]
    fn members_are_limited_until_some_are_removed() {
        let member = |number: usize| format!("{number:0253}");
        let full = (0..MAX_MEMBER_BYTES / 256).map(|number| (format!("+q:{}", member(number)), 1));
        let mut view = View::default();
        view.merge_object(&id("set:s"), &Fields(full.collect()));
        assert!(is_limit(apply(&mut view, "set:t", &[Update::Insert("x".into())]), "remove some first"));
        apply(&mut view, "set:s", &[Update::Insert(member(1)), Update::Remove(member(0))]).unwrap();
        apply(&mut view, "set:t", &[Update::Insert("x".into())]).unwrap();

        let removed = (0..MAX_SET_FIELDS).map(|number| (format!("-q:{number}"), 1));
        view.merge_object(&id("set:u"), &Fields(removed.collect()));
        assert!(is_limit(
            apply(&mut view, "set:t", &[Update::Insert("y".into())]),
            "includes removed members"
        ));
        apply(&mut view, "set:t", &[Update::Insert("x".into()), Update::Remove("x".into())]).unwrap();

        view.start_reclaiming();
        apply(&mut view, "set:t", &[Update::Insert("x".into()), Update::Insert("y".into())]).unwrap();
        assert_eq!(view.shards().0[&id("set:t")].members(), ["x", "y"].into());
    }

    #[test]
    fn repeated_additions_and_removals_leave_one_range() {
        let mut view = View::default();
        view.start_reclaiming();
        for number in 0..100 {
            let kept = Update::Insert("kept".into());
            let member = number.to_string();
            apply(&mut view, "set:s", &[Update::Insert(member.clone()), kept, Update::Remove(member)])
                .unwrap();
        }
        let fields = serde_json::to_string(view.shards()).unwrap();
        assert_eq!(fields, r#"{"set:s":{"+p#200:kept":1,"~p#1":199}}"#);
    }
}
