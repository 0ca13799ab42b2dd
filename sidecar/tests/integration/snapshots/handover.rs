//! Handovers from revision `old` to revision `new`, among three members without S3.

mod code;
mod disputes;
mod long_commands;
mod overload;
mod volumes;

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering::SeqCst;
use std::thread::spawn;
use std::time::Duration;

use decree_wire::document::{Document, Mode};
use decree_wire::rollout::REVISION_VARIABLE;
use serde_json::{Value, json};

use super::fixture::{Stores, enable, endpoints};
use super::keys::enable_keys;
use crate::support::client::{TestResponse, request};
use crate::support::exports::until_noted;
use crate::support::member::{settings, static_group};
use crate::support::model::Model;
use crate::wait::until;

/// The member that gets the new revision.
const NEW: usize = 2;
/// The new revision adds this to the length in each response.
const OFFSET: usize = 1_000_000;

/// Prepares three members of the old revision, which take no periodic snapshot.
fn prepare(adjust: impl Fn(&mut Document)) -> Stores {
    let mut stores = Stores::new(3, |document| {
        enable(document, 1_000_000, &endpoints());
        let settings = &mut static_group(document).settings;
        let class = settings.classes.get_mut("a").unwrap();
        class.extensions.handover = true;
        class.max_attempts = 2;
    });
    for member in &mut stores.members.all {
        member.reconfigure(&adjust);
        member.environment = vec![(REVISION_VARIABLE, "old".into())];
    }
    stores.want("old", 1);
    stores
}

impl Stores {
    fn want(&self, revision: &str, generation: u64) {
        self.members.extend("rollouts", json!({"a": {"wanted": revision, "generation": generation}}));
    }

    fn rollout(&self, n: usize) -> Value {
        self.members.all[n].status()["rollout"].take()
    }

    fn is_ready(&self, n: usize) -> bool {
        self.members.all[n].is_ready()
    }

    fn proxy(&self, n: usize) -> SocketAddr {
        self.members.all[n].proxy()
    }

    fn claimed(self) -> Self {
        let stores = self.running();
        until("the old revision is active", || {
            (0..3).all(|n| stores.rollout(n)["active"]["revision"] == "old")
        });
        stores
    }

    /// Starts the members, and replaces one with the new revision, which is not wanted yet.
    fn with_standby(self) -> Self {
        let mut stores = self.claimed();
        stores.members.all[NEW].environment = vec![(REVISION_VARIABLE, "new".into())];
        stores.replace(NEW);
        stores.app(NEW).state.length_offset.store(OFFSET, SeqCst);
        until("the new member is on standby", || stores.has_trouble(NEW, "AwaitingHandover"));
        stores
    }

    /// Begins the handover, and keeps it from ending.
    fn pause(&self) {
        self.app(NEW).state.holds_imports.store(true, SeqCst);
        self.want("new", 2);
        until("the new revision loads the state", || self.app(NEW).state.transfers.load(SeqCst) > 0);
    }

    fn resume(&self) {
        self.app(NEW).state.holds_imports.store(false, SeqCst);
        self.until_handed_over();
    }

    fn until_handed_over(&self) {
        until("the new revision serves", || {
            self.is_ready(NEW) && (0..NEW).all(|n| self.has_trouble(n, "Retired"))
        });
    }

    fn until_committed(&self, n: usize, id: &str) {
        let state =
            || self.members.all[n].call("GET", &format!("/v1/commands/{id}"), "").json()["state"].take();
        until("the command is committed", || state() == "ordered");
    }
}

