//! An agent that has differed provides no state by itself, and a failed state check is no difference.

use std::sync::atomic::Ordering::SeqCst;

use decree_wire::document::StateCheck;
use decree_wire::rollout::REVISION_VARIABLE;

use super::{NEW, Stores, prepare};
use crate::support::member::static_group;
use crate::wait::{until, until_some};

fn with_state_check() -> Stores {
    prepare(|document| {
        document.classes[0].state_check = Some(StateCheck { path: "/check".into(), every_ms: 1000 })
    })
}

/// Replaces member `n` with one of the new revision, as a StatefulSet does.
fn release_to(stores: &mut Stores, n: usize) {
    until("every member votes", || stores.members.voters() == 3);
    stores.members.all[n].environment = vec![(REVISION_VARIABLE, "new".into())];
    stores.replace(n);
    until("the new member is on standby", || stores.has_trouble(n, "AwaitingHandover"));
}

/// Asks for a handover, and returns why it was aborted.
fn failed_handover(stores: &Stores) -> String {
    stores.want("new", 2);
    until_some("the handover is aborted", || {
        let rollout = stores.rollout(NEW);
        assert_eq!(rollout["active"]["revision"], "old");
        rollout["failure"]["why"].as_str().map(str::to_owned)
    })
}

/// Two active members, of which the first has lost its state and responded differently.
fn tied() -> Stores {
    let mut stores = prepare(|_| {}).with_standby();
    stores.write(10);
    stores.app(0).state.data.lock().clear();
    stores.write(1);
    until("both are disputed", || (0..NEW).all(|n| stores.has_trouble(n, "Disputed")));
    stores
}

#[test]
fn a_dispute_outlasts_the_other_pod_and_the_sidecar_until_the_digests_are_reset() {
    let mut stores = tied();
    release_to(&mut stores, 1);
    stores.members.all[0].terminate();
    stores.members.all[0].start();
    until("it has caught up", || stores.is_ready(0));
    let why = failed_handover(&stores);
    assert!(why.starts_with("pod a-0 differed from pod a-1"), "{why}");
    stores.members.all[0].call("POST", "/v1/snapshots", "");
    let why = until_some("the snapshot fails", || stores.members.all[0].trouble("SnapshotFailed"));
    assert!(why.contains("disputed") && stores.kept(0).is_empty(), "{why}");

    stores.members.kill();
    for member in &stores.members.all {
        member.reconfigure(|document| {
            static_group(document).update_settings = true;
            static_group(document).settings.classes.get_mut("a").unwrap().digest_generation = 1;
        });
    }
    stores.want("new", 2);
    stores.members.start();
    until("the new revision serves", || stores.is_ready(NEW));
    assert_eq!(stores.app(NEW).data(), stores.app(0).data());
}

#[test]
fn a_rebuild_ends_the_dispute_of_an_idle_class() {
    let mut stores = tied();
    stores.restart_app(0);
    until("neither is disputed", || {
        (0..NEW).all(|n| stores.is_ready(n) && !stores.has_trouble(n, "Disputed"))
    });
    release_to(&mut stores, 0);
    stores.want("new", 2);
    until("the new revision serves", || stores.is_ready(NEW));
    assert_eq!(stores.app(NEW).data(), stores.expected);
}

#[test]
fn a_difference_that_only_the_state_check_shows_is_not_handed_over() {
    let mut stores = with_state_check().with_standby();
    // The state changes during a delivery, so the agent cannot notice that by itself.
    stores.app(0).state.holds_commands.store(true, SeqCst);
    stores.send(1, "POST", "slow", "key", "slow");
    until("the delivery", || stores.app(0).state.data.lock().remove("key").is_some());
    stores.app(0).state.holds_commands.store(false, SeqCst);
    until("it is disputed", || stores.has_trouble(0, "Disputed"));
    release_to(&mut stores, 1);
    let why = failed_handover(&stores);
    assert!(why.starts_with("pod a-0 differed from pod a-1"), "{why}");
}

#[test]
fn a_failed_state_check_aborts_with_its_own_error() {
    // A 404 after a successful check is a failure too.
    for (status, failing) in [(500, 0..1), (404, 0..NEW)] {
        let stores = with_state_check().with_standby();
        for n in failing {
            until("a check", || stores.members.all[n].status()["replica"]["stateCheck"]["hash"].is_string());
            stores.app(n).state.check_status.store(status, SeqCst);
        }
        let why = failed_handover(&stores);
        let error = format!("GET /check failed: the application responded with status {status}");
        assert!(why.starts_with("the state check of pod") && why.ends_with(&error), "{why}");
    }
}

#[test]
fn one_release_adds_the_state_check_and_its_route() {
    let mut stores = prepare(|_| {}).with_standby();
    stores.write(3);
    for n in 0..NEW {
        stores.app(n).state.check_status.store(404, SeqCst);
    }
    for member in &stores.members.all {
        let check = StateCheck { path: "/check".into(), every_ms: 1000 };
        member.reconfigure(|document| document.classes[0].state_check = Some(check));
    }
    until("the checks fail", || (0..NEW).all(|n| stores.has_trouble(n, "StateCheckFailed")));
    stores.want("new", 2);
    stores.until_handed_over();
    assert_eq!(stores.app(NEW).data(), stores.expected);
}

#[test]
fn an_outvoted_member_passes_nothing_on_in_a_handover_and_another_always_serves() {
    let mut stores = prepare(|_| {}).claimed();
    stores.write(10);
    stores.until_equal();
    stores.app(1).state.data.lock().clear();
    stores.write(1);
    until("it is outvoted", || {
        stores.has_trouble(1, "Disputed") && (0..3).all(|n| stores.is_ready(n) == (n != 1))
    });
    stores.while_one_serves(|stores| {
        // Of the two old members that are left, neither is a majority.
        release_to(stores, NEW);
        let why = failed_handover(stores);
        assert!(why.contains("resync") && stores.is_ready(0) && !stores.is_ready(1), "{why}");
        stores.restart_app(1);
        until("it is repaired", || stores.is_ready(1) && !stores.has_trouble(1, "Disputed"));
        stores.want("new", 3);
        until("the new revision serves", || stores.is_ready(NEW));
        release_to_active(stores, 1);
    });
    stores.write(1);
    until("both have every write", || [1, NEW].into_iter().all(|n| stores.app(n).data() == stores.expected));
    assert!(!stores.has_trouble(1, "Disputed"));
}

/// Replaces member `n` with one of the new revision, after that has become active.
fn release_to_active(stores: &mut Stores, n: usize) {
    until("every member votes", || stores.members.voters() == 3);
    stores.members.all[n].environment = vec![(REVISION_VARIABLE, "new".into())];
    stores.replace(n);
    until("it serves", || stores.is_ready(n));
}
