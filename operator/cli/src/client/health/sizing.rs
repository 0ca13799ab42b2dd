//! Warns before a class's state outgrows the sidecar's volume or `rollout.timeout`, and of long pauses. No I/O.

use std::time::Duration;

use decree_crds::DecisionEngine;
use decree_crds::engine::agents::Agent as Class;
use decree_wire::level::LogCapability;
use decree_wire::rollout::Rollout;

use super::finding::Finding;
use crate::client::agents::Agent;
use crate::client::sidecar::status::Snapshots;
use crate::util::output::size;

/// Snapshots may take half of the volume, and a handover half of its timeout. The rest is for the log, the application's
/// start and growth.
const MARGIN: u32 = 2;
/// Snapshots of blocks form two chains, each of which may be half dead. One more may be in progress.
const MAX_BLOCK_COPIES: u64 = 5;
/// Bytes of state per second of a handover's pause, for a volume that is read at 125 MiB/s. See the sizing table.
const VOLUME_HANDOVER_RATE: u64 = 50 << 20;
/// The same with a pin, if a migration makes the new pod read the database.
const PINNED_HANDOVER_RATE: u64 = 100 << 20;
/// The same if no old pod prepares the handover.
const UNPREPARED_HANDOVER_RATE: u64 = 12 << 20;
const EXPORT_HANDOVER_RATE: u64 = 25 << 20;
/// The size from which a volume's handover is prepared.
const MIN_PREPARED_BYTES: u64 = 16 << 20;
/// The space that the kept copy of a volume leaves free.
const COPY_RESERVE: u64 = 384 << 20;
const LONG_PAUSE: Duration = Duration::from_secs(1);
const SIZING_TABLE: &str = "docs/reference/limits.md#sizing";

pub(super) fn check(engine: &DecisionEngine, agents: &[Agent]) -> Vec<Finding> {
    let classes = &engine.spec.agents;
    let volume = classes.iter().find_map(|class| check_volume(engine, class, agents));
    let timeout = classes.iter().find_map(|class| check_timeout(engine, class, agents));
    let pause = classes.iter().find_map(|class| check_pause(class, agents));
    volume.into_iter().chain(timeout).chain(pause).collect()
}

fn check_volume(engine: &DecisionEngine, class: &Class, agents: &[Agent]) -> Option<Finding> {
    let needed = snapshot_space(engine, class, agents)?;
    let volumes = reports(class, agents).filter_map(|(pod, report)| Some((report.volume_bytes?, pod)));
    let (volume, pod) = volumes.min()?;
    // Without the kept copy, the volume check opens a temporary copy of each database.
    let checked = if class.app.volume_check.is_some() { state_size(class, agents).unwrap_or(0) } else { 0 };
    let for_snapshots = needed.saturating_mul(MARGIN.into()).saturating_add(checked);
    let files = if class.has_volume() { state_size(class, agents).unwrap_or(0) } else { 0 };
    let with_copy = needed.saturating_add(copy_space(files, volume));
    let subject = format!("The sidecar's volume in pod {pod} has {}", size(volume));
    let message = if for_snapshots > volume {
        format!("{subject}, and snapshots can take {}.", size(needed.saturating_add(checked)))
    } else if with_copy > volume {
        format!(
            "{subject}. Without room to copy {} of files, snapshots pause commands for longer.",
            size(files)
        )
    } else {
        return None;
    };
    let advised = size(for_snapshots.max(with_copy));
    let fix = format!("Give each pod a spec.sidecar.volume of more than {advised}. See {SIZING_TABLE}.");
    Some(Finding::warning("SidecarVolumeSmall", message, fix))
}

/// The free space that a sidecar needs before it keeps a copy of `files` bytes.
fn copy_space(files: u64, volume: u64) -> u64 {
    files.saturating_mul(9) / 4 + COPY_RESERVE.min(volume / 8 * 3)
}

/// The bytes that snapshots can take on the volume of an agent of `class`. `retain` gives way, so it does not count.
fn snapshot_space(engine: &DecisionEngine, class: &Class, agents: &[Agent]) -> Option<u64> {
    let settings = engine.spec.snapshots.as_ref()?;
    if engine.spec.has_bucket() {
        return compressed_size(class, agents);
    }
    let whole_copies = u64::from(settings.keep.unsigned_abs()) + 1;
    let space_of = |class: &Class| {
        let copies = if class.has_volume() { whole_copies.min(MAX_BLOCK_COPIES) } else { whole_copies };
        Some(compressed_size(class, agents)?.saturating_mul(copies))
    };
    engine.spec.agents.iter().filter_map(space_of).reduce(u64::saturating_add)
}

