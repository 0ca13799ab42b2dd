//! Crashes, damage and divergence while snapshots are taken and restored.

use std::sync::atomic::Ordering::SeqCst;

use decree_wire::document::features::Quota;

use super::fixture::{Stores, compacted, enable, endpoints};
use crate::wait::until;

#[test]
fn a_sidecar_killed_during_a_save_or_an_import_loses_nothing() {
    let mut stores = Stores::new(1, |document| enable(document, 45, &endpoints())).running();
    stores.write(41);
    stores.app(0).state.hangs.store(true, SeqCst);
    // These count toward the snapshot, but never reach a class that replicates HTTP.
    for n in 0..4 {
        stores.members.all[0].commit(&format!("void-{n}"), "");
    }
    until("the export begins", || stores.app(0).state.transfers.load(SeqCst) == 1);
    stores.members.all[0].kill();
    stores.app(0).state.hangs.store(false, SeqCst);
    stores.members.start();
    until("the next attempt succeeds", || !stores.kept(0).is_empty());
    assert_eq!(stores.members.all[0].status()["replica"]["tally"]["rebuilds"], 0);
    stores.write(5);
    kill_during_restore(&mut stores, 0, |stores| stores.app(0).state.transfers.load(SeqCst) > 0);
}

#[test]
fn a_sidecar_killed_while_it_replays_stored_commands_applies_none_twice() {
    let mut stores = Stores::with_source(&compacted());
    stores.write_snapshots(1);
    until("the member has the snapshot", || !stores.kept(2).is_empty());
    kill_during_restore(&mut stores, 2, |stores| stores.app(2).state.commands.load(SeqCst) > 0);
}

/// Kills sidecar `n` once a new, hanging application holds part of a snapshot, and checks the recovery.
fn kill_during_restore(stores: &mut Stores, n: usize, has_part: impl Fn(&Stores) -> bool) {
    stores.members.all[n].kill();
    stores.restart_app(n);
    stores.app(n).state.hangs.store(true, SeqCst);
    stores.members.all[n].start();
    until("the restore begins", || has_part(stores) && stores.has_trouble(n, "Restoring"));
    stores.members.all[n].kill();
    stores.app(n).state.hangs.store(false, SeqCst);
    stores.members.all[n].start();
    until("the sidecar distrusts the application", || stores.has_trouble(n, "ApplicationStateUnknown"));
    stores.until_equal();
    assert!(stores.snapshots(n)["restored"].is_number());
}

#[test]
fn a_flipped_byte_in_any_part_is_reported_and_the_previous_snapshot_is_used() {
    let mut stores = Stores::new(1, |document| enable(document, 40, &compacted())).running();
    stores.write_snapshots(2);
    for kind in [".commands-", ".window-", ".manifest"] {
        stores.until_purged(0);
        let kept = stores.kept(0);
        let files = std::fs::read_dir(stores.members.all[0].state().join("snapshots/a")).unwrap();
        let newest = format!("/{:020}-", kept[kept.len() - 1]);
        let mut files = files.map(|file| file.unwrap().path().display().to_string());
        let file = files.find(|file| file.contains(&newest) && file.contains(kind)).unwrap();
        let mut bytes = std::fs::read(&file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&file, bytes).unwrap();

        stores.restart_app(0);
        stores.until_equal();
        assert_eq!(stores.snapshots(0)["restored"], kept[kept.len() - 2], "{kind}");
        assert!(stores.has_trouble(0, "SnapshotDamaged"));
        until("a new snapshot replaces it", || stores.kept(0).last() > kept.last());
    }
    stores.write_snapshots(3);
    until("the damage has expired", || !stores.has_trouble(0, "SnapshotDamaged"));
}

#[test]
fn a_diverged_replica_never_provides_a_snapshot() {
    let mut stores = Stores::with_source(&endpoints());
    stores.write_snapshots(1);
    stores.app(2).state.data.lock().insert("history".into(), "tampered".into());
    // Only the diverged agent finds a snapshot due.
    for member in &stores.members.all[..2] {
        member.reconfigure(|document| {
            enable(document, 1_000_000, &endpoints());
            // The quota is never reached. Unlike the snapshot interval, it shows in the status.
            document.features.quota =
                Some(Quota { commands_per_second: Some(10_000), bytes_per_second: None });
        });
    }
    until("both agents have reloaded their configuration", || {
        stores.members.all[..2].iter().all(|member| member.status()["quota"].is_object())
    });
    let kept = stores.kept(0);
    stores.write(45);
    until("its snapshot is rejected", || stores.has_trouble(2, "SnapshotFailed"));
    assert_eq!([stores.kept(0), stores.kept(2)], [kept.clone(), kept]);
    stores.replace(2);
    stores.until_equal();
}

