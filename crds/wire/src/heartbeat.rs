//! Agent heartbeats: the status that each sidecar reports periodically, by default once a second.

use serde::{Deserialize, Serialize};

use crate::comparison::Comparison;
use crate::position::{Incarnation, Position};
use crate::rollout::{MAX_REVISION, Role, RolloutReport};
use crate::snapshot::SnapshotReport;
use crate::subscription::SubscriptionReport;

/// An agent's status report. On the heartbeats topic, it is the JSON value of a record.
///
/// Unknown fields are ignored, because heartbeats do not affect replica state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    /// The sidecar's [`crate::PROTOCOL_LEVEL`].
    pub level: u32,
    /// The pod's name.
    pub pod: String,
    /// The pod's UID, since a StatefulSet reuses pod names.
    pub uid: String,
    /// The agent class.
    pub class: String,
    /// Sequence number, reset to 0 when the sidecar starts.
    pub sequence: u64,
    /// Epoch of the log that the agent follows. `None` until it has found one.
    pub incarnation: Option<Incarnation>,
    /// Position of the last processed entry, if any.
    pub position: Option<Position>,
    /// The log's next position, if known.
    pub head: Option<Position>,
    /// Number of entries of any kind between `position` and `head`, if known.
    pub lag: Option<u64>,
    /// Age of the oldest unapplied entry in milliseconds, if known.
    pub lag_ms: Option<u64>,
    /// Digest at the last comparison point. `None` if the class has digests disabled.
    pub digest: Option<Digest>,
    /// Highest command version that the application supports.
    pub version: u32,
    /// The replica's state.
    pub state: State,
    /// Whether `/readyz` succeeds.
    pub ready: bool,
    /// Reasons why the agent is not ready or not healthy.
    #[serde(default)]
    pub troubles: Vec<Trouble>,
    /// Remediation that the agent needs from the cluster, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls_for: Option<CallsFor>,
    /// Position of a delivery that is in doubt: it was started, but the application may or may not have
    /// applied it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_doubt: Option<Position>,
    /// Position of the poison command at which the agent has halted, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub poisoned: Option<Position>,
    /// The agent's response to the hold request in its configuration. `None` until it can respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<Withheld>,
    /// Rebuild progress, while the application is being rebuilt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<Rebuild>,
    /// The sidecar's version.
    #[serde(default)]
    pub build: String,
    /// Whether heartbeats use their own Kafka client ID. Only then may the operator set a broker quota on the
    /// agent's client ID, because throttling would otherwise delay them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
    /// The stored snapshots of the agent's class in this log, if it knows of any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotReport>,
    /// Whether the agent is taking a snapshot, which can pause its replica.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub snapshotting: bool,
    /// How long the agent has been delivering its current command, including retries, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivery_ms: Option<u64>,
    /// The command that the application has been refusing for longer than `app.overdueAfter`, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<Refused>,
    /// Evidence for locating a divergence.
    #[serde(default, skip_serializing_if = "Comparison::is_empty")]
    pub comparison: Comparison,
    /// How subscriptions affect a skip.
    #[serde(default, skip_serializing_if = "SkipFacts::is_empty")]
    pub skip: SkipFacts,
    /// Set if the class uses handovers, or has had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Box<RolloutReport>>,
    /// The subscriptions to the events of the agent's class. They are read after `position`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscriptions: Vec<SubscriptionReport>,
}

/// A command to which a healthy application keeps responding with a status that is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// The command's position.
    pub position: Position,
    /// Whether the refusals count toward `app.maxAttempts`, so that the command will become poison.
    pub counted: bool,
}

/// A heartbeat as received by a group's leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReceivedHeartbeat {
    /// The heartbeat, unmodified.
    pub heartbeat: Heartbeat,
    /// Time since it was received, in milliseconds.
    pub age_ms: u64,
}

/// Maximum size of a heartbeat record.
const MAX_BYTES: usize = 64 << 10;
/// Maximum length of a Kubernetes object name.
const MAX_NAME: usize = 253;
/// Maximum number of problems kept per agent.
const MAX_TROUBLES: usize = 16;
/// Maximum length of a reason, which is used in Events and conditions.
const MAX_REASON: usize = 64;
/// Maximum characters kept of a message, so that all agents' messages fit in the engine's status.
const MAX_MESSAGE: usize = 1000;

