//! Writes that match no rule, and the address from which requests reach the application.

use std::net::SocketAddr;

use axum::Router;
use axum::extract::ConnectInfo;
use serde_json::json;

use super::fixture::Proxied;
use crate::support::client::request;

#[test]
fn a_post_without_a_rule_passes_only_if_it_is_known_to_read() {
    let passing =
        ["/search", "/w/quote", "/w"].map(|prefix| json!({"methods": ["POST"], "pathPrefix": prefix}));
    let settings = json!({"passThrough": passing, "enrichmentPaths": ["/score"]});
    let proxied = Proxied::start(Router::new().fallback(|| async { "done" }), &settings);
    for (path, status, is_ordered) in [
        ("/freeze", 400, false),
        ("/search/a", 200, false),
        ("/search?_method=DELETE", 400, false),
        ("/score?model=1", 200, false),
        ("/score/train", 400, false),
        ("/w/quote", 200, false),
        ("/w/quote/../pay", 200, true),
        ("/w/pay", 200, true),
    ] {
        let response = proxied.post(path, &[], "");
        assert_eq!(
            (response.status, response.header("decree-position").is_some()),
            (status, is_ordered),
            "{path}"
        );
    }
}

#[test]
fn a_clients_reads_and_writes_come_from_127_0_0_6() {
    let peer = |ConnectInfo(peer): ConnectInfo<SocketAddr>| async move { peer.ip().to_string() };
    let proxied = Proxied::start(Router::new().fallback(peer), &json!({}));
    assert_eq!(request(proxied.member().proxy(), "GET", "/admin", &[], "").body, "127.0.0.6");
    for _ in 0..3 {
        assert_eq!(proxied.post("/w", &[], "").body, "127.0.0.6");
    }
}
