//! Tests the local API over real HTTP: waiting, deduplication, rejections, barriers and streams.

use std::time::Duration;

use super::agent::{Running, apply, start, start_listeners};
use super::http::{TestResponse, send, stream};
use crate::wait::{Deadline, eventually};
use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::inspect::{CommandResult, FoundIn, Page, Query, Story};
use decree_sidecar::log::Log;
use decree_sidecar::log::memory::MemoryLog;
use serde_json::Value;
use tokio::sync::Notify;

async fn propose(agent: &Running, headers: &[(&str, &str)], body: &'static str) -> TestResponse {
    send("POST", &format!("{}/v1/commands", agent.api), headers, body).await
}

#[tokio::test]
async fn a_proposal_returns_the_applications_response() {
    let agent = start(apply(), 1).await;
    agent.app.then([ScriptedResponse::Answer(201, "done")]);
    let response = propose(&agent, &[("ce-id", "a%20b")], "x").await;
    assert_eq!((response.status.as_u16(), response.text()), (201, "done"));
    assert_eq!(response.header("content-type"), Some("text/plain"));
    assert_eq!(
        (response.header("decree-position"), response.header("decree-id")),
        (Some("1"), Some("a%20b"))
    );
    assert_eq!(response.header("decree-duplicate"), None);
    let generated = propose(&agent, &[], "y").await;
    assert_eq!(generated.text(), "y");
    assert_eq!(generated.header("decree-id").unwrap().len(), 36);
}

#[tokio::test]
async fn a_repeated_id_is_deduplicated_and_a_reused_one_is_rejected() {
    let agent = start(apply(), 1).await;
    agent.app.then([ScriptedResponse::Answer(200, "first")]);
    propose(&agent, &[("idempotency-key", "\"k\"")], "x").await;
    let again = propose(&agent, &[("ce-id", "k")], "x").await;
    assert_eq!(again.text(), "first");
    assert_eq!(
        (again.header("decree-duplicate"), again.header("decree-position")),
        (Some("true"), Some("1"))
    );
    assert_eq!(agent.app.positions(), [1], "delivered once");

    let other = propose(&agent, &[("ce-id", "k")], "other").await;
    assert_eq!((other.status.as_u16(), other.problem().as_str()), (409, "id-reused"));
    assert_eq!(other.json()["position"], 1);

    let two = propose(&agent, &[("ce-id", "k"), ("idempotency-key", "l")], "x").await;
    assert_eq!((two.status.as_u16(), two.problem().as_str()), (400, "bad-request"));
}

#[tokio::test]
async fn commands_are_listed_and_explained_after_their_responses_and_entries_are_gone() {
    let agent = start(apply(), 1).await; // retains three outcomes
    agent.app.then([ScriptedResponse::Answer(402, "refused")]);
    for id in ["old", "b", "c", "d", "e"] {
        propose(&agent, &[("ce-id", id)], id).await;
    }
    let get = async |target: &str| send("GET", &format!("{}{target}", agent.api), &[], "").await;
    let story: Story = serde_json::from_value(get("/v1/inspect/story?id=old").await.json()).unwrap();
    assert_eq!((&story.classes[0].result, story.classes[0].status), (&CommandResult::Applied, Some(402)));
    assert_eq!(story.request.unwrap().body.text, "old");
    assert_eq!(get("/v1/inspect/responses/1").await.json(), Value::Null);

    let query = Query { status: Some("2xx".into()), limit: Some(3), ..Query::default() };
    let page: Page = serde_json::from_value(get(&query.target()).await.json()).unwrap();
    assert_eq!(page.commands.iter().map(|row| row.id.as_str()).collect::<String>(), "edc");
    let newest = page.commands[0].position;
    assert_eq!(get(&format!("/v1/inspect/responses/{newest}")).await.json()["body"]["text"], "e");
    assert_eq!(get(&Query { before: page.next, ..query }.target()).await.json()["commands"][0]["id"], "b");

    for (target, status) in [
        ("story", 400),
        ("story?position=x", 400),
        ("commands?status=9", 400),
        ("responses/x", 400),
        ("story?id=none", 404),
        ("story?position=999", 404),
    ] {
        assert_eq!(get(&format!("/v1/inspect/{target}")).await.status.as_u16(), status, "{target}");
    }

    agent.log.trim(newest).await.unwrap();
    let story: Story = serde_json::from_value(get("/v1/inspect/story?id=old").await.json()).unwrap();
    assert_eq!((story.found_in, story.request, story.classes[0].status), (FoundIn::Trimmed, None, Some(402)));
    let page: Page = serde_json::from_value(get("/v1/inspect/commands").await.json()).unwrap();
    assert_eq!((page.commands.len(), page.commands[0].outcomes[0].status), (1, Some(200)));
}

