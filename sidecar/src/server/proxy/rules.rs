//! Matches requests against replication rules by method and path prefix.
//!
//! A request that could reach a replicated path must not bypass the log. A path therefore matches if any
//! normalization that a server might apply matches: none, repeated percent-decoding, case folding, treating
//! backslashes as slashes, or removing `;parameters` and empty segments. A path that contains `..` in any
//! form could resolve anywhere, so it always matches.
//!
//! Replicating an extra request is harmless, but missing one makes replicas diverge. The command carries the
//! original path, which every replica interprets the same way.

use decree_wire::document::Rule;
use decree_wire::document::capture::{Cancellation, RuleExceptions};
use decree_wire::pattern::{may_match, surely_matches};
use decree_wire::spelling::normalizations;
use decree_wire::treatment::is_form;
use http::request::Parts;
use http::{HeaderMap, Method, Uri, header};

use crate::util::METHOD_OVERRIDES;

/// The method override parameter in a query string or form body.
const METHOD_PARAMETER: &str = "_method";
/// The methods that change nothing, according to the IANA's registry.
const SAFE_METHODS: [&str; 8] = ["GET", "HEAD", "OPTIONS", "TRACE", "PROPFIND", "REPORT", "SEARCH", "QUERY"];

/// Whether the request is a form whose path matches a rule. Its body could override the method with any other, but
/// routing happens before the body is read.
pub(super) fn matches_as_form(rules: &[Rule], method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    let mut content_types = headers.get_all(header::CONTENT_TYPE).iter();
    method == Method::POST && content_types.any(|value| is_form(value.as_bytes())) && matches_path(rules, uri)
}

/// Whether a rule matches the request's path, and its method or an override in its query or headers.
pub(super) fn matches<'a>(
    rules: impl IntoIterator<Item = &'a Rule>,
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
) -> bool {
    let mut methods: Vec<_> = overrides(uri, headers).collect();
    if method == Method::HEAD {
        // Most frameworks run the GET handler for HEAD and drop the body.
        methods.push(Method::GET.to_string());
    }
    let all = || methods.iter().map(String::as_str).chain([method.as_str()]);
    matches_path(rules.into_iter().filter(|rule| all().any(|candidate| has_method(rule, candidate))), uri)
}

/// What the first matching rule cancels. A request that could be for another path or method cancels nothing.
pub(super) fn cancellation(rules: &[RuleExceptions], parts: &Parts) -> Option<Cancellation> {
    let Parts { method, uri, headers, .. } = parts;
    let first = rules.iter().find(|listed| matches([&listed.rule], method, uri, headers))?;
    let is_certain = surely_matches_path(&first.rule, uri) && !overrides_method(uri, headers);
    is_certain.then_some(first.cancellation)
}

/// The longest entry of `passThrough` that certainly covers the request.
pub(super) fn passing<'a>(
    entries: &'a [Rule],
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
) -> Option<&'a Rule> {
    let covers = |entry: &&Rule| {
        has_method(entry, method.as_str())
            && surely_matches_path(entry, uri)
            && !overrides_method(uri, headers)
    };
    entries.iter().filter(covers).max_by_key(|entry| entry.path_prefix.len())
}

/// The method that makes a request without a rule a write, if it has one.
///
/// A class in which no rule names POST uses that method for queries, as OPA does. So do the enrichments that call one of
/// `enrichment_paths`.
pub(super) fn unmatched_write(
    rules: &[Rule],
    enrichment_paths: &[String],
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
) -> Option<String> {
    let is_write = |method: &String| match method.as_str() {
        "POST" => {
            rules.iter().any(|rule| has_method(rule, "POST"))
                && enrichment_paths.iter().all(|path| path != uri.path())
        }
        other => !SAFE_METHODS.contains(&other),
    };
    let is_method = |name: &String| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'-')
    };
    let methods = overrides(uri, headers).filter(is_method).chain([method.to_string()]);
    methods.map(|method| method.to_ascii_uppercase()).find(is_write)
}

