//! Tests of where an export ends and which recorded calls it holds, on paused time.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::key::Concurrency;
use decree_wire::position::Position;
use decree_wire::settings::{Dedup, Settings};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Export;
use super::request::{Point, Request};
use super::source::{Agents, OwnReplica, Source};
use crate::backup::error::Error;
use crate::log::memory::MemoryLog;
use crate::log::{Log, NewEntry};
use crate::protocol::note::{Content, Note};
use crate::protocol::subscriptions::fixtures::event_record;
use crate::util::ambient::simulate;

impl OwnReplica for Mutex<Option<Position>> {
    fn reached(&self) -> (Option<Position>, bool) {
        (*self.lock(), true)
    }
}

fn settings(classes: &[&str], is_read_only: bool) -> Settings {
    let class = json!({
        "digest": "Outcome", "maxAttempts": 8, "extensions": {"recorded": ["model"], "readOnly": is_read_only},
    });
    let classes: Value = classes.iter().map(|name| (*name, class.clone())).collect();
    let engine = json!({"namespace": "n", "name": "e"});
    let dedup = Dedup::default();
    let level = decree_wire::PROTOCOL_LEVEL;
    let settings =
        json!({"engine": engine, "cluster": "c", "level": level, "dedup": dedup, "classes": classes});
    serde_json::from_value(settings).unwrap()
}

/// An engine that starts with the class `a`, whose agent exports.
#[derive(Default)]
struct Engine {
    log: MemoryLog,
    replica: Arc<Mutex<Option<Position>>>,
}

#[derive(Debug, PartialEq, Eq)]
struct Exported {
    commands: u64,
    responses: usize,
    unfinished: Option<Position>,
}

impl Engine {
    async fn new(classes: &[&str]) -> Self {
        simulate(1);
        let engine = Self::default();
        engine.configure(settings(&["a"], false)).await;
        engine.configure(settings(classes, false)).await;
        engine
    }

    async fn configure(&self, settings: Settings) {
        self.log.append(&NewEntry::Control(Control::Settings(settings))).await.unwrap();
    }

    async fn command(&self) -> Position {
        self.log.append(&NewEntry::Command(Command::default())).await.unwrap()
    }

    async fn note(&self, note: Value) {
        let note = Note { agent: "pod".into(), ..serde_json::from_value(note).unwrap() };
        self.log.append(&note.entry()).await.unwrap();
    }

    /// Claims a call every second, and then appends its response.
    async fn call(&self, class: &str, command: Position, seconds: u32) {
        let mut call = json!({"position": command, "hash": "h", "occurrence": seconds, "caller": "pod"});
        for _ in 0..seconds {
            self.note(json!({"class": class, "call": call})).await;
            sleep(Duration::from_secs(1)).await;
        }
        call["part"] = json!({"index": 0, "count": 1, "data": ""});
        self.note(json!({"class": class, "call": call})).await;
    }

    async fn record(&self, class: &str, command: Position) {
        self.note(json!({"class": class, "history": {"statuses": [[command, 200]], "last": command}})).await;
    }

    async fn export(&self, until: Option<Position>) -> Result<Exported, Error> {
        self.export_with(Agents::Running { class: "a".into(), replica: self.replica.clone() }, until).await
    }

    async fn export_with(&self, agents: Agents, until: Option<Position>) -> Result<Exported, Error> {
        let source = Source {
            engine: settings(&[], false).engine,
            log: Arc::new(self.log.clone()),
            snapshots: None,
            skips: Default::default(),
            unaffected: Default::default(),
            accepted_replay: None,
            agents,
        };
        let request = Request { until: until.map(Point::Position), ..Request::default() };
        let mut selection = Box::pin(Export::plan(source, request)).await?.selection;
        let mut responses = 0;
        while let Some(stored) = selection.next().await? {
            responses += match Note::of_any_class(&stored.entry.body).map(|note| note.content) {
                Some(Content::Call(call) | Content::KeyedCall(call) | Content::HandlerCall(call)) => {
                    usize::from(call.part.is_some())
                }
                Some(Content::CallBatch(batch)) => {
                    batch.iter().filter(|update| update.piece.is_some()).count()
                }
                _ => 0,
            };
        }
        let trailer = selection.trailer();
        Ok(Exported { commands: trailer.commands, responses, unfinished: trailer.unfinished })
    }
}

