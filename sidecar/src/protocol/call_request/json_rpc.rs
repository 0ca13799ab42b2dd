//! Gives each replica its own JSON-RPC IDs back. No I/O.
//!
//! A kept MCP or A2A client numbers its requests, including those for reads. The IDs therefore differ among replicas,
//! and are left out of a call's hash. The response is recorded with the IDs of the replica that made the call.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use serde_json::value::RawValue;

/// The recorded header with the JSON-RPC IDs of the replica that made the call. The application never gets it.
pub(crate) const RPC_IDS: &str = "decree-rpc-ids";
/// The fields in `params._meta` that a tracer adds.
const TRACE_FIELDS: [&str; 3] = ["traceparent", "tracestate", "baggage"];

/// The methods by which an MCP client connects and fills its caches. Each process does that at its own time.
const DISCOVERY: [&str; 8] = [
    "initialize",
    "notifications/initialized",
    "ping",
    "prompts/list",
    "resources/list",
    "resources/templates/list",
    "server/discover",
    "tools/list",
];

/// An object's fields, which point into its text.
type Object<'a> = BTreeMap<String, &'a RawValue>;

/// For each request in a body, its `id` and its `progressToken` as JSON.
pub(crate) type Ids = Vec<(Option<String>, Option<String>)>;

fn object<'a>(value: Option<&&'a RawValue>) -> Object<'a> {
    value.and_then(|value| serde_json::from_str(value.get()).ok()).unwrap_or_default()
}

/// The message in `json`, or those of a batch.
fn messages(json: &[u8]) -> Vec<Object<'_>> {
    if memchr::memmem::find(json, b"\"jsonrpc\"").is_none() {
        return Vec::new();
    }
    let parsed =
        serde_json::from_slice(json).map(|message| vec![message]).or_else(|_| serde_json::from_slice(json));
    let mut messages: Vec<Object<'_>> = parsed.unwrap_or_default();
    messages.retain(|message| message.contains_key("jsonrpc"));
    messages
}

fn requests(json: &[u8]) -> impl Iterator<Item = Object<'_>> {
    messages(json).into_iter().filter(|message| message.contains_key("method"))
}

/// Where `value` lies in `json`, from which it was parsed.
fn span(json: &[u8], value: &RawValue) -> Range<usize> {
    let start = value.get().as_ptr().addr() - json.as_ptr().addr();
    start..start + value.get().len()
}

/// What lies between the values that differ among replicas. `None` if `body` has no such value.
pub(super) fn without_ids(body: &[u8]) -> Option<Vec<&[u8]>> {
    let mut spans = Vec::new();
    for request in requests(body) {
        let params = object(request.get("params"));
        let meta = object(params.get("_meta"));
        let is_cancellation =
            request.get("method").is_some_and(|method| method.get() == "\"notifications/cancelled\"");
        let canceled = if is_cancellation { params.get("requestId") } else { None };
        let ids = [request.get("id"), meta.get("progressToken"), canceled];
        let values = ids.into_iter().chain(TRACE_FIELDS.map(|name| meta.get(name))).flatten();
        spans.extend(values.map(|value| span(body, value)));
    }
    if spans.is_empty() {
        return None;
    }
    spans.sort_by_key(|span| span.start);
    spans.push(body.len()..body.len());
    let mut start = 0;
    Some(spans.into_iter().map(|span| &body[std::mem::replace(&mut start, span.end)..span.start]).collect())
}

/// Whether `body` only connects an MCP client, or lists what its server offers.
pub(super) fn is_discovery(body: &[u8]) -> bool {
    let [message] = &messages(body)[..] else { return false };
    message.get("method").is_some_and(|method| DISCOVERY.contains(&method.get().trim_matches('"')))
}

pub(crate) fn ids(body: &[u8]) -> Ids {
    let text = |value: Option<&&RawValue>| value.map(|value| value.get().to_owned());
    let of_request = |request: Object<'_>| {
        let params = object(request.get("params"));
        (text(request.get("id")), text(object(params.get("_meta")).get("progressToken")))
    };
    requests(body).map(of_request).collect()
}

