//! Reads the token counts in a model's response, in the formats of OpenAI, Anthropic, Gemini and Bedrock. No I/O.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use memchr::memmem;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::stream::{Splitter, Unit};

const INPUT: [&str; 5] =
    ["/prompt_tokens", "/input_tokens", "/promptTokenCount", "/inputTokens", "/inputTokenCount"];
const OUTPUT: [&str; 5] =
    ["/completion_tokens", "/output_tokens", "/candidatesTokenCount", "/outputTokens", "/outputTokenCount"];
/// Gemini's output leaves these out.
const THOUGHTS: [&str; 1] = ["/thoughtsTokenCount"];
/// The input includes these.
const CACHED: [&str; 3] = [
    "/prompt_tokens_details/cached_tokens",
    "/input_tokens_details/cached_tokens",
    "/cachedContentTokenCount",
];
/// The input of Anthropic and Bedrock leaves out what was read from the cache, and what was written to it.
const CACHE_READS: [&str; 3] =
    ["/cache_read_input_tokens", "/cacheReadInputTokens", "/cacheReadInputTokenCount"];
const CACHE_WRITES: [&str; 3] =
    ["/cache_creation_input_tokens", "/cacheWriteInputTokens", "/cacheWriteInputTokenCount"];
/// A frame begins with its length, that of its headers, and a checksum. It ends with another checksum.
const FRAME_PRELUDE: usize = 12;
const FRAME_CHECKSUM: usize = 4;

/// What a call to a model has used. A count that the response lacks is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Usage {
    pub model: Option<String>,
    /// Includes the cached tokens.
    pub input_tokens: Option<u64>,
    pub cached_tokens: Option<u64>,
    /// Includes the tokens of reasoning.
    pub output_tokens: Option<u64>,
}

impl Usage {
    pub(crate) fn has_tokens(&self) -> bool {
        self.input_tokens.is_some() || self.output_tokens.is_some()
    }
}

impl std::fmt::Display for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = |tokens: Option<u64>| tokens.map_or("unknown".into(), |tokens| tokens.to_string());
        if let Some(model) = &self.model {
            write!(f, "{model}, ")?;
        }
        if !self.has_tokens() {
            return f.write_str("tokens unknown");
        }
        let cached = self.cached_tokens.map(|cached| format!(" ({cached} cached)")).unwrap_or_default();
        write!(f, "tokens: {} input{cached}, {} output", count(self.input_tokens), count(self.output_tokens))
    }
}

/// The fields of a response, or of one of its events, that can have counts.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Document {
    #[serde(alias = "modelVersion")]
    model: Option<String>,
    #[serde(alias = "usageMetadata")]
    usage: Value,
    /// In the events of OpenAI's Responses API.
    response: Option<Box<Self>>,
    /// In Anthropic's first event.
    message: Option<Box<Self>>,
    /// In Base64, the event of a model that Bedrock passes on.
    bytes: Option<String>,
    #[serde(rename = "amazon-bedrock-invocationMetrics")]
    metrics: Value,
}

/// The latest value of each count.
#[derive(Debug, Default)]
struct Counts {
    model: Option<String>,
    input: Option<u64>,
    output: Option<u64>,
    thoughts: Option<u64>,
    cached: Option<u64>,
    cache_reads: Option<u64>,
    cache_writes: Option<u64>,
}

/// Keeps only the incomplete unit of a stream.
#[derive(Debug)]
pub(crate) struct UsageReader {
    stream: Option<(Unit, Splitter)>,
    incomplete: Vec<u8>,
    counts: Counts,
}

impl UsageReader {
    /// Without a unit, the body is one JSON document.
    pub(crate) fn new(unit: Option<Unit>) -> Self {
        let stream = unit.map(|unit| (unit, Splitter::new(unit)));
        Self { stream, incomplete: Vec::new(), counts: Counts::default() }
    }

    /// Takes more of a stream, or a whole document.
    pub(crate) fn push(&mut self, data: &[u8]) {
        let Some((unit, splitter)) = &mut self.stream else { return self.counts.add_json(data) };
        self.incomplete.extend_from_slice(data);
        while let Some(range) = splitter.next_unit(&self.incomplete) {
            self.counts.add_unit(*unit, &self.incomplete[range]);
        }
        if splitter.consumed() > 0 {
            self.incomplete.drain(..splitter.consumed());
            *splitter = Splitter::new(*unit);
        }
    }

    pub(crate) fn finish(&mut self) -> Usage {
        if let Some((unit, _)) = &self.stream {
            self.counts.add_unit(*unit, &self.incomplete);
        }
        let Counts { model, input, output, thoughts, cached, cache_reads, cache_writes } =
            std::mem::take(&mut self.counts);
        let sum = |counts: &[Option<u64>]| counts.iter().flatten().copied().reduce(u64::saturating_add);
        Usage {
            model: model.map(|model| decree_wire::shown::truncate(&model)),
            input_tokens: input.and(sum(&[input, cache_reads, cache_writes])),
            cached_tokens: cached.or(cache_reads),
            output_tokens: sum(&[output, thoughts]),
        }
    }
}

