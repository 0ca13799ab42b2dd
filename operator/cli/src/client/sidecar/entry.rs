//! Log entries as `GET /v1/decisions` streams them, and their one-line description.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;
use decree_sidecar::inspect::Payload;
use decree_sidecar::mask;
use decree_wire::attributes::{TYPE_CONTROL_PREFIX, TYPE_SCHEDULE, TYPE_TOTALS};
use decree_wire::command::{Command, Request};
use decree_wire::settings::Settings;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::note;
use crate::render::{body, secrets};
use crate::util::output::excerpt;

/// More than the largest payload in a stream takes with JSON escapes.
const MAX_LINE_BYTES: usize = 16 << 20;
/// The number of characters shown of a path or a payload.
const EXCERPT_LENGTH: usize = 200;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    pub(crate) position: u64,
    pub(crate) time: String,
    /// Only commands have an ID and a source.
    pub(crate) id: Option<String>,
    pub(crate) source: Option<String>,
    #[serde(rename = "type")]
    kind: String,
    method: Option<String>,
    target: String,
    contenttype: Option<String>,
    contentencoding: Option<String>,
    data: Option<Box<RawValue>>,
    data_base64: Option<String>,
    #[serde(rename = "omittedBytes")]
    omitted_bytes: Option<u64>,
    void: Option<String>,
    subscription: Option<SubscriptionRecord>,
    /// The line that the sidecar sent.
    #[serde(skip)]
    pub(crate) json: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct SubscriptionRecord {
    name: String,
    /// For each of its events, the position of the command that caused it.
    causes: Vec<u64>,
    sent: Option<u64>,
    /// Describes a refusal, a resend or a request.
    control: Option<String>,
}

impl SubscriptionRecord {
    fn describe(&self) -> String {
        let what = match (self.causes.as_slice(), self.sent) {
            ([], None) => self.control.clone().unwrap_or_else(|| "has no new events".into()),
            ([], Some(count)) => format!("has sent event {count}"),
            ([cause], _) => format!("event of position {cause}"),
            (all @ [first, .., last], _) => format!("{} events of positions {first} to {last}", all.len()),
        };
        format!("(subscription {}) {what}", self.name)
    }
}

impl Entry {
    pub(crate) fn parse(json: String) -> Result<Self> {
        let entry = serde_json::from_str(&json).context("cannot parse a log entry")?;
        Ok(Self { json, ..entry })
    }

    /// Also true for a subscription's record that holds only progress.
    pub(crate) fn is_control(&self) -> bool {
        self.id.is_none() && self.kind.starts_with(TYPE_CONTROL_PREFIX)
            || self.subscription.as_ref().is_some_and(|record| record.causes.is_empty())
    }

    /// The subscription whose record this is.
    pub(crate) fn subscription(&self) -> Option<&str> {
        self.subscription.as_ref().map(|record| record.name.as_str())
    }

    /// Whether a class with `replicate` may receive the command, which it does only as an HTTP request.
    pub(crate) fn may_be_request(&self, settings: Option<&Settings>) -> bool {
        match self.kind.as_str() {
            TYPE_SCHEDULE => true,
            TYPE_TOTALS => settings
                .and_then(|settings| settings.totals.as_ref())
                .is_none_or(|totals| totals.deliver.is_some()),
            _ => self.method.is_some(),
        }
    }

    /// Whether this is a step of a snapshot round.
    pub(crate) fn is_snapshot(&self) -> bool {
        self.is_control() && self.kind.strip_prefix(TYPE_CONTROL_PREFIX) == Some("snapshot")
    }

    pub(crate) fn is_trigger(&self) -> bool {
        self.kind == TYPE_SCHEDULE
    }

    /// Where an agent's API has the state of this command or event.
    pub(crate) fn lookup_path(&self) -> String {
        match self.subscription() {
            Some(_) => command_path(&self.position.to_string(), ""),
            None => command_path(
                self.id.as_deref().unwrap_or_default(),
                self.source.as_deref().unwrap_or_default(),
            ),
        }
    }

    /// The value of a settings entry, without its entropy key.
    pub(crate) fn settings(&self) -> Option<Settings> {
        let is_settings =
            self.is_control() && self.kind.strip_prefix(TYPE_CONTROL_PREFIX) == Some("settings");
        if !is_settings {
            return None;
        }
        serde_json::from_str(self.data.as_ref()?.get()).ok()
    }

    /// The parts of the command by which rules match it.
    pub(crate) fn command(&self) -> Command {
        let request = |method| Request { method, target: self.target.clone(), headers: Vec::new() };
        Command {
            request: self.method.clone().map(request),
            content_type: self.contenttype.clone(),
            ..Command::default()
        }
    }

    fn body(&self) -> Payload {
        let bytes = match (&self.data, &self.data_base64) {
            (Some(data), _) => serde_json::from_str::<String>(data.get())
                .unwrap_or_else(|_| data.get().to_owned())
                .into_bytes(),
            (None, Some(encoded)) => STANDARD.decode(encoded).unwrap_or_default(),
            (None, None) => Vec::new(),
        };
        Payload::decompressed(self.contenttype.as_deref(), self.contentencoding.as_deref(), &bytes)
    }

    /// The entry without the secrets in its query and its body.
    pub(crate) fn masked(&self) -> Result<Self> {
        match self.masked_line().context("cannot mask a log entry")? {
            Some(line) => Self::parse(line),
            None => Ok(self.clone()),
        }
    }

