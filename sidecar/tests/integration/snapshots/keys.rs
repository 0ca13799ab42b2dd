//! Commands with keys. A `POST` to the key-value application has its path as the key, and a `PUT` has none.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{scope, spawn};

use decree_wire::document::Document;
use decree_wire::key::{Concurrency, KeyRule, KeySource, Reason};
use serde_json::{Value, json};

use super::fixture::{Stores, enable, endpoints};
use crate::support::client::{TestResponse, request};
use crate::support::member::static_group;
use crate::wait::until;

const BARRIER: (&str, &str) = ("decree-read", "barrier");
/// For a request that cannot finish until the test releases another.
const GIVE_UP: (&str, &str) = ("prefer", "wait=1");

pub(super) fn enable_keys(document: &mut Document) {
    let mut concurrency = Concurrency::new(8);
    concurrency.any_script = true;
    concurrency.rules = vec![KeyRule::new(vec!["POST".into()], "/data/".into(), Some(KeySource::Segment(2)))];
    let settings = &mut static_group(document).settings;
    let class = settings.classes.get_mut("a").unwrap();
    class.extensions.concurrency = Some(concurrency);
    class.max_attempts = 2;
}

/// Running members whose applications hold slow commands.
fn holding(count: usize) -> Stores {
    let stores = Stores::new(count, enable_keys).running();
    stores.hold_commands(true);
    stores
}

impl Stores {
    pub(super) fn hold_commands(&self, holds: bool) {
        for app in self.apps.iter().flatten() {
            app.state.holds_commands.store(holds, SeqCst);
        }
    }

    /// Commits a command through member 0, and checks that it does not finish. Returns its position.
    pub(super) fn send_blocked(&self, method: &str, id: &str, key: &str, body: &str) -> u64 {
        let proxy = self.members.all[0].proxy();
        let path = format!("/data/{key}");
        until("the command is committed", || {
            let response = request(proxy, method, &path, &[("ce-id", id), GIVE_UP], body);
            assert!(matches!(response.status, 503 | 504), "{response:?}");
            self.look_up(0, id)["state"] == "ordered"
        });
        self.look_up(0, id)["position"].as_u64().unwrap()
    }

    /// Makes the first append to `key`, with the key as its ID.
    pub(super) fn append_once(&self, n: usize, key: &str) -> TestResponse {
        let response = self.send(n, "POST", key, key, "x");
        assert_eq!(response.body, "1", "{response:?}");
        response
    }

    pub(super) fn assert_duplicate(&self, n: usize, key: &str) {
        assert_eq!(self.append_once(n, key).header("decree-duplicate"), Some("true"));
    }

    fn look_up(&self, n: usize, id: &str) -> Value {
        self.members.all[n].call("GET", &format!("/v1/commands/{id}"), "").json()
    }

    fn until_data(&mut self, expected: Value) {
        self.expected = serde_json::from_value(expected).unwrap();
        self.until_equal();
    }

    /// Restarts member `n` and its application, which holds commands from its start.
    fn restart_holding(&mut self, n: usize) {
        self.members.all[n].terminate();
        self.restart_app(n);
        self.app(n).state.holds_commands.store(true, SeqCst);
        self.members.all[n].start();
    }

    fn until_in_flight(&self, count: usize) {
        let matches = |line: &str| {
            line.starts_with("decree_commands_in_flight") && line.ends_with(&format!(" {count}"))
        };
        until("the commands are in flight", || self.members.all[0].metrics().lines().any(matches));
    }
}

#[test]
fn a_command_waits_only_for_its_own_key_and_one_without_a_key_runs_alone() {
    let mut stores = holding(3);
    stores.send_blocked("POST", "a-1", "a", "slow");
    stores.send_blocked("POST", "a-2", "a", "er");
    stores.send_blocked("POST", "b-1", "b", "slow");
    stores.append_once(0, "c");
    stores.send_blocked("PUT", "d-1", "d", "alone");
    stores.send_blocked("POST", "e-1", "e", "after");
    stores.until_in_flight(2);
    stores.until_data(json!({"a": "slow", "b": "slow", "c": "x"}));
    stores.hold_commands(false);
    stores.until_data(json!({"a": "slower", "b": "slow", "c": "x", "d": "alone", "e": "after"}));
    stores.until_in_flight(0);
}

