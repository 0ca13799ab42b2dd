//! What the log says about a call's request, so that people can recognize it. No I/O.
//!
//! It has no query, no header and no value from the body, except for a model's name and [prompt](super::prompt).

use std::collections::BTreeMap;

use decree_wire::hook::ANY_UPSTREAM;
use decree_wire::shown::truncate;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::content::{CallRequest, split_credentials};
use super::hash::hash;
use super::model::ModelCall;
use super::prompt;

const MAX_PATH_CHARS: usize = 200;
const MAX_FIELDS: usize = 24;
/// Enough to tell which field differs.
const FIELD_HASH_LENGTH: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RequestSummary {
    pub(crate) method: String,
    /// The origin, or `upstream NAME` if the application called the sidecar's URL.
    pub(crate) service: String,
    /// The upstream whose `matchUrl` has bound the call to that origin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) upstream: Option<String>,
    pub(crate) path: String,
    /// The names of the request's parts, each followed by `=` and the start of its hash.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) fields: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) prompt: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) model: Option<ModelCall>,
}

impl RequestSummary {
    pub(crate) fn of(request: CallRequest<'_>, stores_prompt: bool) -> Self {
        let (path, query) = request.path_and_query();
        let segments = path.split('/').map(|segment| if looks_secret(segment) { "*" } else { segment });
        let json = serde_json::from_slice::<&RawValue>(request.body).ok();
        let (query, _) = split_credentials(query.as_bytes());
        let mut fields = Vec::new();
        if !query.is_empty() {
            fields.push(field("query", [&query[..]]));
        }
        match json {
            Some(json) => fields.extend(json_fields(json)),
            None if request.body.is_empty() => {}
            None => fields.push(field("body", request.comparable_body().iter().map(AsRef::as_ref))),
        }
        let is_bound = request.origin.is_some() && request.upstream != ANY_UPSTREAM;
        Self {
            method: truncate(request.method.as_str()),
            service: request.origin.map_or_else(|| format!("upstream {}", request.upstream), truncate),
            upstream: is_bound.then(|| truncate(request.upstream)),
            path: segments.collect::<Vec<_>>().join("/").chars().take(MAX_PATH_CHARS).collect(),
            fields,
            prompt: json.filter(|_| stores_prompt).and_then(|json| prompt::newest(path, json)),
            model: json.and_then(|json| ModelCall::of(path, json)),
        }
    }

    pub(crate) fn line(&self) -> String {
        line(&self.method, &self.service, &self.path)
    }

    /// Says how this call differs from the most similar of the `recorded` ones, in words that follow its name.
    pub(crate) fn difference<'a>(&self, recorded: impl Iterator<Item = &'a Self>) -> Option<String> {
        let shared = |other: &Self| self.fields.iter().filter(|field| other.fields.contains(field)).count();
        let similar = recorded.max_by_key(|other| (other.line() == self.line(), shared(other)))?;
        if similar.line() != self.line() {
            return Some(format!("is not the recorded {}", similar.line()));
        }
        let changed = self.fields.iter().find(|field| !similar.fields.contains(field));
        let missing = similar.fields.iter().find(|field| !self.fields.contains(field));
        Some(match changed.or(missing).and_then(|field| field.rsplit_once('=')) {
            Some((name, _)) if name.starts_with('/') => {
                format!("differs from the recorded one in the field {name}")
            }
            Some((name, _)) => format!("differs from the recorded one in its {name}"),
            None => "differs from the recorded one in an ID in its path, its Range, or its formatting".into(),
        })
    }

    /// The memory that it takes.
    pub(crate) fn size(&self) -> usize {
        let model = self.model.as_ref().and_then(|model| model.name.as_ref());
        let optional = [self.upstream.as_ref(), self.prompt.as_ref(), model].into_iter().flatten();
        let texts = [&self.service, &self.path].into_iter().chain(&self.fields).chain(optional);
        texts.map(|text| size_of::<String>() + text.len()).sum()
    }
}

/// Such as `POST https://bank.example/refunds`, or `POST /refunds at upstream bank`.
pub(crate) fn line(method: &str, service: &str, path: &str) -> String {
    match service.contains("://") {
        true => format!("{method} {service}{path}"),
        false => format!("{method} {} at {service}", if path.is_empty() { "/" } else { path }),
    }
}

/// Whether a path's segment looks like a token or an email address, and not like a word or a model's name.
fn looks_secret(segment: &str) -> bool {
    let count = |text: &str, is_counted: fn(&u8) -> bool| text.bytes().filter(is_counted).count();
    let is_random = |word: &str| {
        let is_mixed =
            count(word, u8::is_ascii_digit) > 0 || 4 * count(word, u8::is_ascii_uppercase) >= word.len();
        word.len() >= 24 || word.len() >= 10 && is_mixed
    };
    let is_encoded = segment.len() >= 16
        && count(segment, u8::is_ascii_digit) > 0
        && count(segment, u8::is_ascii_uppercase) >= 4;
    is_encoded
        || segment.contains('@')
        || segment.contains("%40")
        || segment.split(|character: char| !character.is_ascii_alphanumeric()).any(is_random)
}

