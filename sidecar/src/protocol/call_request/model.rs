//! Recognizes a request to a model by its path and its fields. No I/O.
//!
//! A cancellation cuts such a call without recording its end. A payment must never count, so both have to match.

use std::collections::BTreeMap;

use decree_wire::shown::truncate;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// For each API: its provider, the ends of its paths, and the fields of its requests.
const APIS: [(&str, &[&str], &[&str]); 8] = [
    (OPENAI, &["/chat/completions"], &["messages"]),
    (OPENAI, &["/completions"], &["model", "prompt"]),
    (OPENAI, &["/responses"], &["model", "input"]),
    (ANTHROPIC, &["/messages"], &["model", "messages", "max_tokens"]),
    (ANTHROPIC, &[":rawPredict", ":streamRawPredict"], &["anthropic_version", "messages"]),
    (GEMINI, &[":generateContent", ":streamGenerateContent"], &["contents"]),
    (BEDROCK, &["/converse", "/converse-stream"], &["messages"]),
    (BEDROCK, &["/invoke", "/invoke-with-response-stream"], &[]),
];
const OPENAI: &str = "openai";
const ANTHROPIC: &str = "anthropic";
pub(crate) const GEMINI: &str = "gcp.gemini";
const BEDROCK: &str = "aws.bedrock";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ModelCall {
    /// Whose API the request follows, as OpenTelemetry names it.
    pub(crate) provider: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
}

impl ModelCall {
    pub(super) fn of(path: &str, body: &RawValue) -> Option<Self> {
        let has_path = |ends: &[&str]| ends.iter().any(|end| path.ends_with(end));
        let mut candidates = APIS.iter().filter(|(_, ends, _)| has_path(ends)).peekable();
        candidates.peek()?;
        let body: BTreeMap<String, &RawValue> = serde_json::from_str(body.get()).ok()?;
        let (provider, ..) =
            candidates.find(|(.., fields)| fields.iter().all(|field| body.contains_key(*field)))?;
        let in_path = name_in_path(path);
        // Bedrock's paths end with ordinary words.
        if *provider == BEDROCK && path.rsplit('/').nth(2) != Some("model") {
            return None;
        }
        let in_body = body.get("model").and_then(|name| serde_json::from_str::<String>(name.get()).ok());
        Some(Self { provider: (*provider).into(), name: in_body.or(in_path).map(|name| truncate(&name)) })
    }
}

/// Of Bedrock's ARNs, this is the last part.
fn name_in_path(path: &str) -> Option<String> {
    let mut segments = path.split('/').skip_while(|word| !["model", "models", "deployments"].contains(word));
    let segment = segments.nth(1)?;
    let name = if segments.next().is_some() { segment } else { segment.rsplit_once(':')?.0 };
    percent_decode_str(name).decode_utf8_lossy().rsplit('/').next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requests_of_the_known_apis_are_for_a_model() {
        let chat = r#"{"messages": []}"#;
        let named = r#"{"model": "m", "messages": [], "max_tokens": 1, "input": ""}"#;
        for (path, body, expected) in [
            ("/v1/chat/completions", named, Some((OPENAI, Some("m")))),
            ("/v1/chat/completions", chat, Some((OPENAI, None))),
            ("/openai/deployments/d/chat/completions", chat, Some((OPENAI, Some("d")))),
            ("/v1/responses", named, Some((OPENAI, Some("m")))),
            ("/v1/messages", named, Some((ANTHROPIC, Some("m")))),
            ("/v1beta/models/g-2.5:generateContent", r#"{"contents": []}"#, Some((GEMINI, Some("g-2.5")))),
            ("/model/a.b-v2%3A0/converse-stream", chat, Some((BEDROCK, Some("a.b-v2:0")))),
            ("/model/arn%3Aaws%3A123%3Aprofile%2Fp/invoke", "{}", Some((BEDROCK, Some("p")))),
            ("/tools/pay/invoke", named, None),
            ("/sms/messages", chat, None),
            ("/orders", named, None),
            ("/survey/responses", r#"{"input": "yes"}"#, None),
            ("/mcp", r#"{"jsonrpc": "2.0", "method": "tools/call"}"#, None),
        ] {
            let call = ModelCall::of(path, serde_json::from_str(body).unwrap());
            let found = call.as_ref().map(|call| (call.provider.as_str(), call.name.as_deref()));
            assert_eq!(found, expected, "{path}");
        }
    }
}
