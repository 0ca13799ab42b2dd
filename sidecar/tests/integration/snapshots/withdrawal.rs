//! A member whose results may be wrong serves only while no better one can.

use serde_json::json;

use super::fixture::{Stores, enable, endpoints};
use crate::support::authority::peer;
use crate::support::client::request;
use crate::wait::until;

/// Three members that have applied ten writes.
fn started(report_divergence: bool) -> Stores {
    let mut stores = Stores::new(3, |document| enable(document, 1000, &endpoints()));
    stores.members.extend("reportDivergence", json!(if report_divergence { vec!["a"] } else { vec![] }));
    stores = stores.running();
    stores.write(10);
    stores.until_equal();
    stores
}

/// Gives these members another history each, which the next write shows in its response.
fn diverge(stores: &mut Stores, members: &[usize]) {
    for n in members {
        stores.app(*n).state.data.lock().insert("history".into(), "x".repeat(10 + n));
    }
    stores.write(1);
}

/// Waits until exactly these members are ready, and serve reads.
fn until_serving(stores: &Stores, expected: &[usize]) {
    until(&format!("only {expected:?} serve"), || {
        stores.members.all.iter().enumerate().all(|(n, member)| {
            let serves = request(member.proxy(), "GET", "/data/history", &[], "").status == 200;
            [serves, member.is_ready()] == [expected.contains(&n); 2]
        })
    });
}

#[test]
fn an_outvoted_member_serves_only_without_the_others_and_returns_once_it_is_repaired() {
    let mut stores = started(false);
    diverge(&mut stores, &[1]);
    until_serving(&stores, &[0, 2]);
    let refused = request(stores.members.all[1].proxy(), "POST", "/data/history", &[], "1");
    assert_eq!((refused.status, &refused.json()["reason"]), (503, &json!("Withdrawn")));
    stores.write(1);
    until("it keeps applying", || stores.app(1).data().get("k2") == stores.expected.get("k2"));

    for n in [0, 2] {
        stores.members.all[n].kill();
    }
    until_serving(&stores, &[1]);
    for n in [0, 2] {
        stores.members.all[n].start();
    }
    until_serving(&stores, &[0, 2]);

    stores.restart_app(1);
    until_serving(&stores, &[0, 1, 2]);
    until("no alarm is left", || {
        (0..3).all(|n| !stores.has_trouble(n, "Withdrawn") && !stores.has_trouble(n, "Disputed"))
    });
}

#[test]
fn in_a_tie_the_first_member_stays_and_then_the_next() {
    let mut stores = started(false);
    diverge(&mut stores, &[1, 2]);
    until_serving(&stores, &[0]);
    stores.members.all[0].kill();
    until_serving(&stores, &[1]);
}

#[test]
fn withdrawn_members_are_ready_and_forward_their_requests_while_a_resync_waits_for_a_release() {
    let mut stores = started(false);
    diverge(&mut stores, &[1, 2]);
    until_serving(&stores, &[0]);
    let instance = stores.members.all[1].status()["instance"].take();
    let resync = json!({"pod": "a-1", "uid": peer("a-1").uid, "instance": instance, "withRelease": true});
    stores.members.extend("stateSharing", json!({"a": {"resync": resync}}));
    until_serving(&stores, &[0, 1, 2]);
    for n in [1, 2] {
        let history = stores.expected.get_mut("history").unwrap();
        history.push('x');
        let history = history.clone();
        assert_eq!(
            stores.send(n, "POST", &format!("through-{n}"), "history", "x").body,
            history.len().to_string()
        );
        assert_eq!(request(stores.members.all[n].proxy(), "GET", "/data/history", &[], "").body, history);
        assert!(stores.has_trouble(n, "Withdrawn"));
    }

    stores.members.extend("stateSharing", json!({}));
    until_serving(&stores, &[0]);
}

#[test]
fn a_class_that_only_reports_keeps_its_outvoted_member() {
    let mut stores = started(true);
    diverge(&mut stores, &[1]);
    until("the report", || stores.has_trouble(1, "Disputed"));
    until_serving(&stores, &[0, 1, 2]);
}

#[test]
fn a_resync_repairs_an_outvoted_member_while_another_serves() {
    let mut stores = started(false);
    diverge(&mut stores, &[1]);
    until_serving(&stores, &[0, 2]);
    let resync =
        json!({"pod": "a-0", "uid": peer("a-0").uid, "instance": stores.members.all[0].status()["instance"]});
    stores.while_one_serves(|stores| {
        stores.members.extend("stateSharing", json!({"a": {"resync": resync}}));
        until("the resync", || {
            stores.heal();
            stores.members.all[1].status()["rollout"]["active"]["number"] == 1
        });
        stores.until_equal();
    });
    until_serving(&stores, &[0, 1, 2]);
    until("no alarm is left", || (0..3).all(|n| !stores.has_trouble(n, "Disputed")));
}
