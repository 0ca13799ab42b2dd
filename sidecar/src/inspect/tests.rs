//! Tests of stories and lists. The local API's tests cover a running agent.

use std::sync::Arc;

use decree_wire::attributes::{TYPE_SCHEDULE, name};
use decree_wire::command::{Command, Identity};
use decree_wire::position::Position;
use serde_json::json;

use super::scan::Scan;
use super::*;
use crate::backup::tests::engine::Engine;
use crate::protocol::note::{Content, HandoverNote, HistoryRecord};
use crate::protocol::subscriptions::fixtures::event_record;
use crate::protocol::subscriptions::record::Sent;
use crate::snapshot::command::StoredCommand;
use crate::snapshot::manifest::{AppState, Segment};
use crate::snapshot::part::PartWriter;

mod history;

use history::{History, post};

/// A scan with a small limit.
fn scan_of(file: &ExportFile) -> Scan<'_> {
    let mut scan = Scan::new(&*file.content, &file.facts);
    scan.limit = 1000;
    scan
}

fn at(file: &ExportFile, position: Position) -> Story {
    explain(&scan_of(file), &Lookup { position: Some(position), ..Lookup::default() }).unwrap()
}

async fn by_id(file: &ExportFile, id: &str) -> Story {
    file.story(&Lookup { id: Some(id.into()), ..Lookup::default() }).await.unwrap()
}

fn results(story: &Story) -> Vec<(CommandResult, Option<u16>)> {
    story.classes.iter().map(|class| (class.result.clone(), class.status)).collect()
}

/// The positions on all pages, and whether any page was incomplete.
fn pages(file: &ExportFile, mut query: Query) -> (Vec<u64>, bool) {
    let mut positions = Vec::new();
    let mut incomplete = false;
    loop {
        let page = list(&scan_of(file), &query).unwrap();
        positions.extend(page.commands.iter().map(|row| row.position.0));
        incomplete |= page.incomplete;
        match page.next {
            None => return (positions, incomplete),
            next if query.oldest_first => query.from = next,
            next => query.before = next,
        }
    }
}

