//! Path prefix matching for request rules.

/// Returns whether `path` starts with `prefix` at a segment boundary. `/v1` matches `/v1/`, since many
/// servers treat them alike.
pub fn is_under(prefix: &str, path: &str) -> bool {
    rest(prefix, path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Like [`is_under`], but also matches if punctuation follows the prefix, as in `/v1.json`, `/v1:import` and
/// `/v1(5)`. Some servers route these to the same handler.
pub fn may_be_under(prefix: &str, path: &str) -> bool {
    let continues_segment = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '~' | '%');
    rest(prefix, path).is_some_and(|rest| !rest.starts_with(continues_segment))
}

fn rest<'a>(prefix: &str, path: &'a str) -> Option<&'a str> {
    path.strip_prefix(prefix.strip_suffix('/').unwrap_or(prefix))
}

/// Returns whether `text` is a valid path, with an optional query.
pub(crate) fn is_target(text: &str) -> bool {
    text.starts_with('/') && text.parse::<http::uri::PathAndQuery>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_matches_only_at_a_segment_boundary() {
        for (prefix, path, is, may_be) in [
            ("/v1/", "/v1/x", true, true),
            ("/v1/", "/v1", true, true),
            ("/v1", "/v1x", false, false),
            ("/v1", "/v1-x", false, false),
            ("/v1", "/v1.json", false, true),
            ("/v1", "/v1(5)/x", false, true),
            ("/v1", "/x/v1", false, false),
            ("/", "/anything", true, true),
            ("/", "/", true, true),
        ] {
            assert_eq!((is_under(prefix, path), may_be_under(prefix, path)), (is, may_be), "{prefix} {path}");
        }
    }
}
