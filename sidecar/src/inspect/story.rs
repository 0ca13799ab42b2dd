//! What a source knows about one command. Credentials are hidden, but all text is still the users': escape it.

use std::collections::BTreeMap;

use decree_wire::attributes::header;
use decree_wire::position::Position;
use decree_wire::settings::DigestOf;
use decree_wire::subscription::{CONFLICT_STATUS, UNSENT_STATUS};
use serde::{Deserialize, Serialize};

use crate::protocol::call_request::summary;
use crate::protocol::calls::usage::Usage;

/// The note of a search that stopped before it knew the log's state. The same search continues from there.
pub(super) const NOT_INDEXED: &str = "This part of the log is not indexed yet, so outcomes, calls, events and scheduled \
    commands may be missing. Ask again to index more.";

/// One command, from its request to its effects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Story {
    pub position: Position,
    /// The log time, in milliseconds since the Unix epoch. `None` if the entry is gone.
    pub time: Option<i64>,
    pub found_in: FoundIn,
    /// Another engine ordered it.
    pub imported: bool,
    /// `None` if the entry is gone, malformed or not a command. The notes then say which.
    pub request: Option<Request>,
    pub enrichment: Vec<AddedValue>,
    pub trace_id: Option<String>,
    /// `None` for a client's command.
    pub cause: Option<Cause>,
    pub classes: Vec<ClassStory>,
    /// The events that subscriptions have selected.
    pub events: Vec<Event>,
    /// Sentences about what the source does not hold.
    pub notes: Vec<String>,
    /// A scan reached its limit, or a read failed. The notes say where.
    pub incomplete: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FoundIn {
    #[default]
    Log,
    Snapshot,
    /// The request is gone.
    Trimmed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Request {
    pub id: String,
    pub source: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub method: Option<String>,
    pub target: Option<String>,
    pub headers: Vec<(String, String)>,
    /// The other CloudEvents attributes.
    pub attributes: BTreeMap<String, String>,
    /// Without the values in [`Story::enrichment`].
    pub body: Payload,
}

/// A body as it may be shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Payload {
    pub content_type: Option<String>,
    /// The size of the whole body, after decompression.
    pub bytes: u64,
    /// In hexadecimal if `binary`. In a multipart body, a description replaces each binary part.
    pub text: String,
    pub binary: bool,
    /// `text` is only the start of the body, or of one of its parts.
    pub cut: bool,
}

/// A value that enrichment added to the body.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedValue {
    pub pointer: String,
    pub value: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    /// `due` is in milliseconds since the Unix epoch.
    Schedule { name: String, due: i64 },
    /// An event of the command at `position`.
    Event { subscription: String, position: Position },
}

/// What one class did with a command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClassStory {
    pub class: String,
    pub result: CommandResult,
    pub status: Option<u16>,
    /// The application aborted its response after the status.
    pub aborted: bool,
    /// Known only for a class with handovers.
    pub revision: Option<String>,
    /// Equal for commands with the same key.
    pub key: Option<String>,
    /// In the order in which they began.
    pub calls: Vec<Call>,
    /// The log times at which a further attempt at the command was decided, after a failed call.
    pub retried_at: Vec<i64>,
    /// The log time of its cancellation.
    pub canceled_at: Option<i64>,
    /// The agents' digests differed at this position, which is the first that they compared from the command on.
    pub disputed_at: Option<Position>,
    /// What the agents' responses must agree on. `None` also if that is unknown.
    pub digest: DigestOf,
    /// Pointers to the fields that may differ.
    pub ignored: Vec<String>,
    pub ignores_field_order: bool,
}

/// `Display` gives a phrase such as "duplicate of position 7".
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "state")]
pub enum CommandResult {
    Applied,
    /// Applied with the given status, unless it repeated an ID. The source cannot check that.
    Unverified,
    /// The class receives it, but the source has no outcome.
    Ordered,
    Duplicate {
        of: Position,
    },
    /// A different command already had its ID.
    Reused {
        of: Position,
    },
    Void {
        why: String,
    },
    Skipped,
    /// The class does not receive it.
    Filtered,
    #[default]
    Unknown,
}

/// A recorded call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Call {
    /// `None` in a snapshot, and if a release before 0.8.0 made the call.
    pub request: Option<CallRequest>,
    pub request_hash: String,
    /// The number of the command's earlier calls with that hash.
    pub occurrence: u32,
    /// The log times of the first claim and of the response. A snapshot has neither.
    pub started: Option<i64>,
    pub finished: Option<i64>,
    /// `None` if none is recorded. Of a running stream, it is the part so far.
    pub response: Option<Response>,
    /// Set for a call to a model.
    pub usage: Option<Usage>,
    /// The command's cancellation cut or refused it.
    pub canceled: bool,
}

