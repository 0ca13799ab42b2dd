//! Where a new engine finds the export that it starts from.

use decree_wire::position::Position;

use crate::snapshot::settings::Bucket;

/// The import's part of the sidecar configuration.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    pub(crate) first_position: Option<Position>,
    /// The export in S3.
    pub(crate) object: Option<Bucket>,
    /// The export may cross handovers up to this position.
    pub(crate) accepted_replay: Option<Position>,
}