impl Heartbeat {
    /// Parses an untrusted record value. Truncates it to fit in the engine's status, so that a foreign record
    /// cannot block status updates.
    ///
    /// # Errors
    /// Fails if the value is malformed or too large.
    pub fn read(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        if bytes.len() > MAX_BYTES {
            return Err(serde::de::Error::custom(format!(
                "{} bytes exceeds the limit of {MAX_BYTES}",
                bytes.len()
            )));
        }
        let mut heartbeat: Self = serde_json::from_slice(bytes)?;
        let Self { pod, uid, class, build, .. } = &heartbeat;
        if [pod, uid, class, build].into_iter().any(|name| name.len() > MAX_NAME) {
            return Err(serde::de::Error::custom(format!("a name is longer than {MAX_NAME} bytes")));
        }
        heartbeat.troubles.truncate(MAX_TROUBLES);
        for trouble in &mut heartbeat.troubles {
            trouble.truncate_to_limits();
        }
        heartbeat.comparison.truncate_to_limits();
        for problem in heartbeat.subscriptions.iter_mut().flat_map(|report| &mut report.problem) {
            truncate(problem, MAX_MESSAGE);
        }
        if let Some(report) = &mut heartbeat.rollout {
            truncate_rollout(report);
        }
        Ok(heartbeat)
    }

    /// Whether the agent applies commands for its class. Without handovers, every agent does.
    pub fn is_active(&self) -> bool {
        self.rollout.as_ref().is_none_or(|report| report.role == Role::Active)
    }
}

fn truncate_rollout(report: &mut RolloutReport) {
    let mut names = vec![&mut report.revision];
    names.extend(
        [&mut report.active.revision, &mut report.incoming, &mut report.chosen].into_iter().flatten(),
    );
    if let Some(failure) = &mut report.failure {
        names.push(&mut failure.revision);
        truncate(&mut failure.why, MAX_MESSAGE);
    }
    if let Some(resynced) = &mut report.resynced {
        names.extend([&mut resynced.request.pod, &mut resynced.request.uid]);
    }
    if let Some(failure) = &mut report.resync_failure {
        names.extend([&mut failure.request.pod, &mut failure.request.uid]);
        truncate(&mut failure.why, MAX_MESSAGE);
    }
    for name in names {
        truncate(name, MAX_REVISION);
    }
}

fn truncate(text: &mut String, max_chars: usize) {
    if let Some((end, _)) = text.char_indices().nth(max_chars) {
        text.truncate(end);
    }
}

impl Trouble {
    fn truncate_to_limits(&mut self) {
        let is_valid = (1..=MAX_REASON).contains(&self.reason.len())
            && self.reason.starts_with(|c: char| c.is_ascii_alphabetic())
            && self.reason.chars().all(|c| c.is_ascii_alphanumeric());
        if !is_valid {
            self.reason = "Unknown".into();
        }
        truncate(&mut self.message, MAX_MESSAGE);
    }
}

/// Remediation needed before an application with unknown state can be rebuilt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CallsFor {
    /// Restart the application container. The kubelet does this when the liveness probe fails.
    ContainerRestart,
    /// Replace the pod, because the application's files outlive its container.
    Eviction,
}

/// An agent's response to a [`crate::document::skips::Withheld`] request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld {
    /// The command's position.
    pub position: Position,
    /// Timestamp of the request that this responds to.
    pub asked: i64,
    /// Whether the agent's application has applied the command, as far as the agent knows. An application
    /// whose state is in doubt is rebuilt first. If false, the agent does not deliver the command while it is
    /// held.
    pub applied: bool,
}

/// What an agent knows about the skip of the command that is held, or else blocks it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SkipFacts {
    /// The command's position, once the agent has searched the log.
    pub command: Option<Position>,
    /// It is a subscription's event, which only one class receives and no client waits for.
    pub is_event: bool,
    /// The log has an event that it caused, so it must never be skipped.
    pub has_event: bool,
    /// The agent has passed it without a delivery, so its class does not receive it.
    pub is_unaffected: bool,
    /// The class's oldest snapshot, if unsent events keep [`SnapshotReport::trim_before`] below it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_snapshot: Option<Position>,
}