impl Call {
    /// Whether the response is a stream that has not ended.
    pub fn is_streaming(&self) -> bool {
        self.response.is_some() && self.started.is_some() && self.finished.is_none()
    }
}

/// What the log has of a call's request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CallRequest {
    pub method: String,
    /// The origin, or `upstream NAME` if the application called the sidecar's URL.
    pub service: String,
    /// The upstream whose `matchUrl` has bound the call to that origin.
    pub upstream: Option<String>,
    /// With `*` for each segment that looks like a token.
    pub path: String,
    /// What a model was asked, since its last message.
    pub prompt: Option<Payload>,
}

impl CallRequest {
    /// Such as `POST https://bank.example/refunds`.
    pub fn line(&self) -> String {
        summary::line(&self.method, &self.service, &self.path)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Payload,
    /// Set if the body is a model's stream.
    pub answer: Option<Answer>,
}

impl Response {
    /// Whether its body broke off after the status.
    pub fn is_aborted(&self) -> bool {
        self.headers.iter().any(|(name, _)| name == header::ABORTED)
    }
}

/// A model's streamed answer, reassembled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Answer {
    pub model: Option<String>,
    pub text: String,
    pub reasoning: String,
    pub tool_calls: Vec<ToolCall>,
    pub finish_reason: Option<String>,
    /// The model has marked its end, with or without a reason.
    pub complete: bool,
    /// Some of the answer is left out.
    pub cut: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToolCall {
    pub name: String,
    pub arguments: String,
}

/// An event of the command, for one subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Event {
    pub subscription: String,
    /// The class that produced it.
    pub class: String,
    pub id: String,
    #[serde(rename = "type")]
    pub kind: String,
    /// The entry that holds it, and its log time.
    pub position: Position,
    pub time: i64,
    pub body: Payload,
    pub delivery: Delivery,
}

/// `Display` gives a phrase such as "refused with status 400".
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "state")]
pub enum Delivery {
    /// The log has no response of the endpoint.
    Pending,
    /// The endpoint had accepted it by this log time.
    Sent {
        time: i64,
    },
    Refused {
        status: u16,
    },
    /// It became a command for `class`, at the event's position.
    Command {
        class: String,
    },
    /// Its subscription was removed before the log had a response.
    Dropped,
    #[default]
    Unknown,
}

impl Story {
    /// Takes what an agent of `class` says about that class. Only its own agents have its deduplication window.
    pub fn merge_class(&mut self, class: &str, other: Self) {
        let known = other
            .classes
            .into_iter()
            .find(|story| story.class == class && story.result != CommandResult::Unknown);
        if let Some((story, known)) = self.classes.iter_mut().find(|story| story.class == class).zip(known) {
            *story = known;
        }
    }

    /// Whether asking the same agent again gives a more complete story.
    pub fn is_indexing(&self) -> bool {
        self.notes.iter().any(|note| note == NOT_INDEXED)
    }

    pub(super) fn note_incomplete(&mut self, note: String) {
        self.incomplete = true;
        self.notes.push(note);
    }
}

impl std::fmt::Display for CommandResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Applied => f.write_str("applied"),
            Self::Unverified => f.write_str("applied, unless it was a duplicate"),
            Self::Ordered => f.write_str("ordered, no outcome recorded"),
            Self::Duplicate { of } => write!(f, "duplicate of position {of}"),
            Self::Reused { of } => write!(f, "refused, because position {of} has the same ID"),
            Self::Void { why } => write!(f, "void: {why}"),
            Self::Skipped => f.write_str("skipped"),
            Self::Filtered => f.write_str("not for this class"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

impl std::fmt::Display for Delivery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Pending => f.write_str("pending"),
            Self::Sent { .. } => f.write_str("sent"),
            Self::Refused { status: UNSENT_STATUS } => {
                f.write_str("skipped or withheld; see `decree events`")
            }
            Self::Refused { status: CONFLICT_STATUS } => {
                write!(f, "refused with status {CONFLICT_STATUS}, possibly delivered")
            }
            Self::Refused { status } => write!(f, "refused with status {status}"),
            Self::Command { class } => write!(f, "became a command for class {class}"),
            Self::Dropped => f.write_str("dropped with its subscription"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}
