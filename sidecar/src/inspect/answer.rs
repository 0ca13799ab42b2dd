//! Reassembles a model's answer from server-sent events: OpenAI's chat completions and responses, Anthropic's
//! messages, and Gemini's candidates. No I/O.

use std::collections::BTreeMap;

use serde_json::Value;

use super::story::{Answer, ToolCall};

const MAX_TOOL_CALLS: usize = 64;

/// `None` if `stream` has no event of those APIs. The answer's texts have at most `limit` bytes together.
pub(super) fn reassemble(stream: &str, limit: usize) -> Option<Answer> {
    let mut assembly = Assembly::default();
    let mut data = String::new();
    let mut is_model = false;
    for line in stream.lines().chain([""]) {
        if let Some(more) = line.strip_prefix("data:") {
            data.extend([more, "\n"]);
        } else if line.is_empty() {
            assembly.answer.complete |= data.trim() == "[DONE]";
            if let Ok(event) = serde_json::from_str::<Value>(&std::mem::take(&mut data)) {
                is_model |= assembly.add_chat_chunk(&event)
                    || assembly.add_candidates(&event)
                    || assembly.add_typed_event(&event);
            }
        }
    }
    is_model.then(|| assembly.finish(limit))
}

#[derive(Default)]
struct Assembly {
    answer: Answer,
    /// By their index in the stream.
    tools: BTreeMap<u64, ToolCall>,
}

impl Assembly {
    fn add_chat_chunk(&mut self, chunk: &Value) -> bool {
        let Some(choices) = chunk["choices"].as_array() else { return false };
        set(&mut self.answer.model, &chunk["model"]);
        for choice in choices {
            if choice["index"].as_u64() > Some(0) {
                self.answer.cut = true;
                continue;
            }
            let delta = &choice["delta"];
            self.answer.text.extend([&delta["content"], &delta["refusal"], &choice["text"]].map(text));
            self.answer.reasoning += text(&delta["reasoning_content"]);
            for call in delta["tool_calls"].as_array().into_iter().flatten() {
                let tool = self.tool(&call["index"]);
                tool.name += text(&call["function"]["name"]);
                tool.arguments += text(&call["function"]["arguments"]);
            }
            set(&mut self.answer.finish_reason, &choice["finish_reason"]);
        }
        true
    }

    fn add_candidates(&mut self, chunk: &Value) -> bool {
        let Some(candidates) = chunk["candidates"].as_array() else { return false };
        set(&mut self.answer.model, &chunk["modelVersion"]);
        for candidate in candidates {
            if candidate["index"].as_u64() > Some(0) {
                self.answer.cut = true;
                continue;
            }
            for part in candidate["content"]["parts"].as_array().into_iter().flatten() {
                let call = &part["functionCall"];
                if call.is_object() {
                    let tool =
                        ToolCall { name: text(&call["name"]).into(), arguments: call["args"].to_string() };
                    self.tools.insert(self.tools.len() as u64, tool);
                } else if part["thought"] == true {
                    self.answer.reasoning += text(&part["text"]);
                } else {
                    self.answer.text += text(&part["text"]);
                }
            }
            set(&mut self.answer.finish_reason, &candidate["finishReason"]);
        }
        true
    }

    fn add_typed_event(&mut self, event: &Value) -> bool {
        let delta = &event["delta"];
        match text(&event["type"]) {
            "response.created" => set(&mut self.answer.model, &event["response"]["model"]),
            "response.output_text.delta" | "response.refusal.delta" => self.answer.text += text(delta),
            "response.reasoning_text.delta" | "response.reasoning_summary_text.delta" => {
                self.answer.reasoning += text(delta)
            }
            "response.output_item.added" if event["item"]["name"].is_string() => {
                self.tool(&event["output_index"]).name += text(&event["item"]["name"]);
            }
            "response.function_call_arguments.delta" => {
                self.tool(&event["output_index"]).arguments += text(delta)
            }
            "response.completed" | "response.incomplete" | "response.failed" => {
                set(&mut self.answer.finish_reason, &event["response"]["status"]);
            }
            "message_start" => set(&mut self.answer.model, &event["message"]["model"]),
            "content_block_start" if event["content_block"]["name"].is_string() => {
                self.tool(&event["index"]).name += text(&event["content_block"]["name"]);
            }
            "content_block_delta" if delta["partial_json"].is_string() => {
                self.tool(&event["index"]).arguments += text(&delta["partial_json"]);
            }
            "content_block_delta" => {
                self.answer.text += text(&delta["text"]);
                self.answer.reasoning += text(&delta["thinking"]);
            }
            "message_delta" => set(&mut self.answer.finish_reason, &delta["stop_reason"]),
            "message_stop" => self.answer.complete = true,
            _ => return false,
        }
        true
    }

