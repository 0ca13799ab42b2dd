//! Separates a client's body from the values that enrichment added. No I/O.
//!
//! The log has only the enriched body and the original's fingerprint. Enrichment appends members to objects and keeps
//! every other byte, so this removes trailing members until the fingerprint matches, which proves the result. A value
//! that replaced one of the client's cannot be separated.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use decree_wire::attributes::name;
use decree_wire::command::Command;
use serde_json::value::RawValue;

/// A command has at most this many enrichments.
const MAX_MEMBERS: usize = 16;
/// How deep the search goes into the client's own objects.
const MAX_DEPTH: usize = 4;
/// Limits on the work at each depth.
const MAX_CANDIDATES: usize = 512;
const MAX_OBJECTS: usize = 64;
const MAX_NAME_BYTES: usize = 256;
const MAX_HASHED_BYTES: usize = 16 << 20;

/// The pointer and the JSON text of each added value.
type Added<'a> = Vec<(String, &'a str)>;

/// A member that enrichment may have appended.
struct Member<'a> {
    pointer: String,
    value: &'a str,
    /// Its place in the body, including the comma before it.
    bytes: Range<usize>,
}

/// Returns the command as the client sent it.
pub(super) fn separate(command: &Command) -> Option<(Command, Added<'_>)> {
    let body = str::from_utf8(&command.payload).ok()?;
    let fingerprint = command.fingerprint();
    let mut original = command.clone();
    original.extensions.remove(name::ENRICHED);
    let mut matches = |rest: String| {
        // A request without a body is enriched like an empty object, and gets a content type.
        let empty =
            (rest == "{}").then(|| [(Bytes::new(), command.content_type.clone()), (Bytes::new(), None)]);
        std::iter::once((Bytes::from(rest), command.content_type.clone()))
            .chain(empty.into_iter().flatten())
            .any(|sent| {
                (original.payload, original.content_type) = sent;
                original.fingerprint() == fingerprint
            })
    };
    for depth in 0..=MAX_DEPTH {
        let mut search = Search { body, members: Vec::new(), objects: 0 };
        for candidate in
            search.candidates(body, "", depth).into_iter().take(MAX_HASHED_BYTES / body.len().max(1) + 1)
        {
            let mut members: Vec<_> = candidate.into_iter().map(|index| &search.members[index]).collect();
            members.sort_by_key(|member| member.bytes.start);
            let mut rest = body.to_owned();
            for member in members.iter().rev() {
                rest.replace_range(member.bytes.clone(), "");
            }
            if matches(rest) {
                return Some((
                    original,
                    members.into_iter().map(|member| (member.pointer.clone(), member.value)).collect(),
                ));
            }
        }
    }
    None
}

struct Search<'a> {
    body: &'a str,
    members: Vec<Member<'a>>,
    objects: usize,
}

impl<'a> Search<'a> {
    /// The sets of members that may have been appended within `object`, as indexes. The smallest come first.
    fn candidates(&mut self, object: &'a str, pointer: &str, depth: usize) -> Vec<Vec<usize>> {
        self.objects += 1;
        let members: BTreeMap<String, &'a RawValue> = serde_json::from_str(object).unwrap_or_default();
        let mut members: Vec<_> = members.into_iter().map(|(name, value)| (name, value.get())).collect();
        members.sort_by_key(|(_, value)| value.as_ptr());
        let first_appended = members.len().saturating_sub(MAX_MEMBERS);
        // The sets in which every member so far is the client's, and those in which the last ones are appended.
        let mut kept: Vec<Vec<usize>> = vec![Vec::new()];
        let mut appended: Vec<Vec<usize>> = Vec::new();
        for (index, (name, value)) in members.into_iter().enumerate() {
            let pointer = || format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
            match (index >= first_appended).then(|| self.place(&name, value)).flatten() {
                Some(bytes) => {
                    appended.extend(kept.iter().cloned());
                    for set in &mut appended {
                        set.push(self.members.len());
                    }
                    self.members.push(Member { pointer: pointer(), value, bytes });
                }
                None => appended.clear(),
            }
            if depth > 0
                && value.starts_with('{')
                && name.len() <= MAX_NAME_BYTES
                && self.objects < MAX_OBJECTS
            {
                let inner = self.candidates(value, &pointer(), depth - 1);
                let pairs = inner
                    .iter()
                    .flat_map(|inner| kept.iter().map(move |outer| [&outer[..], &inner[..]].concat()));
                kept = smallest(pairs.take(MAX_MEMBERS * MAX_CANDIDATES).collect());
            }
        }
        appended.extend(kept);
        smallest(appended)
    }

    /// `None` unless the member is written as enrichment writes it.
    fn place(&self, name: &str, value: &str) -> Option<Range<usize>> {
        let start = value.as_ptr().addr() - self.body.as_ptr().addr();
        let name = format!("{}:", serde_json::to_string(name).ok()?);
        let before = self.body[..start].trim_end().strip_suffix(name.as_str())?;
        let before = before.strip_suffix(',').or(before.ends_with('{').then_some(before))?;
        Some(before.len()..start + value.len())
    }
}

fn smallest(mut sets: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
    sets.sort_by_key(Vec::len);
    sets.truncate(MAX_CANDIDATES);
    sets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_body_with_the_original_fingerprint_counts_as_the_clients() {
        for (sent, enriched, expected) in [
            (r#"{"a":1}"#, r#"{"a":1,"z":{"s":0.5},"b/c":"x"}"#, Some(r#"/z={"s":0.5} /b~1c="x""#)),
            ("{ \"a\": 1\n}\n", "{ \"a\": 1,\"b\":2\n}\n", Some("/b=2")),
            (r#"{"in":{"a":1},"n":2}"#, r#"{"in":{"a":1,"b":3},"n":2,"c":4}"#, Some("/in/b=3 /c=4")),
            ("", r#"{"a":1,"b":2}"#, Some("/a=1 /b=2")),
            (r#"{"a":1}"#, r#"{"a":2}"#, None),
            ("x", "y", None),
        ] {
            let sent = Command { payload: sent.into(), ..Command::default() };
            let mut command = Command { payload: enriched.into(), ..Command::default() };
            command.mark_enriched(sent.fingerprint());
            let found = separate(&command).map(|(original, added)| {
                assert_eq!(original, sent);
                added
                    .iter()
                    .map(|(pointer, value)| format!("{pointer}={value}"))
                    .collect::<Vec<_>>()
                    .join(" ")
            });
            assert_eq!(found.as_deref(), expected, "{enriched}");
        }
    }
}