fn has_method(rule: &Rule, method: &str) -> bool {
    rule.methods.iter().any(|listed| listed.eq_ignore_ascii_case(method))
}

/// The methods that the request's query and headers ask for.
fn overrides(uri: &Uri, headers: &HeaderMap) -> impl Iterator<Item = String> {
    let overriding = headers.iter().filter(|(name, _)| METHOD_OVERRIDES.contains(&name.as_str()));
    let of_headers = overriding.filter_map(|(_, value)| value.to_str().ok()).map(str::to_owned);
    query_values(uri, METHOD_PARAMETER).chain(of_headers)
}

/// Whether the request asks to be treated as another method.
pub(super) fn overrides_method(uri: &Uri, headers: &HeaderMap) -> bool {
    METHOD_OVERRIDES.iter().any(|name| headers.contains_key(*name))
        || query_values(uri, METHOD_PARAMETER).next().is_some()
}

fn matches_path<'a>(rules: impl IntoIterator<Item = &'a Rule>, uri: &Uri) -> bool {
    let mut prefixes = rules.into_iter().map(|rule| rule.path_prefix.as_str()).peekable();
    prefixes.peek().is_some() && {
        let variants = normalizations(uri.path());
        prefixes.any(|prefix| {
            // Normalized paths contain no spaces.
            let mut prefix = prefix.to_ascii_lowercase();
            prefix.retain(|c| c != ' ');
            match &variants {
                Some(variants) => variants.iter().any(|variant| may_match(&prefix, variant)),
                None => true,
            }
        })
    }
}

/// Whether the path is under the rule's prefix as it is written, and in every normalization.
pub(super) fn surely_matches_path(rule: &Rule, uri: &Uri) -> bool {
    let prefix = rule.path_prefix.to_ascii_lowercase();
    surely_matches(&rule.path_prefix, uri.path())
        && normalizations(uri.path()).is_some_and(|all| all.iter().all(|path| surely_matches(&prefix, path)))
}

/// Whether a server might route the request to the path of `target`.
pub(super) fn may_reach(target: &str, uri: &Uri) -> bool {
    let path = target.split('?').next().unwrap_or_default().to_ascii_lowercase();
    let is_target = |variant: &String| variant.trim_end_matches('/') == path.trim_end_matches('/');
    normalizations(uri.path()).is_none_or(|variants| variants.iter().any(is_target))
}

