//! A `concurrency` above 128, and the limits that grow with it.

use decree_sidecar::runtime::fd_limit;

use super::fixture::{Client, Engine, assert_served, enable_keys};
use crate::support::member::{Member, static_group};
use crate::wait::until;

const REDUCED: &str = "ConcurrencyReduced";

fn enable_high_concurrency(member: &mut Member) {
    member.reconfigure(|document| {
        enable_keys(document);
        let settings = &mut static_group(document).settings;
        settings.classes.get_mut("a").unwrap().extensions.concurrency.as_mut().unwrap().limit = 1024;
    });
}

/// Sends a command that waits for each of `keys` keys.
fn hold(engine: &Engine, keys: usize) -> Vec<Client> {
    (0..keys).map(|key| Client::send(engine.member(), &format!("/key{key}"), None, "hold")).collect()
}

#[test]
fn one_pod_takes_and_overlaps_a_thousand_commands() {
    fd_limit::raise();
    let engine = Engine::start_with(1, enable_high_concurrency);
    let clients = hold(&engine, 1100);
    engine.until_pending(1100);
    until("the commands overlap", || engine.apps[0].count("hold") == 1024);
    assert_eq!(engine.metric("decree_commands_in_flight"), 1024);
    assert_eq!(engine.member().trouble(REDUCED), None);
    engine.apps[0].release();
    assert_served(clients);
    assert_eq!(engine.apps[0].count("hold"), 1100);
}

#[test]
fn a_pod_with_too_few_files_overlaps_less_and_says_so_until_it_has_enough() {
    fd_limit::raise();
    let mut engine = Engine::start_with(1, |member| {
        enable_high_concurrency(member);
        member.environment.push(("OPEN_FILES", "4272".into()));
    });
    let clients = hold(&engine, 200);
    engine.until_pending(200);
    until("the commands overlap", || engine.apps[0].count("hold") == 150);
    assert_eq!(engine.metric("decree_commands_in_flight"), 150);
    let report = format!("{:?}", engine.member().trouble(REDUCED));
    assert!(report.contains("at most 150 commands") && report.contains("11264 open files"), "{report}");
    engine.apps[0].release();
    assert_served(clients);

    let member = &mut engine.members.all[0];
    member.terminate();
    member.environment.clear();
    member.start();
    engine.members.until_ready();
    assert_eq!(engine.member().status()["proposals"]["limit"], 1408);
    assert_eq!(engine.member().trouble(REDUCED), None);
}
