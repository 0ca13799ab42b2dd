//! Checks the merge laws, and compares both types with simple models under random operations and merges.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn id(kind: Kind) -> ObjectId {
    ObjectId { kind, name: "x".into() }
}

fn shards() -> impl Strategy<Value = Shards> {
    let id = (prop_oneof![Just(Kind::Counter), Just(Kind::Set)], "[ab]");
    let fields = prop::collection::btree_map("[-+][pq]:[mn:]", 0..4_u64, 0..6);
    let objects = prop::collection::vec((id, fields), 0..4);
    objects.prop_map(|objects| {
        Shards(objects.into_iter().map(|((kind, name), f)| (ObjectId { kind, name }, Fields(f))).collect())
    })
}

fn merged(a: &Shards, b: &Shards) -> Shards {
    let mut both = a.clone();
    both.merge(b);
    both
}

/// The textbook types: every increment and addition has a unique tag, and a removal marks the tags it sees.
#[derive(Clone, Default)]
struct Model {
    increments: BTreeMap<usize, u64>,
    added: BTreeMap<usize, String>,
    removed: BTreeSet<usize>,
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(29), ..ProptestConfig::default() })]

    #[test]
    fn merge_is_commutative_associative_and_idempotent(a in shards(), b in shards(), c in shards()) {
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&a, &a), a);
    }

    #[test]
    fn merge_never_lowers_a_counter(a in shards(), b in shards()) {
        let after = merged(&a, &b).totals().counters;
        for (name, before) in a.totals().counters {
            prop_assert!(after[&name] >= before);
        }
    }

    #[test]
    fn merging_only_the_missing_fields_equals_a_full_merge(a in shards(), b in shards()) {
        prop_assert_eq!(merged(&b, &a.missing_from(&b)), merged(&b, &a));
        prop_assert_eq!(a.missing_from(&merged(&b, &a)), Shards::default());
    }

    #[test]
    fn shards_round_trip_through_json(a in shards()) {
        prop_assert_eq!(serde_json::from_slice::<Shards>(&serde_json::to_vec(&a).unwrap()).unwrap(), a);
    }

    #[test]
    fn replicas_behave_like_the_model(
        steps in prop::collection::vec((0..4, 0..3_usize, 0..3_usize, "[ab]|a:b|\\+"), 0..60),
    ) {
        let mut replicas = vec![(Shards::default(), Model::default()); 3];
        for (tag, (operation, at, other, member)) in steps.into_iter().enumerate() {
            let source = replicas[other].clone();
            let (state, model) = &mut replicas[at];
            let fields = |kind| state.0.get(&id(kind)).cloned().unwrap_or_default();
            let counter = fields(Kind::Counter);
            let set = fields(Kind::Set);
            let shard = at.to_string();
            match operation {
                0 => {
                    state.merge_object(&id(Kind::Counter), &counter.increment(&shard, tag as u64));
                    model.increments.insert(tag, tag as u64);
                }
                1 => {
                    state.merge_object(&id(Kind::Set), &set.insert(&shard, &member));
                    model.added.insert(tag, member);
                }
                2 => {
                    state.merge_object(&id(Kind::Set), &set.remove(&member));
                    model.removed.extend(model.added.iter().filter(|(_, m)| **m == member).map(|(tag, _)| tag));
                }
                _ => {
                    state.merge(&source.0);
                    model.increments.extend(source.1.increments);
                    model.added.extend(source.1.added);
                    model.removed.extend(source.1.removed);
                }
            }
            let Totals { mut counters, mut sets } = state.totals();
            prop_assert_eq!(counters.remove("x").unwrap_or(0), model.increments.values().sum::<u64>());
            let live = model.added.iter().filter(|(tag, _)| !model.removed.contains(tag));
            let live: BTreeSet<String> = live.map(|(_, member)| member.clone()).collect();
            prop_assert_eq!(sets.remove("x").unwrap_or_default(), live);
        }
    }
}

#[test]
fn the_record_format_is_stable() {
    let text = r#"{"totals":{"counters":{"n":7},"sets":{"s":["b"]}},"shards":{"counter:n":{"p":3,"q":4},"set:s":{"+p:a":1,"+p:b":2,"-p:a":1,"-p:b":1}}}"#;
    let record: TotalsRecord = serde_json::from_str(text).unwrap();
    assert_eq!(record.shards.totals(), record.totals);
    assert_eq!(serde_json::to_string(&record).unwrap(), text);
}
