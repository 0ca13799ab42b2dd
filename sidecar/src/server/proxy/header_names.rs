//! Selects headers by name, including the spellings that an application server treats alike.

use http::HeaderMap;

/// Compares header names as CGI and WSGI servers do, to which `X_User` is `X-User`.
pub(super) fn is_same_header(a: &str, b: &str) -> bool {
    let fold = |byte: u8| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    a.bytes().map(fold).eq(b.bytes().map(fold))
}

pub(super) fn remove_if(headers: &mut HeaderMap, matches: impl Fn(&str) -> bool) {
    let names: Vec<_> = headers.keys().filter(|name| matches(name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}