fn check_timeout(engine: &DecisionEngine, class: &Class, agents: &[Agent]) -> Option<Finding> {
    let default = Duration::from_millis(Rollout::default().timeout_ms);
    if !class.hands_over() {
        return None;
    }
    let timeout = class.rollout.as_ref().and_then(|rollout| rollout.timeout).map_or(default, Duration::from);
    let state = state_size(class, agents).or_else(|| compressed_size(class, agents))?;
    let pause = if class.has_volume() && state >= MIN_PREPARED_BYTES && prepares_handovers(engine) {
        let rate = if class.pins_sqlite() { PINNED_HANDOVER_RATE } else { VOLUME_HANDOVER_RATE };
        Duration::from_secs(state / rate)
    } else {
        let rate = if class.has_volume() { UNPREPARED_HANDOVER_RATE } else { EXPORT_HANDOVER_RATE };
        // A slow disk or bucket affects every agent. One agent's slow save may be long past.
        let save_ms = reports(class, agents).filter_map(|(_, report)| report.save_ms).min().unwrap_or(0);
        Duration::from_secs(state / rate).max(Duration::from_millis(save_ms))
    };
    let advised = pause * MARGIN;
    (advised > timeout).then(|| {
        Finding::warning(
            "RolloutTimeoutShort",
            format!(
                "A handover of class {}, with {} of state, can take {pause:.0?} plus the application's start. It is \
                 aborted after {timeout:?}.",
                class.class,
                size(state)
            ),
            format!("Set the class's rollout.timeout to more than {advised:.0?}. See {SIZING_TABLE}."),
        )
    })
}

/// A log without settings is going to start at the newest level.
fn prepares_handovers(engine: &DecisionEngine) -> bool {
    let settings = engine.status.as_ref().and_then(|status| {
        let of_group = status.log.as_ref().and_then(|log| log.settings.as_ref());
        of_group.or_else(|| status.topic.as_ref()?.settings.as_ref())
    });
    let first_level = i64::from(LogCapability::PreparedHandovers.first_level());
    settings.is_none_or(|settings| settings.level >= Some(first_level))
}

fn check_pause(class: &Class, agents: &[Agent]) -> Option<Finding> {
    let pause =
        Duration::from_millis(reports(class, agents).filter_map(|(_, report)| report.pause_ms).max()?);
    if pause < LONG_PAUSE || !class.has_volume() {
        return None;
    }
    let fix = if class.pins_sqlite() {
        "Only a SQLite database in WAL mode with an open connection is pinned, and the sidecar needs room for a copy."
    } else {
        "If the state is in SQLite, use WAL mode, and consider snapshot.volume.pinSqlite."
    };
    Some(Finding::warning(
        "SnapshotPauseLong",
        format!("The last snapshot of class {} paused its commands for {pause:.1?}.", class.class),
        format!("{fix} See docs/how-to/snapshots.md#pin-a-sqlite-database."),
    ))
}

/// What each pod of `class` reports about snapshots.
fn reports<'a>(class: &'a Class, agents: &'a [Agent]) -> impl Iterator<Item = (&'a str, &'a Snapshots)> {
    agents.iter().filter_map(move |agent| {
        let status = agent.status.as_ref().ok()?;
        let report = status.snapshots.as_ref()?;
        (status.class.as_ref() == Some(&class.class)).then_some((agent.name.as_str(), report))
    })
}

fn state_size(class: &Class, agents: &[Agent]) -> Option<u64> {
    reports(class, agents).filter_map(|(_, report)| report.state_bytes).max()
}

