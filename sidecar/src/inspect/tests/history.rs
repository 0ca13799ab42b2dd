//! Writes a log in memory as agents would, and opens its export.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use decree_wire::command::{Command, Request};
use decree_wire::control::Control;
use decree_wire::position::Position;
use serde_json::{Value, json};

use crate::backup::tests::engine::Engine;
use crate::inspect::export::ExportFile;
use crate::log::NewEntry;
use crate::log::memory::MemoryLog;
use crate::protocol::calls::message::RecordedResponse;
use crate::protocol::note::{CallId, CallNote, Content, HistoryRecord, Note, ResponsePart};
use crate::protocol::subscriptions::record::{Record, Sent, Step};
use crate::util::buffer::BufferPool;

/// An entry's log time is ten times its position.
pub(super) struct History {
    pub(super) engine: Engine,
    log: MemoryLog,
    time: i64,
}

impl History {
    /// `classes` has the extensions of each class. The first is named `a`.
    pub(super) fn new(classes: &Value) -> Self {
        let mut engine = Engine::with_empty_log("a");
        let log = MemoryLog::new();
        engine.log = Arc::new(log.clone());
        for (name, extensions) in classes.as_object().unwrap() {
            let class = json!({"digest": "Outcome", "maxAttempts": 1, "extensions": extensions});
            engine.settings.classes.insert(name.clone(), serde_json::from_value(class).unwrap());
        }
        let settings = NewEntry::Control(Control::Settings(engine.settings.clone()));
        let mut history = Self { engine, log, time: -10 };
        history.append(&settings);
        history
    }

    pub(super) fn append(&mut self, entry: &NewEntry) -> Position {
        self.time += 10;
        self.log.append_record(entry.record().unwrap(), self.time)
    }

    pub(super) fn command(&mut self, command: Command) -> Position {
        self.append(&NewEntry::Command(command))
    }

    pub(super) fn note(&mut self, class: &str, content: Content) {
        self.append(&Note { agent: "pod".into(), class: class.into(), content }.entry());
    }

    pub(super) fn record(&mut self, class: &str, statuses: &[(Position, u16)], last: Position) {
        let record =
            HistoryRecord { statuses: statuses.to_vec(), last, digest: Some(1), ..HistoryRecord::default() };
        self.note(class, Content::History(record));
    }

    pub(super) fn call(&mut self, position: Position, hash: &str, body: &'static str) {
        let headers = vec![("set-cookie".into(), "id=hunter2".into())];
        let data = BASE64_STANDARD
            .encode(RecordedResponse::whole(200, headers, body.into()).encode(&BufferPool::default()));
        let id = CallId { hash: hash.into(), occurrence: 0 };
        let part = Some(ResponsePart { index: 0, count: 1, data });
        self.note("a", Content::KeyedCall(CallNote { part, ..CallNote::claim(position, id, "pod".into()) }));
    }

    pub(super) fn sent(&mut self, sent: Sent) -> Position {
        self.append(
            &Record { subscription: "hook".into(), agent: "pod".into(), step: Step::Sent(sent) }.entry(),
        )
    }

    pub(super) async fn open(&self) -> ExportFile {
        ExportFile::open(&self.engine.export(None, None).await.unwrap()[..]).unwrap()
    }
}

pub(super) fn post(id: &str, target: &str) -> Command {
    let headers = vec![("x-auth".into(), "hunter2".into()), ("user-agent".into(), "curl".into())];
    let request = Some(Request { method: "POST".into(), target: target.into(), headers });
    Command { id: Some(id.into()), request, payload: r#"{"n":1}"#.into(), ..Command::default() }
}
