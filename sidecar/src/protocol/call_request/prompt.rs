//! Finds what is new in a request to a model. No I/O.
//!
//! A conversation sends its whole history in each turn. Only what follows the model's last message is kept, because the
//! earlier commands have the rest.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

const MAX_BYTES: usize = 4 << 10;
/// The ends of the paths of models that a request does not name in its body: Azure's, Google's and Bedrock's.
const MODEL_PATHS: [&str; 8] = [
    "/completions",
    ":generateContent",
    ":streamGenerateContent",
    ":rawPredict",
    ":streamRawPredict",
    "/converse",
    "/converse-stream",
    "/invoke-with-response-stream",
];
const INSTRUCTIONS: [&str; 3] = ["system", "instructions", "systemInstruction"];
/// The fields of a message that hold text, or parts with text. Images and files are in others.
const TEXT_FIELDS: [&str; 8] =
    ["content", "text", "parts", "output", "toolResult", "functionResponse", "response", "result"];

/// One line for each new message. `None` if the request is not for a model.
pub(super) fn newest(path: &str, body: &RawValue) -> Option<String> {
    let body: BTreeMap<String, &RawValue> = serde_json::from_str(body.get()).ok()?;
    let is_model = body.contains_key("model")
        || body.contains_key("anthropic_version")
        || MODEL_PATHS.iter().any(|end| path.ends_with(end));
    // Embeddings have an `input` too.
    let input = if path.ends_with("/responses") { body.get("input") } else { None };
    let conversation = ["messages", "contents", "prompt"].iter().find_map(|name| body.get(*name)).or(input);
    let conversation = *conversation.filter(|_| is_model)?;
    let messages: Vec<&RawValue> =
        serde_json::from_str(conversation.get()).unwrap_or_else(|_| vec![conversation]);
    let parsed =
        messages.iter().rev().filter_map(|message| serde_json::from_str::<Value>(message.get()).ok());
    let mut lines: Vec<_> =
        parsed.take_while(|message| !is_from_model(message)).map(|message| line(&message)).collect();
    if lines.len() == messages.len() {
        let instructions =
            INSTRUCTIONS.iter().find_map(|name| serde_json::from_str(body.get(*name)?.get()).ok());
        lines.extend(instructions.map(|instructions| format!("system: {}", text(&instructions))));
    }
    lines.reverse();
    let prompt = lines.join("\n");
    match prompt.ceil_char_boundary(prompt.len().saturating_sub(MAX_BYTES)) {
        0 => (!prompt.is_empty()).then_some(prompt),
        start => Some(format!("…{}", &prompt[start..])),
    }
}

fn is_from_model(message: &Value) -> bool {
    matches!(message["role"].as_str(), Some("assistant" | "model"))
        || matches!(message["type"].as_str(), Some("function_call" | "reasoning"))
}

fn line(message: &Value) -> String {
    let role =
        if message["type"] == "function_call_output" { Some("tool") } else { message["role"].as_str() };
    format!("{}: {}", role.unwrap_or("user"), text(message))
}

fn text(value: &Value) -> String {
    let parts: Vec<&Value> = match value {
        Value::String(text) => return text.clone(),
        Value::Array(parts) => parts.iter().collect(),
        _ => TEXT_FIELDS.iter().filter_map(|name| value.get(name)).collect(),
    };
    parts.into_iter().map(text).filter(|text| !text.is_empty()).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use serde_json::value::to_raw_value;

    use super::*;

    #[test]
    fn only_the_new_messages_of_a_models_request_are_kept() {
        let said = |role: &str, text: &str| json!({"role": role, "content": text});
        let image = json!({"role": "user", "content": [{"type": "image", "source": {"data": "AAAA"}}, {"text": "Who?"}]});
        let tool = json!([said("user", "Pay"), {"type": "function_call"}, {"type": "function_call_output", "output": "paid"}]);
        let long = "é".repeat(MAX_BYTES);
        let end = format!("…{}", &long[MAX_BYTES..]);
        for (path, body, expected) in [
            (
                "/v1/messages",
                json!({"model": "m", "system": "Be brief.", "messages": [image]}),
                Some("system: Be brief.\nuser: Who?"),
            ),
            (
                "/chat/completions",
                json!({"messages": [said("user", "1"), said("assistant", "2"), said("user", "3")]}),
                Some("user: 3"),
            ),
            (
                "/v1/responses",
                json!({"model": "m", "instructions": "Be brief.", "input": tool}),
                Some("tool: paid"),
            ),
            ("/m:generateContent", json!({"contents": [{"parts": [{"text": "Hi"}]}]}), Some("user: Hi")),
            ("/api/generate", json!({"model": "m", "prompt": long}), Some(end.as_str())),
            ("/v1/embeddings", json!({"model": "m", "input": "a document"}), None),
            ("/sms/messages", json!({"messages": [said("user", "Your code is 1234")]}), None),
        ] {
            assert_eq!(newest(path, &to_raw_value(&body).unwrap()).as_deref(), expected, "{path}");
        }
    }
}
