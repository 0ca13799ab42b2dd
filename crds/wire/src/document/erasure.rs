//! The time within which deleted data leaves an engine's storage, and the engines in which that cannot hold.

use super::Document;
use super::snapshots::Source;

/// How much longer than the retention period the time limit must be, in milliseconds.
const MIN_MARGIN_MS: u64 = 60_000;

/// `snapshots.eraseAfter`, and the settings that it depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The time limit in milliseconds.
    pub after_ms: u64,
    /// The retention period in milliseconds, or 0.
    pub retain_ms: u64,
    /// The number of snapshots that are kept.
    pub keep: u32,
    /// A class whose snapshots store its commands.
    pub class_without_state: Option<String>,
    /// The log is on Pulsar.
    pub is_pulsar: bool,
    /// The log is a Raft group's, and Kafka topics have its commands too.
    pub has_group_topics: bool,
}

impl Policy {
    /// Why the time limit cannot hold, if it cannot.
    pub fn obstacle(&self) -> Option<String> {
        let why = if let Some(class) = &self.class_without_state {
            format!(
                "the snapshots of class {class} store its commands. Set its snapshot.http or snapshot.volume"
            )
        } else if self.is_pulsar {
            "a Pulsar log is never trimmed".into()
        } else if self.has_group_topics {
            "the Kafka topics of a Raft group are never trimmed".into()
        } else if self.keep < 2 {
            "an erasure needs two snapshots. Set snapshots.keep to 2 or more".into()
        } else if self.after_ms < self.retain_ms.saturating_add(MIN_MARGIN_MS) {
            "it must be at least 1m longer than snapshots.retain, which keeps the history".into()
        } else {
            return None;
        };
        Some(format!("snapshots.eraseAfter cannot hold, because {why}"))
    }

    /// The time between two erasures. It leaves as much again for one to finish.
    pub fn interval_ms(&self) -> u64 {
        self.after_ms.saturating_sub(self.retain_ms) / 2
    }
}

impl Document {
    /// `None` unless the engine has snapshots and a time limit.
    pub fn erasure_policy(&self) -> Option<Policy> {
        let snapshots = self.features.snapshots.as_ref()?;
        let has_state = |class: &String| {
            matches!(snapshots.sources.get(class), Some(Source::Http { .. } | Source::Volume {}))
        };
        Some(Policy {
            after_ms: self.erase_after_ms?,
            retain_ms: self.retain_ms.unwrap_or(0),
            keep: snapshots.keep,
            class_without_state: self
                .classes
                .iter()
                .map(|class| &class.name)
                .find(|class| !has_state(class))
                .cloned(),
            is_pulsar: self.pulsar.is_some(),
            has_group_topics: self
                .group
                .iter()
                .any(|group| group.ingest.is_some() || group.publish.is_some()),
        })
    }
}
