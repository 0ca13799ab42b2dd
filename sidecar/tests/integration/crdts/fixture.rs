//! Agents whose counter `n` is the Redis hash `gcounter`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::support::client::TestResponse;
use crate::support::member::{Member, Members};
use crate::support::redis::Redis;
use crate::wait::until;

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

/// Sends one request over a persistent connection and returns the status.
pub(super) fn send(
    connection: &mut BufReader<TcpStream>,
    method: &str,
    path: &str,
    body: &str,
) -> Option<u16> {
    let request =
        format!("{method} {path} HTTP/1.1\r\nhost: test\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    connection.get_mut().write_all(request.as_bytes()).ok()?;
    let head: Vec<String> =
        connection.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    connection.read_exact(&mut vec![0; length.unwrap_or(0)]).ok()?;
    head.first()?.get(9..12)?.parse().ok()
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
