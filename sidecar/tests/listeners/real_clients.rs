//! Requests as ordinary clients send them: structured CloudEvents, forms, large bodies, short waits, and writes that
//! the rules miss.

use axum::Router;
use axum::routing::any;
use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::runtime::heartbeat::heartbeat;
use decree_wire::control::Control;
use decree_wire::document::{Mode, Reads, Rule};
use decree_wire::settings::OutcomeRule;
use http::StatusCode;
use serde_json::json;

use super::agent::{Running, serve_application, settings, start};
use super::http::send;

const FORM: [(&str, &str); 1] = [("content-type", "application/x-www-form-urlencoded")];

/// Starts an agent that replicates PUT requests under `/v1/*`, and returns it with the URL of such a path.
async fn agent() -> (Running, String) {
    let router = Router::new().route("/missing", any(StatusCode::NOT_FOUND)).fallback("forwarded");
    let rules = vec![Rule { methods: vec!["put".into()], path_prefix: "/v1/*".into() }];
    let agent = start(Mode::Replicate { rules, reads: Reads::Local }, serve_application(router).await).await;
    let url = format!("{}/v1/data/x", agent.replicate);
    (agent, url)
}

#[tokio::test]
async fn a_write_that_no_rule_matches_is_refused_counted_and_reported() {
    let (agent, url) = agent().await;
    assert_eq!(send("PUT", &url, &[], "1").await.header("decree-position"), Some("1"));
    for (method, path, is_refused) in [
        ("POST", "/query", false),
        ("GET", "/a", false),
        ("DELETE", "/v1/a?key=1", true),
        ("PUT", "/v2", true),
        ("POST", "/v2?_method=patch", true),
    ] {
        let response = send(method, &format!("{}{path}", agent.replicate), &[], "").await;
        assert_eq!(response.text().contains("no-rule"), is_refused, "{method} {path}");
    }
    let metrics = send("GET", &format!("{}/metrics", agent.health), &[], "").await;
    let counted = metrics.text().lines().find(|line| line.starts_with("decree_unreplicated_writes_total"));
    assert!(counted.unwrap().ends_with(" 3"), "{counted:?}");
    let report = heartbeat(&agent.agent, 0);
    assert_eq!((report.ready, report.troubles[0].reason.as_str()), (true, "WritesRefused"));
    assert!(report.troubles[0].message.contains("{methods: [DELETE], pathPrefix: /v1/a}"), "{report:?}");
}

#[tokio::test]
async fn a_structured_event_is_applied_once() {
    let (agent, url) = agent().await;
    let headers = [("content-type", "application/cloudevents+json; charset=utf-8")];
    let event =
        |source| json!({"specversion": "1.0", "id": "e1", "source": source, "type": "sale"}).to_string();
    for (source, duplicate) in [("/a", None), ("/a", Some("true")), ("/b", None)] {
        let response = send("PUT", &url, &headers, event(source)).await;
        assert_eq!(
            (response.header("decree-id"), response.header("decree-duplicate")),
            (Some("e1"), duplicate)
        );
    }
    assert_eq!(agent.app.positions(), [1, 2]);
}

#[tokio::test]
async fn only_the_status_of_a_precautionary_form_counts_and_form_ordering_can_be_disabled() {
    let (agent, url) = agent().await;
    let mut settings = settings();
    let rule = OutcomeRule {
        methods: vec!["PUT".into()],
        path_prefix: "/v1/".into(),
        digest: None,
        final_statuses: vec![],
    };
    settings.classes.get_mut("a").unwrap().rules = vec![rule];
    agent.log.append(&NewEntry::Control(Control::Settings(settings))).await.unwrap();
    assert_eq!(send("POST", &url, &FORM, "a").await.header("decree-position"), Some("2"));
    let responses = heartbeat(&agent.agent, 0).comparison.responses.unwrap();
    assert_eq!((responses.fingerprints[0].status(), responses.fingerprints[0].body()), (200, 0));

    agent.set_proxy(json!({"orderForms": false})).await;
    assert_eq!(send("POST", &url, &FORM, "a").await.text(), "forwarded");
    assert_eq!(
        send("POST", &format!("{url}?_method=PUT"), &FORM, "a").await.header("decree-position"),
        Some("3")
    );
}

#[tokio::test]
async fn the_body_limit_follows_the_setting() {
    let (agent, url) = agent().await;
    agent.set_proxy(json!({"maxBodyBytes": 2 << 20})).await;
    agent.app.then([ScriptedResponse::Answer(204, "")]);
    assert_eq!(send("PUT", &url, &[], vec![b'x'; 2 << 20]).await.status, 204);
    let refused = send("PUT", &url, &[], vec![b'x'; (2 << 20) + 1]).await;
    assert!(refused.status == 413 && refused.text().contains("2097152 bytes; raise"), "{}", refused.text());
}

#[tokio::test]
async fn a_client_can_wait_for_less_than_the_default() {
    let (agent, url) = agent().await;
    agent.app.then([ScriptedResponse::Hang]);
    // `send` gives up before the default of 30 s.
    let write = send("PUT", &url, &[("prefer", "wait=1")], "1").await;
    assert_eq!((write.status.as_u16(), write.problem().as_str()), (504, "not-applied-in-time"));
    assert_eq!(write.headers["x-should-retry"], "false");
    // These are safe to retry.
    for (method, header) in [("GET", ("decree-read", "barrier")), ("PUT", ("idempotency-key", "a"))] {
        let late = send(method, &url, &[("prefer", "wait=1"), header], "").await;
        assert!(late.status == 504 && !late.headers.contains_key("x-should-retry"), "{}", late.text());
    }
}
