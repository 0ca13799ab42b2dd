//! Snapshots among sidecar processes on loopback. The cluster tests cover a real S3 server and Kafka.

mod blocks;
mod callers;
mod checks;
mod edits;
mod enrich;
mod erasure;
mod faults;
mod fixture;
mod handover;
mod history;
mod init_container;
mod keys;
mod late_hashes;
mod power_loss;
mod relocation;
mod retention;
mod store_app;
mod streams;
mod uploads;
mod voters;
mod withdrawal;

use std::sync::atomic::Ordering::SeqCst;

use decree_wire::identity::Peer;
use serde_json::json;

use crate::support::authority::{When, peer};
use crate::support::client::request;
use crate::support::cpu;
use crate::wait::until;
use fixture::{Stores, compacted, enable, endpoints};
use store_app::StoreApp;

/// Checks that the first command is still known to member `n`, and is not applied again.
fn assert_deduplicated(stores: &mut Stores, n: usize) {
    assert_eq!(stores.send(n, "POST", "id-0", "history", "0,").body, "2", "the original outcome");
    stores.write(1);
    stores.until_equal();
}

#[test]
fn new_and_rebuilt_agents_replay_only_the_compacted_commands_and_the_tail() {
    let mut stores = Stores::with_source(&compacted());
    stores.write_snapshots(5);
    stores.write(7);
    for n in 0..3 {
        stores.until_purged(n);
    }
    stores.replace(1);
    stores.restart_app(2);
    stores.until_equal();
    for n in [1, 2] {
        assert!(stores.snapshots(n)["restored"].is_number());
        let commands = stores.app(n).state.commands.load(SeqCst);
        // Each append ends a run, so four of every ten commands remain.
        assert!(commands < 100, "{commands} of 207 commands were delivered");
        assert_deduplicated(&mut stores, n);
    }
    until("the new member votes and has three snapshots", || {
        stores.members.voters() == 3 && stores.kept(1).len() == 3
    });
    let newest = format!("}} {}\n", stores.kept(0)[2]);
    let metrics = stores.members.all[0].metrics();
    assert!(
        metrics
            .split_inclusive('\n')
            .any(|line| line.starts_with("decree_snapshot_position") && line.ends_with(&newest)),
        "{metrics}"
    );
}

#[test]
fn a_snapshot_is_taken_on_request_even_without_new_commands() {
    let mut stores = Stores::with_source(&compacted());
    stores.write(3);
    for count in [1, 2] {
        let response = request(stores.members.all[1].api(), "POST", "/v1/snapshots", &[], "");
        assert_eq!(response.status, 202, "{}", response.body);
        until("every member has the snapshot", || (0..3).all(|n| stores.kept(n).len() == count));
        assert!(stores.kept(1).last().copied() >= response.json()["position"].as_u64());
    }
    stores.replace(2);
    stores.until_equal();
    assert_eq!(stores.snapshots(2)["restored"], stores.kept(0)[1]);
}

#[test]
fn an_application_with_endpoints_imports_its_state() {
    let mut stores = Stores::with_source(&endpoints());
    stores.write_snapshots(2);
    stores.until_purged(0);
    stores.replace(1);
    stores.until_equal();
    assert!(
        stores.app(1).state.transfers.load(SeqCst) == 1 && stores.app(1).state.commands.load(SeqCst) < 40
    );
    assert_deduplicated(&mut stores, 1);
    for path in ["/restore", "//Restore/"] {
        assert_eq!(request(stores.members.all[0].proxy(), "POST", path, &[], "{}").status, 403, "{path}");
    }
}