/// Returns the decoded values of a query parameter, whose name may be in any case.
pub(super) fn query_values(uri: &Uri, parameter: &str) -> impl Iterator<Item = String> {
    let query = uri.query().unwrap_or_default();
    let decoded = |text: &str| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
    let parameters = query.split(['&', ';']).filter_map(|parameter| parameter.split_once('='));
    parameters
        .filter(move |(name, _)| decoded(name).eq_ignore_ascii_case(parameter))
        .map(move |(_, value)| decoded(value).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordered(prefix: &str, method: &str, path: &str) -> bool {
        let rules = [Rule { methods: vec!["PUT".into(), "PATCH".into()], path_prefix: prefix.into() }];
        matches(&rules, &method.parse().unwrap(), &path.parse().unwrap(), &HeaderMap::new())
    }

    #[test]
    fn a_prefix_matches_only_up_to_a_segment_boundary() {
        for (prefix, path, expected) in [
            ("/v1/", "/v1/x", true),
            ("/v1/", "/v1/", true),
            ("/v1/", "/v1", true),
            ("/v1/", "/v1x", false),
            ("/v1/", "/v1-x", false),
            ("/articles", "/articles.json", true),
            ("/articles", "/articles:import", true),
            ("/articles", "/articles(5)", true),
            ("/my app/", "/my%20app/x", true),
            ("/v1", "/v1", true),
            ("/v1", "/v1/x", true),
            ("/v1", "/v1x", false),
            ("/v1", "/v2/x", false),
            ("/v1", "/x/v1", false),
            ("/", "/anything", true),
            ("/v1/*", "/v1/data/x", true),
            ("/v1/*", "/v2/x", false),
            ("/Users/{userId}/cart", "//users/7/%63art", true),
            ("/Users/{userId}/cart", "/users/7/name", false),
        ] {
            assert_eq!(ordered(prefix, "PUT", path), expected, "{prefix} {path}");
        }
    }

    #[test]
    fn only_listed_methods_match_and_head_counts_as_get() {
        assert!(ordered("/v1/", "PATCH", "/v1/x"));
        assert!(!ordered("/v1/", "GET", "/v1/x"));
        assert!(!ordered("/v1/", "POST", "/v1/x"));
        let rules = [Rule { methods: vec!["GET".into()], path_prefix: "/hit".into() }];
        assert!(matches(&rules, &Method::HEAD, &Uri::from_static("/hit"), &HeaderMap::new()));
    }

    #[test]
    fn no_alternative_spelling_of_a_path_bypasses_the_log() {
        for path in [
            "//v1/data",
            "/v1//data",
            "/V1/Data",
            "/%76%31/data",
            "/v1%2fdata/x",
            "/%2576%2531/data",
            "/x/../v1/data",
            "/x/%2e%2e/v1/data",
            "/x/%252e%252e/v1/data",
            "/./v1/data",
            "/x/..;/v1/data",
            "/;a=b/v1/data",
            "/v1;a/data",
            "/v1/data/../data/x",
            "/x\\..\\v1\\data",
            "/v1/%2e%2e/v1/data",
            "/a//../../v1/data",
            "/a/../v1/data//../x",
            "/%09v1/data",
            "/x%2fy/%2e%2e/v1/data",
        ] {
            assert!(ordered("/v1/data", "PUT", path), "{path}");
        }
    }

    #[test]
    fn a_path_with_too_many_encoding_layers_matches() {
        assert!(ordered("/v1", "PUT", &format!("/%{}76", "25".repeat(20))));
    }

    #[test]
    fn a_method_override_header_is_matched() {
        let rules = [Rule { methods: vec!["PUT".into()], path_prefix: "/v1".into() }];
        let headers =
            [("x-http-method-override".parse().unwrap(), "put".parse().unwrap())].into_iter().collect();
        assert!(matches(&rules, &Method::POST, &Uri::from_static("/v1/x"), &headers));
        assert!(!matches(&rules, &Method::POST, &Uri::from_static("/v2/x"), &headers));
    }

    #[test]
    fn a_method_override_in_the_query_is_matched_and_so_is_any_form() {
        for query in ["_method=put", "a=1&_METHOD=PUT", "%5Fmethod=%50ut", "a;_method=patch"] {
            assert!(ordered("/v1", "POST", &format!("/v1/x?{query}")), "{query}");
            assert!(!ordered("/v1", "POST", &format!("/v2/x?{query}")), "{query}");
        }
        assert!(!ordered("/v1", "POST", "/v1/x?method=put&_method=get"));
        let rules = [Rule { methods: vec!["PUT".into()], path_prefix: "/v1".into() }];
        for (media, expected) in [
            ("application/x-www-form-urlencoded", true),
            ("Multipart/Form-Data; boundary=x", true),
            ("application/json", false),
        ] {
            let headers: HeaderMap = [(header::CONTENT_TYPE, media.parse().unwrap())].into_iter().collect();
            assert_eq!(
                matches_as_form(&rules, &Method::POST, &Uri::from_static("/v1/x"), &headers),
                expected
            );
            assert!(!matches_as_form(&rules, &Method::POST, &Uri::from_static("/v2/x"), &headers));
            assert!(!matches_as_form(&rules, &Method::GET, &Uri::from_static("/v1/x"), &headers));
        }
    }
}