#[test]
fn a_member_that_falls_behind_the_purged_log_is_rebuilt_from_a_peer() {
    let mut stores = Stores::with_source(&compacted());
    stores.write(5);
    stores.until_equal();
    stores.members.all[2].kill();
    stores.write_snapshots(3);
    for n in 0..2 {
        stores.until_purged(n);
    }
    stores.members.all[2].start();
    stores.until_equal();
    assert!(stores.snapshots(2)["restored"].is_number());
    assert!(
        !stores.members.all[2].output().contains("LogTrimmed"),
        "the member recovered without manual intervention"
    );
}

#[test]
fn nothing_is_purged_while_only_a_minority_holds_the_snapshots() {
    let stores = Stores::new(3, |document| enable(document, 40, &compacted()));
    for member in &stores.members.all[1..] {
        member.reconfigure(|document| document.features.snapshots = None);
    }
    let mut stores = stores.running();
    stores.write_snapshots(3);
    assert_eq!(stores.members.all[0].status()["group"]["first"], 0);
    stores.members.all[1].reconfigure(|document| enable(document, 40, &compacted()));
    stores.until_purged(0);
}

#[test]
fn a_full_volume_renews_the_snapshots_so_that_the_log_can_be_purged() {
    const VOLUME: usize = 256 << 20;
    let mut stores = Stores::new(1, |document| enable(document, 40, &endpoints()));
    stores.members.all[0].environment = vec![("DECREE_STATE_LIMIT", VOLUME.to_string())];
    let mut stores = stores.running();
    stores.write_snapshots(3);
    let member = &stores.members.all[0];
    let last_command = member.status()["replica"]["position"].as_u64().unwrap();

    // This leaves too little space for commands, and enough for a snapshot.
    let ballast = member.state().join("ballast");
    std::fs::write(&ballast, vec![1; VOLUME - member.disk_usage() - (28 << 20)]).unwrap();
    until("the volume is full", || member.trouble("VolumeFull").is_some());
    until("every command is purged", || member.status()["group"]["first"].as_u64() > Some(last_command));
    assert_eq!(stores.kept(0).len(), 3);

    std::fs::remove_file(ballast).unwrap();
    stores.write(3);
    stores.restart_app(0);
    stores.until_equal();
}

#[test]
fn a_group_with_full_volumes_frees_its_purged_log_and_accepts_commands_again() {
    const VOLUME: usize = 512 << 20;
    let mut stores = Stores::new(3, |document| enable(document, 1_000_000, &compacted()));
    for member in &mut stores.members.all {
        member.environment = vec![("DECREE_STATE_LIMIT", VOLUME.to_string())];
    }
    let mut stores = stores.running();
    // 28 MiB that the log cannot compress, which is too little to make a snapshot due.
    let noise: String = (0..4096).map(|_| uuid::Uuid::new_v4().simple().to_string()).collect();
    for n in 0..224 {
        stores.send(0, "PUT", &format!("large-{n}"), "large", &noise);
    }
    stores.expected.insert("large".into(), noise);
    stores.until_equal();

    // Commands need 64 MiB of free space.
    let sizes: Vec<_> =
        stores.members.all.iter().map(|member| VOLUME - member.disk_usage() - (58 << 20)).collect();
    for (member, size) in stores.members.all.iter().zip(sizes) {
        std::fs::write(member.state().join("ballast"), vec![1; size]).unwrap();
    }
    for (n, member) in stores.members.all.iter().enumerate() {
        stores.until_purged(n);
        until("the purged entries are deleted", || member.disk_usage() < VOLUME - (64 << 20));
    }
    stores.write(3);
    stores.members.kill();
    stores.members.start();
    stores.restart_app(0);
    stores.until_equal();
}
