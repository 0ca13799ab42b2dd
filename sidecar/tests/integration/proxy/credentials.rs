//! What becomes of a client's credentials, and who gets the response to its command.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use axum::Router;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use serde_json::json;

use super::fixture::Proxied;
use crate::wait::until;

const ALICE: (&str, &str) = ("cookie", "session=secret-of-alice");

async fn renew_session(headers: HeaderMap) -> Response {
    match headers.get("cookie").is_some_and(|cookie| cookie == ALICE.1) {
        true => ([("set-cookie", "session=secret-renewed")], "renewed").into_response(),
        false => StatusCode::FORBIDDEN.into_response(),
    }
}

#[test]
fn a_denial_names_the_dropped_credentials_until_they_are_stored() {
    let proxied = Proxied::start(Router::new().fallback(renew_session), &json!({"dropHeaders": ["Cookie"]}));
    assert_eq!(proxied.post("/w", &[], "").header("decree-dropped-headers"), None);
    assert_eq!(proxied.member().trouble("CredentialsDropped"), None);
    let denied = proxied.post("/w/login?key=1", &[ALICE], "");
    assert_eq!((denied.status, denied.header("decree-dropped-headers")), (403, Some("cookie")));
    let message = proxied.member().trouble("CredentialsDropped").unwrap();
    assert!(message.starts_with("POST /w/login got status 403"), "{message}");

    proxied
        .member()
        .extend("proxies", json!({"a": {"storeHeaders": ["Cookie"], "dropHeaders": ["Authorization"]}}));
    until("the warning ends", || proxied.member().trouble("CredentialsDropped").is_none());
    let allowed = proxied.post("/w", &[ALICE, ("authorization", "Bearer x")], "");
    assert_eq!((allowed.status, allowed.header("decree-dropped-headers")), (200, None));
}

#[test]
fn a_write_with_credentials_is_refused_until_a_setting_covers_them() {
    let proxied = Proxied::start(Router::new().fallback(renew_session), &json!({}));
    let key = ("idempotency-key", "renewal");
    let refused = proxied.post("/w", &[key, ALICE, ("x-api-key", "k")], "");
    assert_eq!((refused.status, refused.header("decree-position")), (400, None));
    assert!(refused.body.contains("storeHeaders: [cookie, x-api-key]"), "{}", refused.body);
    assert!(proxied.member().trouble("WritesRefused").unwrap().starts_with("POST /w was refused"));
    let tracked = proxied.post("/w", &[("cookie", "_ga=1; decree-last-write-1=a.7")], "");
    assert_eq!((tracked.status, tracked.header("decree-dropped-headers")), (403, None));

    proxied.member().extend("proxies", json!({"a": {"storeHeaders": ["cookie", "x-api-key"]}}));
    until("the warning ends", || proxied.member().trouble("WritesRefused").is_none());
    let allowed = proxied.post("/w", &[key, ALICE, ("x-api-key", "k")], "");
    assert_eq!((allowed.status, allowed.header("decree-duplicate")), (200, None));
}

#[test]
fn only_its_caller_gets_an_outcome_also_after_a_restart() {
    let echo = |headers: HeaderMap| async move {
        assert!(!headers.contains_key("decree-caller"));
        format!("licence of {:?}", headers.get("x-api-key"))
    };
    let settings = json!({"storeHeaders": ["X-Api-Key"], "dropHeaders": ["Cookie"]});
    let mut proxied = Proxied::start(Router::new().fallback(echo), &settings);
    let order = ("idempotency-key", "order-1");
    let guest_order = ("idempotency-key", "order-2");
    let ann = ("x-api-key", "ann");
    let first = proxied.post("/w", &[order, ann, ("cookie", "AWSALB=1")], "");
    assert_eq!((first.status, proxied.post("/w", &[guest_order], "").status), (200, 200));
    for _ in 0..2 {
        for other in [&[order, ("x-api-key", "bob")][..], &[order], &[order, ann, ALICE], &[guest_order, ann]]
        {
            let refused = proxied.post("/w", other, "");
            assert_eq!((refused.status, refused.header("x-should-retry")), (409, Some("false")), "{other:?}");
            assert!(
                refused.body.contains("other-caller") && !refused.body.contains("licence"),
                "{}",
                refused.body
            );
        }
        let retry = proxied.post("/w", &[order, ann, ("cookie", "AWSALB=2")], "");
        assert_eq!((retry.body.as_str(), retry.header("decree-caller")), (first.body.as_str(), None));
        assert_eq!(proxied.post("/w", &[guest_order], "").header("decree-duplicate"), Some("true"));
        proxied.restart();
    }
}

#[test]
fn stored_credentials_and_the_cookies_that_they_earn_are_shown_to_nobody_else() {
    let proxied = Proxied::start(Router::new().fallback(renew_session), &json!({"storeHeaders": ["Cookie"]}));
    let member = proxied.member();
    let key = ("idempotency-key", "renewal");
    for _ in 0..2 {
        let response = proxied.post("/w", &[key, ALICE], "");
        assert_eq!(
            (response.body.as_str(), response.header("set-cookie")),
            ("renewed", Some("session=secret-renewed"))
        );
        assert_eq!(response.header("decree-request-credentials"), None);
    }
    for headers in [&[key, ("cookie", "session=bob")][..], &[key]] {
        let response = proxied.post("/w", headers, "");
        assert_eq!((response.status, response.header("set-cookie")), (409, None));
    }

    let mut decisions = TcpStream::connect(member.api()).unwrap();
    decisions.set_read_timeout(Some(Duration::from_secs(40))).unwrap();
    decisions.write_all(b"GET /v1/decisions?from=earliest HTTP/1.1\r\nhost: test\r\n\r\n").unwrap();
    let decision =
        BufReader::new(decisions).lines().map(Result::unwrap).find(|line| line.contains("renewal"));
    let lookup = member.call("GET", "/v1/commands/renewal", "").body;
    assert!(lookup.contains("renewed"), "{lookup}");
    for shown in [decision.unwrap(), lookup, member.status().to_string(), member.output()] {
        assert!(!shown.contains("secret"), "{shown}");
    }
}
