//! The fields of an agent's status that the command uses. Unknown fields and states are tolerated, because the
//! sidecar may be newer or older.

use decree_wire::comparison::StateHash;
use decree_wire::direct_call::DirectCall;
use decree_wire::heartbeat::{Digest, Refused, SkipFacts, Trouble, reason};
use decree_wire::pacing::Paced;
use decree_wire::position::Position;
use decree_wire::resync::Resync;
use decree_wire::rollout::{Role, RolloutReport};
use decree_wire::snapshot::SnapshotReport;
use decree_wire::subscription::SubscriptionReport;
use serde::{Deserialize, Deserializer};

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    /// The namespace and the name.
    pub(crate) engine: Option<String>,
    pub(crate) class: Option<String>,
    pub(crate) uid: String,
    /// Identifies the run of the application.
    pub(crate) instance: Option<u32>,
    /// Why a resync cannot take the agent's state now, as words that follow the pod's name.
    #[serde(rename = "resyncObstacle")]
    pub(crate) resync_obstacle: Option<String>,
    pub(crate) ready: bool,
    pub(crate) troubles: Vec<Trouble>,
    pub(crate) unready: Vec<Trouble>,
    pub(crate) group: Option<Group>,
    pub(crate) replica: Option<Replica>,
    pub(crate) proposals: Option<Proposals>,
    pub(crate) snapshots: Option<Snapshots>,
    pub(crate) paced: Paced,
    pub(crate) events: Option<Events>,
    pub(crate) skip: SkipFacts,
    #[cfg(not(decree_quickstart))]
    #[serde(rename = "localApiRestricted")]
    pub(crate) local_api_restricted: bool,
    pub(crate) subscriptions: Vec<SubscriptionReport>,
    #[serde(deserialize_with = "known_rollout")]
    pub(crate) rollout: Option<RolloutReport>,
    #[serde(rename = "withoutKey")]
    pub(crate) without_key: Vec<WithoutKey>,
    #[serde(rename = "directCalls")]
    pub(crate) direct_calls: Vec<DirectCall>,
}

