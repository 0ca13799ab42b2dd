//! One copy's response, and how it is shown without credentials.

use std::sync::LazyLock;

use decree_sidecar::inspect::Payload;
use decree_sidecar::mask;
use decree_wire::attributes::header::{ABORTED, STREAM_STOPPED};
use decree_wire::{digest_ignore, event_stream};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use regex::{Captures, Regex};
use serde::{Deserialize, Serialize};

use crate::util::output::excerpt;

/// Deserializes from the outcome of `GET /v1/commands/{id}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// Names in lower case, and values as [`mask::header_value`] returns them.
    pub(crate) headers: Vec<(String, String)>,
    #[serde(alias = "data_base64")]
    pub(crate) data: String,
    pub(crate) omitted_bytes: Option<u64>,
}

impl Response {
    pub(crate) fn new(head: &http::response::Parts, body: &[u8]) -> Self {
        let masked = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
            (name.to_string(), mask::header_value(name.as_str(), value.as_bytes()))
        };
        let header = |name: http::HeaderName| head.headers.get(name)?.to_str().ok();
        let decoded = |_| match Payload::decompressed(header(CONTENT_TYPE), header(CONTENT_ENCODING), body) {
            Payload { text, binary: false, cut: false, .. } => text,
            // The hash keeps all of the body comparable.
            _ => format!("({} bytes, binary, {})", body.len(), mask::hide(&body.escape_ascii().to_string())),
        };
        Self {
            status: head.status.as_u16(),
            headers: head.headers.iter().map(masked).collect(),
            data: std::str::from_utf8(body).map_or_else(decoded, str::to_owned),
            omitted_bytes: None,
        }
    }

    /// This response without the parts of its body that the digest leaves out.
    pub(crate) fn without(self, ignored: &[String]) -> Self {
        if self.header(ABORTED).is_some() {
            return Self { data: "(aborted)".into(), omitted_bytes: None, ..self };
        }
        let is_stopped = self.header(STREAM_STOPPED).is_some();
        if is_stopped || self.omitted_bytes.is_some() && !ignored.is_empty() {
            return Self { data: String::new(), omitted_bytes: None, ..self };
        }
        let mut body = digest_ignore::remove(self.data.as_bytes(), ignored).to_vec();
        let content_type = self.header(CONTENT_TYPE.as_str()).unwrap_or_default();
        if event_stream::is_event_stream(content_type.as_bytes()) {
            body = event_stream::without_comments(&body);
        }
        Self { data: String::from_utf8_lossy(&body).into_owned(), ..self }
    }

    /// All values of a header, in an order that does not depend on the application.
    pub(crate) fn header(&self, name: &str) -> Option<String> {
        let named = self.headers.iter().filter(|(header, _)| header == name);
        let mut values: Vec<_> = named.map(|(_, value)| value.as_str()).collect();
        values.sort_unstable();
        (!values.is_empty()).then(|| values.join(", "))
    }

    pub(crate) fn body(&self) -> String {
        self.omitted_bytes.map_or_else(|| self.data.trim_end().to_owned(), |bytes| format!("({bytes} bytes)"))
    }
}

/// Hides the values of JSON members, query parameters and form fields whose names suggest credentials.
pub(crate) fn hide_credentials(text: &str) -> String {
    static PAIR: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let name =
            format!(r#"(?i-u:{})[A-Za-z0-9_-]*\\?"?(?: value)? *[:=] *"#, mask::CREDENTIAL_WORDS.join("|"));
        Regex::new(&format!(r#"({name})(\\"[^"]*"?|"(?:[^"\\]|\\.)*"?|\[[^\]]*\]?|[^&\s,;"{{}}\[<]+)"#)).ok()
    });
    let hide = |found: &Captures<'_>| format!("{}{}", &found[1], mask::hide(found[2].trim_matches('"')));
    PAIR.as_ref().map(|pair| pair.replace_all(text, hide).into_owned()).unwrap_or_default()
}

/// At most `length` characters of each text. Long ones are shown from shortly before their first difference.
pub(crate) fn excerpts(texts: impl Iterator<Item = String>, length: usize) -> Vec<String> {
    let texts: Vec<_> = texts.map(|text| hide_credentials(&text)).collect();
    let lead = length * 2 / 5;
    let common = |pair: &[String]| pair[0].chars().zip(pair[1].chars()).take_while(|(a, b)| a == b).count();
    let common = texts.windows(2).filter(|pair| pair[0] != pair[1]).map(common).min().unwrap_or(0);
    let start = if common > length - lead { common - lead } else { 0 };
    let show = |text: &String| {
        let rest: String = text.chars().skip(start).take(length + 1).collect();
        format!("{}{}", if start > 0 { "..." } else { "" }, excerpt(&rest, length))
    };
    texts.iter().map(show).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_compared_in_its_declared_charset() {
        let response =
            http::Response::builder().header(CONTENT_TYPE, "text/html; charset=ISO-8859-1").body(());
        let (head, ()) = response.unwrap().into_parts();
        assert_eq!(Response::new(&head, b"Zo\xeb").data, "Zoë");
        assert!(Response::new(&head, b"\xeb\0").data.starts_with("(2 bytes, binary, "));
    }

    #[test]
    fn a_difference_late_in_a_long_text_is_shown() {
        let texts = ["1", "2"].map(|end| format!("{}{end}", "é".repeat(900)));
        assert_eq!(excerpts(texts.into_iter(), 10), ["...éééé1", "...éééé2"]);
    }

    #[test]
    fn credentials_in_json_forms_and_queries_are_hidden() {
        for (text, expected) in [
            (
                "POST /in?access_token=abc&a=1 user=ann&password=abc",
                "POST /in?access_token=#&a=1 user=ann&password=#",
            ),
            (r#"{"sessionId": "abc", "n": 1}"#, r#"{"sessionId": #, "n": 1}"#),
            (r#"{"secret":"abc"#, r#"{"secret":#"#),
            (
                r#"<input name="csrfmiddlewaretoken" value="abc">"#,
                r#"<input name="csrfmiddlewaretoken" value=#>"#,
            ),
            (r#"{"tokens":[]}"#, &format!(r#"{{"tokens":{}}}"#, mask::hide("[]"))),
            ("sessionid=<hidden:123456>", "sessionid=<hidden:123456>"),
        ] {
            assert_eq!(hide_credentials(text), expected.replace('#', &mask::hide("abc")));
        }
        assert!(!hide_credentials(r#"{"text":"{\"token\": \"abc\"}"}"#).contains("abc"));
    }
}
