//! Turns requests and responses into what may be shown: without credentials or entropy, and of bounded size. No I/O.

use bytes::Bytes;
use decree_wire::attributes::{CONTENT_TYPE, TYPE_COMMAND, TYPE_HTTP, header, name};
use decree_wire::command::{Command, Identity};

use super::story::{AddedValue, Call, CallRequest, Payload, Request, Response, Story};
use super::{answer, enrichment};
use crate::app::Outcome;
use crate::mask;
use crate::protocol::call_request::json_rpc::RPC_IDS;
use crate::protocol::call_request::lane;
use crate::protocol::call_request::summary::RequestSummary;
use crate::protocol::calls::message::RecordedResponse;
use crate::protocol::calls::usage::{Usage, UsageReader};
use crate::protocol::note::CallId;
use crate::util::buffer::BufferPool;
use crate::util::readable::form::{self, FormField};
use crate::util::readable::{self, MAX_DECOMPRESSED_BYTES, MAX_TEXT_BYTES, Readable};

/// Limit on a story's events, and on each class's calls.
pub(super) const MAX_ITEMS: usize = 64;
/// Prefixes of the request headers whose values are shown. The log does not say which others were credentials.
const PLAIN_HEADERS: [&str; 14] = [
    "accept",
    "cache-control",
    "ce-",
    "content-",
    header::DUE_TIME,
    header::SCHEDULE,
    "host",
    header::IDEMPOTENCY_KEY,
    "if-",
    "prefer",
    "trace",
    "user-agent",
    "x-correlation-id",
    "x-request-id",
];

impl Payload {
    /// Decodes the declared charset, and cuts a large or binary body.
    pub fn new(content_type: Option<&str>, body: &[u8]) -> Self {
        let Readable { text, is_binary, is_cut } = Readable::new(content_type, body);
        let content_type = content_type.map(str::to_owned);
        Self { content_type, bytes: body.len() as u64, text, binary: is_binary, cut: is_cut }
    }

    /// Like [`Self::new`], for a body that may be compressed.
    pub fn decompressed(content_type: Option<&str>, content_encoding: Option<&str>, body: &[u8]) -> Self {
        Self::new(content_type, &readable::decompressed(content_encoding, body))
    }

    /// Whether decompression may have stopped early, so that the body has more than [`Self::bytes`].
    pub fn may_be_larger(&self) -> bool {
        self.bytes == MAX_DECOMPRESSED_BYTES as u64 + 1
    }

    /// The decoded fields of a URL-encoded or multipart form. Empty for any other body.
    pub fn form(&self) -> Vec<FormField> {
        form::fields(self.content_type.as_deref().unwrap_or_default(), &self.text)
    }
}

impl Response {
    /// Hides credentials, decodes and cuts the body, and reassembles a model's stream. Names are in lower case.
    pub fn new(status: u16, headers: &[(String, Bytes)], body: &[u8]) -> Self {
        let mut content_types = headers.iter().filter(|(name, _)| name == CONTENT_TYPE);
        let content_type = content_types.find_map(|(_, value)| str::from_utf8(value).ok());
        let body = readable::decompressed(readable::content_encoding(headers).as_deref(), body);
        Self {
            status,
            headers: response_headers(headers),
            body: Payload::new(content_type, &body),
            answer: answer::reassemble(&String::from_utf8_lossy(&body), MAX_TEXT_BYTES),
        }
    }

    pub(super) fn of_outcome(outcome: &Outcome) -> Self {
        let mut response = Self::new(outcome.status, &outcome.headers, &outcome.body);
        if let Some(omitted) = outcome.omitted {
            response.body.bytes = omitted.bytes;
            response.body.cut = true;
        }
        response
    }
}

pub(super) fn response_headers(headers: &[(String, Bytes)]) -> Vec<(String, String)> {
    let is_shown = |name: &str| {
        [header::STREAM_STOPPED, header::ABORTED].contains(&name) || !name.starts_with(header::RESERVED)
    };
    let headers = headers.iter().filter(|(name, _)| is_shown(name));
    headers.map(|(name, value)| (name.clone(), mask::header_value(name, value))).collect()
}

/// The command's CloudEvents type.
pub(super) fn kind(command: &Command) -> &str {
    command.kind.as_deref().unwrap_or(if command.request.is_some() { TYPE_HTTP } else { TYPE_COMMAND })
}