#[tokio::test]
async fn a_retry_gets_410_once_the_outcome_is_evicted() {
    let agent = start(apply(), 1).await; // retains three outcomes
    propose(&agent, &[("ce-id", "old")], "x").await;
    for _ in 0..4 {
        propose(&agent, &[], "y").await;
    }
    let gone = propose(&agent, &[("ce-id", "old")], "x").await;
    assert_eq!((gone.status.as_u16(), gone.problem().as_str()), (410, "outcome-gone"));
    assert_eq!(gone.json()["position"], 1);
}

#[tokio::test]
async fn the_prefer_header_limits_or_skips_the_wait_for_the_outcome() {
    let agent = start(apply(), 1).await;
    agent.app.then([ScriptedResponse::Hang]);
    let late = propose(&agent, &[("ce-id", "a"), ("prefer", "wait=1")], "x").await;
    assert_eq!((late.status.as_u16(), late.problem().as_str()), (504, "not-applied-in-time"));
    assert_eq!(late.json()["id"], "a");
    assert!(late.json()["detail"].as_str().unwrap().contains("safe"), "{late:?}");

    let ordered = propose(&agent, &[("ce-id", "b"), ("prefer", "respond-async")], "y").await;
    assert_eq!((ordered.status.as_u16(), ordered.json()["position"].as_u64()), (202, Some(2)));
    assert_eq!(command_state(&agent, "b").await["state"], "ordered");
    assert_eq!(command_state(&agent, "c").await["state"], "unknown");

    agent.app.release();
    send("POST", &format!("{}/v1/barrier", agent.api), &[], "").await;
    let applied = command_state(&agent, "b").await;
    assert_eq!((&applied["state"], &applied["position"]), (&"applied".into(), &2.into()));
    assert_eq!(applied["outcome"]["data"], "y");
    let again = propose(&agent, &[("ce-id", "a")], "x").await;
    assert_eq!((again.status.as_u16(), again.header("decree-duplicate")), (200, Some("true")));
}

#[tokio::test]
async fn retrying_a_pending_command_appends_no_second_entry() {
    let agent = start(apply(), 1).await;
    agent.app.then([ScriptedResponse::Hang]);
    let asynchronously = [("ce-id", "a"), ("prefer", "respond-async")];
    let first = propose(&agent, &asynchronously, "x").await;
    assert_eq!((first.status.as_u16(), first.header("decree-duplicate")), (202, None));
    for _ in 0..3 {
        let again = propose(&agent, &asynchronously, "x").await;
        assert_eq!((again.status.as_u16(), again.json()), (202, first.json()));
        assert_eq!(again.header("decree-duplicate"), Some("true"));
    }
    let late = propose(&agent, &[("ce-id", "a"), ("prefer", "wait=1")], "x").await;
    assert_eq!((late.status.as_u16(), late.json()["position"].as_u64()), (504, Some(1)));
    let other = propose(&agent, &asynchronously, "other").await;
    assert_eq!((other.status.as_u16(), other.json()["position"].as_u64()), (202, Some(2)), "the log decides");
    let release = async {
        eventually("the retry is pending", async || agent.agent.engine().unwrap().proposer.outstanding() > 0)
            .await;
        agent.app.release();
    };
    let (again, ()) = tokio::join!(propose(&agent, &[("ce-id", "a")], "x"), release);
    assert_eq!((again.status.as_u16(), again.header("decree-position")), (200, Some("1")));
    assert_eq!(agent.app.positions(), [1], "appended and delivered once");
    let refused = propose(&agent, &[("ce-id", "a")], "other").await;
    assert_eq!((refused.status.as_u16(), refused.problem().as_str()), (409, "id-reused"));
}

