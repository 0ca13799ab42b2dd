//! Code that changes without a release must not rewrite the responses on which two members agreed.

use std::sync::atomic::Ordering::SeqCst;

use decree_wire::OLDEST_WRITTEN_LEVEL;
use serde_json::json;

use super::fixture::{Stores, compacted, enable};
use crate::support::exports::{notes, until_noted};
use crate::support::old_log;
use crate::wait::{until, until_some};

impl Stores {
    /// Restarts member `n` with an application that adds `offset` to its responses.
    fn edit(&mut self, n: usize, offset: usize) {
        self.members.all[n].kill();
        self.restart_app(n);
        self.app(n).state.length_offset.store(offset, SeqCst);
        self.members.all[n].start();
    }

    /// Appends to `key`, and waits until the log has a note of this `kind` about that. Returns the position.
    fn append_until_noted(&self, key: &str, kind: &str) -> u64 {
        let position = self.send(0, "POST", key, key, "x").position();
        until_noted(&self.members.all[0], kind, position);
        position
    }

    fn until_halted(&self, n: usize) -> String {
        let message = until_some("the halt", || self.members.all[n].trouble("HistoryMismatch"));
        assert!(!self.members.all[n].is_ready());
        message
    }

    /// Waits until member `n` has applied a new command, and checks that it is ready.
    fn assert_serves(&self, n: usize, key: &str) {
        self.send(n, "POST", key, key, "x");
        assert!(self.members.all[n].is_ready() && !self.has_trouble(n, "HistoryMismatch"));
    }
}

#[test]
fn an_edited_member_halts_until_the_edit_is_undone() {
    let mut stores = Stores::new(3, |_| {}).running();
    let position = stores.append_until_noted("a", "agreement");
    stores.edit(2, 1);
    let message = stores.until_halted(2);
    assert!(message.contains(&format!("position {position} differs from the one on which two pods agreed")));
    stores.members.all[2].kill();
    stores.members.all[2].start();
    stores.until_halted(2);

    stores.append_until_noted("b", "agreement");
    stores.edit(2, 0);
    stores.assert_serves(2, "c");
    assert!(!stores.has_trouble(2, "NotDeterministic"));
}

#[test]
fn an_acceptance_admits_an_outvoted_edit_but_no_later_one() {
    let mut stores = Stores::new(3, |_| {}).running();
    stores.append_until_noted("a", "agreement");
    stores.edit(2, 1);
    let accepted: u64 = stores.until_halted(2).rsplit('=').next().unwrap().parse().unwrap();
    stores.members.extend("acceptReplay", accepted.into());
    until("the acceptance", || !stores.has_trouble(2, "HistoryMismatch"));
    // Only a comparison of live commands is a dispute.
    stores.append_until_noted("live", "history");
    until("the others outvote it", || stores.has_trouble(2, "Disputed"));
    stores.assert_serves(2, "b");

    for n in [1, 0] {
        stores.members.extend("acceptReplay", stores.members.all[2].status()["replica"]["next"].take());
        stores.edit(n, 1);
        stores.assert_serves(n, &format!("after-{n}"));
    }
    stores.append_until_noted("c", "agreement");
    stores.append_until_noted("d", "agreement");
    stores.edit(2, 2);
    stores.until_halted(2);
}

#[test]
fn a_class_that_only_reports_admits_an_edit() {
    let mut stores = Stores::new(3, |_| {}).running();
    stores.append_until_noted("a", "agreement");
    stores.edit(2, 1);
    stores.until_halted(2);
    stores.members.extend("reportDivergence", json!(["a"]));
    stores.assert_serves(2, "b");
    assert!(stores.has_trouble(2, "NotDeterministic"));
}

#[test]
fn responses_on_which_no_two_members_agreed_are_only_reported() {
    for count in [1, 3] {
        let mut stores = Stores::new(count, |_| {}).running();
        for n in 0..count {
            stores.app(n).state.length_offset.store(n + 1, SeqCst);
        }
        stores.append_until_noted("a", "history");
        stores.append_until_noted("b", "history");
        assert!(notes(&stores.members.all[0], "agreement").is_empty());
        stores.restart_pods();
        for n in 0..count {
            stores.assert_serves(n, &format!("after-{n}"));
            until("the report", || stores.has_trouble(n, "NotDeterministic"));
        }
    }
}

#[test]
fn only_the_commands_after_the_raise_of_an_old_log_must_be_reproduced() {
    let mut stores = Stores::new(3, |_| {});
    old_log::start_at(&stores.members, OLDEST_WRITTEN_LEVEL);
    stores = stores.running();
    stores.append_until_noted("old", "history");
    stores.append_until_noted("older", "history");
    assert!(notes(&stores.members.all[0], "agreement").is_empty());
    stores.members.kill();
    old_log::name_newest_level(&stores.members);
    stores.members.start();
    stores.members.until_ready();
    until("the new level", || {
        stores.members.logged_settings().last().unwrap().level() > OLDEST_WRITTEN_LEVEL
    });
    stores.append_until_noted("new", "agreement");

    let restart_with = |stores: &mut Stores, key: &str| {
        stores.members.all[2].kill();
        stores.restart_app(2);
        stores.app(2).state.data.lock().insert(key.into(), "longer".into());
        stores.members.all[2].start();
    };
    restart_with(&mut stores, "old");
    until("the report", || stores.has_trouble(2, "NotDeterministic"));
    let position = stores.append_until_noted("newer", "agreement");
    until("it passes that agreement", || {
        stores.members.all[2].status()["replica"]["position"].as_u64() > Some(position + 1)
    });
    assert!(!stores.has_trouble(2, "HistoryMismatch"));
    restart_with(&mut stores, "new");
    stores.until_halted(2);
}

#[test]
fn an_edited_response_to_a_snapshots_command_halts_without_rejecting_the_snapshot() {
    let mut stores = Stores::new(3, |document| enable(document, 1_000_000, &compacted())).running();
    let position = stores.append_until_noted("a", "agreement");
    let snapshot =
        stores.members.all[0].call("POST", "/v1/snapshots", "").json()["position"].as_u64().unwrap();
    stores.members.all[2].until_snapshot(snapshot);
    stores.edit(2, 1);
    assert!(stores.until_halted(2).contains(&format!("position {position} differs")));
    assert!(stores.snapshots(2)["restored"].is_number());

    stores.edit(2, 0);
    stores.assert_serves(2, "b");
    assert!(stores.snapshots(2)["restored"].is_number() && !stores.has_trouble(2, "SnapshotRejected"));
}
