//! Turns an event into the command that a class receives. No I/O.

use std::borrow::Cow;

use decree_wire::attributes::{CONTENT_TYPE, TRACEPARENT, TRACESTATE, TYPE_OUTCOME, TYPE_RESERVED, name};
use decree_wire::command::{Command, Request};
use decree_wire::record::{self, MAX_ID, MAX_OWN_HEADER_BYTES, MAX_OWN_HEADERS};
use decree_wire::subscription::MAX_HOPS;

use super::record::{Event, Reason};
use crate::protocol::cloud_event::CloudEvent;

/// `path` is set for a `replicate` class.
pub(crate) fn from_event(
    event: &Event,
    path: Option<&str>,
    shortens_headers: bool,
) -> Result<Command, Reason> {
    if event.why_withheld().is_some() {
        return Err(Reason::Withheld);
    }
    if event.hops > MAX_HOPS {
        return Err(Reason::TooManyHops);
    }
    let content =
        if shortens_headers { event.content.with_short_headers() } else { Cow::Borrowed(&event.content) };
    let mut command = to_command(&content);
    command.extensions.insert(name::HOPS.to_owned(), event.hops.to_string());
    if !is_valid(&command) || !is_within_limits(&command, &content) {
        return Err(Reason::Invalid);
    }
    if let Some(path) = path {
        let mut content = content.into_owned();
        content.headers.push_attribute(name::HOPS, event.hops.to_string());
        let headers = content.http_headers().map(|(name, value)| (name, value.into_owned().into())).collect();
        command.request = Some(Request { method: "POST".into(), target: path.into(), headers });
    }
    Ok(command)
}

/// If an attribute repeats, its last value counts.
fn to_command(content: &CloudEvent) -> Command {
    let header = |name| content.plain_header(name).map(str::to_owned);
    let mut command = Command {
        content_type: header(CONTENT_TYPE),
        traceparent: header(TRACEPARENT),
        tracestate: header(TRACESTATE),
        payload: content.data.clone(),
        ..Command::default()
    };
    for (attribute, value) in content.attributes() {
        match attribute {
            name::SPECVERSION => {}
            name::ID => command.id = Some(value.to_owned()),
            name::SOURCE => command.source = Some(value.to_owned()),
            name::TYPE => command.kind = Some(value.to_owned()),
            name::TIME => command.time = Some(value.to_owned()),
            _ => drop(command.extensions.insert(attribute.to_owned(), value.to_owned())),
        }
    }
    command
}

fn is_valid(Command { id, source, kind, .. }: &Command) -> bool {
    kind.as_ref().is_some_and(|kind| kind == TYPE_OUTCOME || !kind.starts_with(TYPE_RESERVED))
        && [id, source].iter().all(|text| text.as_ref().is_some_and(|text| text.len() <= MAX_ID))
}

/// The command has at most two short headers more than its event, so that of a small event need not be encoded.
fn is_within_limits(command: &Command, event: &CloudEvent) -> bool {
    let is_small = event.headers.count() <= MAX_OWN_HEADERS / 2 && event.size() <= MAX_OWN_HEADER_BYTES / 2;
    is_small || record::check_limits(&record::encode_command(command)).is_ok()
}