#[tokio::test]
async fn a_backend_retry_is_not_reported_as_a_duplicate_for_a_generated_id() {
    let agent = start(apply(), 1).await;
    agent.log.duplicate_appends();
    let once = propose(&agent, &[], "x").await;
    assert_eq!((once.status.as_u16(), once.text()), (200, "x"));
    assert_eq!((once.header("decree-position"), once.header("decree-duplicate")), (Some("1"), None));
    let named = propose(&agent, &[("ce-id", "a")], "y").await;
    assert_eq!(
        named.header("decree-duplicate"),
        Some("true"),
        "the client may also have sent it to another agent"
    );
    assert_eq!(agent.app.positions(), [1, 3]);
}

#[tokio::test]
async fn an_unacknowledged_append_is_retried_and_applied_once() {
    let agent = start(apply(), 1).await;
    agent.log.drop_acks(1);
    let response = propose(&agent, &[("ce-id", "a")], "x").await;
    assert_eq!((response.status.as_u16(), response.text()), (200, "x"));
    assert_eq!(response.header("decree-duplicate"), None, "the client sent the command once");
    assert_eq!(agent.app.positions(), [1]);
    let again = propose(&agent, &[("ce-id", "a")], "x").await;
    assert_eq!(again.header("decree-duplicate"), Some("true"));

    agent.log.drop_acks(usize::MAX);
    let late = propose(&agent, &[("ce-id", "b"), ("prefer", "wait=1")], "y").await;
    assert_eq!((late.status.as_u16(), late.problem().as_str()), (504, "not-ordered-in-time"));
    let before = agent.log.head().await.unwrap();
    let start_outage = async {
        let is_appended = async || agent.log.head().await.unwrap() > before;
        eventually("the first attempt is appended", is_appended).await;
        agent.log.set_unavailable(true);
    };
    let (unknown, ()) = tokio::join!(propose(&agent, &[("ce-id", "c")], "z"), start_outage);
    let problem = (unknown.status.as_u16(), unknown.problem());
    assert_eq!(problem, (504, "not-ordered-in-time".to_owned()), "the first attempt may be ordered");
}

async fn command_state(agent: &Running, id: &str) -> Value {
    send("GET", &format!("{}/v1/commands/{id}", agent.api), &[], "").await.json()
}

#[tokio::test]
async fn oversized_and_invalid_requests_are_rejected() {
    let agent = start(apply(), 1).await;
    let url = format!("{}/v1/commands", agent.api);
    let large = send("POST", &url, &[], vec![b'x'; 1 << 20]).await;
    assert_eq!((large.status.as_u16(), large.problem().as_str()), (413, "too-large"));
    let reserved = propose(&agent, &[("ce-type", "dev.decree.control.skip")], "x").await;
    assert_eq!((reserved.status.as_u16(), reserved.problem().as_str()), (400, "bad-request"));
    let method = send("DELETE", &url, &[], "").await;
    assert_eq!((method.status.as_u16(), method.problem().as_str()), (405, "method-not-allowed"));
    let nothing = send("GET", &format!("{}/v1/counters/x", agent.api), &[], "").await;
    assert_eq!((nothing.status.as_u16(), nothing.problem().as_str()), (404, "not-found"));
}

#[tokio::test]
async fn during_a_log_outage_proposals_fail_fast_and_the_agent_stays_ready() {
    let agent = start(apply(), 1).await;
    agent.log.set_unavailable(true);
    let rejected = propose(&agent, &[("ce-id", "a")], "x").await;
    assert_eq!((rejected.status.as_u16(), rejected.problem().as_str()), (503, "unavailable"));
    assert!(rejected.header("retry-after").is_some());
    assert_eq!(send("GET", &format!("{}/readyz", agent.health), &[], "").await.status, 200);
    agent.log.set_unavailable(false);
    let deadline = Deadline::start();
    while propose(&agent, &[("ce-id", "a")], "x").await.status != 200 {
        deadline.tick(&format!("proposals recover: {:?}", agent.agent.troubles())).await;
    }
}

