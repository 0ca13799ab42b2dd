//! The error type of the replica's journal.

use std::io::{self, ErrorKind};

use rustix::io::Errno;

/// The attempt in an error that shows damage.
const VERIFY: &str = "verify";

/// The journal failed, so the replica's guarantees no longer hold.
#[derive(Debug, thiserror::Error)]
#[error("cannot {attempt} the journal: {detail}")]
pub struct Error {
    /// The operation that failed: `open`, `read`, `write` or `verify`.
    pub attempt: &'static str,
    /// The underlying error.
    pub detail: String,
}

impl Error {
    /// Converts the error of an `attempt`.
    pub(super) fn during<E: ToString>(attempt: &'static str) -> impl Fn(E) -> Self {
        move |error| Self { attempt, detail: error.to_string() }
    }

    /// The same for a file that must exist and be readable. A file system with checksums reports damage as an I/O error.
    pub(super) fn reading(attempt: &'static str) -> impl Fn(io::Error) -> Self {
        move |error| {
            let is_damage = matches!(
                error.kind(),
                ErrorKind::InvalidData | ErrorKind::NotFound | ErrorKind::UnexpectedEof
            ) || matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::BADMSG));
            Self::during(if is_damage { VERIFY } else { attempt })(error)
        }
    }

    /// A file no longer has what was written to it.
    pub(super) fn damaged(detail: impl Into<String>) -> Self {
        Self { attempt: VERIFY, detail: detail.into() }
    }

    pub(super) fn is_damage(&self) -> bool {
        self.attempt == VERIFY
    }

    /// A row is intact, but this build cannot decode it.
    pub(super) fn corrupt(what: &str) -> Self {
        Self { attempt: "read", detail: format!("{what} cannot be decoded") }
    }
}