#[test]
fn every_agent_knows_an_early_result_by_its_id() {
    let mut stores = holding(3);
    let slow = stores.send_blocked("POST", "a", "a", "slow");
    stores.append_once(0, "b");
    for (n, member) in stores.members.all.iter().enumerate() {
        until("the lookup has the outcome", || stores.look_up(n, "b")["outcome"]["status"] == 200);
        stores.assert_duplicate(n, "b");
        assert_eq!(request(member.proxy(), "POST", "/data/b", &[("ce-id", "b")], "other").status, 409);
        assert!(member.status()["replica"]["position"].as_u64() < Some(slow));
    }
    let retry = request(stores.members.all[1].proxy(), "POST", "/data/a", &[("ce-id", "a"), GIVE_UP], "slow");
    assert_eq!(retry.status, 504, "a retry waits for its original");
    stores.hold_commands(false);
    assert_eq!(stores.send(1, "POST", "a", "a", "slow").body, "4");
    stores.until_data(json!({"a": "slow", "b": "x"}));
}

#[test]
fn a_stopped_sidecar_does_not_deliver_an_early_result_again() {
    let mut stores = holding(1);
    stores.send_blocked("POST", "refused", "poison", "x");
    stores.append_once(0, "b");
    stores.members.all[0].terminate();
    stores.members.all[0].start();
    stores.app(0).state.is_fixed.store(true, SeqCst);
    stores.hold_commands(false);
    stores.members.until_ready();
    stores.assert_duplicate(0, "b");
    // The duplicate has another key, so it does not wait for the retry.
    until("the refused command is applied", || stores.look_up(0, "refused")["state"] == "applied");
    assert_eq!(json!(stores.app(0).data()), json!({"poison": "x", "b": "x"}));
}

#[test]
fn a_sidecar_that_is_killed_with_commands_in_flight_rebuilds_its_application() {
    let mut stores = holding(1);
    stores.send_blocked("POST", "a", "a", "slow");
    stores.send_blocked("POST", "b", "b", "slow");
    stores.append_once(0, "c");
    let expected = json!({"a": "slow", "b": "slow", "c": "x"});
    stores.until_data(expected.clone());
    stores.members.all[0].kill();
    stores.members.all[0].start();
    until("the state is in doubt", || {
        stores.members.all[0].status()["replica"]["callsFor"] == "ContainerRestart"
    });
    assert_eq!(stores.app(0).state.commands.load(SeqCst), 3);
    stores.until_data(expected);
    stores.assert_duplicate(0, "c");
}

#[test]
fn a_barrier_read_with_a_key_waits_for_no_other_key_and_no_other_reader() {
    let stores = holding(1);
    stores.send_blocked("POST", "a", "a", "slow");
    stores.append_once(0, "b");
    let proxy = stores.members.all[0].proxy();
    let api = stores.members.all[0].api();
    let whole = spawn(move || request(proxy, "GET", "/state", &[BARRIER], ""));
    assert_eq!(request(proxy, "GET", "/data/a", &[BARRIER, GIVE_UP], "").status, 504);
    assert_eq!(request(api, "POST", "/v1/barrier", &[GIVE_UP], "").status, 504);
    assert_eq!(request(proxy, "GET", "/data/b", &[BARRIER], "").body, "x");
    assert!(!whole.is_finished());
    stores.hold_commands(false);
    assert_eq!(whole.join().unwrap().json(), json!({"a": "slow", "b": "x"}));
    assert_eq!(request(api, "POST", "/v1/barrier", &[], "").status, 204);
}