#[tokio::test]
async fn a_structured_mode_event_is_rejected_with_415() {
    let agent = start(apply(), 1).await;
    let event = [("content-type", "application/cloudevents+json; charset=utf-8")];
    let refused = propose(&agent, &event, r#"{"specversion": "1.0", "id": "1"}"#).await;
    assert_eq!((refused.status.as_u16(), refused.problem().as_str()), (415, "not-binary-mode"));
    assert!(agent.app.positions().is_empty());
}

#[tokio::test]
async fn a_barrier_fails_if_the_application_instance_has_stopped() {
    let agent = start(apply(), 1).await;
    propose(&agent, &[], "x").await;
    let url = format!("{}/v1/barrier", agent.api);
    assert_eq!(send("POST", &url, &[], "").await.status, 204);
    agent.detector.stop();
    let refused = send("POST", &url, &[], "").await;
    assert_eq!((refused.status.as_u16(), refused.problem().as_str()), (503, "unavailable"));
}

#[tokio::test]
async fn a_barrier_waits_for_earlier_commands_and_concurrent_callers_share_one() {
    let agent = start(apply(), 1).await;
    agent.app.then([ScriptedResponse::Hang]);
    propose(&agent, &[("prefer", "respond-async")], "x").await;
    let url = format!("{}/v1/barrier", agent.api);
    let late = send("POST", &url, &[("prefer", "wait=1")], "").await;
    assert_eq!((late.status.as_u16(), late.problem().as_str()), (504, "not-applied-in-time"));
    let first = send("POST", &url, &[], "");
    let second = send("POST", &url, &[], "");
    let release = async {
        // The agent does not expose how many requests wait for the next barrier.
        tokio::time::sleep(Duration::from_millis(50)).await;
        agent.app.release();
    };
    let (first, second, ()) = tokio::join!(first, second, release);
    assert_eq!((first.status.as_u16(), second.status.as_u16()), (204, 204));
    assert_eq!(
        first.header("decree-position"),
        second.header("decree-position"),
        "both callers share one barrier"
    );
    assert_eq!(agent.app.positions(), [1]);
}

#[tokio::test]
async fn the_decision_stream_starts_at_the_requested_position() {
    let agent = start(apply(), 1).await;
    for body in ["{\"n\":1}", "{\"n\":2}"] {
        propose(&agent, &[("content-type", "application/json"), ("ce-type", "sale")], body).await;
    }
    let url = |from: &str| format!("{}/v1/decisions?from={from}", agent.api);
    let ndjson = [("accept", "application/x-ndjson")];
    let all = stream(&url("earliest"), &ndjson, |text| text.lines().count() >= 3).await;
    let lines: Vec<Value> = all.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines[0]["type"], "dev.decree.control.settings");
    assert_eq!((&lines[1]["type"], &lines[1]["data"]["n"]), (&"sale".into(), &1.into()));
    assert_eq!((&lines[2]["position"], &lines[2]["source"]), (&2.into(), &"/decree/shop/policy".into()));

    let events = stream(&url("2"), &[], |text| text.contains("\n\n")).await;
    assert!(events.starts_with("id: 2\ndata: {"), "{events}");
    let resumed = stream(&url("earliest"), &[("last-event-id", "1")], |text| text.contains("\n\n")).await;
    assert!(resumed.starts_with("id: 2\n"), "{resumed}");

    let opened = Notify::new();
    let has_live = |text: &str| {
        opened.notify_one();
        text.contains("live")
    };
    let propose_later = async {
        opened.notified().await;
        propose(&agent, &[], "live").await
    };
    let url_now = url("now");
    let (live, _) = tokio::join!(stream(&url_now, &ndjson, has_live), propose_later);
    assert_eq!(live.lines().count(), 1);

    let beyond = send("GET", &url("99"), &[], "").await;
    assert_eq!((beyond.status.as_u16(), beyond.problem().as_str()), (416, "behind-the-end"));
    let nonsense = send("GET", &url("soon"), &[], "").await;
    assert_eq!((nonsense.status.as_u16(), nonsense.problem().as_str()), (400, "bad-request"));
}

