//! Why a snapshot cannot be stored or read.

/// A failed snapshot operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// The store or a peer is unreachable, or rejects the request.
    #[error("{0}")]
    Unavailable(String),
    /// The file is not in the store. It may have been pruned since it was listed.
    #[error("{0} does not exist")]
    Missing(String),
    /// The file does not match its checksum.
    #[error("{0} does not match its checksum")]
    Damaged(String),
    /// The bucket has moved the file to a storage class that must be restored before it can be read.
    #[error("{0} is in an archive storage class, such as Glacier, and must be restored in the bucket first")]
    Archived(String),
    /// Any other failure, such as a full disk.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(crate) fn failed(cause: impl std::fmt::Display) -> Self {
        Self::Failed(cause.to_string())
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::failed(error)
    }
}

/// Runs file I/O or compression on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    crate::util::ambient::spawn_blocking(work).await.map_err(Error::failed)?
}