/// Appends to `key` without any retry, until the new revision has responded 20 times. Returns each command's position,
/// and whether that revision applied it.
fn append_steadily(proxy: SocketAddr, key: &str, sends_ids: bool) -> Vec<(u64, bool)> {
    let mut applied: Vec<(u64, bool)> = Vec::new();
    while applied.iter().filter(|(_, is_new)| *is_new).count() < 20 {
        let id = format!("{key}-{}", applied.len());
        let headers = Vec::from_iter(sends_ids.then_some(("idempotency-key", id.as_str())));
        let response = request(proxy, "POST", &format!("/data/{key}"), &headers, "x");
        assert_eq!((response.status, response.header("decree-duplicate")), (200, None), "{response:?}");
        let length: usize = response.body.parse().unwrap();
        applied.push((response.position(), length > OFFSET));
        assert_eq!(length % OFFSET, applied.len(), "each write is applied once");
    }
    applied
}

fn read(proxy: SocketAddr, mode: &str) -> TestResponse {
    request(proxy, "GET", "/state", &[("decree-read", mode)], "")
}

#[test]
fn retired_agents_forward_reads_and_writes_so_that_no_request_fails() {
    let mut stores = prepare(|_| {}).with_standby();
    stores.write(3);
    assert_eq!((stores.is_ready(NEW), read(stores.proxy(NEW), "local").status), (false, 503));
    let first = stores.proxy(0);
    let second = stores.proxy(1);
    let writers = [
        spawn(move || append_steadily(first, "a", false)),
        spawn(move || append_steadily(second, "b", true)),
    ];
    stores.pause();
    let reader = spawn(move || read(first, "barrier"));
    until("both writers wait", || {
        (0..NEW).all(|n| stores.members.all[n].status()["proposals"]["outstanding"] == 1)
    });
    stores.resume();

    assert_eq!(reader.join().unwrap().status, 200);
    let boundary = stores.rollout(NEW)["active"]["first"].as_u64().unwrap();
    for (key, writer) in ["a", "b"].into_iter().zip(writers) {
        let applied = writer.join().unwrap();
        assert!(
            applied.iter().all(|(position, is_new)| *is_new == (*position >= boundary)),
            "{boundary}: {applied:?}"
        );
        assert_eq!(stores.app(0).data()[key].len(), applied.len() - 20, "a retired agent applies nothing");
        stores.expected.insert(key.into(), "x".repeat(applied.len()));
    }
    for (n, mode) in [(0, "local"), (1, "barrier")] {
        assert!(stores.is_ready(n));
        assert_eq!(read(stores.proxy(n), mode).json(), json!(stores.expected));
    }
    let retry = stores.send(0, "POST", "b-0", "b", "x");
    assert_eq!((retry.body.as_str(), retry.header("decree-duplicate")), ("1", Some("true")));
    let metrics = stores.members.all[NEW].metrics();
    assert!(
        metrics.lines().any(|line| line.starts_with("decree_handover_activation") && line.ends_with(" 1"))
    );

    let forwarded = |n: usize, class: &str| {
        let committed = retry.position();
        let header = json!({"class": format!("{}/{class}", settings().engine), "activation": 1, "committed": committed});
        let header = header.to_string();
        request(
            stores.proxy(n),
            "POST",
            "/data/b",
            &[("decree-forwarded", header.as_str()), ("ce-id", "b-0")],
            "y",
        )
        .status
    };
    assert_eq!(forwarded(0, "a"), 503, "a request is forwarded once for each activation");
    assert_eq!(forwarded(NEW, "other"), 421);
    assert_eq!(forwarded(NEW, "a"), 409, "a position does not replace the comparison of the content");
}

#[test]
fn a_retained_command_keeps_its_revision_after_a_handover_and_a_restart() {
    let stores = prepare(|_| {});
    stores.members.extend("retainMs", json!(3_600_000));
    let mut stores = stores.with_standby();
    stores.write(2);
    stores.want("new", 2);
    stores.until_handed_over();
    stores.write(1);
    stores.replace(NEW);
    stores.app(NEW).state.length_offset.store(OFFSET, SeqCst);
    until("the new revision is rebuilt", || stores.is_ready(NEW));
    for (id, revision) in [("id-1", "old"), ("id-2", "new")] {
        let story = stores.members.all[NEW].story(id);
        assert_eq!([&story["foundIn"], &story["classes"][0]["revision"]], ["log", revision], "{story}");
    }
}