#[tokio::test]
async fn an_in_doubt_agent_reports_why_rejects_proposals_and_restarts_its_application() {
    let agent = start(apply(), 1).await;
    let url = format!("{}/application/livez", agent.health);
    let alive = || send("GET", &url, &[], "");
    assert_eq!(alive().await.status, 200);
    agent.app.then([ScriptedResponse::Lost]);
    let doubt = propose(&agent, &[("ce-id", "a"), ("prefer", "wait=2")], "x").await;
    assert_eq!(doubt.status.as_u16(), 504);
    assert!(doubt.text().contains("position 1"), "{}", doubt.text());
    let restart = alive().await;
    assert_eq!(restart.status, 503);
    assert!(restart.text().contains("is in doubt"), "{}", restart.text());
    let refused = propose(&agent, &[], "y").await;
    assert_eq!((refused.status.as_u16(), refused.problem().as_str()), (503, "unavailable"));
    let ready = send("GET", &format!("{}/readyz", agent.health), &[], "").await;
    assert_eq!(ready.status, 503);
    assert_eq!(ready.json()["reasons"][0]["reason"], refused.json()["reason"]);
    let status = send("GET", &format!("{}/v1/status", agent.api), &[], "").await.json();
    assert_eq!((&status["replica"]["state"], &status["ready"]), (&"Rebuilding".into(), &false.into()));
    assert_eq!(status["replica"]["callsFor"], "ContainerRestart");

    agent.app.restart();
    agent.detector.restart(2);
    let again = propose_until_accepted(&agent, "a").await;
    assert_eq!((again.status.as_u16(), again.header("decree-duplicate")), (200, Some("true")));
    assert_eq!(agent.app.current_positions(), [1], "the new instance receives the command once");
    assert_eq!(alive().await.status, 200);
}

async fn propose_until_accepted(agent: &Running, id: &str) -> TestResponse {
    let deadline = Deadline::start();
    loop {
        let response = propose(agent, &[("ce-id", id)], "x").await;
        if response.status != 503 {
            return response;
        }
        deadline.tick(&format!("the proposal is accepted: {:?}", agent.agent.unready())).await;
    }
}

#[tokio::test]
async fn a_void_command_gets_422_and_is_reported_as_void() {
    let agent = start(super::agent::replicating(decree_wire::document::Reads::Local), 1).await;
    let void = propose(&agent, &[("ce-id", "plain")], "x").await;
    assert_eq!((void.status.as_u16(), void.problem().as_str()), (422, "void"));
    let status = send("GET", &format!("{}/v1/commands/plain", agent.api), &[], "").await.json();
    assert_eq!((&status["state"], &status["position"]), (&"void".into(), &1.into()));
}

#[tokio::test]
async fn an_agent_without_a_configuration_is_live_and_reports_what_it_waits_for() {
    let agent = start_listeners(MemoryLog::new(), tempfile::tempdir().unwrap()).await;
    let get = |path: &'static str| {
        let url = format!("{}{path}", agent.health);
        async move { send("GET", &url, &[], "").await }
    };
    assert_eq!(get("/livez").await.status, 200);
    let ready = get("/readyz").await;
    assert_eq!(ready.status, 503);
    assert_eq!(ready.json()["reasons"][0]["reason"], "WaitingForDocument");
    assert_eq!(get("/status").await.json()["document"]["known"], false);
    assert!(get("/metrics").await.text().ends_with("# EOF\n"));
    assert_eq!(propose(&agent, &[], "x").await.problem(), "unavailable");
}

#[tokio::test]
async fn the_documented_metrics_are_exported() {
    let agent = start(apply(), 1).await;
    propose(&agent, &[], "x").await;
    let text = send("GET", &format!("{}/metrics", agent.health), &[], "").await;
    for name in [
        "kafka_consumer_lag",
        "kafka_consumer_lag_seconds",
        "decree_proposals_total",
        "decree_propose_seconds_bucket",
        "decree_ordered_to_applied_seconds_bucket",
        "decree_apply_seconds_bucket",
        "decree_position",
        "decree_head",
        "decree_replica_state",
    ] {
        assert!(text.text().contains(&format!("\n{name}{{engine=\"shop/policy\",class=\"a\"")), "{name}");
    }
}

#[tokio::test]
async fn a_draining_agent_rejects_proposals_and_is_not_ready() {
    let agent = start(apply(), 1).await;
    agent.agent.shutdown().begin();
    let refused = propose(&agent, &[], "x").await;
    assert_eq!((refused.status.as_u16(), refused.problem().as_str()), (503, "unavailable"));
    assert!(refused.header("retry-after").is_some());
    let ready = send("GET", &format!("{}/readyz", agent.health), &[], "").await;
    assert_eq!(ready.json()["reasons"][0]["reason"], "Draining");
}
