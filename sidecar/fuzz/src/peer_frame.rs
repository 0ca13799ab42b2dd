//! Fuzzes what a Raft member receives from its peers: RPC envelopes, responses and entry payloads.

use std::fmt::Debug;

use bytes::Bytes;
use decree_sidecar::backend::raft::codec::{self, DecodedPayload, Kind};
use decree_sidecar::backend::raft::transport::rpc::{
    AppendResponse, ProposeResult, RpcEnvelope, RpcRequest, RpcResponse, VoteRequest,
};
use decree_sidecar::backend::raft::types::{
    AppendRequest, SnapshotMeta, SnapshotResponse, StoredMembership, TransferRequest, Vote, VoteResponse,
};
use decree_sidecar::fuzz;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::round_trip::{same_bytes, same_value};
use crate::samples::{self, log_id};
use crate::target::{Format, Target};

/// The `peer_frame` target.
pub const TARGET: Target = Target {
    name: "peer_frame",
    formats: &[
        Format { name: "request", check: |input| same_value(input, message::<RpcEnvelope>), seeds: requests },
        Format {
            name: "response",
            check: |input| same_value(input, message::<RpcResponse>),
            seeds: responses,
        },
        Format { name: "payload", check: |input| same_bytes(input, payload), seeds: payloads },
        Format {
            name: "prefix",
            check: |input| same_value(input, fuzz::raft_prefix),
            seeds: || vec![samples::json(&samples::prefix())],
        },
    ],
};

/// Decodes as the transport does. Returns the debug output, because requests do not implement `PartialEq`.
fn message<T: Debug + Serialize + DeserializeOwned>(input: &[u8]) -> Option<(String, Vec<u8>)> {
    let message: T = postcard::from_bytes(input).ok()?;
    Some((format!("{message:?}"), encode(&message)))
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(message).expect("encode the message")
}

/// Also asserts that decoding only the metadata agrees with decoding everything.
fn payload(input: &[u8]) -> Option<(DecodedPayload, Vec<u8>)> {
    let bytes = Bytes::copy_from_slice(input);
    let kind = codec::kind(&bytes);
    let payload = codec::decode(bytes).ok()?;
    let (expected, encoded) = match &payload {
        DecodedPayload::Record(record) => (Kind::Record, codec::encode_record(record)),
        DecodedPayload::Ingested(origin, record) => {
            (Kind::Ingested(origin.clone(), codec::checksum(record)), codec::encode_ingested(origin, record))
        }
        DecodedPayload::Published(index) => (Kind::Published(*index), codec::encode_published(*index)),
        DecodedPayload::Sealed(sealed) => (Kind::Sealed(*sealed), fuzz::encode_seal(*sealed)),
    };
    assert_eq!(kind, Ok(expected));
    Some((payload, encoded.into()))
}

fn vote() -> Vote {
    Vote::new_committed(2, 7)
}

fn requests() -> Vec<Vec<u8>> {
    let last = Some(log_id(5));
    let vote_request = VoteRequest { vote: vote(), last_log_id: last, leadership_transfer: false };
    let append =
        AppendRequest { vote: vote(), prev_log_id: None, entries: samples::entries(), leader_commit: last };
    let meta = SnapshotMeta {
        last_log_id: last,
        last_membership: StoredMembership::new(last, samples::membership()),
    };
    let requests = [
        RpcRequest::Vote(vote_request.clone()),
        RpcRequest::PreVote(vote_request),
        RpcRequest::Append(append),
        RpcRequest::Snapshot(vote(), meta.clone()),
        RpcRequest::Transfer(TransferRequest::new(vote(), 9, last)),
        RpcRequest::Propose(vec![codec::encode_published(1)]),
        RpcRequest::Head,
        RpcRequest::Needed,
        RpcRequest::SnapshotWithPrefix(vote(), meta, samples::prefix().to_string()),
    ];
    requests
        .map(|question| encode(&RpcEnvelope { incarnation: "log".into(), from: 7, to: 9, question }))
        .into()
}

fn responses() -> Vec<Vec<u8>> {
    let responses = [
        RpcResponse::Vote(VoteResponse { vote: vote(), vote_granted: true, last_log_id: Some(log_id(5)) }),
        RpcResponse::Append(AppendResponse::HigherVote(vote())),
        RpcResponse::Snapshot(SnapshotResponse { vote: vote() }),
        RpcResponse::Transfer(Ok(())),
        RpcResponse::Propose(vec![ProposeResult::Ordered(9), ProposeResult::Unknown("timeout".into())]),
        RpcResponse::Head(Some(9)),
        RpcResponse::Needed(Some(true)),
    ];
    responses.iter().map(encode).collect()
}

fn payloads() -> Vec<Vec<u8>> {
    let mut payloads = vec![codec::encode_published(9), fuzz::encode_seal(true), fuzz::encode_seal(false)];
    for record in samples::commands().iter().map(decree_wire::record::encode_command) {
        payloads
            .extend([codec::encode_record(&record), codec::encode_ingested(&samples::ingested(), &record)]);
    }
    payloads.into_iter().map(Vec::from).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_decode_and_their_truncations_do_not_panic() {
        super::TARGET.check_seeds(1);
    }
}
