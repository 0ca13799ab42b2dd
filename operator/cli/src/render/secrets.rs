//! Masks passwords, keys and tokens in a body or a query, by the names of their fields.
//!
//! The text may be cut, a stream of JSON documents, or labeled with the wrong type, so it is scanned and not parsed. Valid
//! JSON stays valid. A masked value has no hash, against which a password could be guessed.

use std::sync::LazyLock;

use decree_sidecar::inspect::{Payload, Response, Story};
use decree_sidecar::mask::MASKED;
use percent_encoding::percent_decode_str;
use regex::{Captures, Regex};
use serde::de::IgnoredAny;
use serde_json::Value;

/// Words that mark a secret anywhere in a name, in lower case and without separators.
const WORDS: [&str; 7] = ["accesskey", "apikey", "credential", "passphrase", "passw", "privatekey", "secret"];
/// Words that do so only at the end, so that `max_tokens` and `token_type` stay readable.
const LAST_WORDS: [&str; 6] = ["authorization", "cookie", "cvv", "jwt", "pwd", "token"];

/// A JSON string, which may be cut, and the colon after it if it is a name.
static STRING: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r#"("(?:[^"\\]|\\.)*"?)(\s*:\s*)?"#).ok());
/// A field of a URL-encoded form or of a query.
static PAIR: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"([\w%.\[\]-]+)=([^&?\s]+)").ok());
/// The headers of a multipart form's part, its name, and the delimiter after its content.
static PART: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r#"(?s)(; *name="([^"]*)"[^\n]*\n(?:[^\r\n][^\n]*\n)*\r?\n).*?(\r?\n--|$)"#).ok()
});

/// The flag `--reveal`.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
#[group(skip)]
pub(crate) struct Secrets {
    /// Show the passwords, keys and tokens in bodies
    ///
    /// They are otherwise masked by the names of their fields. See docs/reference/cli-usage.md#masked-values.
    #[arg(long)]
    reveal: bool,
}

impl Secrets {
    pub(crate) fn are_masked(self) -> bool {
        !self.reveal
    }
}

fn is_secret(name: &str) -> bool {
    let letters: String = name.chars().filter(char::is_ascii_alphabetic).collect();
    let letters = letters.to_ascii_lowercase();
    WORDS.iter().any(|word| letters.contains(word)) || LAST_WORDS.iter().any(|word| letters.ends_with(word))
}

/// `text` without the values of its secret fields.
pub(crate) fn mask(text: &str) -> String {
    let text =
        replace(&PART, text, |part| is_secret(&part[2]).then(|| format!("{}{MASKED}{}", &part[1], &part[3])));
    let mut masked = String::new();
    let mut rest = text.as_str();
    while let Some(found) = STRING.as_ref().and_then(|string| string.captures(rest)) {
        let whole = found.get_match();
        masked += &mask_pairs(&rest[..whole.start()]);
        rest = &rest[whole.end()..];
        if found.get(2).is_none() {
            masked += &mask_string(&found[1]);
            continue;
        }
        masked += whole.as_str();
        let has_no_secret = ["true", "false", "null"].iter().any(|literal| rest.starts_with(literal));
        if is_secret(&found[1]) && !has_no_secret {
            masked += &Value::from(MASKED).to_string();
            rest = after_value(rest);
        }
    }
    masked + &mask_pairs(rest)
}

/// What follows the JSON value at the start of `text`. Nothing follows one that is cut.
fn after_value(text: &str) -> &str {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    match values.next() {
        Some(Ok(_)) => &text[values.byte_offset()..],
        Some(Err(_)) | None => "",
    }
}

/// A string can hold a URL, or JSON such as a tool call's arguments.
fn mask_string(literal: &str) -> String {
    let Ok(text) = serde_json::from_str::<String>(literal) else {
        // It is cut, or not JSON.
        return format!("\"{}", mask_cut_string(&literal[1..]));
    };
    let masked = mask(&text);
    if masked == text { literal.to_owned() } else { Value::from(masked).to_string() }
}

fn mask_cut_string(escaped: &str) -> String {
    if !escaped.contains("\\\"") {
        return mask_pairs(escaped);
    }
    let text = escaped.replace("\\\"", "\"");
    let masked = mask(&text);
    if masked == text { escaped.to_owned() } else { masked }
}

