//! A call's request, and which of its parts may differ between equal calls. No I/O.

use std::borrow::Cow;

use http::{HeaderMap, Method, header};
use mime::{MULTIPART, Mime};

use super::json_rpc;
use crate::util::multipart;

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
    pub(super) fn is_discovery(&self) -> bool {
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
    pub(super) fn comparable_body(&self) -> Vec<Cow<'_, [u8]>> {
        if self.is_form() {
            return vec![split_credentials(self.body).0.into()];
        }
        let pieces =
            parts(self.header(header::CONTENT_TYPE), self.body).or_else(|| json_rpc::without_ids(self.body));
        pieces.unwrap_or_else(|| vec![self.body]).into_iter().map(Cow::Borrowed).collect()
    }
}

/// What lies between the boundaries of a multipart body.
pub(super) fn parts<'a>(content_type: &str, body: &'a [u8]) -> Option<Vec<&'a [u8]>> {
    let media = content_type.parse::<Mime>().ok().filter(|media| media.type_() == MULTIPART)?;
    let delimiter = multipart::delimiter(&media)?;
    let mut start = 0;
    let ends = multipart::offsets(body, delimiter.as_bytes()).chain([body.len()]);
    Some(ends.map(|end| &body[std::mem::replace(&mut start, end + delimiter.len())..end]).collect())
}

/// Divides a query or a form into its other parameters and its credentials.
pub(super) fn split_credentials(parameters: &[u8]) -> (Vec<u8>, Vec<u8>) {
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

/// Passes `METHOD URL` with these headers and this body to `inspect`.
#[cfg(test)]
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
