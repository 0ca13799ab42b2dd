//! The URL prefixes under which a hook sends a command's calls through the sidecar. See [`crate::hook`].

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// The name of each routed upstream, with its [`Prefix`] as text.
pub type Routes = BTreeMap<String, String>;

/// The maximum length of a prefix in bytes.
const MAX_PREFIX: usize = 512;
/// Leaves room for a number in a DNS label.
const MAX_LABEL: usize = 59;
/// The maximum length of [`list`] in bytes. Common servers refuse a header of 8 KiB.
pub const MAX_LIST: usize = 4096;

/// What follows the address in the header [`ROUTES_HEADER`](super::ROUTES_HEADER).
pub fn list(routes: &Routes) -> String {
    let pairs: Vec<_> = routes.iter().map(|(name, prefix)| format!("{name}={prefix}")).collect();
    pairs.join(" ")
}

/// Whether both URLs are valid, and have the same scheme, host and port. The path of neither matters.
pub fn is_same_origin(left: &str, right: &str) -> bool {
    let origin = |url: &str| {
        let end = url.match_indices('/').nth(2).map_or(url.len(), |(slash, _)| slash);
        url[..end].parse::<Prefix>().ok()
    };
    origin(left).is_some_and(|left| Some(left) == origin(right))
}

/// A URL prefix in its normal form: the scheme and host in lower case, no default port and no trailing slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prefix {
    origin: String,
    path: String,
}

impl Prefix {
    /// `SCHEME://HOST[:PORT]`.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// The path, which is empty or begins with `/`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The host and port as a DNS label, which names an upstream that has no name of its own.
    pub fn label(&self) -> String {
        let authority = self.origin.split_once("://").map_or("", |(_, authority)| authority);
        let words = authority.split(|character: char| !character.is_ascii_alphanumeric());
        let mut label = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
        label.truncate(MAX_LABEL);
        label.trim_end_matches('-').to_owned()
    }
}

impl FromStr for Prefix {
    type Err = &'static str;

    fn from_str(url: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str =
            "must be http://HOST[:PORT][/PATH] or https://..., in ASCII and without credentials or a query";
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'?' | b'#' | b'\\');
        if url.len() > MAX_PREFIX || !url.bytes().all(is_allowed) {
            return Err(EXPECTED);
        }
        let uri: http::Uri = url.parse().map_err(|_| EXPECTED)?;
        let (scheme, default_port) = match uri.scheme_str() {
            Some("http") => ("http", 80),
            Some("https") => ("https", 443),
            _ => return Err(EXPECTED),
        };
        let authority = uri.authority().ok_or(EXPECTED)?;
        let host = authority.host();
        let port = match authority.as_str().strip_prefix(host) {
            _ if host.is_empty() || authority.as_str().contains('@') => return Err(EXPECTED),
            Some("") => default_port,
            _ => authority.port_u16().filter(|port| *port != 0).ok_or(EXPECTED)?,
        };
        if host.contains('*') {
            return Err("must name one host, without a wildcard");
        }
        let path = uri.path().trim_end_matches('/');
        if path.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err("must not have . or .. in its path");
        }
        let host = host.to_ascii_lowercase();
        let origin = if port == default_port {
            format!("{scheme}://{host}")
        } else {
            format!("{scheme}://{host}:{port}")
        };
        Ok(Self { origin, path: path.to_owned() })
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.origin, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_one_spelling() {
        for (url, origin, path) in [
            ("https://api.openai.com", "https://api.openai.com", ""),
            ("HTTPS://API.OpenAI.com:443/V1/", "https://api.openai.com", "/V1"),
            ("http://model:80/", "http://model", ""),
            ("http://model:443/a%2Fb/c=d", "http://model:443", "/a%2Fb/c=d"),
            ("http://[::1]:8080/@me", "http://[::1]:8080", "/@me"),
        ] {
            let prefix: Prefix = url.parse().unwrap();
            assert_eq!((prefix.origin(), prefix.path.as_str()), (origin, path));
            assert_eq!(prefix.to_string().parse(), Ok(prefix));
        }
    }

    #[test]
    fn an_origin_is_the_scheme_the_host_and_the_port() {
        assert!(is_same_origin("https://A:443/v1/../é?b", "https://a"));
        for other in ["http://a:443", "https://a:8443", "https://a.b", "https://a@b", "a", ""] {
            assert!(!is_same_origin("https://a", other), "{other}");
        }
        assert!(!is_same_origin("", ""));
    }

    #[test]
    fn a_prefix_has_no_credentials_query_wildcard_or_space() {
        for url in [
            "api.openai.com",
            "ftp://a",
            "https://",
            "https://:80",
            "https://user:key@a",
            "https://a:1@a",
            "https://a/?key=1",
            "https://a/#b",
            "https://a/b c",
            "https://a/é",
            "https://a:0",
            "https://a:65536",
            "https://*.example.com",
            "https://a/b/../c",
        ] {
            assert!(url.parse::<Prefix>().is_err(), "{url}");
        }
    }
}