    /// `None` if it has no secret.
    fn masked_line(&self) -> serde_json::Result<Option<String>> {
        let mut changed = BTreeMap::new();
        let target = mask::target(&self.target);
        if target != self.target {
            changed.insert("target".to_owned(), to_raw_value(&target)?);
        }
        changed.extend(self.masked_data()?.map(|data| ("data".to_owned(), data)));
        if changed.is_empty() {
            return Ok(None);
        }
        let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_str(&self.json)?;
        if changed.contains_key("data") && fields.remove("data_base64").is_some() {
            fields.remove("contentencoding");
        }
        fields.extend(changed);
        serde_json::to_string(&fields).map(Some)
    }

    /// The value of `data` for a body with a secret. One that is compressed or not in UTF-8 becomes text.
    fn masked_data(&self) -> serde_json::Result<Option<Box<RawValue>>> {
        if self.id.is_none() {
            return Ok(None);
        }
        let data = match &self.data {
            Some(data) => data.to_owned(),
            None => to_raw_value(&self.body().text)?,
        };
        let masked = secrets::mask(data.get());
        (masked != data.get()).then(|| RawValue::from_string(masked)).transpose()
    }

    /// The request or the type, followed by the start of the payload.
    pub(crate) fn describe(&self) -> String {
        if self.is_control()
            && let Some(data) = &self.data
            && let Some(step) = note::describe_handover(data.get())
        {
            return excerpt(&step, 2 * EXCERPT_LENGTH);
        }
        let head = match (&self.void, &self.method) {
            (Some(why), _) => format!("(void: {why})"),
            (None, Some(method)) => format!("{method} {}", self.target),
            (None, None) => {
                self.subscription.as_ref().map_or_else(|| self.kind.clone(), SubscriptionRecord::describe)
            }
        };
        let payload = self
            .omitted_bytes
            .map_or_else(|| body::summary(&self.body()), |bytes| format!("({bytes} bytes)"));
        let head = excerpt(&head, EXCERPT_LENGTH);
        let payload = excerpt(payload.trim(), EXCERPT_LENGTH);
        format!("{head} {payload}").trim_end().to_owned()
    }
}

/// A stream of entries, which follows the log.
#[derive(Debug)]
pub(crate) struct Entries {
    body: Incoming,
    buffer: BytesMut,
}

impl Entries {
    pub(super) fn new(body: Incoming) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    /// Waits for the next entry, for as long as the log is idle. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Entry> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(searched + end + 1);
                return Entry::parse(String::from_utf8_lossy(&line).trim_end().to_owned());
            }
            searched = self.buffer.len();
            ensure!(searched <= MAX_LINE_BYTES, "a log entry is longer than {MAX_LINE_BYTES} bytes");
            let frame = self.body.frame().await.context("the sidecar ended the stream")?;
            let frame = frame.context("lost the connection to the sidecar")?;
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
}

/// Where an agent's API has the state of a command.
pub(crate) fn command_path(id: &str, source: &str) -> String {
    let [id, source] = [id, source].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
    format!("/v1/commands/{id}?source={source}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handover_note_is_a_sentence_unless_its_step_is_unknown() {
        for (step, expected) in [
            (
                r#""begin":{"request":{"revision":"v2"}}"#,
                "(handover of a) a-0 begins a handover to revision v2",
            ),
            (r#""begin":{"request":{"revision":null}}"#, "(handover of a) a-0 asks for a final snapshot"),
            (r#""abort":{"why":"no\nstate"}"#, "(handover of a) a-0 aborts: no\\nstate"),
            (r#""later":{}"#, "dev.decree.control.barrier {"),
        ] {
            let agent = format!(r#"a-0 {{"class":"a","handover":{{{step}}}}}"#);
            let json = serde_json::json!({"type": "dev.decree.control.barrier", "data": {"agent": agent}});
            let line = Entry::parse(json.to_string()).unwrap().describe();
            assert!(line.starts_with(expected), "{line}");
        }
    }

    #[test]
    fn every_kind_of_entry_is_one_readable_line() {
        for (json, expected) in [
            (r#"{"id":"a","method":"PUT","target":"/x?y","data":{"n":1e400}}"#, r#"PUT /x?y {"n":1e400}"#),
            (
                r#"{"id":"a","method":"PUT","target":"/p","data":"package a\n\u001b\n"}"#,
                "PUT /p package a\\n\\u{1b}",
            ),
            (r#"{"id":"a","method":"DELETE","target":"/p"}"#, "DELETE /p"),
            (r#"{"id":"a","type":"order","data_base64":"/w=="}"#, "order (1 bytes, binary)"),
            (
                r#"{"type":"order","contenttype":"text/plain; charset=latin1","data_base64":"Wm/r"}"#,
                "order Zoë",
            ),
            (
                r#"{"type":"order","contentencoding":"deflate","data_base64":"eJwrLM3MS04FAAkOAoY="}"#,
                "order quince",
            ),
            (r#"{"id":"a","type":"order","omittedBytes":2000000}"#, "order (2000000 bytes)"),
            (
                r#"{"subscription":{"name":"a","causes":[4]},"data":1}"#,
                "(subscription a) event of position 4 1",
            ),
            (
                r#"{"subscription":{"name":"a","causes":[4,9]}}"#,
                "(subscription a) 2 events of positions 4 to 9",
            ),
            (r#"{"subscription":{"name":"a","sent":2}}"#, "(subscription a) has sent event 2"),
            (r#"{"void":"no value"}"#, "(void: no value)"),
        ] {
            assert_eq!(Entry::parse(json.into()).unwrap().describe(), expected);
        }
    }
}