/// The commands that had no key for one reason, under one rule.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct WithoutKey {
    pub(crate) reason: String,
    pub(crate) message: String,
    /// An index into the class's rules.
    pub(crate) rule: Option<usize>,
    /// The latest of them.
    pub(crate) position: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Events {
    cursor: Option<Position>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Proposals {
    pub(crate) unrecorded: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Group {
    pub(crate) role: String,
    /// The index of the first entry that has not been purged.
    pub(crate) first: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Replica {
    pub(crate) state: String,
    pub(crate) application: String,
    pub(crate) position: Option<u64>,
    finished_early: Vec<u64>,
    pub(crate) head: Option<u64>,
    pub(crate) lag: Option<u64>,
    pub(crate) lag_ms: Option<u64>,
    pub(crate) digest: Option<Digest>,
    pub(crate) trouble: Option<Trouble>,
    pub(crate) state_check: Option<StateHash>,
    /// The stores in the volume that the state check leaves out.
    pub(crate) uncompared_files: Vec<String>,
    pub(crate) refused: Option<Refused>,
    poisoned: Option<u64>,
    withheld: Option<u64>,
    pub(crate) calls_for: Option<String>,
    counts: Counts,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Counts {
    applied: u64,
    rejected: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Snapshots {
    pub(crate) newest: Option<SnapshotReport>,
    /// The positions of the class's usable snapshots, oldest first.
    pub(crate) kept: Vec<u64>,
    /// The position of the snapshot that the application was restored from.
    pub(crate) restored: Option<u64>,
    pub(crate) failed: u64,
    /// The uncompressed size of the newest snapshot's state.
    pub(crate) state_bytes: Option<u64>,
    /// The size of the sidecar's volume.
    pub(crate) volume_bytes: Option<u64>,
    /// How long this agent took to save its last snapshot.
    pub(crate) save_ms: Option<u64>,
    /// How long commands waited for the copy of the newest snapshot, if this agent took it.
    pub(crate) pause_ms: Option<u64>,
    /// The earliest log time that can be exported, in milliseconds. `Some(None)` means the log's start, and `None`
    /// an unknown time.
    #[serde(deserialize_with = "present")]
    pub(crate) restorable_from: Option<Option<i64>>,
    /// Set with `snapshots.eraseAfter`.
    pub(crate) erasure: Option<Erasure>,
}

/// The last erasure that has finished, and what a later one waits for.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Erasure {
    pub(crate) position: Option<u64>,
    pub(crate) erased_before: Option<i64>,
    pub(crate) waits_for: Option<String>,
}

/// Tells null from an absent field.
fn present<'de, D: serde::Deserializer<'de>>(field: D) -> Result<Option<Option<i64>>, D::Error> {
    Option::deserialize(field).map(Some)
}

impl Status {
    /// Whether its proxy passes requests on. A withdrawn copy is ready, but answers 503.
    pub(crate) fn is_serving(&self) -> bool {
        self.ready && self.troubles.iter().all(|trouble| trouble.reason != reason::WITHDRAWN)
    }

    /// Whether this sidecar process has delivered any.
    pub(crate) fn has_applied_commands(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.counts.applied + replica.counts.rejected > 0)
    }

    pub(crate) fn uncompared_files(&self) -> &[String] {
        self.replica.as_ref().map_or(&[], |replica| &replica.uncompared_files)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.role == "Leader")
    }

    /// Whether the agent applies its class's commands. Without handovers, every agent does.
    pub(crate) fn is_active(&self) -> bool {
        self.rollout.as_ref().is_none_or(|rollout| rollout.role == Role::Active)
    }

    /// Whether this agent, which `request` names, no longer has the chosen state.
    pub(crate) fn has_restarted_since(&self, request: &Resync) -> bool {
        self.uid != request.uid || self.instance.is_some_and(|instance| instance != request.instance)
    }

    /// Orders agents by how well they can serve a command. A retired agent can be ready, because it forwards requests.
    pub(crate) fn rank(&self) -> (bool, bool, Option<u64>) {
        (self.is_active(), self.ready, self.position())
    }

    /// The last position that the replica has processed.
    pub(crate) fn position(&self) -> Option<u64> {
        self.replica.as_ref()?.position
    }

    /// The applied commands beyond [`Self::position`], which only a class with keys has.
    pub(crate) fn finished_early(&self) -> &[u64] {
        self.replica.as_ref().map(|replica| replica.finished_early.as_slice()).unwrap_or_default()
    }

    pub(crate) fn has_finished(&self, position: u64) -> bool {
        self.position() >= Some(position) || self.finished_early().contains(&position)
    }

    /// The highest position that the replica has finished, even if earlier commands are still running.
    pub(crate) fn furthest(&self) -> Option<u64> {
        self.position().max(self.finished_early().last().copied())
    }

    pub(crate) fn newest_snapshot(&self) -> Option<SnapshotReport> {
        self.snapshots.as_ref()?.newest
    }

    /// The first position whose events the class has not emitted, if that is known.
    pub(crate) fn events_cursor(&self) -> Option<Position> {
        self.events.as_ref()?.cursor
    }

    /// The replica, if it has halted.
    pub(crate) fn halted(&self) -> Option<&Replica> {
        self.replica.as_ref().filter(|replica| replica.state == "Halted")
    }

    /// The position of the command that blocks the replica, if that command can be skipped.
    pub(crate) fn blocked_at(&self) -> Option<u64> {
        if let Some(refused) = self.replica.as_ref()?.refused {
            return Some(refused.position.0);
        }
        let replica = self.halted()?;
        let trouble = replica.trouble.as_ref()?;
        let position = match trouble.reason.as_str() {
            reason::POISONED => replica.poisoned,
            reason::WITHHELD => replica.withheld,
            _ => return None,
        };
        position.or_else(|| named_command(&trouble.message))
    }
}

/// Leaves out a report with an unknown role or step.
fn known_rollout<'de, D: Deserializer<'de>>(from: D) -> Result<Option<RolloutReport>, D::Error> {
    Ok(serde_json::from_value(serde_json::Value::deserialize(from)?).ok())
}

/// The position of the command that a message names, for a status that has no field for it.
pub(crate) fn named_command(message: &str) -> Option<u64> {
    message.split_once("command at position ")?.1.split([' ', ':', '.']).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status(role: &str, ready: bool, position: u64) -> Status {
        let status = json!({"ready": ready, "replica": {"position": position}, "rollout": {"role": role}});
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn an_active_agent_is_preferred_even_if_it_is_unready_and_behind() {
        for role in ["Retired", "Standby", "Incoming"] {
            assert!(status("Active", false, 1).rank() > status(role, true, 9).rank(), "{role}");
        }
    }

    #[test]
    fn an_unknown_role_does_not_hide_the_status() {
        assert_eq!(status("Later", true, 9).position(), Some(9));
    }

    #[test]
    fn the_blocking_position_is_read_from_its_field_or_else_from_the_message() {
        for (reason, field) in [("Poisoned", "poisoned"), ("Withheld", "withheld")] {
            for (value, expected) in [(Some(7), 7), (None, 9)] {
                let trouble = json!({"reason": reason, "message": "The command at position 9 failed."});
                let status = json!({"replica": {"state": "Halted", "trouble": trouble, field: value}});
                assert_eq!(serde_json::from_value::<Status>(status).unwrap().blocked_at(), Some(expected));
            }
        }
    }
}
