//! The questions that a source answers, and a page of commands. The queries are also the routes' parameters.

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

use super::story::{CommandResult, NOT_INDEXED};

/// Names a command by its position, or else by its ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    pub position: Option<Position>,
    pub id: Option<String>,
    /// The ID's CloudEvents source. Without it, the engine's own is tried first.
    pub source: Option<String>,
}

/// Selects commands. Times are in milliseconds since the Unix epoch, and inclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// Only positions below this one.
    pub before: Option<Position>,
    /// Only this position and later ones.
    pub from: Option<Position>,
    pub since: Option<i64>,
    pub until: Option<i64>,
    /// A prefix of the request target or of its URL, a method, or both as in `POST /pay`.
    pub path: Option<String>,
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// In any class: a status such as `402` or `4xx`, or `ordered`, `aborted`, `duplicate`, `void` or `skipped`.
    pub status: Option<String>,
    pub id: Option<String>,
    /// 50 by default, and at most 1,000.
    pub limit: Option<usize>,
    #[serde(default, rename = "oldestFirst")]
    pub oldest_first: bool,
}

/// Commands, newest first unless the query says otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Page {
    pub commands: Vec<Row>,
    /// The [`Query::before`] of the next page, or its [`Query::from`] if the oldest come first. `None` on the last one.
    pub next: Option<Position>,
    /// The source has the entries from `earliest` to just before `head`.
    pub earliest: Position,
    pub head: Position,
    /// A scan reached its limit. The notes say where.
    pub incomplete: bool,
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Row {
    pub position: Position,
    pub time: i64,
    /// Empty for a malformed record, like its source and type.
    pub id: String,
    pub source: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub method: Option<String>,
    pub target: Option<String>,
    /// One for each class that receives it.
    pub outcomes: Vec<RowOutcome>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowOutcome {
    pub class: String,
    pub result: CommandResult,
    pub status: Option<u16>,
    /// The application aborted its response after the status.
    #[serde(default)]
    pub aborted: bool,
}

/// Each message is a clause that says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    pub(super) fn unavailable(error: impl std::fmt::Display) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl Lookup {
    /// The route that returns the [`Story`](super::Story).
    pub fn target(&self) -> String {
        target("/v1/inspect/story", self)
    }
}

impl Query {
    /// The route that returns the [`Page`].
    pub fn target(&self) -> String {
        target("/v1/inspect/commands", self)
    }

    /// # Errors
    /// Fails if the status filter could never match.
    pub fn validate(&self) -> Result<(), Error> {
        match self.status.as_deref().map(status_word).as_deref().map(str::as_bytes) {
            None
            | Some(b"ordered" | b"aborted" | b"duplicate" | b"reused" | b"void" | b"skipped")
            | Some([b'1'..=b'5', b'x', b'x'] | [b'1'..=b'9', b'0'..=b'9', b'0'..=b'9']) => Ok(()),
            Some(_) => Err(Error::Invalid(
                "the status must be like 402 or 4xx, or one of ordered, aborted, duplicate, void and skipped"
                    .into(),
            )),
        }
    }
}

impl Page {
    /// Whether asking the same agent again gives a more complete page.
    pub fn is_indexing(&self) -> bool {
        self.notes.iter().any(|note| note == NOT_INDEXED)
    }
}

/// The first word of a status filter, in lower case, as `402` of `402 Payment Required`.
pub(super) fn status_word(typed: &str) -> String {
    let mut words = typed.split_whitespace();
    let first = words.next().unwrap_or_default();
    // A second status would be ignored silently, so it makes the filter invalid.
    let has_second = words.any(|word| word.starts_with(|character: char| character.is_ascii_digit()));
    if has_second { typed.to_owned() } else { first.to_ascii_lowercase() }
}

fn target(path: &str, parameters: &impl Serialize) -> String {
    let parameters = serde_json::to_value(parameters).unwrap_or_default();
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    for (name, value) in parameters.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        query.append_pair(name, &value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    format!("{path}?{}", query.finish())
}
