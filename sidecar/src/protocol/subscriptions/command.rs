//! Turns an event into the command that a class receives. No I/O.

use std::collections::BTreeMap;

use decree_wire::attributes::{CONTENT_TYPE, TRACEPARENT, TRACESTATE, TYPE_OUTCOME, TYPE_RESERVED, name};
use decree_wire::command::{Command, Request};
use decree_wire::record::{self, MAX_ID};
use decree_wire::subscription::MAX_HOPS;

use super::record::{Event, Reason};
use crate::protocol::cloud_event::Header;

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
    let mut content =
        if shortens_headers { event.content.with_short_headers() } else { event.content.clone() };
    content.headers.push(Header::attribute(name::HOPS, event.hops.to_string()));
    let mut extensions: BTreeMap<_, _> =
        content.attributes().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let [_, id, source, kind, time] = [name::SPECVERSION, name::ID, name::SOURCE, name::TYPE, name::TIME]
        .map(|name| extensions.remove(name));
    let [content_type, traceparent, tracestate] =
        [CONTENT_TYPE, TRACEPARENT, TRACESTATE].map(|name| content.plain_header(name).map(str::to_owned));
    let is_valid = kind.as_ref().is_some_and(|kind| kind == TYPE_OUTCOME || !kind.starts_with(TYPE_RESERVED))
        && [&id, &source].iter().all(|text| text.as_ref().is_some_and(|text| text.len() <= MAX_ID));
    let payload = content.data.clone();
    let command = Command {
        id,
        source,
        kind,
        time,
        content_type,
        traceparent,
        tracestate,
        extensions,
        payload,
        ..Command::default()
    };
    if !is_valid || record::check_limits(&record::encode_command(&command)).is_err() {
        return Err(Reason::Invalid);
    }
    let request = path.map(|path| Request {
        method: "POST".into(),
        target: path.into(),
        headers: content.http_headers().map(|(name, value)| (name, value.into())).collect(),
    });
    Ok(Command { request, ..command })
}
