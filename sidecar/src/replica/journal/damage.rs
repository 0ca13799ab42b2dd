//! Remembers that a read has found damage, so that the replica stops even if only a client or a snapshot saw the error.

use std::sync::{Arc, OnceLock};

use super::error::Error;

/// The first damage in one of the journal's files. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct DamageFlag(Arc<OnceLock<String>>);

impl DamageFlag {
    /// Sets the flag if `error` shows damage.
    pub(super) fn observe(&self, error: &Error) {
        if error.is_damage() {
            self.0.get_or_init(|| error.detail.clone());
        }
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        self.0.get().map_or(Ok(()), |detail| Err(Error::damaged(detail)))
    }
}