#[tokio::test]
async fn a_story_follows_a_payment_through_its_calls_and_events_and_shows_no_credentials() {
    let subscriptions = json!({"hook": {}, "book": {"class": "b"}});
    let mut history = History::new(&json!({
        "a": {"handover": true, "recorded": ["model"], "concurrency": {"limit": 2}, "subscriptions": subscriptions},
        "b": {"receive": {"types": ["other"]}},
    }));
    history.note("a", Content::Handover(HandoverNote::Claim { revision: "v1".into() }));
    let mut command = post("pay", "/pay?token=hunter2");
    command.mark_enriched(command.fingerprint());
    command.payload = r#"{"n":1,"risk":0.9}"#.into();
    command.traceparent = Some(format!("00-{}-{}-01", "a".repeat(32), "b".repeat(16)));
    command.extensions.insert("partitionkey".into(), "alice".into());
    let payment = history.command(command);
    history.call(payment, "z", r#"data: {"choices":[{"delta":{"content":"no"}}]}"#);
    history.call(payment, "z", "a second caller's");
    history.call(payment, "y", "2");
    history.record("a", &[(payment, 402)], payment);
    history.call(payment, "x", "too late");
    history.note(
        "a",
        Content::History(HistoryRecord { last: payment, digest: Some(2), ..HistoryRecord::default() }),
    );
    let [hook, booking, repeated] =
        ["hook", "book", "book"].map(|name| history.append(&event_record(name, Position(0), 0, payment)));
    history.record("b", &[(booking, 201)], booking);
    history.sent(Sent { count: 1, entry: hook, refusal: Some((payment, 422)) });

    let file = history.open().await;
    let story = by_id(&file, "pay").await;
    let text = serde_json::to_string(&story).unwrap();
    assert!(!text.contains("hunter2") && text.contains("curl") && !story.incomplete, "{text}");
    assert_eq!(serde_json::from_str::<Story>(&text).unwrap(), story);
    assert_eq!(results(&story), [(CommandResult::Applied, Some(402)), (CommandResult::Filtered, None)]);
    assert_eq!((story.time, story.trace_id), (Some(20), Some("a".repeat(32))));
    assert_eq!(story.request.unwrap().body.text, r#"{"n":1}"#);
    assert_eq!([&story.enrichment[0].pointer, &story.enrichment[0].value.text], ["/risk", "0.9"]);
    let class_story = &story.classes[0];
    assert_eq!(
        (class_story.revision.as_deref(), class_story.disputed_at, class_story.key.is_some()),
        (Some("v1"), Some(payment), true)
    );
    assert_eq!(class_story.calls.iter().map(|call| call.request_hash.as_str()).collect::<String>(), "zy");
    assert_eq!(class_story.calls[0].response.clone().unwrap().answer.unwrap().text, "no");
    let events: Vec<_> = story.events.into_iter().map(|event| (event.position, event.delivery)).collect();
    assert_eq!(
        events,
        [(hook, Delivery::Refused { status: 422 }), (booking, Delivery::Command { class: "b".into() })]
    );

    let caused = by_id(&file, "x").await;
    assert_eq!(results(&caused), [(CommandResult::Filtered, None), (CommandResult::Applied, Some(201))]);
    assert_eq!(caused.cause, Some(Cause::Event { subscription: "book".into(), position: payment }));
    assert_eq!(at(&file, repeated).request, None);
    assert_eq!(pages(&file, Query::default()).0, [booking.0, payment.0]);
}

#[tokio::test]
async fn only_delivered_commands_get_the_status_of_the_run_that_spans_them() {
    let schedule = json!({"timetable": {"cron": "* * * * *"}, "method": "POST", "path": "/expire"});
    let mut history = History::new(&json!({"a": {"schedules": {"expire": schedule}}}));
    let payload = json!({"schedule": "expire", "previous": 0, "due": 5}).to_string().into();
    let trigger =
        Command { id: Some("t".into()), kind: Some(TYPE_SCHEDULE.into()), payload, ..Command::default() };
    let forged = Command { head: Some(Position(99)), ..post("void", "/") };
    let [of, duplicate, reused, void, skipped, fired, outdated, open] = [
        post("1", "/"),
        post("1", "/"),
        post("1", "/other"),
        forged,
        post("2", "/"),
        trigger.clone(),
        trigger,
        post("3", "/"),
    ]
    .map(|command| history.command(command));
    history.record("a", &[(of, 200)], fired);
    let mut file = history.open().await;
    file.facts.origin.skipped.push(skipped);

    assert_eq!(by_id(&file, "1").await.position, of);
    assert_eq!(by_id(&file, " \"1\" ").await.position, of);
    for (position, result) in [
        (duplicate, CommandResult::Duplicate { of }),
        (reused, CommandResult::Reused { of }),
        (skipped, CommandResult::Skipped),
        (open, CommandResult::Ordered),
    ] {
        assert_eq!(results(&at(&file, position)), [(result, None)]);
    }
    assert!(matches!(results(&by_id(&file, "void").await)[..], [(CommandResult::Void { .. }, None)]));
    let scheduled = by_id(&file, &at(&file, fired).request.unwrap().id).await;
    assert_eq!(scheduled.cause, Some(Cause::Schedule { name: "expire".into(), due: 5 }));
    assert_eq!(at(&file, outdated).request, None);
    for (status, expected) in [("2xx", vec![fired.0, of.0]), ("void", vec![void.0])] {
        assert_eq!(pages(&file, Query { status: Some(status.into()), ..Query::default() }).0, expected);
    }
    assert_eq!(pages(&file, Query { kind: Some(TYPE_SCHEDULE.into()), ..Query::default() }).0, [fired.0]);
}

#[tokio::test]
async fn a_long_log_is_paged_and_explained_in_bounded_steps() {
    let mut history = History::new(&json!({"a": {"subscriptions": {"hook": {"pathPrefix": "/rare"}}}}));
    let first = history.command(post("first", "/rare"));
    history.record("a", &[(first, 402)], first);
    let entry = history.append(&event_record("hook", Position(0), 0, first));
    let mut all = vec![first.0];
    for _ in 0..100 {
        let run: Vec<_> = (0..99).map(|n| history.command(post(&(all.len() + n).to_string(), "/"))).collect();
        history.record("a", &[(run[0], 200)], run[98]);
        all.extend(run.iter().map(|position| position.0));
    }
    let sent = history.sent(Sent { count: 1, entry, refusal: None });
    let mut file = history.open().await;

    let query = Query { limit: Some(700), ..Query::default() };
    assert_eq!(pages(&file, Query { oldest_first: true, ..query.clone() }).0, all);
    all.reverse();
    assert_eq!(pages(&file, query).0, all);
    assert_eq!(pages(&file, Query { path: Some("/ra".into()), ..Query::default() }), (vec![first.0], true));
    let period = Query { since: Some(50_100), until: Some(50_110), ..Query::default() };
    assert_eq!(pages(&file, period).0, [5011, 5010]);

    let scan = scan_of(&file);
    let story = explain(&scan, &Lookup { id: Some("first".into()), ..Lookup::default() }).unwrap();
    assert_eq!(story.events[0].delivery, Delivery::Sent { time: sent.0 as i64 * 10 });
    assert_eq!(list(&scan, &Query::default()).unwrap().commands.len(), 50);
    assert!(scan.spent() < 4000, "{}", scan.spent());

    // A restarted sidecar has no index.
    let indexed = at(&file, Position(5010));
    file.facts.index = Arc::default();
    let range = scan_of(&file).bisect(90_000).unwrap();
    assert!(range.start > Position(0) && range.contains(&Position(9000)), "{range:?}");
    let story = at(&file, first);
    assert_eq!((story.incomplete, &story.events[0].delivery), (true, &Delivery::Unknown));
    let unindexed = at(&file, Position(5010));
    assert!(unindexed.incomplete && unindexed.is_indexing() && !story.is_indexing());
    assert_eq!((0..10).map(|_| at(&file, Position(5010))).find(|story| !story.incomplete), Some(indexed));
}

#[tokio::test]
async fn a_command_before_the_log_comes_from_a_snapshot_or_is_reported_as_trimmed() {
    let mut history = History::new(&json!({"a": {}}));
    let [compacted, position, later] = ["1", "2", "3"].map(|id| history.command(post(id, "/")));
    history.record("a", &[(compacted, 200)], later);
    history.engine.snapshot(position).await;
    let snapshots = &history.engine.snapshots;
    let mut manifest = snapshots.refresh().await.unwrap().snapshots[0].clone();
    let store = snapshots.store().unwrap();
    let staging = snapshots.staging().unwrap().create().unwrap();
    let stored = StoredCommand {
        position,
        log_time: 20,
        identity: Identity { source: "s".into(), id: "2".into() },
        succeeded: Some(true),
        command: Command { extensions: [(name::ENTROPY.into(), "hunter2".into())].into(), ..post("2", "/") },
        ..StoredCommand::default()
    };
    let mut part = PartWriter::create(&staging, manifest.id.part_name("commands")).unwrap();
    part.record(&[&stored.encode().unwrap()]).unwrap();
    let part = part.finish().unwrap();
    store.upload(&part.name, &staging.path(&part.name)).await.unwrap();
    let segment =
        Segment { part, first: compacted, last: position, records: 1, has_routes_or_streams: false };
    manifest.state = AppState::Commands { segments: vec![segment] };
    store.write(&manifest.name(), manifest.encode().unwrap()).await.unwrap();

    let file = history.open().await;
    let story = by_id(&file, "2").await;
    assert_eq!(
        (story.found_in, story.time, results(&story)),
        (FoundIn::Snapshot, Some(20), vec![(CommandResult::Applied, None)])
    );
    assert!(!format!("{story:?}").contains("hunter2"));
    let gone = at(&file, compacted);
    assert_eq!((gone.found_in, gone.request, gone.notes.len()), (FoundIn::Trimmed, None, 2));
    let horizon = &gone.notes[1];
    assert!(
        horizon.starts_with("Commands can be explained from position 3 (1970-01-01T00:00:00.030Z) on."),
        "{horizon}"
    );
    assert_eq!(list(&scan_of(&file), &Query::default()).unwrap().notes, [horizon.as_str()]);
    let unknown = file.story(&Lookup { id: Some("0".into()), ..Lookup::default() }).await;
    assert!(unknown.unwrap_err().to_string().ends_with(horizon));
    assert_eq!(results(&at(&file, later)), [(CommandResult::Applied, Some(200))]);
}

#[tokio::test]
async fn an_imported_command_keeps_its_id_and_is_listed_across_the_gap() {
    let mut history = History::new(&json!({"a": {}}));
    let old = history.command(post("old", "/"));
    history.record("a", &[(old, 200)], old);
    let mut engine = Engine::new("renamed").await;
    engine.import(&history.engine.export(None, None).await.unwrap(), None).await.unwrap();
    let retry = engine.log.append(&crate::log::NewEntry::Command(post("old", "/"))).await.unwrap();

    let file = ExportFile::open(&engine.export(None, None).await.unwrap()[..]).unwrap();
    let story = by_id(&file, "old").await;
    let retried = at(&file, retry);
    assert_eq!((story.imported, results(&story)), (true, vec![(CommandResult::Applied, Some(200))]));
    assert_eq!(
        (retried.imported, results(&retried)),
        (false, vec![(CommandResult::Duplicate { of: old }, None)])
    );
    assert_eq!(pages(&file, Query::default()).0, [retry.0, old.0]);
    assert_eq!(pages(&file, Query { oldest_first: true, ..Query::default() }).0, [old.0, retry.0]);
}

#[test]
fn bodies_are_decompressed_and_cut_between_characters() {
    let compressed = zstd::bulk::compress("€".repeat(30_000).as_bytes(), 1).unwrap();
    let body = Response::new(200, &[("content-encoding".into(), "zstd".into())], &compressed).body;
    assert_eq!((body.bytes, body.text.len(), body.cut, body.binary), (90_000, 65_535, true, false));
    let body = Payload::new(None, &[0xff; 300]);
    assert_eq!((body.text, body.cut, body.binary), ("ff".repeat(256), true, true));
}
