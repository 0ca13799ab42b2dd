//! The questions that a source answers, and a page of commands. The queries are also the routes' parameters.

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

use super::story::CommandResult;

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
    /// A prefix of the request target.
    pub path: Option<String>,
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// In any class: a status such as `402` or `4xx`, or `ordered`, `duplicate`, `void` or `skipped`.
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
    #[must_use]
    pub fn target(&self) -> String {
        target("/v1/inspect/story", self)
    }
}

impl Query {
    /// The route that returns the [`Page`].
    #[must_use]
    pub fn target(&self) -> String {
        target("/v1/inspect/commands", self)
    }

    /// # Errors
    /// Fails if the status filter could never match.
    pub fn validate(&self) -> Result<(), Error> {
        match self.status.as_deref().map(str::as_bytes) {
            None
            | Some(b"ordered" | b"duplicate" | b"void" | b"skipped")
            | Some([b'1'..=b'5', b'x', b'x'] | [b'1'..=b'9', b'0'..=b'9', b'0'..=b'9']) => Ok(()),
            Some(_) => Err(Error::Invalid(
                "the status must be like 402 or 4xx, or one of ordered, duplicate, void and skipped".into(),
            )),
        }
    }

    /// Applies the filters that need no outcome.
    pub(super) fn selects_request(&self, row: &Row) -> bool {
        self.since.is_none_or(|since| row.time >= since)
            && self.until.is_none_or(|until| row.time <= until)
            && self.path.iter().all(|path| row.target.as_ref().is_some_and(|target| target.starts_with(path)))
            && self.kind.iter().all(|kind| *kind == row.kind)
            && self.id.iter().all(|id| *id == row.id)
    }

    pub(super) fn selects_outcomes(&self, row: &Row) -> bool {
        let Some(wanted) = &self.status else { return true };
        row.outcomes.iter().any(|outcome| match (&outcome.result, outcome.status) {
            (_, Some(status)) => status.to_string().starts_with(wanted.trim_end_matches('x')),
            (CommandResult::Ordered, _) => wanted == "ordered",
            (CommandResult::Duplicate { .. } | CommandResult::Reused { .. }, _) => wanted == "duplicate",
            (CommandResult::Void { .. }, _) => wanted == "void",
            (CommandResult::Skipped, _) => wanted == "skipped",
            _ => false,
        })
    }
}

fn target(path: &str, parameters: &impl Serialize) -> String {
    let parameters = serde_json::to_value(parameters).unwrap_or_default();
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    for (name, value) in parameters.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        query.append_pair(name, &value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    format!("{path}?{}", query.finish())
}
