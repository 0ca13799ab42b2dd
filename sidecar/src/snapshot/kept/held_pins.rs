//! Keeps a volume's databases pinned from the snapshot ahead of a handover until its pause.

use std::io;
use std::path::Path;

use super::pin::{MAX_PINS, Pin, Pinning};
use crate::snapshot::ignored::Ignored;
use crate::snapshot::volume::walk::walk;

/// Dropping this releases them.
#[derive(Debug, Default)]
pub(crate) struct HeldPins(Vec<Pin>);

impl HeldPins {
    /// It blocks.
    pub(crate) fn take(volume: &Path, excluded: &Ignored, pinning: Pinning) -> io::Result<Self> {
        let mut pins = Vec::new();
        walk(volume, excluded, &mut |entry, file| {
            if pins.len() < MAX_PINS {
                pins.extend(file.and_then(|file| Pin::take(volume, entry, &file, pinning)));
            }
            Ok(())
        })?;
        if pins.is_empty() {
            tracing::warn!("cannot pin a database; the handover reads each changed file in its pause");
        }
        Ok(Self(pins))
    }

    /// Releases those that were lost, or have exceeded their bounds.
    pub(crate) fn check(&mut self) {
        self.0.retain(|pin| {
            let checked = pin.check_bounds();
            if let Err(error) = &checked {
                tracing::warn!(%error, "lost a pin; the handover reads that database in a longer pause");
            }
            checked.is_ok()
        });
    }
}
