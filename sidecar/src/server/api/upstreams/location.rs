//! Maps the URLs in a recorded response to upstreams, so that none leads the application past the sidecar. No I/O.

use std::cmp::Reverse;

use http::{HeaderMap, HeaderValue};
use url::{Position, Url};

pub(super) const PREFIX: &str = "/v1/upstreams/";
/// The headers whose URL a client may request next.
const HEADERS: [&str; 3] = ["location", "content-location", "operation-location"];
/// Not a valid name of an upstream, so a request gets 404 in every replica.
const UNRECORDED: &str = "_unrecorded";

/// The URL in a header of the response to `request`, without credentials or a fragment.
pub(super) fn resolve(request: &Url, value: &HeaderValue) -> Option<Url> {
    let mut url = request.join(std::str::from_utf8(value.as_bytes()).ok()?).ok()?;
    url.set_fragment(None);
    url.set_username("").and(url.set_password(None)).ok()?;
    Some(url)
}

/// The upstream with the origin of `url`, and the rest of `url` if it is below the base URL. Prefers an upstream
/// for which it is, then `current`, and then the longest base URL.
pub(super) fn find<'a>(
    upstreams: &'a [(String, Url)],
    current: &str,
    url: &'a Url,
) -> Option<(&'a str, Option<&'a str>)> {
    let below = |base: &Url| {
        let rest = url[Position::BeforePath..].strip_prefix(base.path().trim_end_matches('/'))?;
        (rest.is_empty() || rest.starts_with(['/', '?'])).then_some(rest)
    };
    let candidates = upstreams.iter().filter(|(_, base)| base.origin() == url.origin());
    candidates
        .map(|(name, base)| (name.as_str(), below(base)))
        .max_by_key(|(name, rest)| (rest.is_some(), *name == current, Reverse(rest.map(str::len))))
}

/// Replaces each URL with its path in the local API. That has no host, because replicas may use different ports.
pub(super) fn rewrite(headers: &mut HeaderMap, recorded: &[(String, Url)], current: &str, request: &Url) {
    for header in HEADERS {
        let Some(url) = headers.remove(header).and_then(|value| resolve(request, &value)) else { continue };
        let (name, rest) = match find(recorded, current, &url) {
            Some((name, Some(rest))) => (name, rest),
            // The application may only want the ID at the end.
            _ => (UNRECORDED, &url[Position::BeforePath..]),
        };
        if let Ok(value) = HeaderValue::try_from(format!("{PREFIX}{name}{rest}")) {
            headers.insert(header, value);
        }
    }
}

/// Resolves each relative URL against `request`, which the application does not know after a redirect.
pub(super) fn make_absolute(headers: &mut HeaderMap, request: &Url) {
    for header in HEADERS {
        let value = headers.get(header).and_then(|value| std::str::from_utf8(value.as_bytes()).ok());
        if let Some(relative) = value.filter(|value| Url::parse(value).is_err())
            && let Ok(url) = request.join(relative)
            && let Ok(value) = HeaderValue::try_from(url.as_str())
        {
            headers.insert(header, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_relative_location_is_made_absolute() {
        for (location, expected) in [
            ("7?a=%2F#top", "https://a/v1/jobs/7?a=%2F#top"),
            ("//b/x", "https://b/x"),
            ("HTTPS://B:443/a/../x", "HTTPS://B:443/a/../x"),
        ] {
            let mut headers = HeaderMap::new();
            headers.append("location", HeaderValue::from_static(location));
            make_absolute(&mut headers, &Url::parse("https://a/v1/jobs/").unwrap());
            assert_eq!(headers["location"], expected);
        }
    }

    #[test]
    fn every_location_leads_back_to_the_sidecar() {
        let recorded = [("llm", "https://a/v1/"), ("same", "https://a/v1"), ("files", "https://b")];
        let recorded = recorded.map(|(name, url)| (name.to_owned(), Url::parse(url).unwrap()));
        for (location, expected) in [
            ("7?a=%2F#top", Some("llm/jobs/7?a=%2F")),
            ("/v1", Some("llm")),
            ("HTTPS://user:password@A:443/v1/x", Some("llm/x")),
            ("//b/x", Some("files/x")),
            ("/v10/x", Some("_unrecorded/v10/x")),
            ("../%2e%2e/../x", Some("_unrecorded/x")),
            ("http://a/v1/x", Some("_unrecorded/v1/x")),
            ("https://a:8443/v1/x", Some("_unrecorded/v1/x")),
            ("https://", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.append("location", HeaderValue::from_static(location));
            headers.append("location", HeaderValue::from_static("https://second"));
            rewrite(&mut headers, &recorded, "llm", &Url::parse("https://a/v1/jobs/").unwrap());
            let found: Vec<_> = headers.values().map(|value| value.to_str().unwrap()).collect();
            assert_eq!(found, Vec::from_iter(expected.map(|rest| format!("{PREFIX}{rest}"))), "{location}");
        }
    }

    #[test]
    fn the_longest_base_url_wins() {
        let upstreams = [("files", "https://a/v1/files"), ("rest", "https://a/v1")];
        let upstreams = upstreams.map(|(name, url)| (name.to_owned(), Url::parse(url).unwrap()));
        let url = Url::parse("https://a/v1/files/7").unwrap();
        assert_eq!(find(&upstreams, "_", &url), Some(("files", Some("/7"))));
    }
}
