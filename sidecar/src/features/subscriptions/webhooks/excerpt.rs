//! The parts of an endpoint's response that are stored and shown: short, and without credentials. No I/O.

use http::{HeaderMap, header};

const MAX_EXCERPT_BYTES: usize = 256;
const MAX_TARGET_BYTES: usize = 200;
/// A shorter word in a header, such as `Bearer`, is not a credential.
const MIN_CREDENTIAL_BYTES: usize = 8;

/// The start of `body` on one line. An endpoint may quote the `credentials` that it refuses.
pub(super) fn excerpt(body: &[u8], credentials: &HeaderMap) -> String {
    let mut text = String::from_utf8_lossy(body).into_owned();
    let words = credentials.values().filter_map(|value| value.to_str().ok()).flat_map(str::split_whitespace);
    for word in words.filter(|word| word.len() >= MIN_CREDENTIAL_BYTES) {
        text = text.replace(word, "<hidden>");
    }
    let words = text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
    cut(&words.collect::<Vec<_>>().join(" "), MAX_EXCERPT_BYTES)
}

/// The `Location` without its query and user information, which may hold tokens and often change with each response.
pub(super) fn redirect_target(headers: &HeaderMap) -> Option<String> {
    let location = String::from_utf8_lossy(headers.get(header::LOCATION)?.as_bytes());
    let mut target = location.split(['?', '#']).next().unwrap_or_default().to_owned();
    if let Some((scheme, rest)) = target.split_once("//")
        && let Some(at) = rest.split('/').next().and_then(|authority| authority.rfind('@'))
    {
        target = format!("{scheme}//{}", &rest[at + 1..]);
    }
    (!target.is_empty()).then(|| cut(&target, MAX_TARGET_BYTES))
}

fn cut(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        text.to_owned()
    } else {
        format!("{}…", &text[..text.floor_char_boundary(limit)])
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn an_excerpt_is_one_short_line_without_the_upstreams_credentials() {
        let credentials =
            HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_static("Bearer sk-123456"))]);
        assert_eq!(excerpt(b"bad\r\n\x1b key: Bearer sk-123456\n", &credentials), "bad key: Bearer <hidden>");
        assert_eq!(excerpt("жa".repeat(900).as_bytes(), &credentials), "жa".repeat(85) + "…");
    }

    #[test]
    fn a_redirects_target_has_no_query_or_password() {
        for (location, expected) in [
            ("/hooks/", Some("/hooks/")),
            ("https://ann:secret@sso.example/log@in?state=1", Some("https://sso.example/log@in")),
            ("?again", None),
        ] {
            let headers = HeaderMap::from_iter([(header::LOCATION, HeaderValue::from_static(location))]);
            assert_eq!(redirect_target(&headers).as_deref(), expected);
        }
    }
}
