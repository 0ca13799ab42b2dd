//! This agent's snapshot settings, and when they make a snapshot due.

use std::time::Duration;

use decree_kafka::Tls;
use decree_wire::document::erasure::Policy;
use decree_wire::document::snapshots::{AccessKey, S3, Snapshots, Source};
use decree_wire::position::{EngineName, Position};

use super::catalog::trim_bound;
use super::kept::Pinning;
use super::manifest::Manifest;
use super::retention::Retention;
use crate::protocol::rounds::Usage;

/// Roughly what the log stores for a command besides its payload.
const ENTRY_OVERHEAD_BYTES: u64 = 512;

/// How long pacing postpones a snapshot that only the number of commands makes due.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Postponement {
    pub(super) until_age: Duration,
    /// The free space on the sidecar's volume, which the longer log must not use up.
    pub(super) free_bytes: u64,
}

/// The snapshot settings of one agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) engine: EngineName,
    /// The pod's name.
    pub(crate) agent: String,
    pub(crate) class: String,
    /// All of the engine's classes.
    pub(crate) classes: Vec<String>,
    /// Whether the log is on the sidecar's volume, as on the Raft backend.
    pub(crate) stores_log: bool,
    pub(crate) configured: Snapshots,
    pub(crate) access_key: Option<AccessKey>,
    pub(crate) tls: Tls,
    /// Where the snapshots were stored before, newest first.
    pub(crate) previous: Vec<Bucket>,
    /// The total delivery time after which a snapshot is due.
    pub(crate) max_replay: Option<Duration>,
    pub(crate) retention: Option<Retention>,
    pub(crate) erasure: Option<Policy>,
    /// Where the engine's own log starts. Anything before it was imported.
    pub(crate) first_position: Position,
    pub(crate) pinning: Option<Pinning>,
}

/// A bucket and its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub(crate) s3: S3,
    pub(crate) access_key: Option<AccessKey>,
    pub(crate) tls: Tls,
}

impl Settings {
    /// The default settings, without any class.
    pub(super) fn new(engine: EngineName) -> Self {
        Self { engine, ..Self::default() }
    }

    /// Leaves out the snapshots that are kept only for retention. `snapshots` is ordered oldest first.
    pub(crate) fn recent<'a>(&self, snapshots: &[&'a Manifest]) -> Vec<&'a Manifest> {
        let mut recent = Vec::new();
        for (index, manifest) in snapshots.iter().enumerate() {
            let newer = snapshots[index + 1..].iter().filter(|other| other.id.class == manifest.id.class);
            if self.retention.is_none() || newer.count() < self.configured.keep as usize {
                recent.push(*manifest);
            }
        }
        recent
    }

    /// The position before which no class needs the log, given `copies` of these snapshots for each. They are ordered
    /// oldest first.
    pub(crate) fn purge_bound(&self, snapshots: &[&Manifest], copies: usize) -> Option<Position> {
        trim_bound(&self.classes, self.recent(snapshots).into_iter(), copies)
    }

    /// Whether the class's snapshots drop overwritten commands.
    pub(crate) fn compacts(&self) -> bool {
        matches!(self.source(), Source::Commands { rules } if rules.iter().any(|rule| rule.compact))
    }

    /// Whether the snapshots are in a bucket, and not on each member's volume.
    pub(crate) fn has_bucket(&self) -> bool {
        self.configured.has_bucket()
    }

    pub(crate) fn source(&self) -> Source {
        self.configured.sources.get(&self.class).cloned().unwrap_or_default()
    }

    /// The number of snapshots that a class must have before the log's start is trimmed.
    pub(crate) fn copies(&self) -> usize {
        self.configured.keep.min(2) as usize
    }

    /// The least time between snapshots, given the one on which the class has agreed. Explicit settings come first.
    pub(super) fn spacing_ms(&self, agreed_ms: u64) -> Option<u64> {
        self.configured.has_default_count().then_some(agreed_ms.min(self.configured.every_ms))
    }

    /// Whether a snapshot is due, `age` after the last one.
    ///
    /// A stored log reaches back to the oldest kept snapshot. Large commands therefore make a snapshot due early,
    /// so that the log stays within about a quarter of the volume.
    pub(super) fn is_due(
        &self,
        unsaved: Usage,
        age: Duration,
        volume_bytes: u64,
        postponement: Postponement,
    ) -> bool {
        let Snapshots { every_commands, every_ms, keep, .. } = self.configured;
        let fills = |bytes: u64, space: u64| self.stores_log && bytes >= space / (4 * (u64::from(keep) + 1));
        let fills_volume = fills(unsaved.bytes, volume_bytes);
        let log_bytes = unsaved.commands.saturating_mul(ENTRY_OVERHEAD_BYTES).saturating_add(unsaved.bytes);
        let is_postponed = age < postponement.until_age && !fills(log_bytes, postponement.free_bytes);
        let replays_slowly = self.max_replay.is_some_and(|limit| unsaved.delivery_time >= limit);
        unsaved.commands > 0
            && (unsaved.commands >= every_commands && !is_postponed
                || age >= Duration::from_millis(every_ms)
                || fills_volume
                || replays_slowly)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_by_count_age_size_or_delivery_time_but_never_while_idle() {
        let settings = |stores_log| Settings {
            stores_log,
            ..Settings::new(EngineName { namespace: "n".into(), name: "e".into() })
        };
        let due = |stores_log, commands, mebibytes: u64, minutes: u64| {
            let unsaved = Usage { commands, bytes: mebibytes << 20, delivery_time: Duration::MAX };
            settings(stores_log).is_due(
                unsaved,
                Duration::from_secs(60 * minutes),
                1 << 30,
                Postponement::default(),
            )
        };
        assert!(!due(true, 9_999, 63, 59) && !due(true, 0, 0, 600) && !due(false, 1, 64, 0));
        assert!(due(true, 10_000, 0, 0) && due(true, 1, 0, 60) && due(true, 1, 64, 0));

        let limited = Settings { max_replay: Some(Duration::from_secs(2)), ..settings(false) };
        let unsaved = |ms| Usage { commands: 1, bytes: 0, delivery_time: Duration::from_millis(ms) };
        assert_eq!(
            [1999, 2000].map(|ms| limited.is_due(unsaved(ms), Duration::ZERO, 0, Postponement::default())),
            [false, true]
        );
    }

    #[test]
    fn pacing_postpones_only_the_default_count_and_only_while_the_log_has_room() {
        let engine = EngineName { namespace: "n".into(), name: "e".into() };
        let default = Settings { stores_log: true, ..Settings::new(engine) };
        let due = |settings: &Settings, seconds, free_bytes| {
            let unsaved = Usage { commands: 30_000, bytes: 0, delivery_time: Duration::from_secs(9) };
            let until_age = Duration::from_millis(settings.spacing_ms(60_000).unwrap_or(0));
            settings.is_due(
                unsaved,
                Duration::from_secs(seconds),
                1 << 30,
                Postponement { until_age, free_bytes },
            )
        };
        assert_eq!([59, 60].map(|seconds| due(&default, seconds, 900 << 20)), [false, true]);
        assert!(due(&default, 10, 200 << 20), "the disk is filling");
        let configured = |configured| Settings { configured, ..default.clone() };
        for explicit in [
            Settings { max_replay: Some(Duration::from_secs(9)), ..default.clone() },
            configured(Snapshots { every_ms: 10_000, ..Snapshots::default() }),
            configured(Snapshots { every_commands: 20_000, ..Snapshots::default() }),
        ] {
            assert!(due(&explicit, 10, 900 << 20), "{explicit:?}");
        }
    }
}
