//! Decides which requests are the same call. No I/O.
//!
//! Headers are left out, because clients put versions, timeouts and trace IDs there. The hashes are a format.

use std::borrow::Cow;

use decree_wire::document::capture::CREDENTIAL_HEADERS;
use http::{HeaderMap, Method, header};
use mime::{MULTIPART, Mime};
use sha2::{Digest, Sha256};

use crate::util::multipart;

pub(crate) mod json_rpc;
pub(crate) mod lane;
mod prompt;
pub(crate) mod summary;

use summary::RequestSummary;

/// Parameters that hold credentials, in lower case. A rotated key must still find its recorded response.
const CREDENTIAL_PARAMETERS: [&str; 20] = [
    "access_key",
    "access_token",
    "api-key",
    "api_key",
    "api_token",
    "apikey",
    "appid",
    "auth_key",
    "awsaccesskeyid",
    "client_assertion",
    "client_secret",
    "googleaccessid",
    "sig",
    "signature",
    "subscription-key",
    "x-amz-credential",
    "x-amz-security-token",
    "x-amz-signature",
    "x-goog-credential",
    "x-goog-signature",
];
/// These often name data instead, so they count only with a value as long as a key.
const AMBIGUOUS_PARAMETERS: [&str; 2] = ["key", "token"];
const MIN_KEY_LENGTH: usize = 20;

pub(crate) const MCP_SESSION: &str = "mcp-session-id";

/// A call as the application has made it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallRequest<'a> {
    pub(crate) upstream: &'a str,
    /// The origin that the application named, if the hook has routed the call.
    pub(crate) origin: Option<&'a str>,
    pub(crate) method: &'a Method,
    /// The path and query.
    pub(crate) target: &'a str,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) body: &'a [u8],
}

impl CallRequest<'_> {
    pub(crate) fn header(&self, name: impl header::AsHeaderName) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The path, and the query without its `?`.
    pub(crate) fn path_and_query(&self) -> (&str, &str) {
        self.target.split_once('?').unwrap_or((self.target, ""))
    }

    /// Whether the call has no effect.
    pub(crate) fn is_read(&self) -> bool {
        matches!(*self.method, Method::GET | Method::HEAD) || json_rpc::is_discovery(self.body)
    }

    /// Whether it asks what a service offers, which a client does once and then keeps.
    fn is_discovery(&self) -> bool {
        json_rpc::is_discovery(self.body)
            || *self.method == Method::GET && self.path_and_query().0.contains("/.well-known/")
            || self.is_listening()
    }

    /// Whether it opens the stream on which an MCP client listens for as long as it lives.
    pub(crate) fn is_listening(&self) -> bool {
        let has = |name: &str| self.headers.contains_key(name);
        *self.method == Method::GET
            && (has(MCP_SESSION) || has("mcp-protocol-version"))
            && !has("last-event-id")
    }

    pub(crate) fn is_form(&self) -> bool {
        self.header(header::CONTENT_TYPE).starts_with("application/x-www-form-urlencoded")
    }

    /// The body without what differs between equal calls: a multipart boundary, JSON-RPC's IDs, or a form's credentials.
    fn comparable_body(&self) -> Vec<Cow<'_, [u8]>> {
        if self.is_form() {
            return vec![split_credentials(self.body).0.into()];
        }
        let pieces =
            parts(self.header(header::CONTENT_TYPE), self.body).or_else(|| json_rpc::without_ids(self.body));
        pieces.unwrap_or_else(|| vec![self.body]).into_iter().map(Cow::Borrowed).collect()
    }
}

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

/// The first half of the SHA-256 of the length-prefixed fields, in hexadecimal.
pub(super) fn hash<'a>(fields: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut hash = Sha256::new();
    for field in fields {
        hash.update((field.len() as u64).to_be_bytes());
        hash.update(field);
    }
    format!("{:.32x}", hash.finalize())
}

/// What lies between the boundaries of a multipart body.
fn parts<'a>(content_type: &str, body: &'a [u8]) -> Option<Vec<&'a [u8]>> {
    let media = content_type.parse::<Mime>().ok().filter(|media| media.type_() == MULTIPART)?;
    let delimiter = multipart::delimiter(&media)?;
    let mut start = 0;
    let ends = multipart::offsets(body, delimiter.as_bytes()).chain([body.len()]);
    Some(ends.map(|end| &body[std::mem::replace(&mut start, end + delimiter.len())..end]).collect())
}

/// Divides a query or a form into its other parameters and its credentials.
fn split_credentials(parameters: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let is_credential = |parameter: &[u8]| {
        let (name, value) = str::from_utf8(parameter).ok()?.split_once('=')?;
        let is_among = |names: &[&str]| names.iter().any(|known| name.eq_ignore_ascii_case(known));
        Some(
            is_among(&CREDENTIAL_PARAMETERS)
                || is_among(&AMBIGUOUS_PARAMETERS) && value.len() >= MIN_KEY_LENGTH,
        )
    };
    let (credentials, others): (Vec<_>, Vec<_>) =
        parameters.split(|byte| *byte == b'&').partition(|parameter| is_credential(parameter) == Some(true));
    (others.join(&b'&'), credentials.join(&b'&'))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Passes `METHOD URL` with these headers and this body to `inspect`.
    pub(crate) fn with_request<T>(
        line: &str,
        headers: &[(&str, &str)],
        body: &str,
        inspect: impl FnOnce(CallRequest<'_>) -> T,
    ) -> T {
        let (method, url) = line.split_once(' ').unwrap();
        let (origin, target) = url.split_at(url.match_indices('/').nth(2).unwrap().0);
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        inspect(CallRequest {
            upstream: "_",
            origin: Some(origin),
            method: &method.parse().unwrap(),
            target,
            headers: &headers.collect(),
            body: body.as_bytes(),
        })
    }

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
