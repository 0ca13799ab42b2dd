//! A member starts from a restored log that is larger than the sidecar's memory limit.

use bytes::Bytes;
use decree_sidecar::backend::raft::codec::encode_record;
use decree_sidecar::backend::raft::storage::log_store::OfflineStore;
use decree_sidecar::backend::raft::types::{self, CommittedLeaderId, Entry, Proposal};
use decree_wire::record::Record;
use openraft::EntryPayload;

use super::*;
use crate::wait::until;

const ENTRIES: u64 = 256;
const ENTRY_BYTES: usize = 1 << 20;
/// The sidecar container's memory limit.
const MEMORY_LIMIT_KIB: u64 = 128 << 10;

fn entry(index: u64) -> Entry {
    let record =
        encode_record(&Record { value: Some(Bytes::from(vec![b'x'; ENTRY_BYTES])), headers: Vec::new() });
    let log_id = types::LogId::new(CommittedLeaderId::new(1), index);
    Entry { log_id, payload: EntryPayload::Normal(Proposal { log_time: 0, record }) }
}

#[test]
fn a_member_starts_with_a_log_larger_than_its_memory_limit() {
    let mut group = Formation::new(1);
    // There is no publisher here, so every entry stays unpublished.
    let genesis = Genesis { durability: Durability::Published, ..group.genesis(0, "one") };
    let Place { pod, address, zone } = group.place(0);
    group.members.all[0].kill();
    let mut store = OfflineStore::open(&group.members.all[0].log(), || 0).unwrap();
    for index in 0..ENTRIES {
        store.append([entry(index)]).unwrap();
    }
    store.begin(&genesis.into(), types::Member { agent: pod, address, zone }).unwrap();

    group.members.all[0].start();
    until("the member is the leader", || {
        group.operator.post(group.at(0), path::SCAN, &Scan { from: None }).0 == 200
    });
    let peak = group.members.all[0].peak_rss_kib();
    println!("{peak} KiB at most");
    assert!(peak < MEMORY_LIMIT_KIB, "{peak} KiB");
}
