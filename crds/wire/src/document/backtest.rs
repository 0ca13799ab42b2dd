//! How `decree replay` configures its sidecar, and the file that it reads from it. Not a stable API.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::position::Position;
use crate::settings::ClassSettings;

/// How much of a request target and of a payload is kept to describe a command.
const EXCERPT_BYTES: usize = 200;
/// The value of [`CommandOutcome::body`] for a response that the application aborted.
pub const ABORTED_BODY: &str = "(aborted)";

/// Makes a sidecar write each command's outcome to a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backtest {
    /// Gets one [`CommandOutcome`] for each command, as JSON Lines. It is created just before the first delivery.
    pub file: PathBuf,
    /// What these settings leave out of the digest is not compared, like what the log's settings leave out.
    pub class: ClassSettings,
}

/// Lets a backtest make the calls that have no record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveCalls {
    /// The names of the upstreams that may be called.
    pub upstreams: Vec<String>,
    /// Limit on the calls to all of them.
    pub limit: u64,
    /// A file that grows by one byte before each call, including those that the limit refuses.
    pub counter: PathBuf,
}

/// A response including the parts that are not compared. Its file holds `null` if the command was not delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeOutcome {
    /// The HTTP status.
    pub status: u16,
    /// The end-to-end headers.
    pub headers: Vec<(String, Vec<u8>)>,
    /// Empty if it was omitted.
    pub body: Vec<u8>,
    /// The size of a body that was too large to keep.
    pub omitted_bytes: Option<u64>,
}

impl WholeOutcome {
    /// Its file, given [`Backtest::file`]. That appears only once it is complete.
    pub fn file(outcomes: &Path) -> PathBuf {
        outcomes.with_extension("whole")
    }
}

/// A command, and the part of the application's response that is compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandOutcome {
    /// The command's position.
    pub position: Position,
    /// The method and the target, or else the type.
    pub request: String,
    /// The start of the payload.
    pub payload: String,
    /// `None` if the command was not delivered, or its response is not compared.
    pub status: Option<u16>,
    /// Without the ignored fields. A large or binary body is replaced by its length and hash.
    pub body: String,
}

impl CommandOutcome {
    /// Describes a command that has no response yet.
    pub fn new(position: Position, command: &Command) -> Self {
        let excerpt =
            |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(EXCERPT_BYTES)]).into_owned();
        let request = match &command.request {
            Some(request) => format!("{} {}", request.method, excerpt(request.target.as_bytes())),
            None => excerpt(command.kind.as_deref().unwrap_or("(no type)").as_bytes()),
        };
        Self { position, request, payload: excerpt(&command.payload), ..Self::default() }
    }
}