impl SkipFacts {
    /// Returns whether there is nothing to report.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Progress of replaying the log to a new application instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rebuild {
    /// The next position after the rebuild: at least the log's end when replay began.
    pub target: Position,
    /// The next position to replay.
    pub position: Position,
    /// Estimated time remaining in milliseconds. `None` until a rate has been measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
}

/// A chained digest and the last position that it covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Digest {
    /// The last position in the chain.
    pub position: Position,
    /// The hash in hexadecimal.
    pub hash: String,
}

/// Lifecycle state of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum State {
    /// Waiting for the configuration, the topic, the settings or the application.
    #[default]
    Waiting,
    /// Applying entries up to the head that was known at startup.
    CatchingUp,
    /// The application's state is unknown or is being rebuilt from the log.
    Rebuilding,
    /// Following the log.
    Running,
    /// Stopped at a position until an administrator intervenes or the pod is replaced.
    Halted,
    /// Shutting down.
    Draining,
}

/// Values of [`Trouble::reason`] that several components match on.
pub mod reason {
    /// A delivery has been pending for longer than `app.overdueAfter`.
    pub const APPLICATION_OVERDUE: &str = "ApplicationOverdue";
    /// The lag is above `failureDetection.maxLag` while at least half of the class keeps up.
    pub const LAGGING: &str = "Lagging";
    /// Commands arrive faster than the application applies them, and clients go without a result.
    pub const OVERLOADED: &str = "Overloaded";
    /// The sidecar's memory or open file limit allows fewer overlapping commands than `concurrency`.
    pub const CONCURRENCY_REDUCED: &str = "ConcurrencyReduced";
    /// The command in delivery is waiting for a recorded call.
    pub const WAITING_FOR_CALL: &str = "WaitingForCall";
    /// The application rejects a command because its recorded call failed. The command is retried without limit.
    pub const UPSTREAM_UNAVAILABLE: &str = "UpstreamUnavailable";
    /// The log's version is higher than the application supports.
    pub const VERSION_BEHIND: &str = "VersionBehind";
    /// A command failed on every delivery attempt.
    pub const POISONED: &str = "Poisoned";
    /// The agent's revision is not the active one yet.
    pub const AWAITING_HANDOVER: &str = "AwaitingHandover";
    /// The handover to the agent's revision was aborted.
    pub const HANDOVER_FAILED: &str = "HandoverFailed";
    /// Other code has applied the class's commands, and the class cannot hand over.
    pub const CODE_CHANGED: &str = "CodeChanged";
    /// The agent applies nothing more, because another revision is active or it has saved its state to stop.
    pub const RETIRED: &str = "Retired";
    /// A command is held until a skip is decided.
    pub const WITHHELD: &str = "Withheld";
    /// The application responded differently during a rebuild.
    pub const NOT_DETERMINISTIC: &str = "NotDeterministic";
    /// A replay or a restored snapshot lacks a write that the log records as successful.
    pub const HISTORY_MISMATCH: &str = "HistoryMismatch";
    /// A snapshot lacked a rate limiter's counters, so an agent needed a newer one.
    pub const LIMITER_NOT_RESTORED: &str = "LimiterNotRestored";
    /// A streamed response to a command reached a time limit.
    pub const STREAM_STOPPED: &str = "StreamStopped";
    /// The application's state changed although it received no command.
    pub const STATE_CHANGED: &str = "StateChanged";
    /// Another agent has a different digest or state, and no majority has confirmed that of this agent.
    pub const DISPUTED: &str = "Disputed";
    /// The request for `app.stateCheck` failed.
    pub const STATE_CHECK_FAILED: &str = "StateCheckFailed";
    /// The application's server can run several worker processes.
    pub const PRE_FORK_SERVER: &str = "PreForkServer";
    /// More than one process serves the application's requests.
    pub const SEVERAL_WORKERS: &str = "SeveralWorkers";
    /// A command's handler was still running `app.overdueAfter` after its response.
    pub const HANDLER_OVERDUE: &str = "HandlerOverdue";
    /// The hook has found code that it cannot make deterministic, or that slows the class down.
    pub const HOOK_WARNING: &str = "HookWarning";
    /// A command called a service without going through the sidecar.
    pub const DIRECT_CALL: &str = "DirectCall";
    /// The hook has refused a command's connection, because it cannot be recorded.
    pub const CALL_REFUSED: &str = "CallRefused";
    /// A command called a recorded upstream too late for the call to be recorded.
    pub const LATE_CALL: &str = "LateCall";
    /// The application responded with a server error to a command that the log records as a success.
    pub const WRITE_MISSING: &str = "WriteMissing";
    /// The application's snapshot volume has little free space.
    pub const DATA_VOLUME_NEARLY_FULL: &str = "DataVolumeNearlyFull";
    /// The application's port expects TLS.
    pub const APPLICATION_USES_TLS: &str = "ApplicationUsesTls";
    /// The application needs the hook of `app.deterministic`, and has not loaded it.
    pub const HOOK_NOT_LOADED: &str = "HookNotLoaded";
    /// The agent has diverged, and leaves its requests to another.
    pub const WITHDRAWN: &str = "Withdrawn";
    /// A retired agent cannot reach the proxy of an active one.
    pub const CANNOT_RELAY: &str = "CannotRelay";
    /// A write was refused, because no rule matches it or no setting covers its credentials.
    pub const WRITES_REFUSED: &str = "WritesRefused";
    /// The application responded with 401 or 403 to a request whose credentials were not stored.
    pub const CREDENTIALS_DROPPED: &str = "CredentialsDropped";
    /// The log volume is low on space.
    pub const VOLUME_NEARLY_FULL: &str = "VolumeNearlyFull";
    /// The log volume is so full that proposals are rejected.
    pub const VOLUME_FULL: &str = "VolumeFull";
    /// Log time is ahead of the agent's clock.
    pub const LOG_TIME_AHEAD: &str = "LogTimeAhead";
    /// The clocks of a group's members differ.
    pub const CLOCK_SKEW: &str = "ClockSkew";
    /// A member of a group has lost entries that it acknowledged, as after a restore of its disk.
    pub const STALE_DISK: &str = "StaleDisk";
    /// A member of a group has committed entries that the leader lacks, as after a restore of the other members' disks.
    pub const LOG_CONFLICT: &str = "LogConflict";
    /// Part of a member's Raft log fails its checksum, or is missing.
    pub const LOG_DAMAGED: &str = "LogDamaged";
    /// The brokers reject requests.
    pub const KAFKA_REFUSES: &str = "KafkaRefuses";
    /// Redis is unreachable or rejects requests.
    pub const REDIS_UNAVAILABLE: &str = "RedisUnavailable";
    /// The merged counters and sets cannot be appended to the log.
    pub const TOTALS_STALLED: &str = "TotalsStalled";
    /// A static group's log is below [`crate::OLDEST_WRITTEN_LEVEL`]. For an engine, the operator reports that.
    pub const PROTOCOL_LEVEL_PENDING: &str = "ProtocolLevelPending";
    /// The Pulsar brokers reject the agent's token or its permissions, or their certificate is not trusted.
    pub const PULSAR_REFUSES: &str = "PulsarRefuses";
    /// The class's events cannot be written to Kafka.
    pub const EVENTS_STALLED: &str = "EventsStalled";
    /// The agent is restoring a snapshot or its group's log.
    pub const RESTORING: &str = "Restoring";
    /// The snapshot store is unreachable or rejects requests.
    pub const SNAPSHOT_STORE_UNAVAILABLE: &str = "SnapshotStoreUnavailable";
    /// The agent's last attempt to take or restore a snapshot failed.
    pub const SNAPSHOT_FAILED: &str = "SnapshotFailed";
    /// A stored snapshot is damaged and is not used.
    pub const SNAPSHOT_DAMAGED: &str = "SnapshotDamaged";
    /// The bucket has moved a snapshot's file to an archive storage class.
    pub const SNAPSHOT_ARCHIVED: &str = "SnapshotArchived";
    /// Deleted data may have been kept for longer than `snapshots.eraseAfter`.
    pub const ERASURE_OVERDUE: &str = "ErasureOverdue";
    /// A snapshot failed its check when it was restored.
    pub const SNAPSHOT_REJECTED: &str = "SnapshotRejected";
    /// New agents still depend on the snapshots in a previous bucket.
    pub const SNAPSHOTS_MOVING: &str = "SnapshotsMoving";
    /// The previous buckets are no longer needed. This is a report to the operator, not a problem.
    pub const SNAPSHOTS_MOVED: &str = "SnapshotsMoved";
    /// Snapshots or state checks are [further apart](crate::pacing) than configured. This is a report to the operator,
    /// not a problem.
    pub const PACED: &str = "Paced";
    /// The message names the node's processor. This is a report to the operator, not a problem.
    pub const PROCESSOR: &str = "Processor";
    /// The S3 server does not enforce conditional writes, so the log is never sealed.
    pub const CONDITIONAL_WRITES_UNSUPPORTED: &str = "ConditionalWritesUnsupported";
    /// The group cannot copy its log to S3, or cannot consume its seal.
    pub const ARCHIVE_STALLED: &str = "ArchiveStalled";
    /// The engine starts from an export, and the import is not complete.
    pub const IMPORT_PENDING: &str = "ImportPending";
    /// The agent cannot import the export from S3, or cannot unpack an export.
    pub const IMPORT_FAILED: &str = "ImportFailed";
    /// The engine is read-only. Only in responses to clients.
    pub const READ_ONLY: &str = "ReadOnly";
    /// The agent accepts no writes, and every write that it has acknowledged is in the log. This is a report to the
    /// operator, not a problem.
    pub const WRITES_STOPPED: &str = "WritesStopped";
    /// The group cannot ingest proposals from Kafka.
    pub const INGEST_STALLED: &str = "IngestStalled";
    /// The group cannot publish decisions to Kafka.
    pub const PUBLISH_STALLED: &str = "PublishStalled";
}

