//! The error type of the replica's journal.

/// The journal failed, so the replica's guarantees no longer hold.
#[derive(Debug, thiserror::Error)]
#[error("cannot {attempt} the journal: {detail}")]
pub struct Error {
    /// The operation that failed: `open`, `read` or `write`.
    pub attempt: &'static str,
    /// The underlying error.
    pub detail: String,
}

impl Error {
    /// Converts the error of an `attempt`.
    pub(super) fn during<E: ToString>(attempt: &'static str) -> impl Fn(E) -> Self {
        move |error| Self { attempt, detail: error.to_string() }
    }

    pub(super) fn corrupt(what: &str) -> Self {
        Self { attempt: "read", detail: format!("{what} cannot be decoded") }
    }
}
