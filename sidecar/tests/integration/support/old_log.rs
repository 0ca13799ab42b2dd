//! Logs that an earlier release started. This one starts every log at the newest protocol level.

use std::time::Duration;

use decree_sidecar::backend::raft::metrics::MemberMetrics;
use decree_sidecar::backend::raft::storage::disk::Disk;
use decree_sidecar::backend::raft::storage::genesis::Genesis;
use decree_sidecar::backend::raft::types::Member as RaftMember;
use decree_sidecar::backend::raft::{RaftLog, Settings as RaftSettings};
use decree_sidecar::log::{Log, NewEntry};
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::control::Control;
use decree_wire::settings::Settings;
use tokio::runtime::Runtime;

use super::member::{Members, static_group};
use crate::raft::network::Network;

/// The first protocol level whose settings have `ignoreFieldOrder`.
const FIELD_ORDER_SINCE: u32 = 11;

/// `settings` as a release wrote them at `level`.
pub(crate) fn at_level(mut settings: Settings, level: u32) -> Settings {
    settings.level = Some(level);
    for class in settings.classes.values_mut() {
        class.extensions.ignore_field_order &= level >= FIELD_ORDER_SINCE;
    }
    settings
}

/// Names `level` in the configurations of a static group that has not started yet, and gives its first member a log
/// with those settings.
pub(crate) fn start_at(members: &Members, level: u32) {
    for member in &members.all {
        member.reconfigure(|document| {
            let fixed = static_group(document);
            fixed.settings = at_level(fixed.settings.clone(), level);
        });
        // Without the beginning of a journal, the member would suspect that its directory was emptied.
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
        std::fs::create_dir_all(member.state().join(format!("journal-{}.new", boot.trim()))).unwrap();
    }
    let first = &members.all[0];
    let fixed = static_group(&mut first.document()).clone();
    let genesis = Genesis { durability: fixed.durability, ..Genesis::fixed(fixed.incarnation) };
    let address = first.peers().to_string();
    let transport = Network::default().transport(&address);
    let timings = RaftSettings {
        election_timeout: Duration::from_secs(1),
        heartbeat_interval: Duration::from_millis(100),
    };
    // Dropping the runtime closes the store, which the member's process then opens.
    Runtime::new().unwrap().block_on(async {
        let disk = Disk::open(first.state().join("raft"), MemberMetrics::default()).await.unwrap();
        disk.adopt(genesis).await.unwrap();
        let log = RaftLog::open(&disk, timings, transport).await.unwrap();
        log.initialize(RaftMember { agent: first.pod.clone(), address, zone: String::new() }).await.unwrap();
        log.append(&NewEntry::Control(Control::Settings(fixed.settings.with_new_key()))).await.unwrap();
        log.close().await;
    });
}

/// Names the newest level in every configuration, so that the leader raises the log's after the next start.
pub(crate) fn name_newest_level(members: &Members) {
    for member in &members.all {
        member.reconfigure(|document| static_group(document).settings.level = Some(PROTOCOL_LEVEL));
    }
}