fn mask_pairs(text: &str) -> String {
    replace(&PAIR, text, |pair| {
        is_secret(&percent_decode_str(&pair[1]).decode_utf8_lossy()).then(|| format!("{}={MASKED}", &pair[1]))
    })
}

/// Replaces the matches for which `replacement` returns text.
fn replace(
    pattern: &Option<Regex>,
    text: &str,
    replacement: impl Fn(&Captures<'_>) -> Option<String>,
) -> String {
    let replace = |found: &Captures<'_>| replacement(found).unwrap_or_else(|| found[0].to_owned());
    pattern.as_ref().map(|pattern| pattern.replace_all(text, replace).into_owned()).unwrap_or_default()
}

fn mask_payload(payload: &mut Payload) {
    payload.text = mask(&payload.text);
}

pub(crate) fn mask_response(response: &mut Response) {
    mask_payload(&mut response.body);
    if let Some(answer) = &mut response.answer {
        answer.text = mask(&answer.text);
        for call in &mut answer.tool_calls {
            call.arguments = mask(&call.arguments);
        }
    }
}

/// Masks every body in `story`. Its headers and its query arrive masked.
pub(crate) fn mask_story(story: &mut Story) {
    if let Some(request) = &mut story.request {
        mask_payload(&mut request.body);
    }
    for added in &mut story.enrichment {
        if is_secret(&added.pointer) {
            added.value.text = Value::from(MASKED).to_string();
        }
        mask_payload(&mut added.value);
    }
    for event in &mut story.events {
        mask_payload(&mut event.body);
    }
    for call in story.classes.iter_mut().flat_map(|class| &mut class.calls) {
        if let Some(prompt) = call.request.as_mut().and_then(|request| request.prompt.as_mut()) {
            mask_payload(prompt);
        }
        if let Some(response) = &mut call.response {
            mask_response(response);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_in_every_kind_of_body() {
        let part = |name: &str, value: &str| {
            format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        };
        for (text, expected) in [
            (
                r#"{"user": "ann", "password": "a\"b", "n": 1.10}"#,
                r##"{"user": "ann", "password": "#", "n": 1.10}"##,
            ),
            (r#"[{"newPassword2":1234,"X-Api-Key":"k"}]"#, r##"[{"newPassword2":"#","X-Api-Key":"#"}]"##),
            (r#"{"credentials": {"a": ["}"]}, "b": 2}"#, r##"{"credentials": "#", "b": 2}"##),
            (r#"{"arguments": "{\"token\": \"t\"}"}"#, r##"{"arguments": "{\"token\": \"#\"}"}"##),
            (r#"{"url": "https://a/b?access_token=t&c=d"}"#, r#"{"url": "https://a/b?access_token=#&c=d"}"#),
            (
                "data: {\"jwt\": \"t\"}\n\ndata: {\"a\": 1}\n\n",
                "data: {\"jwt\": \"#\"}\n\ndata: {\"a\": 1}\n\n",
            ),
            (r#"{"client_secret": "cut he"#, r##"{"client_secret": "#""##),
            (r#"{"arguments": "{\"token\": \"cut he"#, r##"{"arguments": "{"token": "#""##),
            (
                "user=ann&user%5Bpassword%5D=a+b&csrfmiddlewaretoken=t",
                "user=ann&user%5Bpassword%5D=#&csrfmiddlewaretoken=#",
            ),
            (
                &(part("password", "a\r\nb") + &part("user", "ann")),
                &(part("password", "#") + &part("user", "ann")),
            ),
        ] {
            assert_eq!(mask(text), expected.replace('#', MASKED));
        }
    }

    #[test]
    fn other_text_stays_as_it_is() {
        for text in [
            r#"{"max_tokens": 9, "usage": {"total_tokens": 7}, "token_type": "Bearer", "session_id": "chat-1"}"#,
            r#"{"has_password": true, "token": null, "text": "reset my password: \u00e4\/ \"now\""}"#,
            "a \"quote, and é\\",
            "\"",
            "",
        ] {
            assert_eq!(mask(text), text);
        }
    }
}
