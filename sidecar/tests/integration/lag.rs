//! Readiness of sidecar processes whose lag is above `maxLag`.

use serde_json::json;

use crate::support::member::{Member, Members};
use crate::wait::until;

/// Three agents, of which the first `paused` are in the middle of a delivery.
fn class_with_paused(paused: usize) -> Members {
    let members = Members::new(3);
    members.extend("maxLagMs", json!(1000));
    let members = members.running();
    for member in &members.all[..paused] {
        member.application.set_paused(true);
    }
    members.all[2].commit("slow", "slow");
    until("every application has the command", || {
        members.all.iter().all(|member| member.application.received() == ["slow"])
    });
    members
}

/// Asserts that all are ready while the first one's lag grows by more than it takes to become unready.
fn stay_ready(members: &[Member]) {
    let lag_ms = || members[0].status()["replica"]["lagMs"].as_u64().unwrap();
    let end = lag_ms() + 5000;
    until("the lag grows", || {
        for member in members {
            assert!(member.is_ready(), "{}", member.status());
        }
        lag_ms() > end
    });
}

fn until_unready_for_lag(member: &Member) {
    until("the lagging agent is unready", || member.trouble("Lagging").is_some() && !member.is_ready());
}

#[test]
fn an_agent_in_a_slow_delivery_is_unready_until_it_catches_up() {
    let members = class_with_paused(1);
    until_unready_for_lag(&members.all[0]);
    assert!(members.all[1..].iter().all(Member::is_ready));
    members.all[0].application.set_paused(false);
    members.until_ready();
    assert_eq!(members.all[0].application.received(), ["slow"]);
}

#[test]
fn frozen_applications_stay_ready_until_half_of_the_class_keeps_up() {
    let members = class_with_paused(3);
    for member in &members.all[1..] {
        stay_ready(&members.all);
        member.application.set_paused(false);
    }
    until_unready_for_lag(&members.all[0]);
}

#[test]
fn a_lagging_agent_is_ready_while_the_log_is_unavailable() {
    let mut members = class_with_paused(1);
    until_unready_for_lag(&members.all[0]);
    for member in &mut members.all[1..] {
        member.kill();
    }
    until("the replies expire", || members.all[0].is_ready());
    stay_ready(&members.all[..1]);
}
