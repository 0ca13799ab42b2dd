//! Decides which requests are the same call. No I/O.
//!
//! Headers are left out, because clients put versions, timeouts and trace IDs there. The hashes are a format.

use decree_wire::document::capture::CREDENTIAL_HEADERS;
use http::header;

use super::content::{CallRequest, parts, split_credentials};
use super::hash::hash;
use super::lane;
use super::summary::RequestSummary;

/// Identifies equal requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestHash {
    pub(crate) upstream: String,
    pub(crate) hash: String,
    /// From generator 8, a hash of the credentials. It stays in the replica's memory.
    pub(crate) credentials: Option<String>,
    /// It is a read, which may be sent without a record if only a new process makes it.
    pub(crate) may_go_direct: bool,
    /// That is expected of it, so it needs no report, and cannot take another call's place.
    pub(crate) is_discovery: bool,
    /// In a backtest, the upstream that takes the place of a service which has none.
    pub(crate) stand_in: Option<String>,
    pub(crate) summary: Option<RequestSummary>,
}

impl RequestHash {
    pub(crate) fn of(upstream: &str, method: &str, target: &str, body: &[u8]) -> Self {
        Self::of_pieces(upstream, method, target, [body])
    }

    /// The hash of a multipart request without its boundary, which clients draw at random. `None` for other requests.
    pub(crate) fn of_parts(
        upstream: &str,
        method: &str,
        target: &str,
        content_type: &str,
        body: &[u8],
    ) -> Option<Self> {
        Some(Self::of_pieces(upstream, method, target, parts(content_type, body)?))
    }

    fn of_pieces<'a>(
        upstream: &'a str,
        method: &'a str,
        target: &'a str,
        body: impl IntoIterator<Item = &'a [u8]>,
    ) -> Self {
        let hash = hash([upstream, method, target].map(str::as_bytes).into_iter().chain(body));
        Self { upstream: upstream.to_owned(), hash, ..Self::default() }
    }

    /// The hash from generator 8 on, for a call that `task` makes.
    pub(crate) fn of_task(request: CallRequest<'_>, task: &str) -> Self {
        let service = request.origin.unwrap_or(request.upstream);
        let (path, query) = request.path_and_query();
        let (query, query_credentials) = split_credentials(query.as_bytes());
        let range = format!("{} {}", request.header(header::RANGE), request.header("x-ms-range"));
        let head = [service, request.method.as_str(), path, &range].map(str::as_bytes);
        let body = request.comparable_body();
        let content = hash(head.into_iter().chain([&query[..]]).chain(body.iter().map(AsRef::as_ref)));
        let form_credentials = if request.is_form() { split_credentials(request.body).1 } else { Vec::new() };
        let headers = CREDENTIAL_HEADERS.map(|name| request.header(name).as_bytes());
        Self {
            upstream: request.upstream.to_owned(),
            hash: lane::join(&content, task, request.is_read().then_some(service)),
            is_discovery: request.is_discovery(),
            credentials: Some(hash(headers.into_iter().chain([&query_credentials[..], &form_credentials]))),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::call_request::content::with_request;

    fn of(line: &str, headers: &[(&str, &str)], body: &str) -> RequestHash {
        with_request(line, headers, body, |request| RequestHash::of_task(request, "task"))
    }

    #[test]
    fn the_hash_of_a_request_is_stable() {
        assert_eq!(
            RequestHash::of("llm", "POST", "/chat?a=1", b"{}").hash,
            "0285e7c647a7f06bcd8891ce24cc0334"
        );
    }

    #[test]
    fn the_hash_of_an_upload_is_stable_and_covers_all_but_its_boundary() {
        let hash = |content_type: &str, boundary: &str, part: &str| {
            let body = format!("--{boundary}\r\n\r\n{part}\r\n--{boundary}--\r\n");
            RequestHash::of_parts("llm", "POST", "/", content_type, body.as_bytes())
                .map(|request| request.hash)
        };
        let original = hash("multipart/form-data; boundary=a", "a", "one --a");
        assert_eq!(original.as_deref(), Some("7ffd07f7f5f18767e681d0a06480c732"));
        assert_eq!(hash("Multipart/Form-Data; Boundary=\"--b:c\"", "--b:c", "one --a"), original);
        assert_ne!(hash("multipart/form-data; boundary=b", "b", "one --b"), original);
        assert_eq!(
            ["multipart/form-data", "text/plain; boundary=a"].map(|media| hash(media, "a", "")),
            [None, None]
        );
    }

    #[test]
    fn only_credentials_may_differ_between_equal_calls() {
        let form = [("content-type", "application/x-www-form-urlencoded")];
        let rotated = [
            (of("GET https://a/b?q=1&api_key=x", &[], ""), of("GET https://a/b?q=1&API_KEY=y", &[], "")),
            (
                of("GET https://a/b?key=aaaaabbbbbcccccddddd", &[], ""),
                of("GET https://a/b?key=bbbbbcccccdddddeeeee", &[], ""),
            ),
            (of("GET https://a/b", &[("authorization", "x")], ""), of("GET https://a/b", &[], "")),
            (
                of("POST https://a/t", &form, "code=1&client_secret=x"),
                of("POST https://a/t", &form, "code=1&client_secret=y"),
            ),
        ];
        for (first, second) in rotated {
            assert_eq!(first.hash, second.hash);
            assert_ne!(first.credentials, second.credentials);
        }
        let distinct = [
            of("GET https://a/b?key=ann", &[], ""),
            of("GET https://a/b?key=bob", &[], ""),
            of("GET https://c/b?key=bob", &[], ""),
            of("GET https://c/b?key=bob", &[("range", "bytes=0-1")], ""),
            of("POST https://a/t", &form, "code=1"),
            of("POST https://a/t", &form, "code=2"),
        ];
        let hashes: std::collections::BTreeSet<_> = distinct.iter().map(|call| &call.hash).collect();
        assert_eq!(hashes.len(), distinct.len());
    }

    #[test]
    fn the_hash_of_generator_8_is_a_format() {
        assert_eq!(of("POST https://a/b?c=d", &[], "e").hash, "13d34f6066ff593b1a6dcd25945e6128.bedae5ca");
        assert_eq!(of("GET https://a/b", &[], "").hash, "192c804ed199985410f1944c06cfa7a2.bedae5ca.e42825ef");
    }
}
