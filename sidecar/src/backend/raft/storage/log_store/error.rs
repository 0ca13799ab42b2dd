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

/// The operation of an error that proves damage: stored data fails its checksum, or is missing.
const VERIFY: &str = "verify";

/// Returns the description of the damage if `message` contains that of such an error, however it was wrapped.
pub(crate) fn damage_in(message: &str) -> Option<&str> {
    let (_, detail) = message.split_once(&Error::damage(String::new()).to_string())?;
    detail.lines().next()
}

impl Error {
    /// An error that proves damage. A failing disk, a lock or a format of a newer release prove none.
    pub(super) fn damage(detail: String) -> Self {
        Self { attempt: VERIFY, detail }
    }

    pub(crate) fn is_damage(&self) -> bool {
        self.attempt == VERIFY
    }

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