#[test]
fn a_write_that_waited_is_enriched_once_and_its_response_is_streamed() {
    let model = Model::start();
    let stores = prepare(|document| {
        let upstream = model.upstream("model", Duration::from_secs(30));
        document.features.upstreams = vec![serde_json::from_value(upstream).unwrap()];
    });
    let enrich = json!([{"into": "/risk", "upstream": "model"}]);
    let rules = json!([{"methods": ["POST"], "pathPrefix": "/data/payment", "enrich": enrich}]);
    stores.members.extend("proxies", json!({"a": {"rules": rules}}));
    let stores = stores.with_standby();
    stores.pause();
    let proxy = stores.proxy(0);
    let headers = [("ce-id", "payment"), ("content-type", "application/json")];
    let payment = spawn(move || request(proxy, "POST", "/data/payment", &headers, "{}"));
    stores.until_committed(0, "payment");
    let mut stream = TcpStream::connect(proxy).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(40))).unwrap();
    stream.write_all(b"POST /data/stream HTTP/1.1\r\nhost: test\r\nce-id: stream\r\n\r\n").unwrap();
    stores.until_committed(0, "stream");
    stores.resume();

    let payment = payment.join().unwrap();
    assert_eq!((payment.status, payment.header("decree-duplicate"), model.calls().len()), (200, None, 1));
    assert_eq!(stores.app(NEW).data()["payment"], r#"{"risk":1.10}"#);
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let head: Vec<_> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    // The stream never ends by itself, so a recorded outcome would have this header.
    assert!(head[0].contains("200") && !head.concat().contains("decree-stream-stopped"), "{head:?}");
    assert!(lines.any(|line| line == format!("data: {}", OFFSET + 2)));
}

#[test]
fn a_handover_waits_for_the_commands_in_flight_and_keeps_early_results() {
    let stores = prepare(enable_keys).with_standby();
    stores.hold_commands(true);
    stores.send_blocked("POST", "a", "a", "slow");
    stores.append_once(0, "b");
    stores.want("new", 2);
    // The handover first waits a minute for that command to end.
    std::thread::sleep(Duration::from_secs(50));
    until("the handover begins", || stores.rollout(0)["incoming"] == "new");
    assert!((0..3).all(|n| stores.app(n).state.transfers.load(SeqCst) == 0));
    for n in 0..NEW {
        stores.app(n).state.holds_commands.store(false, SeqCst);
    }
    stores.until_handed_over();
    stores.assert_duplicate(0, "b");

    let proxy = stores.proxy(0);
    let slow = spawn(move || request(proxy, "POST", "/data/a", &[], "slow"));
    until("the new revision has the command", || stores.app(NEW).state.commands.load(SeqCst) == 1);
    assert_eq!(stores.send(0, "POST", "b-2", "b", "y").body, (OFFSET + 2).to_string());
    stores.hold_commands(false);
    assert_eq!(slow.join().unwrap().status, 200);
    assert_eq!(json!(stores.app(NEW).data()), json!({"a": "slowslow", "b": "xy"}));
}

#[test]
fn a_retired_agent_with_apply_is_unready_and_refuses_commands() {
    let stores =
        prepare(|document| document.classes[0].mode = Mode::Apply { path: "/data/a".into() }).with_standby();
    stores.members.all[0].commit("before", "1");
    stores.want("new", 2);
    stores.until_handed_over();
    assert!(!stores.is_ready(0));
    for (method, path) in [("POST", "/v1/commands"), ("POST", "/v1/barrier"), ("GET", "/v1/commands/after")] {
        let refused = stores.members.all[0].call(method, path, "");
        assert_eq!((refused.status, refused.json()["reason"].take()), (503, json!("Retired")), "{path}");
    }
    stores.members.all[NEW].commit("after", "2");
    until("the new revision continues", || stores.app(NEW).data()["a"] == "12");
}