#[test]
fn a_volume_is_emptied_and_restored_before_the_application_starts() {
    let volume = tempfile::tempdir().unwrap();
    let mut stores = Stores::new(1, |document| enable(document, 40, &json!({"volume": {}})));
    let start_pod = |stores: &mut Stores, uid: &str| {
        stores.apps[0] = None;
        stores.members.all[0].kill();
        stores.members.certify_as(0, &Peer { uid: uid.into(), ..peer("a-0") }, When::Now);
        let path = volume.path().display().to_string();
        stores.members.all[0].environment =
            vec![("DECREE_VOLUME", path), ("DECREE_POD_UID", uid.into()), ("DECREE_RESTART", "Pod".into())];
        stores.members.start();
    };
    let start_app = |stores: &mut Stores| {
        let mut init = std::process::Command::new(env!("CARGO_BIN_EXE_decree-sidecar"));
        let mut init =
            init.arg("wait-volume").envs(stores.members.all[0].environment.clone()).spawn().unwrap();
        until("the volume is released", || init.try_wait().unwrap().is_some_and(|status| status.success()));
        stores.apps[0] = Some(StoreApp::start(stores.ports[0], Some(volume.path().into())));
    };
    std::fs::write(volume.path().join("foreign"), "kept").unwrap();
    start_pod(&mut stores, "first");
    until("the volume is refused", || stores.has_trouble(0, "VolumeUnusable"));
    std::fs::remove_file(volume.path().join("foreign")).unwrap();
    start_app(&mut stores);
    stores.write_snapshots(2);
    // Notes count toward a snapshot too, so on a slow machine the last one precedes some of those commands.
    let requested =
        request(stores.members.all[0].api(), "POST", "/v1/snapshots", &[], "").json()["position"].as_u64();
    until("a snapshot of every command", || {
        stores.kept(0).pop() >= requested && stores.snapshots(0)["busy"] == false
    });
    stores.write(11);
    stores.until_purged(0);

    stores.apps[0] = None;
    start_app(&mut stores);
    until("only a new pod helps", || stores.members.all[0].status()["replica"]["callsFor"] == "Eviction");
    std::fs::write(volume.path().join("stale"), "dropped").unwrap();
    start_pod(&mut stores, "second");
    start_app(&mut stores);
    stores.until_equal();
    assert_eq!(stores.app(0).state.commands.load(SeqCst), 11);
    assert_deduplicated(&mut stores, 0);
}

#[test]
fn snapshots_can_be_turned_on_for_an_existing_log() {
    let mut stores = Stores::new(3, |_| {}).running();
    stores.write(150);
    for member in &mut stores.members.all {
        member.kill();
        member.reconfigure(|document| enable(document, 40, &compacted()));
        member.start();
    }
    until("the first snapshot", || !stores.kept(0).is_empty());
    stores.write_snapshots(1);
    stores.until_purged(0);
    stores.replace(2);
    stores.until_equal();
    assert!(stores.app(2).state.commands.load(SeqCst) < 100, "four of every ten commands remain");
    assert_deduplicated(&mut stores, 2);
}

#[test]
#[ignore = "writes 1.5 GiB: cargo verify --full"]
fn disk_usage_stays_within_the_volume_while_three_times_its_size_is_written() {
    const VOLUME: usize = 512 << 20;
    const VALUE: usize = 32 << 10;
    let _cpu = cpu::reserve();
    let mut stores = Stores::new(3, |document| enable(document, 10_000, &compacted()));
    for member in &mut stores.members.all {
        member.environment = vec![("DECREE_STATE_LIMIT", VOLUME.to_string())];
    }
    let mut stores = stores.running();
    // Random text, so that compression does not shrink it much.
    let noise: String = (0..4096).map(|_| uuid::Uuid::new_v4().simple().to_string()).collect();
    let value = |n: usize| format!("{n}:{}", &noise[n * 7919 % (noise.len() - VALUE)..][..VALUE]);
    let writes = 3 * VOLUME / VALUE;
    let peaks = std::thread::scope(|scope| {
        let stores = &stores;
        let value = &value;
        let clients = [0, 1, 2, 3].map(|client| {
            scope.spawn(move || {
                let mut peak = 0;
                for n in (client..writes).step_by(4) {
                    stores.send(client % 3, "PUT", &n.to_string(), &format!("k{}", n % 1000), &value(n));
                    peak =
                        peak.max(if n % 500 < 4 { stores.members.all[client % 3].disk_usage() } else { 0 });
                }
                peak
            })
        });
        clients.map(|client| client.join().unwrap())
    });
    println!("peak disk use in MiB: {:?}", peaks.map(|peak| peak >> 20));
    assert!(peaks.iter().all(|peak| *peak < VOLUME), "{peaks:?}");
    stores.expected = (writes - 1000..writes).map(|n| (format!("k{}", n % 1000), value(n))).collect();
    stores.replace(1);
    stores.until_equal();
}

#[test]
fn the_time_of_its_deliveries_makes_a_snapshot_due() {
    let stores = Stores::new(1, |document| enable(document, 1_000_000, &endpoints()));
    stores.members.all[0].extend("maxReplayMs", json!(1));
    let mut stores = stores.running();
    stores.write_snapshots(2);
    stores.restart_app(0);
    stores.until_equal();
    assert!(stores.snapshots(0)["restored"].is_u64());
}