#[test]
fn no_command_overtakes_another_during_a_barrier_read_without_a_key() {
    let stores = holding(1);
    stores.append_once(0, "first");
    let proxy = stores.members.all[0].proxy();
    let app = &stores.app(0).state;
    app.holds_reads.store(true, SeqCst);
    let read = spawn(move || request(proxy, "GET", "/state", &[BARRIER], ""));
    until("the application has the read", || app.reads.load(SeqCst) == 1);
    stores.send_blocked("POST", "refused", "poison", "x");
    stores.send_blocked("POST", "b", "b", "x");
    app.holds_reads.store(false, SeqCst);
    assert_eq!(read.join().unwrap().json(), json!({"first": "x"}));
    stores.assert_duplicate(0, "b");
}

#[test]
fn a_snapshot_among_overlapping_commands_restores_each_of_them_once() {
    let configure = |document: &mut Document| {
        enable(document, 40, &endpoints());
        enable_keys(document);
    };
    let mut stores = Stores::new(3, configure).running();
    let is_saved = AtomicBool::new(false);
    let write = |writer: usize| {
        let key = format!("k{writer}");
        let mut value = String::new();
        while value.is_empty() || !is_saved.load(SeqCst) && value.len() < 10_000 {
            let part = format!("{},", value.len());
            value.push_str(&part);
            let response = stores.send(writer % 3, "POST", &format!("{key}-{}", value.len()), &key, &part);
            assert_eq!(response.body, value.len().to_string());
        }
        (key, value)
    };
    let written = scope(|scope| {
        let writers: [_; 6] = std::array::from_fn(|writer| scope.spawn(move || write(writer)));
        until("a snapshot", || !stores.kept(2).is_empty());
        is_saved.store(true, SeqCst);
        writers.map(|writer| writer.join().unwrap())
    });
    stores.expected = written.into();
    stores.restart_app(2);
    stores.until_equal();
    assert!(stores.snapshots(2)["restored"].is_number());
}

#[test]
fn a_poison_command_halts_the_class_and_its_skip_keeps_later_results() {
    let stores = holding(1);
    let poison = stores.send_blocked("POST", "poison", "poison", "x");
    stores.append_once(0, "b");
    stores.hold_commands(false);
    until("the class halts", || stores.has_trouble(0, "Poisoned"));
    assert_eq!(stores.look_up(0, "b")["state"], "applied");
    stores.members.all[0].extend("skips", json!({"skipped": [{"log": "first", "position": poison}]}));
    stores.append_once(0, "c");
    stores.assert_duplicate(0, "b");
    assert_eq!(stores.look_up(0, "poison")["state"], "skipped");
    assert_eq!(json!(stores.app(0).data()), json!({"b": "x", "c": "x"}));
}

#[test]
fn skipping_an_early_result_rebuilds_the_application_without_it() {
    let mut stores = holding(1);
    stores.send_blocked("POST", "a", "a", "slow");
    let early = stores.append_once(0, "b").position();
    stores.members.all[0].extend("skips", json!({"skipped": [{"log": "first", "position": early}]}));
    stores.hold_commands(false);
    stores.until_data(json!({"a": "slow"}));
    until("the result is gone", || stores.look_up(0, "b")["state"] == "skipped");
}

#[test]
fn a_rebuilt_application_serves_the_other_keys_while_one_is_blocked() {
    let mut stores = holding(1);
    stores.append_once(0, "a");
    stores.send_blocked("POST", "refused", "poison", "x");
    stores.append_once(0, "b");
    stores.restart_holding(0);
    stores.members.until_ready();
    stores.assert_duplicate(0, "b");
    stores.append_once(0, "c");
    assert_eq!(json!(stores.app(0).data()), json!({"a": "x", "b": "x", "c": "x"}));
    stores.app(0).state.is_fixed.store(true, SeqCst);
    stores.hold_commands(false);
    stores.until_data(json!({"a": "x", "b": "x", "c": "x", "poison": "x"}));
}

