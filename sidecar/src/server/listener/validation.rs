//! Rejects ambiguous requests on every listener, to prevent request smuggling.

use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, Version, header};

use crate::server::problem::Problem;

/// Maximum size of a request's head or trailers. hyper returns 431 above it. This exceeds the 8 to 16 KiB
/// that most servers accept, yet bounds memory when every connection is a slow client.
pub const HEAD_BYTES: usize = 32 << 10;
/// Maximum number of request headers. hyper returns 431 above it. This is hyper's default and is not set
/// explicitly, because hyper would then initialize that many slots for every request.
pub const HEADERS: usize = 100;

/// Validates the request and converts its target to origin form.
///
/// # Errors
/// Fails if a proxy and the application could parse the request differently.
pub(super) fn validate<B>(mut request: Request<B>) -> Result<Request<B>, Problem> {
    check_transfer_encoding(request.headers())?;
    match request.version() {
        Version::HTTP_2 => adapt_http2(request.headers_mut())?,
        version => check_host(version, request.headers())?,
    }
    // In absolute form, the target's host overrides the `Host` header (RFC 9112 §3.2.2).
    if let (Some(_), Some(authority)) = (request.uri().scheme(), request.uri().authority()) {
        let host = HeaderValue::from_str(authority.as_str())
            .map_err(|_| Problem::bad_request("the host in the request target is invalid"))?;
        let path = request.uri().path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"));
        request.headers_mut().insert(header::HOST, host);
        *request.uri_mut() = Uri::from(path);
    }
    Ok(request)
}

/// Makes the headers of an HTTP/2 request fit for an application that speaks HTTP/1.1.
fn adapt_http2(headers: &mut HeaderMap) -> Result<(), Problem> {
    // HTTP/2 may send each cookie as its own field (RFC 9113, section 8.2.3).
    let cookies: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(header::COOKIE, joined);
    }
    if headers.len() > HEADERS {
        return Err(Problem::new(
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            "headers-too-large",
            "the headers are too large",
            format!("a request is limited to {HEADERS} headers"),
        ));
    }
    // As in HTTP/1.0, the `Host` header is optional.
    check_host(Version::HTTP_10, headers)
}

/// Allows only plain `chunked`. hyper accepts any list of codings that ends in `chunked`, but nothing would
/// decode the others.
fn check_transfer_encoding(headers: &HeaderMap) -> Result<(), Problem> {
    let mut codings = headers.get_all(header::TRANSFER_ENCODING).iter();
    let plain = codings.all(|coding| coding.as_bytes().eq_ignore_ascii_case(b"chunked"));
    let once = headers.get_all(header::TRANSFER_ENCODING).iter().count() <= 1;
    if plain && once {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::NOT_IMPLEMENTED,
        "transfer-coding-not-supported",
        "only the chunked transfer coding is supported",
        "send the body chunked, or with a content-length",
    ))
}

fn check_host(version: Version, headers: &HeaderMap) -> Result<(), Problem> {
    let hosts = headers.get_all(header::HOST).iter().count();
    match hosts {
        1 => Ok(()),
        0 if version < Version::HTTP_11 => Ok(()),
        0 => Err(Problem::bad_request("an HTTP/1.1 request must have a Host header")),
        _ => Err(Problem::bad_request("a request must not have more than one Host header")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(uri: &str, headers: &[(&str, &str)]) -> Result<(String, String), String> {
        let mut request = Request::builder().uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = validate(request.body(()).unwrap()).map_err(|problem| format!("{problem:?}"))?;
        let host = request.headers().get(header::HOST).unwrap().to_str().unwrap();
        Ok((request.uri().to_string(), host.to_owned()))
    }

    #[test]
    fn absolute_form_becomes_origin_form_and_names_the_host() {
        let checked = check("http://shop:80/v1/x?a=1", &[("host", "other")]).unwrap();
        assert_eq!(checked, ("/v1/x?a=1".into(), "shop:80".into()));
        assert_eq!(check("/v1/x", &[("host", "shop")]).unwrap(), ("/v1/x".into(), "shop".into()));
    }

    #[test]
    fn ambiguous_host_and_transfer_encoding_headers_are_rejected() {
        assert!(check("/", &[]).is_err());
        assert!(check("/", &[("host", "a"), ("host", "a")]).is_err());
        let host = ("host", "a");
        assert!(check("/", &[host, ("transfer-encoding", "Chunked")]).is_ok());
        assert!(check("/", &[host, ("transfer-encoding", "gzip, chunked")]).is_err());
        let twice = [host, ("transfer-encoding", "chunked"), ("transfer-encoding", "chunked")];
        assert!(check("/", &twice).is_err());
    }
}
