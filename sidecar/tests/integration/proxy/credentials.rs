//! `storeHeaders`, and what a client is told without it.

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
    let proxied = Proxied::start(Router::new().fallback(renew_session), &json!({}));
    assert_eq!(proxied.post("/w", &[], "").header("decree-dropped-headers"), None);
    assert_eq!(proxied.member().trouble("CredentialsDropped"), None);
    let denied = proxied.post("/w/login?key=1", &[ALICE], "");
    assert_eq!((denied.status, denied.header("decree-dropped-headers")), (403, Some("cookie")));
    let message = proxied.member().trouble("CredentialsDropped").unwrap();
    assert!(message.starts_with("POST /w/login got status 403"), "{message}");

    proxied.member().extend("proxies", json!({"a": {"storeHeaders": ["Cookie"]}}));
    until("the warning ends", || proxied.member().trouble("CredentialsDropped").is_none());
    let allowed = proxied.post("/w", &[ALICE, ("authorization", "Bearer x")], "");
    assert_eq!((allowed.status, allowed.header("decree-dropped-headers")), (200, None));
}

#[test]
fn credentials_that_are_dropped_without_a_denial_are_listed_until_they_are_stored() {
    let proxied = Proxied::start(Router::new().fallback(|| async { "errors" }), &json!({}));
    assert_eq!(proxied.post("/w", &[ALICE], "").status, 200);
    assert_eq!(proxied.member().status()["uncheckedCredentials"], json!(["cookie"]));
    assert_eq!(proxied.member().trouble("CredentialsDropped"), None);
    proxied.member().extend("proxies", json!({"a": {"storeHeaders": ["Cookie"]}}));
    until("the list is empty", || proxied.member().status()["uncheckedCredentials"].is_null());
}

#[test]
fn a_redirect_to_the_login_counts_as_a_denial_only_if_a_cookie_was_dropped() {
    let to_login = || async { (StatusCode::FOUND, [("location", "/login")]) };
    let proxied = Proxied::start(Router::new().fallback(to_login), &json!({}));
    assert_eq!(proxied.post("/w", &[("cookie", "decree-last-write-1=a.7")], "").status, 302);
    assert_eq!(proxied.member().trouble("CredentialsDropped"), None);
    let redirected = proxied.post("/w/notes", &[ALICE], "");
    assert_eq!((redirected.status, redirected.header("decree-dropped-headers")), (302, None));
    let message = proxied.member().trouble("CredentialsDropped").unwrap();
    assert!(message.starts_with("POST /w/notes got status 302, a redirect to the login"), "{message}");
}

#[test]
fn stored_credentials_and_the_cookies_that_they_earn_are_shown_to_nobody_else() {
    let proxied = Proxied::start(Router::new().fallback(renew_session), &json!({"storeHeaders": ["Cookie"]}));
    let member = proxied.member();
    let key = ("idempotency-key", "renewal");
    for (headers, cookie) in [
        (&[key, ALICE][..], Some("session=secret-renewed")),
        (&[key, ALICE], Some("session=secret-renewed")),
        (&[key, ("cookie", "session=bob")], None),
        (&[key], None),
    ] {
        let response = proxied.post("/w", headers, "");
        assert_eq!((response.body.as_str(), response.header("set-cookie")), ("renewed", cookie));
        assert_eq!(response.header("decree-request-credentials"), None);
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
