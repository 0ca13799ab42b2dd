//! Agents whose counter `n` is the Redis hash `gcounter`.

use serde_json::{Value, json};

use crate::support::client::{TestResponse, until};
use crate::support::member::{Member, Members};
use crate::support::redis::Redis;

/// Agents that are not started yet. `redis` is that section of the sidecar configuration.
pub(super) fn configured(count: usize, redis: &Value) -> Members {
    let counters = json!([{"name": "n", "key": "gcounter"}]);
    Members::with_features(
        count,
        &json!({"conflictFree": {"redis": redis, "aggregateEveryMs": 200, "counters": counters}}),
    )
}

/// Running agents that are connected to `redis`.
pub(super) fn agents(count: usize, redis: &Redis) -> Members {
    let group = configured(count, &json!({"url": redis.url()})).running();
    until_connected(&group);
    group
}

pub(super) fn until_connected(group: &Members) {
    until("all agents use Redis", || {
        group.all.iter().all(|member| member.status()["conflictFree"]["connected"] == true)
    });
}

pub(super) fn add(member: &Member, amount: u64) -> TestResponse {
    member.call("POST", "/v1/counters/n", &json!({"add": amount}).to_string())
}

pub(super) fn value(member: &Member) -> Option<u64> {
    let reply = member.call("GET", "/v1/counters/n", "");
    (reply.status == 200).then(|| reply.json()["value"].as_u64().unwrap())
}

/// Waits until these totals are the last delivery to every application.
pub(super) fn until_delivered(group: &mut Members, totals: &Value) {
    for member in &mut group.all {
        until(&format!("{} has received {totals}", member.pod), || {
            member.heal();
            let last = member.application.received().pop();
            last.is_some_and(|body| serde_json::from_str::<Value>(&body).unwrap() == *totals)
        });
    }
}