fn compressed_size(class: &Class, agents: &[Agent]) -> Option<u64> {
    let snapshots = reports(class, agents).filter_map(|(_, report)| report.newest);
    snapshots.max_by_key(|snapshot| snapshot.position).map(|newest| newest.bytes)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{Value, from_value, json};

    use super::*;

    /// Two classes with volumes.
    fn engine(snapshots: &Value, rollout: &Value) -> DecisionEngine {
        let source = json!({"volume": {"name": "data"}});
        let class =
            |name| json!({"class": name, "app": {"port": 80}, "snapshot": source, "rollout": rollout});
        let spec = json!({"snapshots": snapshots, "agents": [class("a"), class("b")]});
        from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    }

    /// An agent whose state does not compress. The sizes are in MiB.
    fn agent(class: &str, state: u64, volume: u64, save_ms: u64) -> Agent {
        let snapshots = json!({
            "newest": {"position": 1, "bytes": state << 20, "time": 0},
            "stateBytes": state << 20, "volumeBytes": volume << 20, "saveMs": save_ms,
        });
        let status = from_value(json!({"class": class, "snapshots": snapshots})).unwrap();
        Agent { pod: Pod::default(), name: format!("{class}-0"), status: Ok(status) }
    }

    fn reasons(engine: &DecisionEngine, agents: &[Agent]) -> String {
        check(engine, agents).into_iter().filter_map(|finding| finding.reason).collect()
    }

    #[test]
    fn a_growing_state_is_reported_until_it_has_a_larger_volume_or_a_bucket() {
        let local = engine(&json!({}), &Value::Null);
        assert_eq!(reasons(&local, &[agent("a", 100, 1024, 0)]), "");
        let grown = [agent("a", 150, 1024, 0)];
        assert_eq!(reasons(&local, &grown), "SidecarVolumeSmall");
        assert_eq!(reasons(&local, &[agent("a", 150, 2048, 0)]), "");
        let with_bucket = engine(&json!({"s3": {"bucket": "b"}}), &Value::Null);
        assert_eq!(reasons(&with_bucket, &grown), "");
        assert_eq!(reasons(&with_bucket, &[agent("a", 600, 1024, 0)]), "SidecarVolumeSmall");
    }

    #[test]
    fn a_volume_without_room_for_the_kept_copy_is_reported() {
        let with_bucket = engine(&json!({"s3": {"bucket": "b"}}), &Value::Null);
        let findings = check(&with_bucket, &[agent("a", 300, 1024, 0)]);
        assert!(findings[0].message.ends_with("pause commands for longer."), "{findings:?}");
        assert_eq!(reasons(&with_bucket, &[agent("a", 300, 2048, 0)]), "");
    }

    #[test]
    fn the_volume_check_needs_room_for_the_uncompressed_state() {
        let plain = engine(&json!({"s3": {"bucket": "b"}}), &Value::Null);
        let mut checked = json!(plain);
        checked["spec"]["agents"][0]["app"]["volumeCheck"] = json!({});
        let checked = from_value(checked).unwrap();
        let message = |engine| check(engine, &[agent("a", 400, 1024, 0)]).remove(0).message;
        assert!(message(&plain).ends_with("pause commands for longer."));
        assert!(message(&checked).contains("snapshots can take"));
        assert_eq!(reasons(&checked, &[agent("a", 400, 2048, 0)]), "");
    }

    #[test]
    fn a_long_pause_is_reported_with_wal_mode_until_a_snapshot_is_quick() {
        let engine = engine(&json!({}), &Value::Null);
        let paused = |pause_ms: u64| {
            let status = from_value(json!({"class": "a", "snapshots": {"pauseMs": pause_ms}})).unwrap();
            check(&engine, &[Agent { status: Ok(status), ..agent("a", 0, 0, 0) }])
        };
        let findings = format!("{:?}", paused(4200));
        assert!(
            ["SnapshotPauseLong", "4.2s", "pinSqlite"].iter().all(|text| findings.contains(text)),
            "{findings}"
        );
        assert!(paused(300).is_empty());
    }

    #[test]
    fn a_member_needs_space_for_every_class() {
        let agents = [agent("a", 500, 10_240, 0), agent("b", 1, 1024, 0)];
        let findings = check(&engine(&json!({}), &Value::Null), &agents);
        assert!(findings[0].message.contains("in pod b-0 "), "{findings:?}");
    }

    #[test]
    fn kept_snapshots_share_the_blocks_of_a_volume() {
        let with_volume = engine(&json!({"keep": 20}), &Value::Null);
        let mut with_commands = with_volume.clone();
        with_commands.spec.agents[0].snapshot = None;
        let found = [with_commands, with_volume].map(|engine| reasons(&engine, &[agent("a", 50, 1024, 0)]));
        assert_eq!(found, ["SidecarVolumeSmall", ""]);
    }

    #[test]
    fn a_large_state_or_a_slow_save_is_reported_until_the_timeout_is_raised() {
        let with = |rollout: Value| engine(&json!({}), &rollout);
        assert_eq!(reasons(&with(json!({"strategy": "Handover"})), &[agent("a", 500, 10_240, 5000)]), "");
        for agents in [[agent("a", 5120, 1 << 20, 0)], [agent("a", 10, 1024, 70_000)]] {
            assert_eq!(reasons(&with(json!({"strategy": "Handover"})), &agents), "RolloutTimeoutShort");
            assert_eq!(reasons(&with(json!({"strategy": "Handover", "timeout": "10m"})), &agents), "");
            assert_eq!(reasons(&with(Value::Null), &agents), "RolloutTimeoutShort");
            assert_eq!(reasons(&with(json!({"strategy": "Replay"})), &agents), "");
        }
    }

    #[test]
    fn the_predicted_pause_depends_on_the_pin_and_the_protocol_level() {
        let predicted = |is_pinned: bool, level: u32| {
            let mut engine = json!(engine(&json!({}), &json!({"timeout": "10s"})));
            engine["spec"]["agents"][0]["snapshot"]["volume"]["pinSqlite"] = json!(is_pinned);
            engine["status"] = json!({"log": {"settings": {"level": level}}});
            check(&from_value(engine).unwrap(), &[agent("a", 1000, 1 << 20, 0)]).remove(0).message
        };
        for (is_pinned, level, pause) in
            [(true, 23, "take 10s "), (false, 23, "take 20s "), (true, 22, "take 83s ")]
        {
            let message = predicted(is_pinned, level);
            assert!(message.contains(pause), "{message}");
        }
    }
}
