//! Path prefixes with the wildcards of routers and ingresses, such as `/v1/*` and `/users/{id}/orders`.
//!
//! A segment that is a parameter (`*`, `:id`, `{id}`, `<id>`) matches any one segment. Any other wildcard (`**`,
//! `.*`, `{*rest}`) matches the rest of the path. When in doubt a pattern matches, because replicating an extra
//! request is harmless.
//!
//! Replicas match the rules in a log's settings with this module, so changing it needs a new protocol level.

use crate::path::may_be_under;

/// Final segments that add nothing to a prefix.
const CATCH_ALL: [&str; 4] = ["*", "**", ".*", "(.*)"];

/// Returns whether a server might route `path` to something under `pattern`.
///
/// ```
/// use decree_wire::pattern::may_match;
///
/// assert!(may_match("/users/{id}/orders", "/users/7/orders/12"));
/// assert!(!may_match("/users/{id}/orders", "/users/7/profile"));
/// ```
pub fn may_match(pattern: &str, path: &str) -> bool {
    let head = literal_head(pattern);
    if plain_prefix(pattern).is_some() {
        return may_be_under(head, path);
    }
    let Some(path) = path.strip_prefix(head) else { return false };
    let (segment, after) = split_segment(&pattern[head.len()..]);
    if is_parameter(segment) {
        let (value, rest) = split_segment(path);
        return !value.is_empty() && may_match(after, rest);
    }
    let wildcard = segment.find(['*', '{', '<', '[', '(', '|', '\\', '.', ':', '$']);
    path.starts_with(&segment[..wildcard.unwrap_or(0)])
}

/// Returns whether `path` is under `pattern` beyond doubt: each segment is equal, or matches a parameter.
pub fn surely_matches(pattern: &str, path: &str) -> bool {
    let mut sent = path.split('/');
    plain_prefix(pattern).unwrap_or(pattern).trim_end_matches('/').split('/').all(|segment| {
        sent.next().is_some_and(|sent| if is_parameter(segment) { !sent.is_empty() } else { sent == segment })
    })
}

/// Returns whether [`surely_matches`] understands every wildcard in `pattern`.
pub(crate) fn can_surely_match(pattern: &str) -> bool {
    plain_prefix(pattern).is_some()
        || pattern.split('/').all(|segment| is_parameter(segment) || !has_wildcard(segment))
}

/// Returns the prefix without wildcards that `pattern` stands for, if there is one: `/v1/` for `/v1/*`.
pub fn plain_prefix(pattern: &str) -> Option<&str> {
    let head = literal_head(pattern);
    let rest = &pattern[head.len()..];
    (rest.is_empty() || CATCH_ALL.contains(&rest)).then_some(head)
}

/// Returns `pattern` up to its first segment with a wildcard.
pub fn literal_head(pattern: &str) -> &str {
    let literal = pattern.split_inclusive('/').take_while(|segment| !has_wildcard(segment));
    &pattern[..literal.map(str::len).sum()]
}

fn has_wildcard(segment: &str) -> bool {
    segment.contains(['*', '{', '<', '[', '|', '\\'])
        || segment.ends_with("(/")
        || segment.starts_with(':')
        || segment.contains(".+")
        || segment.ends_with('$')
}

fn is_parameter(segment: &str) -> bool {
    let name = (segment.strip_prefix(':'))
        .or_else(|| segment.strip_prefix('{')?.strip_suffix('}'))
        .or_else(|| segment.strip_prefix('<')?.strip_suffix('>'));
    // A converter named `path` also matches slashes.
    let is_name = |name: &str| {
        name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | ':'))
            && !name.starts_with("path:")
            && !name.ends_with(":path")
    };
    segment == "*" || name.is_some_and(is_name)
}

/// Splits before the first slash.
fn split_segment(text: &str) -> (&str, &str) {
    text.split_at(text.find('/').unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_final_wildcard_matches_everything_below() {
        for end in [
            "*",
            "**",
            ".*",
            "(.*)",
            ".+",
            "*rest",
            "{*rest}",
            "{rest...}",
            "{rest:path}",
            "<path:rest>",
            ":id",
        ] {
            let pattern = format!("/v1/{end}");
            assert!(may_match(&pattern, "/v1/a") && may_match(&pattern, "/v1/a/b"), "{pattern}");
            assert!(!may_match(&pattern, "/v2/a") && !may_match(&pattern, "/v1x/a"), "{pattern}");
        }
    }

    #[test]
    fn a_parameter_matches_one_segment() {
        for parameter in ["*", ":id", "{id}", "<id>", "<int:id>", "{path}"] {
            let pattern = format!("/users/{parameter}/orders");
            for (path, expected) in [
                ("/users/7/orders", true),
                ("/users/7/orders/1", true),
                ("/users/7/search", false),
                ("/users/7", false),
                ("/users/7/8/orders", false),
            ] {
                assert_eq!(may_match(&pattern, path), expected, "{pattern} {path}");
            }
        }
    }

    #[test]
    fn other_wildcards_match_any_path_with_the_same_literal_prefix() {
        for (pattern, path, expected) in [
            ("/v1*", "/v1beta/x", true),
            ("/v1*", "/v2", false),
            ("/v{n}/data", "/v2/data", true),
            ("/files/*.json", "/files/a.json", true),
            ("/api(/|$)(.*)", "/api/x", true),
            ("/api(/|$)(.*)", "/other", false),
            ("/a/**/z", "/a/b/c/z", true),
            ("/models/{name}:load", "/models/m:load", true),
            ("/exact$", "/exact", true),
        ] {
            assert_eq!(may_match(pattern, path), expected, "{pattern} {path}");
        }
    }

    #[test]
    fn only_a_literal_or_a_catch_all_has_a_plain_prefix() {
        for literal in ["/", "/v1", "/v1/", "/models/m:load", "/Products(1)", "/$batch", "/a.b"] {
            assert_eq!(plain_prefix(literal), Some(literal));
        }
        assert_eq!((plain_prefix("/v1/*"), plain_prefix("/**")), (Some("/v1/"), Some("/")));
        assert_eq!((plain_prefix("/v1/:id"), plain_prefix("/v1/*/x")), (None, None));
        assert_eq!(literal_head("/v1/{id}/x"), "/v1/");
    }
}
