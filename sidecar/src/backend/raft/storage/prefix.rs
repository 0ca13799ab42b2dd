//! What a member must know about the entries that were purged from its log. No I/O.

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::record;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::backend::raft::codec::{self, DecodedPayload, Kind};
use crate::backend::raft::mirror::cursors::TopicProgress;
use crate::backend::raft::types::Entry;

/// The kind of a settings entry.
pub(crate) const SETTINGS: &str = "settings";

/// The effect of the log's entries up to some index. It is the content of a Raft snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Prefix {
    pub(crate) topics: TopicProgress,
    /// The index and JSON value of the last settings entry.
    pub(crate) settings: Option<(u64, String)>,
}

/// An index from which the log can be read, with what it takes to tell which of the later records were dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) next: u64,
    pub(crate) topics: TopicProgress,
}

impl Prefix {
    /// Extends the prefix by the next entry.
    pub(crate) fn absorb(&mut self, entry: &Entry) {
        let EntryPayload::Normal(proposal) = &entry.payload else { return };
        let index = entry.log_id.index();
        let Ok(kind) = codec::kind(&proposal.record) else { return };
        let is_record = kind == Kind::Record;
        let is_visible = self.topics.apply(index, kind);
        self.topics.forget_dropped();
        if is_record
            && is_visible
            && let Ok(DecodedPayload::Record(record)) = codec::decode(proposal.record.clone())
            && let Body::Control(control @ (Control::Settings(_) | Control::Unknown { .. })) =
                record::decode(&record)
            && control.kind() == SETTINGS
        {
            self.settings =
                Some((index, String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned()));
        }
    }
}