/// Sets the story's request, enrichment and trace.
pub(super) fn add_request(story: &mut Story, identity: &Identity, command: &Command) {
    let is_enriched = command.extensions.contains_key(name::ENRICHED);
    let (original, added) = is_enriched.then(|| enrichment::separate(command)).flatten().unzip();
    if is_enriched && original.is_none() {
        story.notes.push(
            "The body includes enriched values, and the client's own body cannot be recovered from it."
                .into(),
        );
    }
    for (pointer, value) in added.into_iter().flatten() {
        story
            .enrichment
            .push(AddedValue { pointer, value: Payload::new(Some("application/json"), value.as_bytes()) });
    }
    let command = original.as_ref().unwrap_or(command);
    let request = command.request.as_ref();
    let field = |name: &str, value: &[u8], is_plain: bool| match is_plain && !mask::is_credential(name) {
        true => (name.to_owned(), String::from_utf8_lossy(value).into_owned()),
        false => (name.to_owned(), mask::MASKED.to_owned()),
    };
    let headers = request.into_iter().flat_map(|request| request.client_headers());
    let attributes = (command.extensions.iter().map(|(name, value)| (name.as_str(), value)))
        .filter(|(attribute, _)| ![name::ENTROPY, name::ENRICHED, name::PROPOSER].contains(attribute))
        .chain(command.time.iter().map(|time| (name::TIME, time)));
    story.trace_id =
        command.traceparent.as_deref().and_then(|parent| parent.split('-').nth(1)).map(str::to_owned);
    story.request = Some(Request {
        id: identity.id.clone(),
        source: identity.source.clone(),
        kind: kind(command).to_owned(),
        method: request.map(|request| request.method.clone()),
        target: request.map(|request| mask::target(&request.target)),
        headers: headers
            .map(|(name, value)| {
                field(name, value, PLAIN_HEADERS.iter().any(|plain| name.starts_with(plain)))
            })
            .collect(),
        attributes: attributes.map(|(name, value)| field(name, value.as_bytes(), true)).collect(),
        body: Payload::decompressed(
            command.content_type.as_deref(),
            readable::encoding_of(command).as_deref(),
            &command.payload,
        ),
    });
}

pub(super) fn call(
    CallId { hash, occurrence }: CallId,
    request: Option<RequestSummary>,
    encoded: Option<&[u8]>,
    buffers: &BufferPool,
) -> Call {
    let recorded = encoded.and_then(|encoded| RecordedResponse::decode(encoded, buffers));
    let usage = usage(request.as_ref(), recorded.as_ref());
    let canceled = recorded.as_ref().is_some_and(RecordedResponse::is_canceled);
    let response = recorded.map(|mut recorded| {
        recorded.headers.retain(|(name, _)| name != RPC_IDS);
        if recorded.end().is_failure() {
            recorded.headers.push((header::ABORTED.into(), Bytes::from_static(b"true")));
        }
        Response::new(recorded.status, &recorded.headers, &recorded.body)
    });
    let request_hash = lane::request(&hash).to_owned();
    let request = request.map(call_request);
    Call { request, request_hash, occurrence, response, usage, canceled, ..Call::default() }
}

/// Without its request, as in a snapshot, a call is a model's if its response counts tokens.
fn usage(request: Option<&RequestSummary>, response: Option<&RecordedResponse>) -> Option<Usage> {
    let mut reader = UsageReader::new(response.and_then(RecordedResponse::unit));
    if let Some(response) = response {
        reader.push(&response.body);
    }
    let usage = reader.finish();
    match request.and_then(|request| request.model.as_ref()) {
        Some(call) => Some(Usage { model: usage.model.or_else(|| call.name.clone()), ..usage }),
        None => usage.has_tokens().then_some(usage),
    }
}

fn call_request(summary: RequestSummary) -> CallRequest {
    let RequestSummary { method, service, upstream, path, prompt, .. } = summary;
    let prompt = prompt.map(|prompt| Payload::new(Some("text/plain; charset=utf-8"), prompt.as_bytes()));
    CallRequest { method, service, upstream, path, prompt }
}

/// Takes calls up to the limit, and notes how many are left.
pub(super) fn first_calls(story: &mut Story, calls: impl ExactSizeIterator<Item = Call>) -> Vec<Call> {
    if calls.len() > MAX_ITEMS {
        story.note_incomplete(format!("{} more calls are left out.", calls.len() - MAX_ITEMS));
    }
    calls.take(MAX_ITEMS).collect()
}
