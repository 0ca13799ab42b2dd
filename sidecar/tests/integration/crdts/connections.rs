//! Passwords, TLS, Sentinel and hash slots.

use serde_json::json;

use super::fixture::{add, agents, configured, until_connected, until_delivered};
use crate::support::authority::Authority;
use crate::support::ports::free_port;
use crate::support::redis::Redis;
use crate::wait::until;

#[test]
#[ignore = "needs Redis: cargo verify"]
fn a_server_that_enforces_hash_slots_gets_the_same_keys() {
    let redis =
        Redis::with(&format!("port {{port}}\ncluster-enabled yes\ncluster-port {}", free_port()), &[]);
    assert_eq!(redis.cli(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]), "OK");
    until("the slots are served", || redis.cli(&["CLUSTER", "INFO"]).contains("cluster_state:ok"));
    let mut group = agents(1, &redis);
    assert_eq!(add(&group.all[0], 3).status, 200);
    until_delivered(&mut group, &json!({"counters": {"n": 3}, "sets": {}}));
    assert_eq!(redis.cli(&["HVALS", "gcounter"]), "3");
    let index = redis.cli(&["KEYS", "decree:*:objects"]);
    assert_eq!(redis.cli(&["SMEMBERS", &index]), "counter:n");
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn an_acl_user_connects_over_mutual_tls_and_a_corrected_password_needs_no_restart() {
    let authority = Authority::new("redis");
    let (server, server_key) = authority.sign_host("localhost");
    let (client, client_key) = authority.sign_host("agent");
    let redis = Redis::with(
        "port 0\ntls-port {port}\ntls-cert-file own.crt\ntls-key-file own.key\ntls-ca-cert-file ca.crt\n\
         user default off\nuser decree on >p@ss/word ~gcounter ~decree:* +eval +hget +hset +hgetall +sadd +smembers \
         +get +set +select",
        &[("own.crt", &server), ("own.key", &server_key), ("ca.crt", &authority.certificate)],
    );
    let tls = json!({"ca": "ca.crt", "client": {"certificate": "client.crt", "key": "client.key"}});
    let url = format!("rediss://localhost:{}/2", redis.port);
    let group = configured(1, &json!({"url": url, "login": "login.json", "tls": tls}));
    let member = &group.all[0];
    for (file, text) in
        [("ca.crt", &authority.certificate), ("client.crt", &client), ("client.key", &client_key)]
    {
        member.put(file, text);
    }
    member.put("login.json", r#"{"username": "decree", "password": "hunter2"}"#);
    let mut group = group.running();
    let member = &group.all[0];
    until("the login fails", || member.status()["troubles"].to_string().contains("WRONGPASS"));
    assert_eq!(add(member, 1).status, 202);
    assert!(!format!("{}{}", member.status(), member.output()).contains("hunter2"));

    member.put("login.json", r#"{"username": "decree", "password": "p@ss/word"}"#);
    until_connected(&group);
    assert_eq!(add(member, 1).status, 200);
    until_delivered(&mut group, &json!({"counters": {"n": 2}, "sets": {}}));
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn a_sentinel_failover_to_a_stale_replica_loses_and_doubles_nothing() {
    // The user has the ACL from the guide.
    let secured = "port {port}\nrequirepass data\nmasterauth data\nrepl-diskless-sync-delay 0\n\
                   user decree on >own ~gcounter ~decree:* +eval +hget +hset +hdel +hgetall +sadd +smembers \
                   +get +set +select +role";
    let mut primary = Redis::with(secured, &[]);
    let replica = Redis::with(&format!("{secured}\nreplicaof 127.0.0.1 {}", primary.port), &[]);
    let on = |redis: &Redis, command: &[&str]| {
        redis.cli(&[&["--no-auth-warning", "-a", "data"], command].concat())
    };
    until("the replica is in sync", || {
        on(&replica, &["INFO", "replication"]).contains("master_link_status:up")
    });
    let sentinel = Redis::with(
        &format!(
            "port {{port}}\nrequirepass watch\nsentinel monitor main 127.0.0.1 {} 1\nsentinel auth-pass main data\n\
             sentinel down-after-milliseconds main 1000\nsentinel failover-timeout main 2000",
            primary.port
        ),
        &[],
    );
    // The first Sentinel is down.
    let unused = free_port();
    let others = [format!("127.0.0.1:{}", sentinel.port)];
    let discovery = json!({"masterName": "main", "addresses": others, "login": "sentinel.json"});
    let url = format!("redis://127.0.0.1:{unused}");
    let group = configured(1, &json!({"url": url, "login": "login.json", "sentinel": discovery}));
    group.all[0].put("login.json", r#"{"username": "decree", "password": "own"}"#);
    group.all[0].put("sentinel.json", r#"{"password": "watch"}"#);
    let group = group.running();
    until_connected(&group);
    assert_eq!(add(&group.all[0], 1).status, 200);
    until("the first increment is replicated", || on(&replica, &["HVALS", "gcounter"]) == "1");
    until("the Sentinel knows the replica", || {
        sentinel.cli(&["--no-auth-warning", "-a", "watch", "SENTINEL", "REPLICAS", "main"]).contains("ok")
    });

    on(&replica, &["CONFIG", "SET", "masterauth", "wrong"]);
    on(&primary, &["CLIENT", "KILL", "TYPE", "replica"]);
    assert!(matches!(add(&group.all[0], 10).status, 200 | 202));
    primary.kill();
    assert_eq!(on(&replica, &["HVALS", "gcounter"]), "1");
    assert_eq!(add(&group.all[0], 100).status, 202);
    until("the new primary is repaired", || on(&replica, &["HVALS", "gcounter"]) == "111");
}
