//! Every replica treats a malformed record the same way, halts where required, and loses no later entry.

use bytes::Bytes;
use decree_sidecar::replica::{Counts, Resolution};
use decree_wire::heartbeat::Digest;
use decree_wire::position::Position;
use decree_wire::record::{MAX_VALUE, Record};

use crate::support::agent::World;
use crate::support::corpus::corpus;

/// An arbitrary log time.
const LOG_TIME: i64 = 1_767_323_045_678;

async fn world_with_corpus() -> (World, Vec<(&'static str, Position)>) {
    let world = World::new().await;
    let mut positions = Vec::new();
    for (what, record) in corpus() {
        positions.push((what, world.log.append_record(record, LOG_TIME)));
    }
    let large = Record { value: Some(Bytes::from(vec![0; MAX_VALUE])), headers: vec![] };
    positions.push(("a value at the size limit", world.log.append_record(large, LOG_TIME)));
    let larger = Record { value: Some(Bytes::from(vec![0; MAX_VALUE + 1])), headers: vec![] };
    positions.push(("a value above the size limit", world.log.append_record(larger, LOG_TIME)));
    positions.push(("the last", world.command("last", "last").await));
    (world, positions)
}

/// Runs a fresh replica over the corpus. Returns its digest, its counts and each record's resolution.
async fn apply_corpus(replicates: bool) -> (Option<Digest>, Counts, Vec<(&'static str, String)>) {
    let (world, positions) = world_with_corpus().await;
    let folder = tempfile::tempdir().unwrap();
    let agent = world.start_as(replicates, folder.path());
    let last = positions.last().unwrap().1;
    // Register all waiters up front, because a large outcome evicts the earlier ones.
    let waits = positions.into_iter().map(|(what, position)| {
        let handle = &agent.handle;
        async move { (what, summary(handle.resolved(position).await.unwrap())) }
    });
    let (progress, resolutions) = tokio::join!(agent.at(last), futures::future::join_all(waits));
    agent.stop().await;
    (progress.digest, progress.counts, resolutions)
}

fn summary(resolution: Resolution) -> String {
    match resolution {
        Resolution::Applied { outcome } => format!("applied {}", outcome.status),
        Resolution::Void(why) => format!("void: {why}"),
        other => format!("{other:?}").chars().take(40).collect(),
    }
}

#[tokio::test(start_paused = true)]
async fn every_replica_resolves_each_record_the_same_way() {
    for replicates in [false, true] {
        let (digest, counts, resolutions) = apply_corpus(replicates).await;
        let second = apply_corpus(replicates).await;
        assert_eq!((&digest, counts, &resolutions), (&second.0, second.1, &second.2));
        assert!(digest.is_some() && counts.applied > 0 && counts.void > 0, "{counts:?}");
        assert_eq!((counts.duplicates, counts.reused), if replicates { (0, 0) } else { (1, 1) });
        assert!(resolutions.iter().all(|(_, summary)| summary.len() < 500), "{resolutions:#?}");
        let last = resolutions.last().unwrap();
        assert!(last.1.starts_with(if replicates { "void" } else { "applied 200" }), "{last:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn exactly_the_documented_records_are_void() {
    let (_, _, resolutions) = apply_corpus(false).await;
    let void: Vec<_> = resolutions
        .iter()
        .filter(|(_, summary)| summary.starts_with("void"))
        .map(|(what, _)| *what)
        .collect();
    assert_eq!(
        void,
        [
            "an empty id",
            "an id without a value",
            "an id that is not UTF-8",
            "two ids",
            "a long id",
            "another version of CloudEvents",
            "a reserved type",
            "half a request",
            "a request with no header",
            "a request with a broken value",
            "an invalid target",
            "forged attributes",
            "a version that overflows",
            "a head from the future",
            "a media type with a line break",
            "a header with a strange name",
            "an attribute in capitals",
            "too many attributes",
            "thousands of attributes",
            "too many headers",
            "a value above the size limit",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn an_invalid_control_entry_halts_the_agent_with_a_short_message() {
    let long = vec![b'['; 1 << 20];
    for (kind, value) in [
        ("settings", &b"{}"[..]),
        ("settings", b"\xff"),
        ("settings", &long),
        ("barrier", b""),
        ("skip", b"{\"position\":1}"),
        ("", b"{}"),
    ] {
        let world = World::new().await;
        let before = world.command("before", "x").await;
        let ce_type = Bytes::from(format!("dev.decree.control.{kind}"));
        let headers = vec![("ce_type".to_owned(), Some(ce_type))];
        let value = Some(Bytes::copy_from_slice(value));
        let garbage = world.log.append_record(Record { value, headers }, LOG_TIME);
        world.command("behind", "x").await;
        let agent = world.start();
        let trouble = agent.halted().await;
        assert_eq!(trouble.reason, "UnknownControl");
        assert!(trouble.message.contains(&format!("at position {garbage}")), "{}", trouble.message);
        assert!(trouble.message.len() < 700, "{}", trouble.message);
        assert_eq!(world.app.positions(), [before.0], "no later command is applied");
        agent.stop().await;
    }
}