#[test]
fn the_old_revision_continues_if_the_new_one_cannot_load_the_state() {
    let mut stores = prepare(|_| {}).with_standby();
    stores.write(3);
    stores.app(NEW).state.fails_imports.store(true, SeqCst);
    stores.pause();
    let proxy = stores.proxy(0);
    let write = spawn(move || request(proxy, "POST", "/data/waited", &[("ce-id", "waited")], "x"));
    stores.until_committed(0, "waited");
    stores.app(NEW).state.holds_imports.store(false, SeqCst);
    assert_eq!(write.join().unwrap().body, "1");
    assert_eq!(stores.rollout(0)["failure"]["revision"], "new");
    assert!(stores.is_ready(0) && !stores.is_ready(NEW));
    assert_eq!(stores.app(NEW).state.commands.load(SeqCst), 0);

    stores.restart_app(NEW);
    stores.until_handed_over();
    stores.expected.insert("waited".into(), "x".into());
    assert_eq!(stores.app(NEW).data(), stores.expected);
}

#[test]
fn a_new_revision_applies_the_command_that_blocks_the_old_one() {
    let mut stores = prepare(|_| {}).with_standby();
    stores.write(3);
    assert_eq!(request(stores.proxy(0), "POST", "/data/poison", &[("ce-id", "poison")], "x").status, 504);
    until("the old revision halts", || (0..NEW).all(|n| stores.has_trouble(n, "Poisoned")));
    stores.app(NEW).state.is_fixed.store(true, SeqCst);
    stores.want("new", 2);
    stores.until_handed_over();
    assert_eq!(stores.send(0, "POST", "poison", "poison", "x").body, (OFFSET + 1).to_string());
    stores.expected.insert("poison".into(), "x".into());
    assert_eq!((stores.is_ready(0), stores.app(NEW).data()), (true, stores.expected.clone()));
}

#[test]
fn a_handover_takes_no_acknowledged_command_from_agents_that_are_blocked_in_their_replay() {
    let mut stores = prepare(|_| {}).with_standby();
    stores.write(3);
    for n in 0..3 {
        stores.app(n).state.is_fixed.store(true, SeqCst);
    }
    let position = stores.send(0, "POST", "poison", "poison", "x").position();
    until_noted(&stores.members.all[0], "history", position);
    for n in 0..NEW {
        stores.members.all[n].kill();
        stores.restart_app(n);
        stores.members.all[n].start();
    }
    until("the replays halt", || (0..NEW).all(|n| stores.has_trouble(n, "Poisoned")));

    stores.want("new", 2);
    until("the handover is aborted", || {
        stores.rollout(NEW)["failure"]["why"].as_str().is_some_and(|why| why.contains("has applied before"))
    });
    assert_eq!(stores.rollout(NEW)["active"]["revision"], "old");
    assert_eq!(stores.app(NEW).state.commands.load(SeqCst), 0);
}

#[test]
fn after_an_undo_retired_agents_hold_writes_until_one_of_them_is_active() {
    let mut stores = prepare(|_| {}).with_standby();
    stores.write(3);
    stores.want("new", 2);
    stores.until_handed_over();
    stores.members.all[NEW].signal();
    until("the only active member exits", || stores.members.all[NEW].has_exited());
    let writes = [0, 1].map(|n| {
        let proxy = stores.proxy(n);
        spawn(move || request(proxy, "POST", &format!("/data/held-{n}"), &[("prefer", "wait=300")], "x"))
    });

    let forwarder = stores.members.all[1].status()["pod"].take();
    stores
        .members
        .extend("rollouts", json!({"a": {"wanted": "old", "generation": 3, "forwarder": forwarder}}));
    until("the other member asks for a reset", || stores.has_trouble(0, "ApplicationStateUnknown"));
    assert!(stores.is_ready(1) && !stores.is_ready(0));
    stores.restart_app(0);
    for (n, write) in writes.into_iter().enumerate() {
        let response = write.join().unwrap();
        assert_eq!((response.status, response.body.as_str()), (200, "1"), "{response:?}");
        stores.expected.insert(format!("held-{n}"), "x".into());
    }
    assert_eq!(stores.app(0).data(), stores.expected);
    assert!(stores.is_ready(1));
    assert_eq!(stores.rollout(1)["role"], "Retired");

    stores.want("old", 3);
    until("the forwarder asks for a reset", || stores.has_trouble(1, "ApplicationStateUnknown"));
    stores.restart_app(1);
    until("it is active again", || stores.is_ready(1) && stores.app(1).data() == stores.expected);
}

