//! Replaces the fields of removed set members with ranges of numbers.
//!
//! A shard numbers its additions to a set, and writes each as if it came from a shard of its own, `SHARD#N`. The field
//! `~SHARD#FIRST` with the value `LAST` says that all of the additions from `FIRST` to `LAST` are removed. It means the
//! same as their `-` fields, so no copy of the set can bring one of them back, however old it is.

use std::collections::BTreeMap;
use std::ops::Bound;

type FieldMap = BTreeMap<String, u64>;

/// For each shard, the first and last numbers of ranges that are sorted and do not touch.
#[derive(Default)]
struct Ranges(BTreeMap<String, Vec<(u64, u64)>>);

impl Ranges {
    fn new(mut ranges: Vec<(&str, u64, u64)>) -> Self {
        let mut joined = Self::default();
        ranges.sort_unstable();
        for of_shard in ranges.chunk_by(|a, b| a.0 == b.0) {
            let merged = joined.0.entry(of_shard[0].0.to_owned()).or_default();
            for &(_, first, last) in of_shard {
                match merged.last_mut() {
                    Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                    _ => merged.push((first, last)),
                }
            }
        }
        joined
    }

    fn contains(&self, shard: &str, number: u64) -> bool {
        let ranges = self.0.get(shard).map_or(&[][..], Vec::as_slice);
        let index = ranges.partition_point(|(_, last)| *last < number);
        ranges.get(index).is_some_and(|(first, _)| *first <= number)
    }
}

/// The fields whose names begin with `prefix`.
pub(super) fn with_prefix<'a>(
    fields: &'a FieldMap,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a String, &'a u64)> {
    let from = fields.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from.take_while(move |(field, _)| field.starts_with(prefix))
}

/// The shard and number in the `+` or `-` field of a numbered addition.
fn addition(field: &str) -> Option<(&str, u64)> {
    numbered(field.strip_prefix(['+', '-'])?.split_once(':')?.0)
}

/// The shard, first number and last number of a `~` field.
fn range(field: &str, last: u64) -> Option<(&str, u64, u64)> {
    let (shard, first) = numbered(field.strip_prefix('~')?)?;
    (first <= last).then_some((shard, first, last))
}

fn numbered(text: &str) -> Option<(&str, u64)> {
    let (shard, number) = text.split_once('#')?;
    Some((shard, number.parse().ok()?))
}

/// The number of the next addition by `shard`.
pub(super) fn next_number(fields: &FieldMap, shard: &str) -> u64 {
    let prefixes = ['+', '-', '~'].map(|sign| format!("{sign}{shard}#"));
    let of_shard = prefixes.iter().flat_map(|prefix| with_prefix(fields, prefix));
    let used = of_shard.filter_map(|(field, value)| match range(field, *value) {
        Some((_, _, last)) => Some(last),
        None => addition(field).map(|(_, number)| number),
    });
    used.max().unwrap_or(0).saturating_add(1)
}

/// Joins the ranges, and drops the fields that they cover. With `extend`, the ranges first take in every removal.
pub(super) fn apply_ranges(fields: &mut FieldMap, extend: bool) {
    let mut ranges: Vec<_> =
        with_prefix(fields, "~").filter_map(|(field, last)| range(field, *last)).collect();
    if extend {
        let removals = with_prefix(fields, "-").filter(|(_, count)| **count > 0);
        ranges.extend(removals.filter_map(|(field, _)| addition(field)).map(|(shard, n)| (shard, n, n)));
    }
    let ranges = Ranges::new(ranges);
    if ranges.0.is_empty() {
        return;
    }
    fields.retain(|field, value| match addition(field) {
        Some((shard, number)) => !ranges.contains(shard, number),
        None => range(field, *value).is_none(),
    });
    for (shard, ranges) in ranges.0 {
        fields.extend(ranges.into_iter().map(|(first, last)| (format!("~{shard}#{first}"), last)));
    }
}
