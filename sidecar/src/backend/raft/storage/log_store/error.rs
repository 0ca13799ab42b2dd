//! The error type of the log store.

/// A storage failure. The store can no longer guarantee durability.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{attempt} the Raft log: {detail}")]
pub struct Error {
    /// The operation that failed, such as `open`, `read` or `write`.
    pub attempt: &'static str,
    /// The cause.
    pub detail: String,
}

impl Error {
    /// Returns a converter for I/O errors from the given operation.
    pub(super) fn io(attempt: &'static str) -> impl Fn(std::io::Error) -> Self {
        move |error| Self { attempt, detail: error.to_string() }
    }
}

impl From<Error> for std::io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}