/// Replaces the IDs of the replica that made a call with those of this one.
#[derive(Debug, Default)]
pub(crate) struct Renumbering {
    ids: BTreeMap<String, String>,
    tokens: BTreeMap<String, String>,
}

impl Renumbering {
    pub(crate) fn new(recorded: Ids, own: &Ids) -> Self {
        let mut renumbering = Self::default();
        let differs = |(recorded, own): &(String, String)| recorded != own;
        for ((id, token), (own_id, own_token)) in recorded.into_iter().zip(own.iter().cloned()) {
            renumbering.ids.extend(id.zip(own_id).filter(differs));
            renumbering.tokens.extend(token.zip(own_token).filter(differs));
        }
        renumbering
    }

    /// `body` is one document, unless it `has_lines`: whole events or JSON lines.
    pub(crate) fn apply(&self, body: Bytes, has_lines: bool) -> Bytes {
        if self.ids.is_empty() && self.tokens.is_empty() {
            return body;
        }
        let mut changed = Vec::with_capacity(body.len());
        if !has_lines {
            self.copy(&body, &mut changed);
            return changed.into();
        }
        for line in body.split_inclusive(|byte| *byte == b'\n') {
            let json = line.strip_prefix(b"data:").unwrap_or(line);
            changed.extend_from_slice(&line[..line.len() - json.len()]);
            self.copy(json, &mut changed);
        }
        changed.into()
    }

    fn copy(&self, json: &[u8], out: &mut Vec<u8>) {
        let mut copied = 0;
        for message in messages(json) {
            let params = object(message.get("params"));
            // The server's own requests have IDs too.
            let (value, replacements) = match message.contains_key("method") {
                true => (params.get("progressToken"), &self.tokens),
                false => (message.get("id"), &self.ids),
            };
            if let Some((value, own)) = value.and_then(|value| Some((value, replacements.get(value.get())?)))
            {
                let span = span(json, value);
                out.extend_from_slice(&json[copied..span.start]);
                out.extend_from_slice(own.as_bytes());
                copied = span.end;
            }
        }
        out.extend_from_slice(&json[copied..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(id: &str, room: u32) -> Vec<u8> {
        let params = format!(r#"{{"arguments": {{"id": {room}}}, "_meta": {{"progressToken": {id}}}}}"#);
        format!(r#"{{"params": {params}, "jsonrpc": "2.0", "id": {id}, "method": "tools/call"}}"#).into()
    }

    #[test]
    fn requests_are_equal_whatever_their_ids() {
        assert_eq!(without_ids(&call("1", 7)).unwrap(), without_ids(&call("\"twelve\"", 7)).unwrap());
        assert_ne!(without_ids(&call("1", 7)), without_ids(&call("1", 8)));
        for other in
            [r#"{"id": 1, "method": "m", "note": "jsonrpc"}"#, r#"{"jsonrpc": "2.0", "id": 1, "result": 2}"#]
        {
            assert_eq!(without_ids(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn only_the_callers_ids_are_replaced() {
        let renumbering = Renumbering::new(ids(&call("1", 7)), &ids(&call("12", 7)));
        let events = |id: u32| {
            format!(
                "event: message\ndata: {{\"jsonrpc\":\"2.0\",\"method\":\"p\",\"params\":{{\"progressToken\":{id}}}}}\r\n\r\n\
                 data: {{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"ping\"}}\n\n\
                 data:{{\"result\":{{\"id\":1}},\"jsonrpc\":\"2.0\",\"id\":{id}}}\n\n"
            )
        };
        assert_eq!(renumbering.apply(events(1).into(), true), events(12));
        let batch = |id: u32| {
            format!("[{{\"jsonrpc\": \"2.0\",\n \"id\": {id}}}, {{\"jsonrpc\": \"2.0\", \"id\": 2}}]")
        };
        assert_eq!(renumbering.apply(batch(1).into(), false), batch(12));
    }
}
