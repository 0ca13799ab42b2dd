//! A log entry as an export stores it.

use std::collections::BTreeMap;

use bytes::Bytes;
use decree_wire::command::{Command, Request};
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::record::{MAX_HEADERS, Record};
use serde::{Deserialize, Serialize};

use crate::backup::error::Error;
use crate::log::{EntryFingerprint, StoredEntry};

/// The postcard layout.
#[derive(Serialize, Deserialize)]
struct Layout {
    position: Position,
    log_time: i64,
    /// Kept only where a snapshot may end, because its replica checks it. It does not compress.
    mark: Option<EntryFingerprint>,
    body: BodyLayout,
}

/// A command is not stored as a record, because encoding one adds headers, which could exceed a limit and void it.
#[derive(Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "only one exists at a time")]
enum BodyLayout {
    Command(#[serde(with = "CommandLayout")] Command),
    Control { kind: String, value: Bytes },
    Void(String),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Command")]
struct CommandLayout {
    id: Option<String>,
    source: Option<String>,
    kind: Option<String>,
    time: Option<String>,
    content_type: Option<String>,
    version: Option<u32>,
    traceparent: Option<String>,
    tracestate: Option<String>,
    head: Option<Position>,
    extensions: BTreeMap<String, String>,
    #[serde(with = "request")]
    request: Option<Request>,
    payload: Bytes,
}

mod request {
    use serde::{Deserializer, Serializer};

    use super::{Deserialize, Request, Serialize};

    pub(super) fn serialize<S: Serializer>(request: &Option<Request>, to: S) -> Result<S::Ok, S::Error> {
        request.as_ref().map(|Request { method, target, headers }| (method, target, headers)).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Request>, D::Error> {
        Ok(Option::deserialize(from)?.map(|(method, target, headers)| Request { method, target, headers }))
    }
}

/// `ends_snapshot` is needed for a handover's snapshot, which can end at any entry.
pub(crate) fn encode(
    StoredEntry { entry: Entry { position, log_time, body }, mark }: StoredEntry,
    ends_snapshot: bool,
) -> Result<Vec<u8>, Error> {
    let mark = (ends_snapshot || matches!(body, Body::Control(Control::Snapshot(_) | Control::Settings(_))))
        .then_some(mark);
    let body = match body {
        Body::Command(command) => BodyLayout::Command(command),
        Body::Control(control) => {
            let value = control.encode().map_err(|error| {
                Error::Refused(format!(
                    "the entry at position {position} is a {error}; export only up to the position before it"
                ))
            })?;
            BodyLayout::Control { kind: control.kind().to_owned(), value: value.into() }
        }
        Body::Void(why) => BodyLayout::Void(why),
    };
    postcard::to_stdvec(&Layout { position, log_time, mark, body }).map_err(Error::malformed)
}

/// Decodes only the position.
pub(crate) fn position(bytes: &[u8]) -> Result<Position, Error> {
    postcard::from_bytes(bytes).map_err(Error::malformed)
}

pub(crate) fn decode(bytes: Bytes) -> Result<StoredEntry, Error> {
    let Layout { position, log_time, mark, body } =
        postcard::from_bytes(&bytes).map_err(|_| Error::malformed("an entry cannot be decoded"))?;
    let invalid = |why: &str| Error::malformed(format!("the entry at position {position} is invalid: {why}"));
    let body = match body {
        BodyLayout::Command(command) => {
            let headers = command.extensions.len()
                + command.request.as_ref().map_or(0, |request| request.headers.len());
            if headers > MAX_HEADERS {
                return Err(invalid("it has too many headers"));
            }
            Body::Command(command)
        }
        BodyLayout::Control { kind, value } => match Control::decode(&kind, &value) {
            Control::Unknown { reason, .. } => return Err(invalid(&reason)),
            control => Body::Control(control),
        },
        BodyLayout::Void(why) => Body::Void(why),
    };
    let mark = mark.unwrap_or_else(|| fingerprint(bytes, log_time));
    Ok(StoredEntry { entry: Entry { position, log_time, body }, mark })
}

/// The fingerprint of an entry that has no original one.
pub(crate) fn fingerprint(content: Bytes, log_time: i64) -> EntryFingerprint {
    EntryFingerprint::of(&Record { value: Some(content), headers: Vec::new() }, log_time, None)
}