#[test]
fn a_retired_agent_is_unready_only_while_it_cannot_reach_an_active_one() {
    let mut stores = prepare(|_| {}).with_standby();
    stores.write(3);
    stores.want("new", 2);
    stores.until_handed_over();
    let port = stores.proxy(NEW).port();
    let restart_at = |stores: &mut Stores, port| {
        stores.members.all[NEW].kill();
        stores.members.all[NEW].set_proxy_port(port);
        stores.members.all[NEW].start();
    };
    let until_all = |stores: &Stores, is_ready: bool| {
        until(&format!("the retired agents' readiness is {is_ready}"), || {
            (0..NEW)
                .all(|n| stores.is_ready(n) == is_ready && stores.has_trouble(n, "CannotRelay") != is_ready)
        });
    };
    restart_at(&mut stores, 0);
    until_all(&stores, false);
    restart_at(&mut stores, port);
    until_all(&stores, true);
    stores.write(1);

    restart_at(&mut stores, 0);
    until_all(&stores, false);
    // Without an active agent, they hold the requests.
    stores.members.all[NEW].kill();
    until_all(&stores, true);
}

#[test]
fn an_agent_whose_replay_differs_does_not_block_a_release() {
    let mut stores = prepare(|_| {}).with_standby();
    let position = stores.send(0, "POST", "a", "a", "x").position();
    until_noted(&stores.members.all[0], "agreement", position);
    stores.members.all[1].kill();
    stores.restart_app(1);
    stores.app(1).state.length_offset.store(1, SeqCst);
    stores.members.all[1].start();
    until("the halt", || stores.has_trouble(1, "HistoryMismatch"));

    stores.want("new", 2);
    stores.until_handed_over();
    assert_eq!(stores.send(1, "POST", "b", "a", "x").body, (OFFSET + 2).to_string());
}

#[test]
fn the_last_agents_save_a_final_snapshot_so_that_the_next_revision_replays_nothing() {
    let mut stores = prepare(|_| {}).claimed();
    let health = stores.members.all[0].health();
    stores.write(12);
    // On a busy node, the application's hook comes seconds before the sidecar's.
    let hook = spawn(move || request(health, "GET", "/drained", &[], ""));
    std::thread::sleep(Duration::from_secs(4));
    assert_eq!(stores.members.all[0].status()["shutdown"], "running", "the hook starts no drain");
    for member in &stores.members.all {
        member.signal();
    }
    assert_eq!(hook.join().unwrap().body, "drained\n");
    assert_eq!((0..3).map(|n| stores.app(n).state.transfers.load(SeqCst)).sum::<usize>(), 1);
    until("all members exit", || stores.members.all.iter_mut().all(|member| member.has_exited()));

    for n in 0..3 {
        stores.members.all[n].environment = vec![(REVISION_VARIABLE, "new".into())];
        stores.restart_app(n);
    }
    stores.want("new", 2);
    stores.members.start();
    stores.until_equal();
    assert_eq!(stores.rollout(0)["active"]["revision"], "new");
    assert!((0..3).all(|n| stores.app(n).state.commands.load(SeqCst) == 0));
}
