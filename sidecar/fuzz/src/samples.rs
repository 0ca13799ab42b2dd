//! Valid values from which the targets build their seeds.

use decree_sidecar::backend::raft::codec::{self, Ingested, Kind};
use decree_sidecar::backend::raft::mirror::cursors::TopicProgress;
use decree_sidecar::backend::raft::types::{CommittedLeaderId, Entry, LogId, Member, Members, Proposal};
use decree_wire::command::{Command, Request};
use decree_wire::control::{Barrier, Control};
use decree_wire::position::{EngineName, Position};
use decree_wire::record::{self, Record};
use decree_wire::settings::{ClassSettings, Dedup, Deliver, IdempotentRule, Settings, TotalsSettings};
use decree_wire::snapshot::{SnapshotEntry, Step};
use openraft::{EntryPayload, Membership};
use serde_json::{Value, json};

pub(crate) fn engine() -> EngineName {
    EngineName { namespace: "shop".into(), name: "policy".into() }
}

pub(crate) fn commands() -> [Command; 3] {
    let event = Command {
        id: Some("id".into()),
        source: Some("/source".into()),
        kind: Some("com.example.order".into()),
        time: Some("2026-01-01T00:00:00Z".into()),
        content_type: Some("application/json".into()),
        version: Some(2),
        traceparent: Some(format!("00-{:032x}-{:016x}-01", 1, 2)),
        tracestate: Some("a=b".into()),
        head: Some(Position(5)),
        extensions: [("region".into(), "zürich".into())].into(),
        request: None,
        payload: "{}".into(),
    };
    let headers = vec![("accept".into(), "*/*".into())];
    let request = Request { method: "PUT".into(), target: "/a?b=%20".into(), headers };
    [Command::default(), Command { request: Some(request), ..Command::default() }, event]
}

pub(crate) fn settings() -> Settings {
    let rule = IdempotentRule { methods: vec!["PUT".into()], path_prefix: "/a".into(), idempotent: true };
    let class = ClassSettings { idempotent_rules: vec![rule], ..ClassSettings::default() };
    Settings {
        startup_seed: None,
        engine: engine(),
        cluster: "cluster".into(),
        version: Some(1),
        level: Some(decree_wire::PROTOCOL_LEVEL),
        totals: Some(TotalsSettings { deliver: Some(Deliver { method: "PUT".into(), path: "/t".into() }) }),
        events: None,
        dedup: Dedup::default(),
        classes: [("app".into(), class)].into(),
    }
}

/// The commands, and one control entry of each kind.
pub(crate) fn records() -> Vec<Record> {
    let round = Position(3);
    let steps = [
        Step::Start { after: round, token: "token".into() },
        Step::Digest { round, hash: "ab".into() },
        Step::Working { round },
        Step::End { round, saved: true },
        Step::Purged,
    ];
    let controls = steps
        .into_iter()
        .map(|step| Control::Snapshot(SnapshotEntry { class: "app".into(), agent: "a".into(), step }))
        .chain([Control::Settings(settings()), Control::Barrier(Barrier { agent: "a".into() })])
        .map(|control| record::encode_control(&control).expect("encode a control entry"));
    commands().iter().map(record::encode_command).chain(controls).collect()
}

pub(crate) fn ingested() -> Ingested {
    Ingested { number: 0, topic: "topic".into(), offset: 9 }
}

pub(crate) fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(2), index)
}

pub(crate) fn membership() -> Membership<u64, Member> {
    let member = Member { agent: "a".into(), address: "a:1".into(), zone: "z".into() };
    Membership::new(vec![[7].into()], Members::from([(7, member)])).expect("the voter is a member")
}

/// One Raft entry of each kind, from index 0.
pub(crate) fn entries() -> Vec<Entry> {
    let proposal = Proposal { log_time: 4, record: codec::encode_record(&Record::default()) };
    let payloads =
        [EntryPayload::Membership(membership()), EntryPayload::Blank, EntryPayload::Normal(proposal)];
    (0..).zip(payloads).map(|(index, payload)| Entry { log_id: log_id(index), payload }).collect()
}

/// The rows of [`entries`] in the Raft store.
pub(crate) fn entry_rows() -> Vec<Vec<u8>> {
    let row = |kind: u8, content: &[u8]| [&[1, kind][..], &2u64.to_be_bytes(), content].concat();
    let membership = serde_json::to_vec(&membership()).expect("encode the membership");
    let proposal = [&4i64.to_be_bytes()[..], &codec::encode_record(&Record::default())].concat();
    vec![row(2, &membership), row(0, &[]), row(1, &proposal)]
}

/// The effect of purged Raft entries.
pub(crate) fn prefix() -> Value {
    let mut topics = TopicProgress::default();
    topics.apply(1, Kind::Ingested(ingested(), 1));
    json!({"topics": topics, "settings": [0, "{}"]})
}

/// The replica's values in a snapshot.
pub(crate) fn values() -> Value {
    let hash = [7; 32];
    json!({
        "last": {"position": 9, "mark": {"hash": hash, "leader_epoch": 1}},
        "logTime": 1,
        "chain": {"hash": hash, "compared": {"position": 8, "hash": "ab"}},
        "floor": 0,
        "kept": {"from": 1, "count": 2, "bytes": 3},
        "settings": settings(),
        "totals": {"shards": {"counter:a": {"s": 1}, "set:b": {"+s:m": 1}}, "settings": {}, "logTime": 1},
    })
}

/// The uncompressed content of a snapshot part.
pub(crate) fn part(records: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    records.into_iter().flat_map(|record| length_prefixed(&record)).collect()
}

pub(crate) fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

pub(crate) fn json(value: &Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

/// One encoded command result of each kind.
pub(crate) fn apply_results() -> Vec<Vec<u8>> {
    let header = [length_prefixed(b"etag"), length_prefixed(b"1")].concat();
    let applied = |omitted: &[u8]| {
        [&[0][..], &200u16.to_be_bytes(), omitted, &1u32.to_be_bytes(), &header, b"body"].concat()
    };
    let with_position = |kind: u8| [&[kind][..], &3u64.to_be_bytes()].concat();
    vec![applied(&[0]), applied(&[1; 41]), with_position(1), with_position(2), b"\x03void".to_vec(), vec![4]]
}
