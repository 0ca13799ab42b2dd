//! Failovers and handovers while requests wait before the log.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::{sleep, spawn};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{NEW, prepare};
use crate::support::client::request;
use crate::support::cpu;
use crate::wait::until;

/// The applications can serve a sixth of the clients within their wait.
const CLIENTS: usize = 120;
const DELAY_MS: u64 = 50;

/// Each request's ID and status.
type Statuses = Arc<Mutex<Vec<(String, u16)>>>;

/// Appends the ID of each request, and retries none.
fn flood(proxy: SocketAddr, client: usize, statuses: &Statuses, stop: &CancellationToken) {
    for n in (0..).take_while(|_| !stop.is_cancelled()) {
        let id = format!("{client}-{n}");
        let headers = [("ce-id", id.as_str()), ("prefer", "wait=1")];
        let status = request(proxy, "POST", "/data/ids", &headers, &format!("{id},")).status;
        statuses.lock().push((id, status));
        sleep(Duration::from_millis(100 + 5 * client as u64));
    }
}

#[track_caller]
fn until_more_results_and_refusals(statuses: &Statuses) {
    let before = statuses.lock().len();
    let count = |wanted| statuses.lock()[before..].iter().filter(|(_, status)| *status == wanted).count();
    until("clients get results and refusals", || count(200) >= 10 && count(429) >= CLIENTS);
}

#[test]
fn no_refused_command_is_applied_and_no_acknowledged_one_is_lost() {
    let _cpu = cpu::reserve();
    let mut stores = prepare(|_| {}).with_standby();
    for n in 0..3 {
        stores.app(n).state.append_delay_ms.store(DELAY_MS, SeqCst);
    }
    let statuses = Statuses::default();
    let stop = CancellationToken::new();
    let running = stop.clone().drop_guard();
    let clients = Vec::from_iter((0..CLIENTS).map(|client| {
        let proxy = stores.proxy(client % NEW);
        let statuses = statuses.clone();
        let stop = stop.clone();
        spawn(move || flood(proxy, client, &statuses, &stop))
    }));
    until_more_results_and_refusals(&statuses);

    let leader = stores.members.until_leader();
    stores.members.all[leader].kill();
    until_more_results_and_refusals(&statuses);
    stores.restart_app(leader);
    stores.members.all[leader].start();
    until("the member is back", || stores.is_ready(leader) || stores.has_trouble(leader, "AwaitingHandover"));
    stores.app(leader).state.append_delay_ms.store(DELAY_MS, SeqCst);
    until_more_results_and_refusals(&statuses);

    stores.want("new", 2);
    stores.until_handed_over();
    until_more_results_and_refusals(&statuses);
    drop(running);
    for client in clients {
        client.join().unwrap();
    }

    stores.send(NEW, "PUT", "last", "last", "");
    let ids = &stores.app(NEW).data()["ids"];
    let applied: BTreeSet<_> = ids.split_terminator(',').collect();
    assert_eq!(applied.len(), ids.matches(',').count(), "no command is applied twice");
    for (id, status) in statuses.lock().iter() {
        match status {
            200 => assert!(applied.contains(id.as_str()), "{id} is lost"),
            429 => assert!(!applied.contains(id.as_str()), "{id} was refused"),
            _ => assert!(matches!(status, 0 | 503 | 504), "{id} got {status}"),
        }
    }
}

#[test]
fn queued_writes_wait_through_a_handover_and_its_snapshot() {
    const WRITERS: usize = 256;
    let stores = prepare(|_| {}).with_standby();
    stores.pause();
    let proxy = stores.proxy(0);
    let write = move || request(proxy, "POST", "/data/a", &[], "x");
    let writers = Vec::from_iter((0..WRITERS).map(|_| spawn(write)));
    until("all writers wait, and some in the queue", || {
        let proposals = stores.members.all[0].status()["proposals"].take();
        proposals["outstanding"] == WRITERS && proposals["queued"] != 0
    });
    stores.resume();
    for writer in writers {
        let response = writer.join().unwrap();
        assert_eq!(response.status, 200, "{response:?}");
    }
    assert_eq!(stores.app(NEW).data()["a"].len(), WRITERS);
    assert!((0..3).all(|n| !stores.has_trouble(n, "Overloaded")));
}