/// A problem that makes an agent unready or unhealthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Trouble {
    /// A CamelCase reason for Events, such as `ApplicationUnreachable` or `LogReplaced`.
    pub reason: String,
    /// What is wrong, which field to check, and what to do.
    pub message: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heartbeat(troubles: Vec<Trouble>) -> Heartbeat {
        Heartbeat {
            level: 1,
            pod: "opa-0".into(),
            uid: "u".into(),
            class: "opa".into(),
            sequence: 1,
            version: 1,
            troubles,
            ..Heartbeat::default()
        }
    }

    fn read(troubles: Vec<Trouble>) -> Result<Heartbeat, serde_json::Error> {
        Heartbeat::read(&serde_json::to_vec(&heartbeat(troubles)).unwrap())
    }

    #[test]
    fn an_oversized_heartbeat_is_truncated_or_rejected() {
        let trouble =
            |reason: &str, message: &str| Trouble { reason: reason.into(), message: message.into() };
        let valid = vec![trouble("LogUnreachable", "why")];
        assert_eq!(read(valid.clone()).unwrap(), heartbeat(valid));
        let long = "é".repeat(1001);
        for reason in ["", "a b", "1a", &long, "a\n"] {
            let read = read(vec![trouble(reason, &long)]).unwrap();
            assert_eq!(
                (read.troubles[0].reason.as_str(), read.troubles[0].message.chars().count()),
                ("Unknown", 1000)
            );
        }
        assert_eq!(read(vec![trouble("A", ""); 100]).unwrap().troubles.len(), 16);
        assert!(read(vec![trouble("A", &"x".repeat(70_000))]).is_err());
        let long = Heartbeat { build: "x".repeat(254), ..heartbeat(vec![]) };
        assert!(Heartbeat::read(&serde_json::to_vec(&long).unwrap()).is_err());
        assert!(Heartbeat::read(b"null").is_err() && Heartbeat::read(b"\xff").is_err());
    }

    #[test]
    fn a_field_that_only_the_previous_release_sends_is_ignored() {
        let mut sent = serde_json::to_value(heartbeat(vec![])).unwrap();
        sent["needsRules"] = true.into();
        assert_eq!(Heartbeat::read(sent.to_string().as_bytes()).unwrap(), heartbeat(vec![]));
    }

    #[test]
    fn the_texts_of_a_rollout_report_are_truncated() {
        let with = |name: usize, why: usize| {
            let name = "é".repeat(name);
            let why = "é".repeat(why);
            let report = serde_json::json!({
                "revision": name, "active": {"revision": name}, "incoming": name,
                "failure": {"revision": name, "why": why},
            });
            Heartbeat { rollout: serde_json::from_value(report).unwrap(), ..heartbeat(vec![]) }
        };
        assert_eq!(Heartbeat::read(&serde_json::to_vec(&with(300, 2000)).unwrap()).unwrap(), with(253, 1000));
    }
}