    fn tool(&mut self, index: &Value) -> &mut ToolCall {
        self.tools.entry(index.as_u64().unwrap_or_default()).or_default()
    }

    fn finish(self, mut limit: usize) -> Answer {
        let mut answer = self.answer;
        answer.complete |= answer.finish_reason.is_some();
        answer.cut |= self.tools.len() > MAX_TOOL_CALLS;
        answer.tool_calls = self.tools.into_values().take(MAX_TOOL_CALLS).collect();
        let tools = answer.tool_calls.iter_mut().flat_map(|tool| [&mut tool.name, &mut tool.arguments]);
        for text in std::iter::once(&mut answer.text).chain(tools).chain([&mut answer.reasoning]) {
            answer.cut |= text.len() > limit;
            *text = text[..text.floor_char_boundary(limit)].to_owned();
            limit -= text.len();
        }
        answer
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn set(field: &mut Option<String>, value: &Value) {
    if let Some(value) = value.as_str().filter(|value| !value.is_empty()) {
        *field = Some(decree_wire::shown::truncate(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHAT: &str = r#"{"model":"m","choices":[{"index":0,"delta":{"reasoning_content":"hm","content":"s"}}]}
        {"choices":[{"delta":{"content":"í","tool_calls":[{"index":0,"function":{"name":"f","arguments":"{"}}]}}]}
        {"choices":[{"delta":{"tool_calls":[{"index":0,"function":{"arguments":"}"}}]},"finish_reason":"end"}]}
        [DONE]"#;
    const RESPONSES: &str = r#"{"type":"response.created","response":{"model":"m","status":"in_progress"}}
        {"type":"response.reasoning_summary_text.delta","delta":"hm"}
        {"type":"response.output_text.delta","delta":"sí"}
        {"type":"response.output_text.done","text":"sí"}
        {"type":"response.output_item.added","output_index":2,"item":{"type":"function_call","name":"f"}}
        {"type":"response.function_call_arguments.delta","output_index":2,"delta":"{}"}
        {"type":"response.completed","response":{"status":"end"}}"#;
    const MESSAGES: &str = r#"{"type":"message_start","message":{"model":"m"}}
        {"type":"content_block_delta","index":0,"delta":{"thinking":"hm"}}
        {"type":"content_block_delta","index":1,"delta":{"text":"sí"}}
        {"type":"content_block_start","index":2,"content_block":{"type":"tool_use","name":"f"}}
        {"type":"content_block_delta","index":2,"delta":{"partial_json":"{}"}}
        {"type":"message_delta","delta":{"stop_reason":"end"}}"#;
    const CANDIDATES: &str = r#"{"modelVersion":"m","candidates":[{"content":{"parts":[{"text":"hm","thought":true}]}}]}
        {"candidates":[{"content":{"parts":[{"text":"sí"},{"functionCall":{"name":"f","args":{}}}]}}]}
        {"candidates":[{"finishReason":"end"}]}"#;

    #[test]
    fn each_api_gives_the_same_answer_and_shows_when_it_is_partial() {
        let expected = Answer {
            model: Some("m".into()),
            text: "sí".into(),
            reasoning: "hm".into(),
            tool_calls: vec![ToolCall { name: "f".into(), arguments: "{}".into() }],
            finish_reason: Some("end".into()),
            complete: true,
            cut: false,
        };
        for events in [CHAT, RESPONSES, MESSAGES, CANDIDATES] {
            let stream = format!("data: {}", events.replace('\n', "\r\n\r\nevent: e\r\ndata:"));
            assert_eq!(reassemble(&stream, 100).unwrap(), expected);
            let partial = reassemble(&stream[..stream.rfind("end").unwrap()], 2).unwrap();
            assert_eq!((partial.text.as_str(), partial.cut, partial.complete), ("s", true, false));
        }
        assert_eq!(reassemble("data: {\"type\":\"tick\"}\n\ndata: 1\n\n", 100), None);
    }

    #[test]
    fn an_end_marker_completes_an_answer_without_a_finish_reason() {
        for [start, end] in
            [[r#"{"choices":[]}"#, "[DONE]"], [r#"{"type":"message_start"}"#, r#"{"type":"message_stop"}"#]]
        {
            let answer = reassemble(&format!("data: {start}\n\ndata: {end}\n\n"), 100).unwrap();
            assert_eq!((answer.complete, answer.finish_reason), (true, None));
        }
    }
}
