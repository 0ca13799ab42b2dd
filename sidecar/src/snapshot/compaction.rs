//! Decides which overwritten PUT requests a snapshot of commands may drop. No I/O.
//!
//! An unconditional PUT is dropped if a later successful one has the same path and query, unless a kept command
//! between them touches that path, a parent or a child. Any contiguous run of commands can be compacted.

use std::collections::HashMap;

use decree_wire::command::{Command, Request};
use decree_wire::document::snapshots::CompactRule;
use decree_wire::path::{is_under, may_be_under};
use percent_encoding::percent_decode_str;
use sha2::{Digest, Sha256};

use crate::util::METHOD_OVERRIDES;

/// A node in the tree of paths. Only hashes are kept, so memory does not depend on the length of paths.
type Node = usize;
const ROOT: Node = 0;

/// Collects a run of commands and then decides which to keep.
#[derive(Debug)]
pub(super) struct Compactor<'a> {
    rules: &'a [CompactRule],
    /// Each node's parent. A hash collision merges two nodes, which only makes more paths related.
    parents: Vec<Node>,
    children: HashMap<(Node, u64), Node>,
    commands: Vec<Summary>,
}

#[derive(Debug)]
struct Summary {
    node: Node,
    /// The hash of the path and query, if the command is a PUT that replaces its resource.
    replaces: Option<[u8; 16]>,
    succeeded: bool,
}

impl<'a> Compactor<'a> {
    pub(super) fn new(rules: &'a [CompactRule]) -> Self {
        Self { rules, parents: vec![ROOT], children: HashMap::new(), commands: Vec::new() }
    }

    /// Adds the next command. One whose path is absent or ambiguous counts as touching every path.
    pub(super) fn push(&mut self, command: &Command, succeeded: bool) {
        let request = command.request.as_ref().and_then(|request| Some((request, normalized_path(request)?)));
        let mut summary = Summary { node: ROOT, replaces: None, succeeded };
        if let Some((request, path)) = request {
            for segment in path.split('/').filter(|segment| !segment.is_empty()) {
                let key = (summary.node, xxhash_rust::xxh3::xxh3_64(segment.as_bytes()));
                summary.node = *self.children.entry(key).or_insert_with(|| {
                    self.parents.push(key.0);
                    self.parents.len() - 1
                });
            }
            if self.replaces_resource(request) {
                summary.replaces = Sha256::digest(&request.target).first_chunk().copied();
            }
        }
        self.commands.push(summary);
    }

    fn replaces_resource(&self, request: &Request) -> bool {
        let path = request.target.split('?').next().unwrap_or_default();
        // Match a rule that forbids compaction as loosely as any server might route the path.
        let applies = |rule: &&CompactRule| match rule.compact {
            true => is_under(&rule.path_prefix, path),
            false => may_be_under(&rule.path_prefix, &percent_decode_str(path).decode_utf8_lossy()),
        };
        let is_conditional = |name: &str| name == "if" || name.starts_with("if-") || name == "content-range";
        request.method == "PUT"
            && !request.headers.iter().any(|(name, _)| is_conditional(name))
            && self.rules.iter().find(applies).is_some_and(|rule| rule.compact)
    }

    /// Returns whether each command is kept, in order.
    pub(super) fn finish(self) -> Vec<bool> {
        let Self { parents, commands, .. } = self;
        let ancestors =
            |node: Node| std::iter::successors(Some(node), |node| (*node != ROOT).then(|| parents[*node]));
        // Going backward, these hold the index of the nearest later kept command: on the node itself, on the node
        // or below it, and the one that replaces a target.
        let mut on = vec![usize::MAX; parents.len()];
        let mut below = on.clone();
        let mut replaced_by = HashMap::new();
        let mut kept = vec![true; commands.len()];
        for (index, Summary { node, replaces, succeeded }) in commands.into_iter().enumerate().rev() {
            let nearest_related = ancestors(node).map(|node| on[node]).fold(below[node], usize::min);
            if replaces.is_some_and(|target| replaced_by.get(&target) == Some(&nearest_related)) {
                kept[index] = false;
                continue;
            }
            on[node] = index;
            ancestors(node).for_each(|node| below[node] = index);
            replaced_by.extend(replaces.filter(|_| succeeded).map(|target| (target, index)));
        }
        kept
    }
}

