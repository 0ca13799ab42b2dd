//! Counters and sets, with sidecar processes and a real Redis.

mod connections;
mod fixture;
mod load;
mod reclaim;

use serde_json::json;

use crate::support::member::Members;
use crate::support::redis::Redis;
use crate::wait::until;
use fixture::{add, agents, until_delivered, value};

#[test]
#[ignore = "needs Redis: cargo verify"]
fn an_existing_hash_is_adopted_and_other_clients_are_counted() {
    let redis = Redis::start();
    redis.cli(&["HSET", "gcounter", "legacy", "40", "note", "text"]);
    let mut group = agents(3, &redis);
    until_delivered(&mut group, &json!({"counters": {"n": 40}, "sets": {}}));
    let reply = add(&group.all[0], 1);
    assert_eq!(
        (reply.status, reply.json()),
        (200, json!({"name": "n", "value": 41, "stale": false, "ageMs": 0}))
    );
    redis.cli(&["HINCRBY", "gcounter", "legacy", "1"]);
    assert_eq!(value(&group.all[1]), Some(42));
    until_delivered(&mut group, &json!({"counters": {"n": 42}, "sets": {}}));

    let records = group.all[0].application.received().len();
    assert_eq!(group.all[2].call("GET", "/v1/counters/unused", "").json()["value"], 0);
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert_eq!(group.all[0].application.received().len(), records, "nothing changed, so nothing is appended");
    until("one agent aggregates", || {
        group.all.iter().filter(|member| member.metrics().lines().any(is_aggregator)).count() == 1
    });
}

fn is_aggregator(line: &str) -> bool {
    line.starts_with("decree_crdt_aggregator{") && line.ends_with(" 1")
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn an_emptied_redis_is_reseeded_from_the_log() {
    let mut redis = Redis::start();
    let mut group = agents(1, &redis);
    redis.cli(&["HINCRBY", "gcounter", "other", "7"]);
    until_delivered(&mut group, &json!({"counters": {"n": 7}, "sets": {}}));
    // After the restart, only the log knows the other client's shard.
    group.all[0].kill();
    redis.restart();
    group.all[0].start();
    // The kill can leave the delivery in doubt, and the application must then be restarted.
    until("Redis has the shard again", || {
        !group.all[0].heal() && redis.cli(&["HGET", "gcounter", "other"]) == "7"
    });
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn without_redis_updates_are_kept_on_disk_and_reads_report_their_age() {
    let mut redis = Redis::start();
    let mut group = agents(2, &redis);
    assert_eq!(add(&group.all[1], 100).status, 200);
    until_delivered(&mut group, &json!({"counters": {"n": 100}, "sets": {}}));
    let shard = group.all[0].status()["conflictFree"]["shard"].clone();

    redis.kill();
    assert_eq!(add(&group.all[0], 5).status, 202);
    assert_eq!(group.all[0].call("PUT", "/v1/sets/s/x", "").status, 202);
    group.all[0].kill();
    group.all[0].start();
    group.until_ready();
    let member = &group.all[0];
    let read = member.call("GET", "/v1/counters/n", "").json();
    assert_eq!((&read["value"], &read["stale"]), (&json!(105), &json!(true)));
    assert!(read["ageMs"].as_u64().unwrap() > 0, "{read}");
    until("the outage is reported", || member.status()["troubles"][0]["reason"] == "RedisUnavailable");
    assert_eq!(member.status()["conflictFree"]["shard"], shard);
    member.commit("still", "{}");

    redis.restart();
    until_delivered(&mut group, &json!({"counters": {"n": 105}, "sets": {"s": ["x"]}}));
    assert_eq!(group.all[0].status()["troubles"], json!([]));
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn a_removal_cancels_only_the_additions_that_it_observed() {
    let mut redis = Redis::start();
    let mut group = agents(2, &redis);
    let members =
        |group: &Members, n: usize| group.all[n].call("GET", "/v1/sets/s", "").json()["members"].clone();
    for member in ["a", "b", "10.0.0.0/8", "%C3%A9%20:%22%0A"] {
        assert_eq!(group.all[0].call("PUT", &format!("/v1/sets/s/{member}"), "").status, 204);
    }
    assert_eq!(group.all[1].call("DELETE", "/v1/sets/s/a", "").status, 204);
    assert_eq!(members(&group, 0), json!(["10.0.0.0/8", "b", "é :\"\n"]));

    // Without Redis, neither agent sees the other's update. The addition of `b` is concurrent and wins.
    redis.kill();
    assert_eq!(group.all[0].call("PUT", "/v1/sets/s/b", "").status, 202);
    for member in ["b", "10.0.0.0%2F8"] {
        assert_eq!(group.all[1].call("DELETE", &format!("/v1/sets/s/{member}"), "").status, 202);
    }
    redis.restart();
    until_delivered(&mut group, &json!({"counters": {"n": 0}, "sets": {"s": ["b", "é :\"\n"]}}));
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn bad_requests_are_refused_and_change_nothing() {
    let redis = Redis::start();
    let group = agents(1, &redis);
    let member = &group.all[0];
    let long_name = format!("/v1/sets/{}", "n".repeat(129));
    let long_member = format!("/v1/sets/s/{}", "m".repeat(257));
    for (method, path, body, status, expected) in [
        ("POST", "/v1/counters/n", r#"{"add": -1}"#, 400, "cannot decrease"),
        ("POST", "/v1/counters/n", r#"{"add": 1.5}"#, 400, "whole number"),
        ("POST", "/v1/counters/n", "", 400, "send {"),
        ("POST", "/v1/counters/n", r#"{"add": 9007199254740992}"#, 409, "cannot exceed"),
        ("POST", "/v1/counters/a%20b", r#"{"add": 1}"#, 400, "a name must be"),
        ("GET", &long_name, "", 400, "a name must be"),
        ("PUT", &long_member, "", 400, "256 bytes"),
        ("PUT", "/v1/sets/s/%FF", "", 400, "UTF-8"),
        ("DELETE", "/v1/counters/n", "", 405, "Allow"),
    ] {
        let reply = member.call(method, path, body);
        assert!(reply.status == status && reply.body.contains(expected), "{method} {path} {body}: {reply:?}");
    }
    assert_eq!((value(member), redis.cli(&["KEYS", "*:set:*"])), (Some(0), String::new()));

    member.reconfigure(|document| document.features.conflict_free = None);
    until("the feature is off", || {
        member.call("GET", "/v1/counters/n", "").body.contains("set spec.conflictFree")
    });
}
