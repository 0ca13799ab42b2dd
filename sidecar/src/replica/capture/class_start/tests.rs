//! Tests where an added class starts, and what its filter lets through from there.

use decree_wire::attributes::{TYPE_SCHEDULE, TYPE_TOTALS};
use decree_wire::command::Command;
use decree_wire::crdt::TotalsRecord;
use decree_wire::entry::Entry;
use decree_wire::position::Incarnation;
use decree_wire::schedule::Trigger;
use decree_wire::settings::{Dedup, Settings};
use serde_json::json;

use super::*;
use crate::log::memory::MemoryLog;
use crate::log::{EntryFingerprint, NewEntry, StoredEntry};
use crate::replica::core::audience::may_receive;
use crate::snapshot::manifest::Lineage;

/// The class `a`, and these added ones.
fn settings(added: &[&str]) -> Settings {
    let class = |extensions| json!({"digest": "Outcome", "maxAttempts": 8, "extensions": extensions});
    let schedule = |path: &str| json!({"timetable": {"cron": "* * * * *"}, "method": "POST", "path": path});
    let schedules = json!({"train": schedule("/train"), "expire": schedule("/expire")});
    let mut classes = json!({"a": class(json!({"schedules": schedules}))});
    for name in added {
        let receive = json!({"types": ["sale"], "rules": [{"pathPrefix": "/train"}]});
        classes[*name] = class(json!({"startsNow": true, "receive": receive}));
        classes["a"]["extensions"]["subscriptions"][*name] = json!({"class": name});
    }
    let settings = json!({
        "engine": {"namespace": "n", "name": "e"}, "cluster": "c", "level": decree_wire::PROTOCOL_LEVEL,
        "version": 2, "totals": {}, "dedup": Dedup::default(), "classes": classes,
    });
    serde_json::from_value(settings).unwrap()
}

fn role(class: &str) -> Role {
    let lineage = Lineage { incarnation: Incarnation("i".into()), ancestors: Vec::new() };
    Role { engine: settings(&[]).engine, class: class.into(), version: 1, replicates: false, lineage }
}

async fn configure(log: &MemoryLog, added: &[&str]) -> Position {
    log.append(&NewEntry::Control(Control::Settings(settings(added)))).await.unwrap()
}

fn command(kind: &str, payload: String) -> Command {
    Command { kind: Some(kind.into()), payload: payload.into(), ..Command::default() }
}

fn totals() -> Command {
    command(TYPE_TOTALS, json!(TotalsRecord::default()).to_string())
}

#[tokio::test(start_paused = true)]
async fn a_class_starts_at_the_first_entry_that_has_it_whatever_the_base() {
    let log = MemoryLog::new();
    let late = role("c");
    configure(&log, &[]).await;
    log.append(&NewEntry::Command(totals())).await.unwrap();
    let first = configure(&log, &["b"]).await;
    let add_twice = async {
        tokio::time::sleep(POLL_INTERVAL * 3).await;
        let second = configure(&log, &["b", "c"]).await;
        configure(&log, &["b", "c"]).await;
        second
    };
    let (values, second) = tokio::join!(derive(&log, &late, None), add_twice);
    let values = values.unwrap().unwrap();
    assert_eq!(values.last.position, second);
    assert_eq!(["b", "c"].map(|name| values.subscriptions.get(name).unwrap().since), [first, second]);
    assert!(values.totals.settings.is_some() && values.schedules.0.len() == 2);

    let base = derive(&log, &role("b"), None).await.unwrap().unwrap();
    assert_eq!(derive(&log, &late, Some(base)).await.unwrap(), Some(values));
    assert_eq!(derive(&log, &role("a"), None).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_filtered_command_leaves_no_id_but_still_moves_the_schedules_and_totals() {
    let log = MemoryLog::new();
    configure(&log, &[]).await;
    configure(&log, &["b"]).await;
    let start = derive(&log, &role("b"), None).await.unwrap().unwrap();
    let from = |class: &str, kind: &str| {
        let mut command = command(kind, String::new());
        command.set_proposing_class(class.into());
        command
    };
    let trigger = |name: &str| {
        let last = start.schedules.0[name].last;
        command(TYPE_SCHEDULE, json!(Trigger::new(name, last, last + 1)).to_string())
    };
    for (command, is_received, changes_state) in [
        (from("a", "sale"), true, false),
        (from("a", "refund"), false, false),
        (from("b", "refund"), true, false),
        (Command::default(), false, false),
        (trigger("train"), true, true),
        (trigger("expire"), false, true),
        (totals(), false, true),
    ] {
        assert_eq!(may_receive(&start.settings, "b", &command), is_received, "{command:?}");
        assert!(may_receive(&start.settings, "a", &command));
        let entry =
            Entry { position: Position(9), log_time: start.log_time + 1, body: Body::Command(command) };
        let stored = StoredEntry { entry, mark: EntryFingerprint { hash: [0; 32], leader_epoch: None } };
        let entry = Decider::new(role("b"), start.log_state("b")).decide_without_deduplication(stored);
        assert_eq!(
            entry.command().map(|command| command.extensions.len()),
            is_received.then_some(0),
            "{entry:?}"
        );
        assert_eq!(entry.window_row().is_some(), is_received);
        assert_eq!(entry.totals.is_some() || entry.schedules.is_some(), changes_state, "{entry:?}");
    }
}
