//! Why an export cannot be written, read or imported.

use std::io;

use crate::util::task::spawn_blocking;
use crate::{log, snapshot};

/// A failed export or import. Each message is a clause that says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The file is not an intact export that this version can read.
    #[error("{0}")]
    Invalid(String),
    /// The request cannot be met, and repeating it does not help.
    #[error("{0}")]
    Refused(String),
    /// The log, the store or the disk failed. It may work later.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    /// An error for content that has the right checksums.
    pub(super) fn malformed(why: impl std::fmt::Display) -> Self {
        Self::Invalid(format!("the export is malformed: {why}"))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| Self::Unavailable(error.to_string()))
    }
}

impl From<log::Error> for Error {
    fn from(error: log::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<snapshot::error::Error> for Error {
    fn from(error: snapshot::error::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Runs `work` on a thread where it may block, also on futures.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.map_err(|error| Error::Unavailable(error.to_string()))?
}
