//! Log entries.

use crate::command::Command;
use crate::control::Control;
use crate::position::Position;

/// The content of the log at one position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's position.
    pub position: Position,
    /// The backend's clock at append time, in milliseconds since the Unix epoch. It may go backward; replicas
    /// make it monotonic.
    pub log_time: i64,
    /// The entry's content.
    pub body: Body,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// A command for the application.
    Command(Command),
    /// An instruction for the replica.
    Control(Control),
    /// A record with incomplete or invalid headers, and the reason. Every replica ignores it.
    Void(String),
}
