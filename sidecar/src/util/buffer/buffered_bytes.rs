//! Immutable bytes that know whether they take memory or space in the spool.

use std::fmt;
use std::ops::{Deref, RangeBounds};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The content of a buffer, or any other bytes. Cheap to clone. It compares and serializes like [`Bytes`].
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BufferedBytes {
    bytes: Bytes,
    #[serde(skip)]
    is_spooled: bool,
}

impl BufferedBytes {
    pub(super) fn new(bytes: Bytes, is_spooled: bool) -> Self {
        Self { bytes, is_spooled }
    }

    /// Whether the bytes are in a file, so that holding them takes no memory.
    pub(crate) fn is_spooled(&self) -> bool {
        self.is_spooled
    }

    /// A part of the bytes, which keeps all of them alive.
    pub(crate) fn slice(&self, range: impl RangeBounds<usize>) -> Self {
        Self::new(self.bytes.slice(range), self.is_spooled)
    }

    /// The same bytes, without a copy. They still count toward their pool.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }
}

/// Wraps bytes that are in memory.
impl<T: Into<Bytes>> From<T> for BufferedBytes {
    fn from(bytes: T) -> Self {
        Self::new(bytes.into(), false)
    }
}

impl Deref for BufferedBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for BufferedBytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl PartialEq for BufferedBytes {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for BufferedBytes {}

impl fmt::Debug for BufferedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes.fmt(f)
    }
}