#[tokio::test(start_paused = true)]
async fn an_export_waits_for_open_calls_later_attempts_and_queued_commands_of_every_class() {
    for (slow, fast) in [("a", "b"), ("b", "a")] {
        let engine = Engine::new(&["a", "b"]).await;
        let first = engine.command().await;
        let second = engine.command().await;
        engine.record(fast, second).await;
        let work = async {
            engine.call(slow, first, 8).await;
            sleep(Duration::from_secs(30)).await;
            engine.call(slow, first, 1).await;
            engine.record(slow, first).await;
            sleep(Duration::from_secs(5)).await;
            engine.call(slow, second, 8).await;
            engine.record(slow, second).await;
        };
        let (all, part, ()) = tokio::join!(engine.export(None), engine.export(Some(first)), work);
        assert_eq!(all, Ok(Exported { commands: 2, responses: 3, unfinished: None }), "{slow}");
        assert_eq!(part, Ok(Exported { commands: 1, responses: 2, unfinished: None }), "{slow}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_export_waits_for_a_stream_and_takes_only_its_own_commands_pieces_from_a_batch() {
    let engine = Engine::new(&["a", "b"]).await;
    let commands = [engine.command().await, engine.command().await];
    engine.record("a", commands[1]).await;
    let streaming = async {
        for offset in 0..50 {
            let piece = json!({"offset": offset, "data": "AA=="});
            let batch = commands.map(|command| {
                json!({"position": command, "hash": "h", "occurrence": 0, "caller": "pod", "piece": piece})
            });
            engine.note(json!({"class": "b", "callBatch": batch})).await;
            sleep(Duration::from_secs(1)).await;
        }
        engine.record("b", commands[1]).await;
    };
    let (all, part, ()) = tokio::join!(engine.export(None), engine.export(Some(commands[0])), streaming);
    assert_eq!(all, Ok(Exported { commands: 2, responses: 100, unfinished: None }));
    assert_eq!(part, Ok(Exported { commands: 1, responses: 50, unfinished: None }));
}

#[tokio::test(start_paused = true)]
async fn a_recording_class_holds_back_its_own_commands_but_not_those_that_it_filters() {
    let engine = Engine::new(&["a"]).await;
    let mut filtered = settings(&["a"], false);
    filtered.classes.get_mut("a").unwrap().extensions.receive = Some(Default::default());
    engine.configure(filtered).await;
    engine.command().await;
    let mut proposed = Command::default();
    proposed.set_proposing_class("a".into());
    let unfinished = engine.log.append(&NewEntry::Command(proposed)).await.ok();
    assert_eq!(engine.export(None).await, Ok(Exported { commands: 1, responses: 0, unfinished }));
}

#[tokio::test(start_paused = true)]
async fn an_export_ends_before_a_call_that_stays_open_and_fails_if_the_engine_is_read_only() {
    for (slow, fast) in [("a", "b"), ("b", "a")] {
        let engine = Engine::new(&["a", "b"]).await;
        let first = engine.command().await;
        let second = engine.command().await;
        engine.record(fast, engine.command().await).await;
        engine.call(slow, first, 1).await;
        engine.call(slow, second, 1).await;
        let (exported, ()) = tokio::join!(engine.export(None), engine.call(slow, second, 100));
        assert_eq!(exported, Ok(Exported { commands: 1, responses: 1, unfinished: Some(second) }));

        engine.configure(settings(&["a", "b"], true)).await;
        let (exported, ()) = tokio::join!(engine.export(None), engine.call(slow, second, 101));
        assert!(exported.unwrap_err().to_string().ends_with(&format!("pass --until {first}")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_without_a_history_record_is_exported_once_the_replica_has_passed_it() {
    let engine = Engine::new(&["a"]).await;
    let command = engine.command().await;
    let work = async {
        sleep(Duration::from_secs(50)).await;
        engine.call("a", command, 1).await;
        *engine.replica.lock() = Some(command);
    };
    let (exported, ()) = tokio::join!(engine.export(None), work);
    assert_eq!(exported, Ok(Exported { commands: 1, responses: 1, unfinished: None }));
}

#[tokio::test(start_paused = true)]
async fn a_stopped_class_does_not_keep_the_commands_of_another_out_of_an_export() {
    let engine = Engine::new(&["a", "halted", "without-pods"]).await;
    let poison = engine.command().await;
    engine.call("halted", poison, 1).await;
    engine.record("a", engine.command().await).await;
    let whole = Ok(Exported { commands: 2, responses: 1, unfinished: Some(poison) });
    assert_eq!(engine.export(None).await, whole);
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_the_log_is_exported_whole_unless_its_engine_may_still_be_calling() {
    let engine = Engine::new(&["a"]).await;
    let command = engine.command().await;
    engine.call("a", command, 1).await;
    let whole = Ok(Exported { commands: 1, responses: 1, unfinished: Some(command) });
    assert_eq!(engine.export_with(Agents::Stopped, None).await, whole);
    let early = Ok(Exported { commands: 0, responses: 0, unfinished: Some(command) });
    assert_eq!(engine.export_with(Agents::Unknown, None).await, early);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(engine.export_with(Agents::Unknown, None).await, whole);
}

#[tokio::test(start_paused = true)]
async fn an_export_ends_before_a_command_whose_response_lies_beyond_the_new_engines_first_position() {
    let engine = Engine::new(&["a"]).await;
    let command = engine.command().await;
    let work = async {
        sleep(Duration::from_secs(1)).await;
        while engine.command().await.0 < super::ROUNDING {}
        engine.call("a", command, 0).await;
        engine.record("a", command).await;
    };
    let (exported, ()) = tokio::join!(engine.export(None), work);
    assert_eq!(exported, Ok(Exported { commands: 0, responses: 0, unfinished: Some(command) }));
}

#[tokio::test(start_paused = true)]
async fn an_export_includes_a_command_that_finished_early_while_an_earlier_one_is_open() {
    let engine = Engine::new(&["a"]).await;
    let mut keyed = settings(&["a"], false);
    keyed.classes.get_mut("a").unwrap().extensions.concurrency = Some(Concurrency::new(8));
    engine.configure(keyed).await;
    let slow = engine.command().await;
    let quick = engine.command().await;
    let call = async |command: Position, part: Value| {
        let call = json!({"position": command, "hash": "h", "occurrence": 0, "caller": "pod", "part": part});
        engine.note(json!({"class": "a", "keyedCall": call})).await;
    };
    let finish = async |command: Position| {
        call(command, json!({"index": 0, "count": 1, "data": ""})).await;
        engine.note(json!({"class": "a", "history": {"corrections": [[command, 200]]}})).await;
    };
    call(slow, Value::Null).await;
    finish(quick).await;
    let open = Ok(Exported { commands: 2, responses: 1, unfinished: Some(slow) });
    assert_eq!(engine.export_with(Agents::Unknown, None).await, open);
    assert_eq!(engine.export_with(Agents::Stopped, None).await, open);
    assert_eq!(engine.export(None).await, open);

    engine.configure(settings(&["a"], true)).await;
    assert!(engine.export(None).await.unwrap_err().to_string().contains("may still make recorded calls"));
    let work = async {
        sleep(Duration::from_secs(30)).await;
        finish(slow).await;
    };
    let (exported, ()) = tokio::join!(engine.export(None), work);
    assert_eq!(exported, Ok(Exported { commands: 2, responses: 2, unfinished: None }));
}

#[tokio::test(start_paused = true)]
async fn an_export_counts_an_event_once_and_waits_for_its_calls_even_in_a_read_only_log() {
    let engine = Engine::new(&["a", "b"]).await;
    let mut subscribed = settings(&["a", "b"], true);
    subscribed.classes.get_mut("a").unwrap().extensions.subscriptions =
        serde_json::from_value(json!({"learn": {"class": "b"}, "pay": {}})).unwrap();
    let since = engine.log.head().await.unwrap();
    engine.configure(subscribed).await;
    for name in ["learn", "learn", "pay"] {
        engine.log.append(&event_record(name, since, 0, since)).await.unwrap();
    }
    let work = async {
        engine.call("b", since.next(), 8).await;
        engine.record("b", since.next()).await;
    };
    let (exported, ()) = tokio::join!(engine.export(None), work);
    assert_eq!(exported, Ok(Exported { commands: 1, responses: 1, unfinished: None }));
}

#[tokio::test(start_paused = true)]
async fn an_export_waits_for_a_handler_and_keeps_an_acknowledged_command_whose_handler_goes_on() {
    for class in ["a", "b"] {
        let engine = Engine::new(&["a"]).await;
        let mut hooked = settings(&[class], false);
        let hook = serde_json::from_value(json!({"generator": 6, "key": "a".repeat(64)})).unwrap();
        hooked.classes.get_mut(class).unwrap().extensions.deterministic = hook;
        engine.configure(hooked).await;
        let command = engine.command().await;
        engine.record(class, command).await;
        let handler = async {
            for occurrence in 0..2 {
                sleep(Duration::from_secs(20)).await;
                let part = json!({"index": 0, "count": 1, "data": ""});
                let call = json!({"position": command, "hash": "h", "occurrence": occurrence, "caller": "pod", "part": part});
                engine.note(json!({"class": class, "handlerCall": call})).await;
            }
            engine.note(json!({"class": class, "handlersEnded": {"before": command.next()}})).await;
        };
        let (exported, ()) = tokio::join!(engine.export(None), handler);
        assert_eq!(exported, Ok(Exported { commands: 1, responses: 2, unfinished: None }), "{class}");

        let endless = engine.command().await;
        engine.record(class, endless).await;
        assert_eq!(
            engine.export(None).await,
            Ok(Exported { commands: 2, responses: 2, unfinished: Some(endless) })
        );
    }
}