#[test]
fn a_blocked_key_that_was_in_flight_at_a_crash_does_not_keep_the_agent_unready() {
    let mut stores = holding(1);
    stores.append_once(0, "a");
    stores.send_blocked("POST", "refused", "poison", "x");
    stores.append_once(0, "b");
    stores.members.all[0].kill();
    stores.restart_app(0);
    stores.hold_commands(true);
    stores.members.all[0].start();
    stores.members.until_ready();
    stores.append_once(0, "c");
    assert_eq!(json!(stores.app(0).data()), json!({"a": "x", "b": "x", "c": "x"}));
}

#[test]
fn a_rebuilt_application_that_refuses_an_acknowledged_command_is_not_ready() {
    let configure = |document: &mut Document| {
        enable_keys(document);
        document.classes[0].overdue_after_ms = 6000;
    };
    let mut stores = Stores::new(3, configure).running();
    stores.hold_commands(true);
    stores.app(0).state.is_fixed.store(true, SeqCst);
    stores.app(0).state.holds_commands.store(false, SeqCst);
    stores.append_once(0, "poison");
    stores.append_once(0, "b");
    until("the history has both", || stores.members.all[0].status()["proposals"]["unrecorded"].is_null());
    stores.restart_holding(1);
    until("the command is overdue", || stores.members.all[1].status()["replica"]["refused"].is_object());
    assert_eq!(json!(stores.app(1).data()), json!({"b": "x"}));
    assert_eq!(request(stores.members.all[1].health(), "GET", "/readyz", &[], "").status, 503);
}

#[test]
fn a_snapshot_is_postponed_while_a_key_is_blocked() {
    let configure = |document: &mut Document| {
        enable(document, 1_000_000, &endpoints());
        enable_keys(document);
        document.classes[0].overdue_after_ms = 6000;
    };
    let mut stores = Stores::new(1, configure).running();
    stores.hold_commands(true);
    stores.append_once(0, "first");
    stores.send_blocked("POST", "a", "a", "slow");
    stores.members.all[0]
        .reconfigure(|document| document.features.snapshots.as_mut().unwrap().every_commands = 1);
    let mut written = String::new();
    until("the slow command is overdue", || {
        let is_overdue = stores.has_trouble(0, "ApplicationOverdue");
        stores.send(0, "POST", &format!("b-{}", written.len()), "b", "x");
        written.push('x');
        is_overdue
    });
    assert_eq!(stores.app(0).state.transfers.load(SeqCst), 0);
    stores.hold_commands(false);
    until("a snapshot", || !stores.kept(0).is_empty());
    stores.restart_app(0);
    stores.until_data(json!({"first": "x", "a": "slow", "b": written}));
    assert!(stores.snapshots(0)["restored"].is_number());
    assert_eq!(stores.snapshots(0)["failed"], 0);
}

#[test]
fn commands_without_a_key_are_counted_by_reason_and_the_status_shows_no_request() {
    let stores = Stores::new(1, enable_keys).running();
    for (method, id, key) in
        [("POST", "1", "a"), ("PUT", "2", "b"), ("POST", "3", "7:go"), ("POST", "4", "8:go")]
    {
        stores.send(0, method, id, key, "x");
    }
    let member = &stores.members.all[0];
    let metrics = member.metrics();
    let counts: Vec<_> = metrics
        .lines()
        .filter(|line| line.starts_with("decree_commands_without_key_total") && !line.ends_with(" 0"))
        .filter_map(|line| Some(line.split_once("reason=")?.1))
        .collect();
    assert!(
        counts.len() == 2 && counts.contains(&r#""rule"} 1"#) && counts.contains(&r#""segment"} 2"#),
        "{metrics}"
    );
    let expected = json!({
        "reason": "segment", "message": Reason::Segment.to_string(), "rule": 0, "count": 2,
        "position": stores.look_up(0, "4")["position"],
    });
    assert_eq!(member.status()["withoutKey"][1], expected);
}
