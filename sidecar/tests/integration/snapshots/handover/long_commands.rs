//! A release or a snapshot lets other keys continue while it waits for a long command.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::{scope, sleep};
use std::time::Duration;

use super::{NEW, Stores, enable_keys, prepare};
use crate::support::client::request;
use crate::wait::until;

/// Starts a command that lasts until it is released, and sends a message with another key every second from then on.
/// `begin` asks for a pause, and `is_done` tells that it is over.
fn pause_beside_a_long_command(stores: &Stores, begin: impl Fn(), is_done: impl Fn() -> bool) {
    stores.hold_commands(true);
    stores.send_blocked("POST", "job", "job", "slow");
    for n in 0..3 {
        stores.app(n).state.append_delay_ms.store(300, SeqCst);
    }
    begin();
    let proxy = stores.proxy(0);
    let answered = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);
    scope(|scope| {
        let messages = scope.spawn(|| {
            for user in (0..120).take_while(|_| !is_over.load(SeqCst)) {
                let response = request(proxy, "POST", &format!("/data/user-{user}"), &[], "x");
                assert_eq!(response.status, 200, "{response:?}");
                answered.fetch_add(1, SeqCst);
                sleep(Duration::from_millis(700));
            }
        });
        // That outlasts the renewal of a release's roll call.
        until("the other keys are answered", || answered.load(SeqCst) >= 14 || messages.is_finished());
        assert!(!messages.is_finished() && !is_done());
        stores.hold_commands(false);
        until("the pause is over", is_done);
        is_over.store(true, SeqCst);
    });
}

#[test]
fn a_release_waits_for_a_long_command_and_completes_among_short_ones() {
    let stores = prepare(enable_keys).with_standby();
    pause_beside_a_long_command(&stores, || stores.want("new", 2), || stores.is_ready(NEW));
    stores.until_handed_over();
    assert_eq!(stores.app(NEW).data()["job"], "slow");
    assert!(stores.rollout(NEW)["failure"].is_null());
}

#[test]
fn a_snapshot_waits_for_a_long_command_and_completes_among_short_ones() {
    let stores = prepare(enable_keys).claimed();
    let request_snapshot = || assert_eq!(stores.members.all[0].call("POST", "/v1/snapshots", "").status, 202);
    pause_beside_a_long_command(&stores, request_snapshot, || !stores.kept(0).is_empty());
    assert_eq!(stores.snapshots(0)["failed"], 0);
}
