//! The hash that identifies calls and their parts.

use sha2::{Digest, Sha256};

/// The first half of the SHA-256 of the length-prefixed fields, in hexadecimal.
pub(crate) fn hash<'a>(fields: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut hash = Sha256::new();
    for field in fields {
        hash.update((field.len() as u64).to_be_bytes());
        hash.update(field);
    }
    format!("{:.32x}", hash.finalize())
}
