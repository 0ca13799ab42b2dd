//! The forms in which servers accept the condition of a write.

use object_store::{PutMode, UpdateVersion};

/// The version of an object, for a conditional write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(super) e_tag: Option<String>,
    /// What Google Cloud Storage compares instead of the ETag.
    pub(super) generation: Option<String>,
}

/// How a server treats `If-Match` and `If-None-Match`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Preconditions {
    /// It enforces them, with the ETag as it returned it.
    Standard,
    /// It enforces them, but only an ETag without quotes matches.
    Unquoted,
    Unsupported,
}

impl Preconditions {
    pub(super) fn mode(self, version: Option<Version>) -> PutMode {
        let update = |e_tag, version| PutMode::Update(UpdateVersion { e_tag, version });
        match (self, version) {
            (Self::Unsupported, _) => PutMode::Overwrite,
            (_, None) => PutMode::Create,
            (Self::Standard, Some(Version { e_tag, generation })) => update(e_tag, generation),
            (Self::Unquoted, Some(Version { e_tag, generation })) => {
                update(e_tag.map(|e_tag| e_tag.trim_matches('"').to_owned()), generation)
            }
        }
    }
}