impl Counts {
    fn add_unit(&mut self, unit: Unit, text: &[u8]) {
        match unit {
            Unit::Frame => self.add_json(frame_payload(text).unwrap_or_default()),
            _ if self.model.is_some() && memmem::find(text, b"\"usage").is_none() => {}
            Unit::Line => self.add_json(text),
            Unit::Event => {
                let lines = text.split(|byte| *byte == b'\n').filter_map(|line| line.strip_prefix(b"data:"));
                self.add_json(&lines.collect::<Vec<_>>().concat());
            }
        }
    }

    fn add_json(&mut self, json: &[u8]) {
        // Gemini streams an array unless its client asks for events.
        let documents = match json.trim_ascii_start().first() {
            Some(b'[') => serde_json::from_slice(json),
            _ => serde_json::from_slice(json).map(|document| vec![document]),
        };
        for document in documents.unwrap_or_default() {
            self.add(document);
        }
    }

    fn add(&mut self, document: Document) {
        let Document { model, usage, response, message, bytes, metrics } = document;
        self.model = model.filter(|model| !model.is_empty()).or(self.model.take());
        if let Some(response) = response {
            self.add(*response);
        }
        if let Some(message) = message {
            // Its output is a placeholder.
            let output = self.output;
            self.add(*message);
            self.output = output;
        }
        if let Some(event) = bytes.and_then(|bytes| BASE64_STANDARD.decode(bytes).ok()) {
            self.add_json(&event);
        }
        for counts in [usage, metrics] {
            for (count, pointers) in [
                (&mut self.input, &INPUT[..]),
                (&mut self.output, &OUTPUT),
                (&mut self.thoughts, &THOUGHTS),
                (&mut self.cached, &CACHED),
                (&mut self.cache_reads, &CACHE_READS),
                (&mut self.cache_writes, &CACHE_WRITES),
            ] {
                *count = pointers.iter().find_map(|pointer| counts.pointer(pointer)?.as_u64()).or(*count);
            }
        }
    }
}

fn frame_payload(frame: &[u8]) -> Option<&[u8]> {
    let headers = u32::from_be_bytes(*frame.get(4..)?.first_chunk()?) as usize;
    frame.get(FRAME_PRELUDE + headers..frame.len().checked_sub(FRAME_CHECKSUM)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn events(events: &[Value]) -> (Option<Unit>, Vec<u8>) {
        let text: String = events.iter().map(|event| format!("event: e\r\ndata: {event}\r\n\r\n")).collect();
        (Some(Unit::Event), (text + "data: [DONE]\n\n").into())
    }

    fn frame(payload: &Value) -> (Option<Unit>, Vec<u8>) {
        let payload = payload.to_string();
        let length = (payload.len() + 19) as u32;
        let parts = [&length.to_be_bytes()[..], &[0, 0, 0, 3], b"sum.", b"a:b", payload.as_bytes(), b"sum."];
        (Some(Unit::Frame), parts.concat())
    }

    #[test]
    fn the_counts_of_each_format_are_read_however_they_arrive() {
        let whole = |document: Value| (None, document.to_string().into_bytes());
        let chat = json!({"prompt_tokens": 10, "completion_tokens": 2, "prompt_tokens_details": {"cached_tokens": 4}});
        let responses =
            json!({"input_tokens": 10, "output_tokens": 2, "input_tokens_details": {"cached_tokens": 4}});
        let anthropic = json!({"input_tokens": 5, "cache_read_input_tokens": 4, "cache_creation_input_tokens": 1, "output_tokens": 1});
        let start = json!({"message": {"model": "m", "usage": anthropic}});
        let gemini = json!({"promptTokenCount": 10, "cachedContentTokenCount": 4, "candidatesTokenCount": 1, "thoughtsTokenCount": 1});
        let bedrock = json!({"inputTokens": 6, "cacheReadInputTokens": 4, "outputTokens": 2});
        let passed_on =
            json!({"amazon-bedrock-invocationMetrics": {"inputTokenCount": 10, "outputTokenCount": 2}});
        let all = "m, tokens: 10 input (4 cached), 2 output";
        for ((unit, body), expected) in [
            (whole(json!({"model": "m", "usage": chat})), all),
            (events(&[json!({"model": "m", "usage": null}), json!({"usage": chat})]), all),
            (events(&[json!({"response": {"model": "m", "usage": responses}})]), all),
            (events(&[start.clone(), json!({"usage": {"output_tokens": 2}})]), all),
            (events(&[start]), "m, tokens: 10 input (4 cached), unknown output"),
            (events(&[json!({"modelVersion": "m", "usageMetadata": gemini})]), all),
            (whole(json!([{"modelVersion": "m"}, {"usageMetadata": gemini}])), all),
            (frame(&json!({"usage": bedrock})), "tokens: 10 input (4 cached), 2 output"),
            (
                frame(&json!({"bytes": BASE64_STANDARD.encode(passed_on.to_string())})),
                "tokens: 10 input, 2 output",
            ),
            (events(&[json!({"model": "m", "choices": []})]), "m, tokens unknown"),
            (whole(json!({"usage": {"input_tokens": -1}})), "tokens unknown"),
        ] {
            for size in if unit.is_some() { vec![1, 7, body.len()] } else { vec![body.len()] } {
                let mut reader = UsageReader::new(unit);
                body.chunks(size).for_each(|chunk| reader.push(chunk));
                assert_eq!(reader.finish().to_string(), expected, "{}", String::from_utf8_lossy(&body));
            }
        }
    }
}
