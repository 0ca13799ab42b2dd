//! The sidecar's quota, on a Raft group of processes.

use std::time::Instant;

use serde_json::json;

use crate::support::client::request;
use crate::support::member::Members;
use crate::wait::until;

#[test]
fn a_flooding_agent_is_limited_and_the_others_are_not() {
    let group = Members::with_features(3, &json!({"quota": {"commandsPerSecond": 5}})).running();
    let flooding = &group.all[0];
    let other = &group.all[1];
    let started = Instant::now();
    flooding.commit("first", "first");
    let api = flooding.api();
    let flood = || request(api, "POST", "/v1/commands", &[], "flood");
    let replies: Vec<_> = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..100).map(|_| scope.spawn(flood)).collect();
        clients.into_iter().map(|client| client.join().unwrap()).collect()
    });
    let allowed = 5.0 * (1.0 + started.elapsed().as_secs_f64());
    let (refused, admitted): (Vec<_>, Vec<_>) = replies.iter().partition(|reply| reply.status == 429);
    assert!(admitted.len() as f64 <= allowed, "{} admitted", admitted.len());
    assert_eq!(refused[0].header("retry-after"), Some("1"));
    assert!(refused[0].body.contains("5 commands per second"), "{:?}", refused[0]);
    assert_ne!(flooding.propose("first", "first").status, 429, "a retry is free");

    other.commit("other", "other");
    until("the other command is applied", || {
        flooding.application.received().last().is_some_and(|last| last == "other")
    });
    let applied = flooding.application.received().iter().filter(|body| *body == "flood").count();
    assert!(applied <= admitted.len(), "a refused command is not in the log");

    flooding.reconfigure(|document| document.features.quota = None);
    until("the quota is lifted", || flooding.status()["quota"].is_null());
    until("nothing is refused", || {
        (0..20).all(|_| flooding.call("POST", "/v1/commands", "free").status != 429)
    });
}
