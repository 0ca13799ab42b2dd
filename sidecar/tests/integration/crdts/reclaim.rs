//! Removed set members give up their fields in Redis, in the agents and in the log.

use std::io::BufReader;
use std::net::TcpStream;

use serde_json::{Value, json};

use super::fixture::{configured, send, until_connected, until_delivered};
use crate::support::cpu;
use crate::support::member::{Member, Members};
use crate::support::old_log;
use crate::support::redis::Redis;
use crate::wait::until;

const KEY: &str = "decree:shop:policy:set:s";
const INDEX: &str = "decree:shop:policy:objects";

fn reclaiming_agents(count: usize, redis: &Redis) -> Members {
    let mut group = configured(count, &json!({"url": redis.url()})).running();
    until_connected(&group);
    until_members(&mut group, None);
    group
}

fn until_members(group: &mut Members, members: Option<&[&str]>) {
    let sets = members.map_or(json!({}), |members| json!({"s": members}));
    until_delivered(group, &json!({"counters": {"n": 0}, "sets": sets}));
}

fn update(member: &Member, method: &str, name: &str) -> u16 {
    member.call(method, &format!("/v1/sets/s/{name}"), "").status
}

fn read(member: &Member) -> Value {
    member.call("GET", "/v1/sets/s", "").json()["members"].take()
}

/// Waits until Redis and every agent hold this many fields. Agents hold all that the log does.
fn until_fields(group: &Members, redis: &Redis, count: usize) {
    until(&format!("{count} fields remain"), || {
        redis.cli(&["HLEN", KEY]) == count.to_string()
            && group.all.iter().all(|member| member.status()["conflictFree"]["fields"] == count)
    });
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn an_old_agent_and_an_old_backup_bring_back_no_member_and_lose_no_update() {
    let mut redis = Redis::start();
    let mut group = reclaiming_agents(3, &redis);
    for name in ["a", "b", "c"] {
        assert_eq!(update(&group.all[0], "PUT", name), 204);
    }
    until_members(&mut group, Some(&["a", "b", "c"]));
    let backup = redis.cli(&["HGETALL", KEY]);

    // Only the first agent's disk has these updates.
    redis.kill();
    assert_eq!([update(&group.all[0], "PUT", "d"), update(&group.all[0], "DELETE", "c")], [202, 202]);
    let mut away = group.all.remove(0);
    away.kill();
    redis.restart();
    until_connected(&group);
    for name in ["a", "b"] {
        assert!(matches!(update(&group.all[0], "DELETE", name), 202 | 204));
    }
    until_members(&mut group, Some(&["c"]));
    until_fields(&group, &redis, 2);

    // The ranges now survive only in the log and on one disk.
    group.kill();
    redis.restart();
    redis.cli(&["HSET", KEY].into_iter().chain(backup.lines()).collect::<Vec<_>>());
    redis.cli(&["SADD", INDEX, "set:s"]);
    group.all.push(away);
    group.start();
    until_members(&mut group, Some(&["d"]));
    until_fields(&group, &redis, 2);

    assert_eq!(update(&group.all[2], "PUT", "a"), 204);
    until_members(&mut group, Some(&["a", "d"]));
    let received = group.all[0].application.received();
    let mut has_b: Vec<_> = received.iter().map(|body| body.contains(r#""b""#)).collect();
    has_b.dedup();
    assert_eq!(has_b, [false, true, false], "{received:?}");
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn a_set_at_the_limit_recovers_once_the_level_is_raised() {
    let redis = Redis::start();
    let fill = "for n = 1, 25000 do redis.call('HSET', KEYS[1], '+old:' .. n, 1, '-old:' .. n, 1) end";
    redis.cli(&["EVAL", fill, "1", KEY]);
    redis.cli(&["HSET", KEY, "+old:kept", "1"]);
    redis.cli(&["SADD", INDEX, "set:s"]);
    let group = configured(1, &json!({"url": redis.url()}));
    old_log::start_at(&group, 3);
    let mut group = group.running();
    until_members(&mut group, Some(&["kept"]));
    until("the old level is reported", || group.all[0].trouble("ProtocolLevelPending").is_some());
    assert_eq!(update(&group.all[0], "PUT", "7"), 409);

    // With this much data, a round trip of more than a second is not an outage.
    assert_eq!(redis.cli(&["CLIENT", "PAUSE", "1500"]), "OK");
    assert_eq!(group.all[0].call("GET", "/v1/counters/n", "").json()["stale"], false);

    group.all[0].kill();
    old_log::name_newest_level(&group);
    group.start();
    until("the set accepts a member", || {
        !group.all[0].heal() && matches!(update(&group.all[0], "PUT", "7"), 202 | 204)
    });
    until_members(&mut group, Some(&["7", "kept"]));
    until_fields(&group, &redis, 25_002);
    assert_eq!(group.all[0].trouble("ProtocolLevelPending"), None);

    // The old agent returns with its additions, and with one that it never shared.
    redis.cli(&["HSET", KEY, "+old:8", "1", "+old:9", "2"]);
    assert_eq!(read(&group.all[0]), json!(["7", "9", "kept"]));
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn a_redis_user_that_may_not_delete_keeps_working_and_is_reported() {
    let redis = Redis::with("port {port}\nuser default on nopass ~* +@all -hdel", &[]);
    let mut group = reclaiming_agents(1, &redis);
    assert_eq!([update(&group.all[0], "PUT", "a"), update(&group.all[0], "DELETE", "a")], [204, 204]);
    until("the agent reports it", || {
        group.all[0].trouble("RedisUnavailable").is_some_and(|why| why.contains("hdel"))
    });
    assert_eq!(update(&group.all[0], "PUT", "b"), 204);
    until_members(&mut group, Some(&["b"]));

    redis.cli(&["ACL", "SETUSER", "default", "+hdel"]);
    until_fields(&group, &redis, 2);
}

#[test]
#[ignore = "sends 400,000 updates to Redis: cargo verify --full"]
fn a_set_takes_200_000_additions_and_removals_of_distinct_members() {
    const CLIENTS: usize = 200;
    let _cpu = cpu::reserve();
    let redis = Redis::start();
    let mut group = reclaiming_agents(3, &redis);
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            // Another agent removes each member, so that the disk of the one that added it has no removal.
            let apis = [client, client + 1].map(|n| group.all[n % 3].api());
            scope.spawn(move || {
                let mut connections = apis.map(|api| BufReader::new(TcpStream::connect(api).unwrap()));
                for member in (client..200_000).step_by(CLIENTS) {
                    for (method, connection) in ["PUT", "DELETE"].into_iter().zip(&mut connections) {
                        assert_eq!(send(connection, method, &format!("/v1/sets/s/{member}"), ""), Some(204));
                    }
                }
            });
        }
    });
    assert_eq!(update(&group.all[0], "PUT", "0"), 204);
    until_members(&mut group, Some(&["0"]));
    until_fields(&group, &redis, 4);
    for member in &group.all {
        let size = std::fs::metadata(member.state().join("crdt/shard.jsonl")).unwrap().len();
        assert!(size < 3 << 19, "the shard file has {size} bytes");
    }
}
