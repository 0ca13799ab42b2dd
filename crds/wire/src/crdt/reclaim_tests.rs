//! Compares sets that reclaim their fields with the textbook set, which never forgets a removal.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// One copy of a set. In the model, every addition has a unique tag, and a removal marks the tags that it sees.
#[derive(Clone, Default)]
struct SetCopy {
    fields: Fields,
    /// Whether this copy's agent has seen the protocol level that allows reclaiming.
    is_upgraded: bool,
    added: BTreeMap<usize, String>,
    removed: BTreeSet<usize>,
}

impl SetCopy {
    fn mark_removed(&mut self, member: &str) {
        self.removed.extend(self.added.iter().filter(|(_, added)| *added == member).map(|(tag, _)| tag));
    }

    fn insert(&mut self, shard: &str, member: String, tag: usize) {
        let change = match self.is_upgraded {
            true => {
                self.mark_removed(&member);
                self.fields.insert_numbered(shard, &member)
            }
            false => self.fields.insert(shard, &member),
        };
        self.fields.merge(&change);
        self.added.insert(tag, member);
    }

    fn remove(&mut self, member: &str) {
        self.fields.merge(&self.fields.remove(member));
        self.mark_removed(member);
    }

    fn merge(&mut self, other: &Self) {
        self.fields.merge(&other.fields);
        self.fields.drop_reclaimed();
        self.added.extend(other.added.clone());
        self.removed.extend(&other.removed);
    }

    fn expected(&self) -> BTreeSet<&str> {
        self.added
            .iter()
            .filter(|(tag, _)| !self.removed.contains(tag))
            .map(|(_, member)| &**member)
            .collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(45), ..ProptestConfig::default() })]

    #[test]
    fn reclaiming_neither_brings_back_a_removed_member_nor_loses_an_update(
        steps in prop::collection::vec((0..9, 0..3_usize, any::<prop::sample::Index>(), "[abc]|a#1:b"), 0..150),
    ) {
        let mut agents = vec![SetCopy::default(); 3];
        // Any earlier state of any agent can return, as a backup of Redis or in a late record.
        let mut history = vec![SetCopy::default()];
        for (tag, (operation, at, source, member)) in steps.into_iter().enumerate() {
            let other = source.get(&agents).clone();
            let agent = &mut agents[at];
            match operation {
                0 | 1 => agent.insert(&at.to_string(), member, tag),
                2 | 3 => agent.remove(&member),
                4 | 5 => agent.merge(&other),
                6 => agent.merge(source.get(&history)),
                _ => {
                    agent.is_upgraded = true;
                    agent.fields.reclaim();
                }
            }
            prop_assert_eq!(agent.fields.members(), agent.expected());
            history.push(agent.clone());
        }

        // In any order, all copies merge to the same fields.
        let merged = |copies: &mut dyn Iterator<Item = &SetCopy>| {
            let mut all = SetCopy::default();
            for copy in copies {
                all.merge(copy);
                all.fields.reclaim();
            }
            all
        };
        let mut all = merged(&mut history.iter());
        prop_assert_eq!(all.fields.members(), all.expected());
        prop_assert_eq!(&merged(&mut history.iter().rev()).fields, &all.fields);

        // Without members, what remains is one range for each shard and the removals of unnumbered additions.
        for member in all.added.clone().values() {
            all.remove(member);
        }
        all.fields.reclaim();
        let remains = |field: &String| match field.split_once(':') {
            Some((addition, _)) => addition.starts_with('-') && !addition.contains('#'),
            None => field.ends_with("#1"),
        };
        prop_assert!(all.fields.0.keys().all(remains), "{:?}", all.fields);
    }
}

#[test]
fn the_format_of_ranges_is_stable() {
    let before = r#"{"+p#1:a":1,"+p#3:c":1,"+p#4:d":1,"+q:e":2,"+q:f":2,"-p#1:a":1,"-p#4:d":1,"-q:e":2,"-q:f":1,"~p#2":2}"#;
    let mut fields: Fields = serde_json::from_str(before).unwrap();
    fields.reclaim();
    let after = r#"{"+p#3:c":1,"+q:f":2,"-q:e":2,"-q:f":1,"~p#1":2,"~p#4":4}"#;
    assert_eq!(serde_json::to_string(&fields).unwrap(), after);
    let change = fields.insert_numbered("p", "c");
    assert_eq!(serde_json::to_string(&change).unwrap(), r#"{"+p#5:c":1,"-p#3:c":1}"#);
}
