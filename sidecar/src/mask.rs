//! Hides credentials in text that is shown. A hidden value becomes the start of its hash, so that replicas can still
//! be compared.

use percent_encoding::percent_decode_str;
use sha2::{Digest, Sha256};

/// Parts of the names of headers, parameters and fields that usually hold credentials, in lower case.
pub const CREDENTIAL_WORDS: [&str; 12] = [
    "api-key",
    "api_key",
    "apikey",
    "authorization",
    "cookie",
    "credential",
    "csrf",
    "jwt",
    "passw",
    "secret",
    "session",
    "token",
];

/// Begins every hidden value.
pub const HIDDEN: &str = "<hidden:";
/// Replaces a value that is not compared. It has no hash, against which a password could be guessed.
pub const MASKED: &str = "<hidden>";

/// Returns whether something with this name usually holds credentials.
pub fn is_credential(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    CREDENTIAL_WORDS.iter().any(|word| name.contains(word))
}

/// The text that is shown instead of `value`.
pub fn hide(value: &str) -> String {
    format!("{HIDDEN}{}>", hex::encode(&Sha256::digest(value)[..3]))
}

/// A request's path and query as they may be shown.
pub fn target(target: &str) -> String {
    let Some((path, query)) = target.split_once('?') else { return target.to_owned() };
    let parameters = query.split('&').map(|parameter| match parameter.split_once('=') {
        Some((name, _)) if is_credential(&percent_decode_str(name).decode_utf8_lossy()) => {
            format!("{name}={MASKED}")
        }
        _ => parameter.to_owned(),
    });
    format!("{path}?{}", parameters.collect::<Vec<_>>().join("&"))
}

/// A response header's value as it may be shown. Of a cookie, only the name stays.
pub fn header_value(name: &str, value: &[u8]) -> String {
    let value = String::from_utf8_lossy(value);
    let cookie = value.split(';').next().and_then(|pair| pair.split_once('='));
    match cookie {
        Some((cookie_name, value)) if name.eq_ignore_ascii_case("set-cookie") => {
            format!("{cookie_name}={}", hide(value))
        }
        _ if is_credential(name) => hide(&value),
        _ => value.into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_hidden_but_can_be_compared() {
        assert_eq!(header_value("Set-Cookie", b"id=abc; Max-Age=5"), "id=<hidden:ba7816>");
        assert_eq!(header_value("set-cookie", b"abc"), "<hidden:ba7816>");
        assert_eq!(header_value("Mcp-Session-Id", b"abc"), "<hidden:ba7816>");
        assert_ne!(hide("abd"), hide("abc"));
        assert_eq!(header_value("location", b"/a?b=c"), "/a?b=c");
    }
}