fn field<'a>(name: &str, value: impl IntoIterator<Item = &'a [u8]>) -> String {
    format!("{}={}", truncate(name), &hash(value)[..FIELD_HASH_LENGTH])
}

/// Divides a document breadth first, for as long as its fields fit.
fn json_fields(json: &RawValue) -> Vec<String> {
    let mut fields = vec![(String::new(), vec![json])];
    for _ in 0..4 {
        let mut room = MAX_FIELDS - fields.len();
        let mut divided = Vec::new();
        for (pointer, values) in fields {
            let inner = if let [value] = values[..] { children(&pointer, value) } else { Vec::new() };
            if (1..=room + 1).contains(&inner.len()) {
                room = room + 1 - inner.len();
                divided.extend(inner);
            } else {
                divided.push((pointer, values));
            }
        }
        fields = divided;
    }
    // Each replica has its own JSON-RPC IDs.
    if fields.iter().any(|(pointer, _)| pointer == "/jsonrpc") {
        fields.retain(|(pointer, _)| pointer != "/id" && !pointer.starts_with("/params/_meta"));
    }
    let hashed = |(pointer, values): &(String, Vec<&RawValue>)| {
        field(
            if pointer.is_empty() { "body" } else { pointer },
            values.iter().map(|value| value.get().as_bytes()),
        )
    };
    fields.iter().map(hashed).collect()
}

/// The middle of a long array is one child, so that a conversation's summary does not grow.
fn children<'a>(pointer: &str, value: &'a RawValue) -> Vec<(String, Vec<&'a RawValue>)> {
    if let Ok(object) = serde_json::from_str::<BTreeMap<String, &RawValue>>(value.get()) {
        let shown = |name: &str| if looks_secret(name) { "*".to_owned() } else { name.to_owned() };
        return object
            .into_iter()
            .map(|(name, value)| (format!("{pointer}/{}", shown(&name)), vec![value]))
            .collect();
    }
    let items = serde_json::from_str::<Vec<&RawValue>>(value.get()).unwrap_or_default();
    let item = |index: usize| (format!("{pointer}/{index}"), vec![items[index]]);
    match items.len() {
        length @ ..=4 => (0..length).map(item).collect(),
        length => {
            let middle = (format!("{pointer}/1-{}", length - 3), items[1..length - 2].to_vec());
            vec![item(0), middle, item(length - 2), item(length - 1)]
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::protocol::call_request::content::with_request;

    fn summary(line: &str, body: &str) -> RequestSummary {
        with_request(line, &[("authorization", "Bearer hunter2")], body, |request| {
            RequestSummary::of(request, true)
        })
    }

    #[test]
    fn no_query_credential_or_token_is_stored() {
        for (path, shown) in [
            (
                "/v1beta/models/gemini-2.5-flash:streamGenerateContent?key=hunter2",
                "/v1beta/models/gemini-2.5-flash:streamGenerateContent",
            ),
            (
                "/model/anthropic.claude-3-5-sonnet-20241022-v2%3A0/converse",
                "/model/anthropic.claude-3-5-sonnet-20241022-v2%3A0/converse",
            ),
            ("/services/T0123/B0456/abcdEFGHijklMNOPqrstUVWX", "/services/T0123/B0456/*"),
            ("/bot123456789:AAE-x_9Qk-Lm_Zr7/sendMessage", "/*/sendMessage"),
            ("/hooks/0b9f3c52-7a41-4d0e-9c55-3f1e8a6d2b17", "/hooks/*"),
            ("/users/ann%40example.org/orders/42", "/users/*/orders/42"),
        ] {
            let summary =
                summary(&format!("POST https://a{path}"), r#"{"password": "hunter2", "text": "hi"}"#);
            assert_eq!(summary.line(), format!("POST https://a{shown}"));
            assert!(!serde_json::to_string(&summary).unwrap().contains("hunter2"), "{summary:?}");
        }
    }

    #[test]
    fn the_first_differing_field_is_named() {
        let chat = |turns: usize, system: &str, last: &str| {
            let mut messages = vec![json!({"role": "system", "content": system})];
            messages.extend(vec![json!({"role": "assistant", "content": "an earlier answer"}); turns]);
            messages.push(json!({"role": "user", "content": last}));
            summary(
                "POST https://a/chat/completions",
                &json!({"model": "m", "messages": messages}).to_string(),
            )
        };
        let recorded = [summary("POST https://a/pay", "80"), chat(100, "Be brief.", "Hi")];
        for (call, expected) in [
            (chat(100, "Be kind.", "Hi"), "differs from the recorded one in the field /messages/0/content"),
            (
                chat(100, "Be brief.", "Ho"),
                "differs from the recorded one in the field /messages/101/content",
            ),
            (summary("POST https://a/pay", "81"), "differs from the recorded one in its body"),
            (summary("POST https://a/pay?to=bob", "80"), "differs from the recorded one in its query"),
        ] {
            assert_eq!(call.difference(recorded.iter()).as_deref(), Some(expected));
        }
        let other = summary("GET https://b/x", "").difference(recorded[..1].iter());
        assert_eq!(other.as_deref(), Some("is not the recorded POST https://a/pay"));
        assert!(chat(1000, "Be brief.", "Hi").size() < chat(10, "Be brief.", "Hi").size() + 32);
    }
}
