//! Pins the encoding of the `/raft/v1` RPCs, and of the openraft types in the store, to that of release 0.7.0.
//!
//! postcard has no field names, so a field that Decree or openraft adds or moves breaks a group with mixed
//! versions. If this test fails, keep the old encoding or add a new route. Do not update the bytes.

use decree_sidecar::backend::raft::transport::rpc::{
    AppendResponse, ProposeResult, RpcEnvelope, RpcRequest, RpcResponse, VoteRequest,
};
use decree_sidecar::backend::raft::types::{
    AppendRequest, CommittedLeaderId, Entry, LogId, Member, Members, Proposal, SnapshotMeta,
    SnapshotResponse, StoredMembership, TransferRequest, Vote, VoteResponse,
};
use openraft::raft::TransferLeaderError;
use openraft::{EntryPayload, Membership};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn vote() -> Vote {
    Vote::new_committed(3, 7)
}

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(2), index)
}

fn membership() -> Membership<u64, Member> {
    let member = Member { agent: "a".into(), address: "b".into(), zone: "c".into() };
    Membership::new(vec![[7].into()], Members::from([(7, member)])).unwrap()
}

/// Checks that `value` encodes to `expected`, and that those bytes decode to the same value.
fn check<T: Serialize + DeserializeOwned + std::fmt::Debug>(value: &T, expected: &str) {
    let bytes = postcard::to_stdvec(value).unwrap();
    assert_eq!(
        bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(),
        expected.replace(' ', ""),
        "{value:?}"
    );
    assert_eq!(format!("{:?}", postcard::from_bytes::<T>(&bytes).unwrap()), format!("{value:?}"));
}

#[test]
fn requests_keep_their_released_encoding() {
    let membership = membership();
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Proposal { log_time: 4, record: "r".into() }),
        EntryPayload::Membership(membership.clone()),
    ];
    let entries =
        (6..).zip(payloads).map(|(index, payload)| Entry { log_id: log_id(index), payload }).collect();
    let append =
        AppendRequest { vote: vote(), prev_log_id: Some(log_id(5)), entries, leader_commit: Some(log_id(4)) };
    let ballot = VoteRequest { vote: vote(), last_log_id: Some(log_id(5)), leadership_transfer: false };
    let takeover = VoteRequest { leadership_transfer: true, ..ballot.clone() };
    let last_membership = StoredMembership::new(Some(log_id(1)), membership);
    let snapshot = SnapshotMeta { last_log_id: Some(log_id(5)), last_membership };
    for (request, expected) in [
        (RpcRequest::Vote(ballot.clone()), "00 03010701 010205 00"),
        (RpcRequest::Vote(takeover), "00 03010701 010205 01"),
        (RpcRequest::PreVote(ballot), "01 03010701 010205 00"),
        (
            RpcRequest::Append(append),
            "02 03010701 010205 03 020600 020701080172 0208020101070107016101620163 010204",
        ),
        (
            RpcRequest::Snapshot(vote(), snapshot.clone()),
            "03 03010701 010205 010201 0101070107016101620163 00",
        ),
        (RpcRequest::Transfer(TransferRequest::new(vote(), 9, Some(log_id(5)))), "04 03010701 09 010205"),
        (RpcRequest::Propose(vec!["r".into()]), "05 01 0172"),
        (RpcRequest::Head, "06"),
        (RpcRequest::Needed, "07"),
        (RpcRequest::HeadWithVote(vote()), "09 03010701"),
        (
            RpcRequest::SnapshotWithPrefix(vote(), snapshot, "p".into()),
            "08 03010701 010205 010201 0101070107016101620163 00 0170",
        ),
    ] {
        let envelope = RpcEnvelope { incarnation: "i".into(), from: 1, to: 300, question: request };
        check(&envelope, &format!("0169 01 ac02 {expected}"));
    }
}

#[test]
fn responses_keep_their_released_encoding() {
    let granted = VoteResponse { vote: vote(), vote_granted: true, last_log_id: None };
    let changed = TransferLeaderError::VoteChanged { expected: vote(), actual: Vote::new(4, 8) };
    let behind = TransferLeaderError::LogNotFlushed { expected: Some(log_id(5)), actual: None };
    let results = vec![
        ProposeResult::Ordered(9),
        ProposeResult::NotLeader,
        ProposeResult::NoRoom("n".into()),
        ProposeResult::Full,
        ProposeResult::Unknown("u".into()),
    ];
    for (response, expected) in [
        (RpcResponse::Vote(granted), "00 03010701 01 00"),
        (RpcResponse::Append(AppendResponse::Success), "01 00"),
        (RpcResponse::Append(AppendResponse::PartialSuccess(Some(log_id(5)))), "01 01 010205"),
        (RpcResponse::Append(AppendResponse::Conflict), "01 02"),
        (RpcResponse::Append(AppendResponse::HigherVote(vote())), "01 03 03010701"),
        (RpcResponse::Snapshot(SnapshotResponse { vote: vote() }), "02 03010701"),
        (RpcResponse::Transfer(Ok(())), "03 00"),
        (RpcResponse::Transfer(Err(changed)), "03 01 00 03010701 04010800"),
        (RpcResponse::Transfer(Err(behind)), "03 01 01 010205 00"),
        (RpcResponse::Propose(results), "04 05 0009 01 02016e 03 040175"),
        (RpcResponse::Head(Some(9)), "05 0109"),
        (RpcResponse::Needed(Some(false)), "06 0100"),
    ] {
        check(&response, expected);
    }
}

#[test]
fn stored_rows_keep_their_released_encoding() {
    let stored_vote = r#"{"leader_id":{"term":3,"voted_for":7},"committed":true}"#;
    assert_eq!(serde_json::to_string(&vote()).unwrap(), stored_vote);
    assert_eq!(serde_json::from_str::<Vote>(stored_vote).unwrap(), vote());

    // A snapshot's row also has the types of the other rows: log IDs and memberships.
    let last_membership = StoredMembership::new(Some(log_id(1)), membership());
    let snapshot = SnapshotMeta { last_log_id: Some(log_id(5)), last_membership };
    let stored_snapshot = concat!(
        r#"{"last_log_id":{"leader_id":2,"index":5},"last_membership":{"log_id":{"leader_id":2,"index":1},"#,
        r#""membership":{"configs":[[7]],"nodes":{"7":{"agent":"a","address":"b","zone":"c"}}}},"snapshot_id":""}"#,
    );
    assert_eq!(serde_json::to_string(&snapshot).unwrap(), stored_snapshot);
    assert_eq!(serde_json::from_str::<SnapshotMeta>(stored_snapshot).unwrap(), snapshot);
}