/// The path in a form in which every spelling that a server might treat alike is equal. Returns `None` if the
/// request could reach a different path or method.
fn normalized_path(request: &Request) -> Option<String> {
    let path = request.target.split('?').next().unwrap_or_default();
    let path = percent_decode_str(path).decode_utf8_lossy().to_lowercase();
    let ambiguous =
        path.contains(['\\', ';', '#']) || path.split('/').any(|segment| matches!(segment, "." | ".."));
    let redirects = |name: &str| METHOD_OVERRIDES.contains(&name) || name == "destination";
    (!ambiguous && !request.headers.iter().any(|(name, _)| redirects(name))).then_some(path)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    fn command(method: &str, target: &str, header: Option<&str>) -> Command {
        let headers = header.map(|name| (name.to_owned(), "*".into())).into_iter().collect();
        let request = Request { method: method.into(), target: target.into(), headers };
        Command { request: Some(request), ..Command::default() }
    }

    fn kept(commands: &[(Command, bool)]) -> Vec<bool> {
        let rule = |path_prefix: &str, compact| CompactRule { path_prefix: path_prefix.into(), compact };
        let rules = [rule("/log", false), rule("/", true)];
        let mut compactor = Compactor::new(&rules);
        commands.iter().for_each(|(command, succeeded)| compactor.push(command, *succeeded));
        compactor.finish()
    }

    #[test]
    fn only_related_kept_commands_protect_an_overwritten_put() {
        let put = |target| (command("PUT", target, None), true);
        let first_is_kept = |between: (Command, bool)| kept(&[put("/a/b"), between, put("/a/b")])[0];
        for unrelated in ["/a/c", "/a/bc", "/b"] {
            assert!(!first_is_kept(put(unrelated)), "{unrelated}");
        }
        for related in ["/a", "/a/b/c", "/a/b?x", "/A/%62", "//a/b/", "/x/../a/b", "/"] {
            assert!(first_is_kept(put(related)), "{related}");
        }
        assert!(first_is_kept((Command::default(), true)), "a command without a path may touch anything");
        assert!(first_is_kept((command("POST", "/x", Some("x-http-method-override")), true)));
        assert_eq!(kept(&[put("/a"), put("/a/b"), put("/a/b"), put("/a")]), [true, false, true, true]);
    }

    #[test]
    fn only_a_successful_unconditional_put_under_a_compact_rule_overwrites() {
        let put = |target| (command("PUT", target, None), true);
        assert_eq!(kept(&[put("/a"), put("/a"), put("/a")]), [false, false, true]);
        assert_eq!(kept(&[put("/log/a"), put("/log/a")]), [true, true]);
        assert_eq!(kept(&[put("/a"), (command("PUT", "/a", None), false)]), [true, true]);
        assert_eq!(kept(&[put("/a"), (command("PUT", "/a", Some("if-match")), true)]), [true, true]);
        assert_eq!(kept(&[(command("PUT", "/a", Some("if-match")), true), put("/a")]), [true, true]);
    }

    /// A hierarchical store. A PUT replaces a subtree, and other commands read the paths related to their own.
    #[derive(Debug, Default, PartialEq)]
    struct Tree(BTreeMap<String, u32>);

    impl Tree {
        /// Returns whether the request succeeded, and its response.
        fn apply(&mut self, (kind, path, value): &(u8, String, u32)) -> (bool, u32) {
            let related = self.0.iter().filter(|(own, _)| is_under(own, path) || is_under(path, own));
            let sum = related.fold(0_u32, |sum, (_, value)| sum.wrapping_mul(31).wrapping_add(*value));
            let (succeeds, written) = match kind {
                0 => (true, None),
                1 => (true, Some(sum.wrapping_add(*value))),
                2 => (!self.0.contains_key(path), Some(*value)),
                _ => (value % 5 != 0, Some(*value)),
            };
            if succeeds {
                self.0.retain(|own, _| !is_under(path, own));
                self.0.extend(written.map(|value| (path.clone(), value)));
            }
            (succeeds, if *kind < 3 { sum } else { 0 })
        }
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(30), cases: 2000, failure_persistence: None, ..Config::default() })]

        /// Compacts in two overlapping passes, as merging segments does.
        #[test]
        fn replaying_the_kept_commands_gives_the_same_state_and_responses(
            requests in prop::collection::vec((0..12_u8, "(/[ab]){1,3}", any::<u32>()), 0..40),
            split in 0..40_usize,
        ) {
            let mut full = Tree::default();
            let mut log: Vec<_> = requests.iter().map(|request| (request, full.apply(request))).collect();
            for end in [split.min(log.len()), usize::MAX] {
                let run = log.iter().take(end).map(|((kind, path, _), (succeeded, _))| {
                    let method = ["DELETE", "PATCH"].get(usize::from(*kind)).unwrap_or(&"PUT");
                    (command(method, path, (*kind == 2).then_some("if-none-match")), *succeeded)
                });
                let mut kept = kept(&run.collect::<Vec<_>>()).into_iter();
                log.retain(|_| kept.next().unwrap_or(true));
            }
            let mut replayed = Tree::default();
            for (request, response) in log {
                prop_assert_eq!(replayed.apply(request), response);
            }
            prop_assert_eq!(replayed, full);
        }
    }
}
