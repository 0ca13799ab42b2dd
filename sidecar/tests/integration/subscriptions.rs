//! Subscriptions to an endpoint and to another class, with sidecar processes on loopback.

mod endpoint;
mod faults;
mod fixture;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, Mac};
use sha2::Sha256;

use crate::wait::until;
use fixture::{Engine, report};

#[test]
fn signed_events_are_retried_unless_refused_and_a_full_backlog_stops_writes() {
    let mut engine = Engine::new(1, Some(3), |_| {}).running();
    engine.endpoint.state.lock().respond = |_| 401;
    for _ in 0..3 {
        engine.write(1);
    }
    engine.until("the backlog is full", |engine| {
        engine.endpoint.count() > 0 && report(&engine.members.all[0])["full"] == true
    });
    let response = engine.members.all[0].propose("more", "more");
    assert!(response.status == 429 && response.body.contains("subscription"), "{response:?}");
    assert_metric(&engine, "backlog", 3);

    engine.endpoint.state.lock().respond = |body| if body.starts_with('1') { 422 } else { 204 };
    engine.write(1);
    engine.check_events();
    assert_eq!(report(&engine.members.all[0])["lastRefusal"]["status"], 422);
    for (name, value) in [("backlog", 0), ("events_total", 4), ("refused_total", 1)] {
        assert_metric(&engine, name, value);
    }
    let attempts = engine.endpoint.state.lock().attempts.clone();
    let mut responses: Vec<_> =
        attempts.iter().map(|attempt| (attempt.header("ce-id"), attempt.status)).collect();
    responses.dedup();
    assert_eq!(responses, [("id-0", 401), ("id-0", 204), ("id-1", 422), ("id-2", 204), ("id-3", 204)]);
    for attempt in &attempts {
        assert_eq!(
            ["authorization", "ce-specversion", "ce-type", "webhook-id"].map(|name| attempt.header(name)),
            ["Bearer key", "1.0", "dev.decree.outcome", attempt.header("idempotency-key")]
        );
        let signed =
            [attempt.header("webhook-id"), attempt.header("webhook-timestamp"), attempt.body.as_str()]
                .join(".");
        let signature = attempt.header("webhook-signature").strip_prefix("v1,").unwrap();
        let mac = Hmac::<Sha256>::new_from_slice(b"secret").unwrap().chain_update(signed);
        mac.verify_slice(&BASE64_STANDARD.decode(signature).unwrap()).unwrap();
    }
}

fn assert_metric(engine: &Engine, name: &str, value: u64) {
    let metrics = engine.members.all[0].metrics();
    let start = format!("decree_subscription_{name}{{");
    let end = format!(r#"subscription="pay"}} {value}"#);
    assert!(
        metrics.lines().any(|line| line.starts_with(&start) && line.ends_with(&end)),
        "{name}: {metrics}"
    );
}

#[test]
fn an_event_is_counted_while_it_waits_for_a_majority() {
    let mut engine = Engine::new(2, None, |_| {}).running();
    let list = |engine: &Engine| engine.members.all[0].call("GET", "/v1/subscriptions/pay", "").json();
    engine.until_sender();
    engine.members.all[1].application.diverge();
    // The first agent confirms events alone until it has heard from the second.
    until("an event waits", || {
        engine.write(1);
        list(&engine)["unconfirmed"].as_u64() > Some(1)
    });
    engine.members.all[1].restart_application();
    engine.until("the events are confirmed", |engine| list(engine)["unconfirmed"] == 0);
}
