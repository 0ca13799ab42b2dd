//! Reuses the strings of an outdated [`Progress`], because the next one is published for every command.

use super::progress::Progress;

/// The strings that the next progress can take over.
#[derive(Debug, Default)]
pub(super) struct SpareStrings([Option<String>; 3]);

impl SpareStrings {
    pub(super) fn of(Progress { incarnation, digest, compared, .. }: Progress) -> Self {
        Self([
            incarnation.map(|incarnation| incarnation.0),
            digest.map(|digest| digest.hash),
            compared.map(|digest| digest.hash),
        ])
    }

    pub(super) fn copy(&mut self, text: &str) -> String {
        let mut copy = self.0.iter_mut().find_map(Option::take).unwrap_or_default();
        text.clone_into(&mut copy);
        copy
    }
}
