//! Trimming removes old entries and keeps the positions of the rest, which new members receive. A seal
//! closes the log.

use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::backend::raft::codec::{Ingested, encode_ingested, encode_record};
use decree_sidecar::backend::raft::membership::Change;
use decree_sidecar::backend::raft::transport::rpc::ProposeResult;
use decree_sidecar::log::{Error, Log, NewEntry};
use decree_wire::control::Control;
use decree_wire::member::Scanned;
use decree_wire::position::Position;

use super::group::{Group, append, command, id, read};
use crate::support::member::settings;
use crate::wait::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_receives_only_the_entries_after_a_trim() {
    let mut group = Group::of(1).await;
    let mut positions = Vec::new();
    for n in 0..20 {
        positions.push(append(group.at(0), n).await);
    }
    group.at(0).trim(positions[12]).await.unwrap();
    assert_eq!(group.at(0).earliest().await.unwrap(), positions[12]);
    group.grow().await;
    let newcomer = group.at(1);
    let last = append(newcomer, "last").await;
    let entries = read(newcomer, positions[12], last).await;
    assert_eq!(
        entries.iter().map(id).collect::<Vec<_>>(),
        (12..20).map(|n| n.to_string()).collect::<Vec<_>>()
    );
    assert_eq!(newcomer.earliest().await.unwrap(), positions[12]);
    let mut reader = newcomer.read(Position(0)).await.unwrap();
    let trimmed = reader.next(Duration::from_secs(1)).await;
    assert!(matches!(trimmed, Err(Error::Trimmed { .. })), "{trimmed:?}");
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_is_idempotent_and_survives_a_restart() {
    let mut group = Group::of(1).await;
    let mut positions = Vec::new();
    for n in 0..30 {
        positions.push(append(group.at(0), n).await);
    }
    for at in [positions[5], positions[5], positions[3], positions[20]] {
        group.at(0).trim(at).await.unwrap();
    }
    group.kill(0);
    group.restart(0).await;
    assert_eq!(group.at(0).earliest().await.unwrap(), positions[20]);
    let last = append(group.at(0), "last").await;
    let entries = read(group.at(0), positions[20], last).await;
    assert_eq!(entries.len(), 10);
    let past_end = group.at(0).trim(Position(last.0 + 10)).await;
    assert!(matches!(past_end, Err(Error::Invalid(_))), "{past_end:?}");
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_group_accepts_appends_after_a_voter_is_removed() {
    let group = Group::without_elections(3, 0).await;
    let leader = group.leader().await;
    let removed = (leader + 1) % 3;
    eventually("the member is removed", async || {
        let gone = Change::Remove { id: group.at(removed).id(), stays: false };
        group.at(group.leader().await).change(None, gone).await.is_ok()
    })
    .await;
    let view = group.at(leader).view();
    assert_eq!(view.members.iter().filter(|progress| progress.voter).count(), 2);
    assert!(view.members.iter().all(|progress| progress.id != group.at(removed).id()), "{view:?}");
    append(group.at(leader), "after").await;
    group.close().await;
}

fn ingested(number: u64) -> Bytes {
    let record = command(format!("ingested-{number}")).record().unwrap();
    encode_ingested(&Ingested { number, topic: "t".into(), offset: number }, &record)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_learns_the_ingest_progress_and_settings_of_the_purged_entries() {
    let mut group = Group::of(1).await;
    let position = group.at(0).append(&NewEntry::Control(Control::Settings(settings()))).await.unwrap();
    group.at(0).wait_for_leadership().await.append(vec![ingested(0), ingested(1)]).await;
    let first = append(group.at(0), "first").await;
    group.at(0).trim(first).await.unwrap();
    group.grow().await;
    group.kill(1);
    group.restart(1).await;
    group.at(group.leader().await).wait_for_leadership().await.append(vec![ingested(1), ingested(2)]).await;
    let last = append(group.at(0), "last").await;
    for member in group.all() {
        let entries = read(member, first, last).await;
        assert_eq!(entries.iter().map(id).collect::<Vec<_>>(), ["first", "ingested-2"]);
        assert_eq!(
            member.scan(None).await.unwrap(),
            Scanned::Settings { position, settings: Box::new(settings()) }
        );
    }
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_acknowledged_or_read_between_a_seal_and_an_unseal() {
    let seal = Bytes::from_static(&[4]);
    let unseal = Bytes::from_static(&[5]);
    let mut group = Group::of(1).await;
    let first = append(group.at(0), "first").await;
    let record = |id: &str| encode_record(&command(id).record().unwrap());
    let leadership = group.at(0).wait_for_leadership().await;
    // The proposal passes the leader's check before the seal is committed.
    let (_, raced) = tokio::join!(leadership.append_internal(seal), leadership.append(vec![record("raced")]));
    assert!(matches!(raced[..], [ProposeResult::NoRoom(_)]), "{raced:?}");
    drop(leadership);
    group.grow().await;
    group.kill(0);
    group.restart(0).await;
    let refused = group.at(group.leader().await).append(&command("refused")).await;
    assert!(matches!(refused, Err(Error::Unreachable(_))), "{refused:?}");
    group.at(group.leader().await).wait_for_leadership().await.append_internal(unseal).await;
    append(group.at(0), "second").await;
    let last = append(group.at(0), "last").await;
    for member in group.all() {
        assert_eq!(read(member, first, last).await.iter().map(id).collect::<Vec<_>>(), ["first", "second"]);
    }
    group.close().await;
}
