//! Recognizes a model that reports a failure within its stream, after it has sent status 200. No I/O.

use serde_json::{Map, Value};

use super::stream::Unit;

/// Whether the last unit of `body` is an error, apart from comments and `[DONE]`.
///
/// | Unit | Error | Sent by |
/// | --- | --- | --- |
/// | Event | `event: error` | Anthropic |
/// | Event | Data with an `error` | OpenAI's chat completions, Gemini |
/// | Event | Data whose `type` or `object` is `error` or `response.failed` | OpenAI's responses, vLLM |
/// | Line | An object with nothing but an `error` | Ollama |
pub(crate) fn ends_with_error(unit: Unit, body: &[u8]) -> bool {
    let is_filler =
        |line: &&[u8]| line.is_empty() || line.starts_with(b":") || field(line, "data:") == Some(b"[DONE]");
    let lines = body.rsplit(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let mut last = lines.skip_while(is_filler).take_while(|line| !line.is_empty());
    match unit {
        // A line with more fields may be the result for one item of a batch whose other items have succeeded.
        Unit::Line => last.next().and_then(object).is_some_and(|line| line.len() == 1 && is_error(&line)),
        Unit::Frame => false,
        Unit::Event => last.any(|line| {
            field(line, "event:") == Some(b"error")
                || field(line, "data:").and_then(object).is_some_and(|data| is_error(&data))
        }),
    }
}

fn field<'a>(line: &'a [u8], prefix: &str) -> Option<&'a [u8]> {
    line.strip_prefix(prefix.as_bytes()).map(<[u8]>::trim_ascii)
}

fn object(json: &[u8]) -> Option<Map<String, Value>> {
    serde_json::from_slice(json).ok()
}

fn is_error(data: &Map<String, Value>) -> bool {
    let has_error = data
        .get("error")
        .is_some_and(|error| error.is_object() || error.as_str().is_some_and(|message| !message.is_empty()));
    let names_error =
        |key| matches!(data.get(key).and_then(Value::as_str), Some("error" | "response.failed"));
    // A JSON-RPC error is a tool's answer, and the tool may have acted.
    (has_error || names_error("type") || names_error("object")) && !data.contains_key("jsonrpc")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_the_usual_models_are_recognized() {
        for end in [
            "event: error\ndata: {\"type\": \"overloaded_error\"}\n\n",
            "event:error\r\ndata: overloaded\r\n\r\n: ping\r\n\r\n",
            "data: {\"error\": {\"message\": \"overloaded\"}}\n\ndata: [DONE]\n\n",
            "event: response.failed\ndata: {\"type\": \"response.failed\", \"response\": {}}\n\n",
            "data: {\"object\": \"error\", \"message\": \"overloaded\"}",
        ] {
            assert!(ends_with_error(Unit::Event, format!("data: Hel\n\n{end}").as_bytes()), "{end}");
        }
        assert!(ends_with_error(Unit::Line, b"{\"response\": \"Hel\"}\n{\"error\": \"overloaded\"}\n"));
    }

    #[test]
    fn an_answer_that_only_mentions_an_error_has_succeeded() {
        for body in [
            "",
            "data: [DONE]\n\n",
            "data: error\n\n",
            "event: error\ndata: {}\n\ndata: recovered\n\n",
            "data: {\"error\": null, \"choices\": [{\"error\": {}}]}\n\n",
            "data: {\"jsonrpc\": \"2.0\", \"error\": {\"code\": -32603}}\n\n",
        ] {
            assert!(!ends_with_error(Unit::Event, body.as_bytes()), "{body}");
        }
        assert!(!ends_with_error(Unit::Line, b"{\"item\": 2, \"error\": \"declined\"}\n"));
    }
}
