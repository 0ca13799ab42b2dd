//! `enrich`, in sidecar processes whose application repeats each body in its response.

use std::time::Duration;

use decree_wire::delivery::parse_time;
use decree_wire::document::{Document, Mode, Reads, Rule};
use decree_wire::group::Durability;
use serde_json::{Value, json};

use crate::support::client::{TestResponse, request};
use crate::support::cpu;
use crate::support::member::{Member, Members};
use crate::support::model::Model;
use crate::wait::until;

const JSON: (&str, &str) = ("content-type", "application/json");
const TIMEOUT: Duration = Duration::from_secs(30);

fn risk(path: &str) -> Value {
    json!({"into": "/risk", "upstream": "model", "path": path})
}

/// Starts members that replicate `POST` to each prefix with its `enrich` list. `more` has other top-level keys.
fn replicating(
    count: usize,
    rules: &[(&str, Value)],
    more: &Value,
    adjust: impl Fn(&mut Document),
) -> Members {
    let members = Members::fixed(count, Durability::Quorum, |document| {
        let rule =
            |(prefix, _): &(&str, _)| Rule { methods: vec!["POST".into()], path_prefix: (*prefix).into() };
        document.classes[0].mode =
            Mode::Replicate { rules: rules.iter().map(rule).collect(), reads: Reads::Local };
        document.features = serde_json::from_value(more.clone()).unwrap();
        adjust(document);
    });
    let listed = |(prefix, enrich): &(&str, Value)| json!({"methods": ["POST"], "pathPrefix": prefix, "enrich": enrich});
    let proxies = json!({"a": {"rules": rules.iter().map(listed).collect::<Vec<_>>(), "dropHeaders": ["authorization", "cookie"], "storeHeaders": ["x-api-key"]}});
    members.extend("proxies", proxies);
    members.running()
}

fn with_model(model: &Model) -> Value {
    json!({"upstreams": [model.upstream("model", TIMEOUT)]})
}

fn post(member: &Member, path: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
    request(member.proxy(), "POST", path, headers, body)
}

#[test]
fn every_replica_receives_the_same_values_and_the_rest_of_the_body_unchanged() {
    let model = Model::start();
    let enrich = json!([{"into": "/id", "generate": "UUID"}, {"into": "/meta/at", "generate": "Time"}, risk("/score?v=2")]);
    let group = replicating(3, &[("/pay", enrich)], &with_model(&model), |_| {});
    let sent = r#"{ "amount": 123456789012345678901234567890.10, "id": "mine", "risk" : 0, "to": "\u00e9" }"#;
    let trace = ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    let private = [("authorization", "Bearer secret"), ("cookie", "secret"), ("x-api-key", "secret")];
    let response = post(&group.all[1], "/pay", &[&[JSON, trace], &private[..]].concat(), sent);

    let enriched = response.body.strip_suffix(" taken").unwrap();
    let values: Value = serde_json::from_str(enriched).unwrap();
    let id = values["id"].as_str().unwrap();
    let at = values["meta"]["at"].as_str().unwrap();
    assert!(uuid::Uuid::parse_str(id).is_ok() && parse_time(at).is_some(), "{enriched}");
    let added = format!(r#","meta":{{"at":"{at}"}} }}"#);
    assert_eq!(enriched, sent.replace(" }", &added).replace(": 0,", ": 1.10,").replace("mine", id));
    until("all replicas have it", || {
        group.all.iter().all(|member| member.application.received() == [enriched])
    });

    let [call] = &model.calls()[..] else { panic!("{:?}", model.calls()) };
    assert_eq!((call.target.as_str(), call.body.as_str()), ("/score?v=2", sent));
    assert_eq!(call.headers["traceparent"], trace.1);
    assert!(call.headers.values().all(|value| !value.to_str().unwrap().contains("secret")), "{call:?}");
}

#[test]
fn the_calls_of_one_request_are_made_in_parallel() {
    let model = Model::start();
    let enrich = json!([risk("/pair"), {"into": "/other", "upstream": "model", "path": "/pair"}]);
    let group = replicating(1, &[("/pay", enrich)], &with_model(&model), |_| {});
    let response = post(&group.all[0], "/pay", &[], "");
    let expected = [r#"{"risk":1.10,"other":2.10} taken"#, r#"{"risk":2.10,"other":1.10} taken"#];
    assert!(expected.contains(&response.body.as_str()), "{response:?}");
}

#[test]
fn a_request_that_cannot_be_enriched_is_refused_before_any_call() {
    let model = Model::start();
    let rules = [("/pay/refund", json!([])), ("/pay", json!([risk("/")]))];
    let group = replicating(1, &rules, &with_model(&model), |document| {
        document.classes[0].proxy.max_body_bytes = Some(100);
    });
    let member = &group.all[0];
    let padded = |size: usize| format!(r#"{{"a":"{}"}}"#, "x".repeat(size - 8));
    for (path, headers, body, status) in [
        ("/pay", &[][..], "{}", 415),
        ("/pay", &[("content-type", "application/x-www-form-urlencoded")], "risk=0", 415),
        ("/pay", &[("content-type", "application/json; charset=utf-16")], "{}", 415),
        ("/pay", &[JSON, ("content-encoding", "gzip")], "{}", 415),
        ("/pay/REFUND", &[("content-type", "text/plain")], r#"{"risk": 0}"#, 415),
        ("/pay", &[JSON], "{", 400),
        ("/pay", &[JSON], r#"[{"risk": 0}]"#, 400),
        ("/pay", &[JSON], r#"{"RISK": 0}"#, 400),
        ("/pay?risk=0", &[JSON], "{}", 400),
        ("/pay", &[JSON], &padded(100), 413),
    ] {
        let response = post(member, path, headers, body);
        assert_eq!(response.status, status, "{path} {headers:?} {body}: {response:?}");
    }
    assert_eq!(model.calls().len(), 0);
    // Only the model's response shows that this one does not fit.
    assert_eq!(post(member, "/pay", &[JSON], &padded(90)).status, 413);
    assert_eq!(post(member, "/pay/refund", &[], "plain").status, 200);
    assert_eq!(member.application.received(), ["plain"]);
}

#[test]
fn a_failed_call_uses_the_default_or_orders_nothing() {
    let model = Model::start();
    let failures = ["/error", "/missing", "/text", "/huge", "/hang"];
    let defaulted = failures.map(|path| format!("/default{path}"));
    let call = |path: &str| {
        let upstream = if path == "/hang" { "impatient" } else { "model" };
        json!({"into": "/risk", "upstream": upstream, "path": path})
    };
    let mut rules = Vec::from(failures.map(|path| (path, json!([call(path)]))));
    for (prefix, path) in defaulted.iter().zip(failures) {
        let mut call = call(path);
        call["defaultJson"] = json!("null");
        rules.push((prefix, json!([call])));
    }
    let mut impatient = model.upstream("impatient", Duration::from_millis(50));
    impatient["breaker"] = json!({"consecutiveFailures": 2, "timeoutMs": 3_600_000});
    let group =
        replicating(1, &rules, &json!({"upstreams": [model.upstream("model", TIMEOUT), impatient]}), |_| {});
    let member = &group.all[0];
    let send = |path: &str| post(member, path, &[JSON], r#"{"risk": 0}"#);
    for (path, with_default) in failures.iter().zip(&defaulted) {
        let response = send(path);
        assert_eq!(response.status, 502, "{response:?}");
        assert_eq!(response.json()["type"], "urn:decree:problem:enrichment-failed");
        assert_eq!(send(with_default).body, r#"{"risk": null} taken"#);
    }
    let rejected = send("/hang");
    assert_eq!((rejected.status, rejected.header("retry-after").is_some()), (503, true), "{rejected:?}");
    assert_eq!(send("/default/hang").status, 200);
    assert_eq!(member.application.received(), [r#"{"risk": null}"#; 6]);
    let metrics = member.metrics();
    let counted =
        |line: &str| line.starts_with("decree_enrich_defaults_total") && line.ends_with("\"model\"} 4");
    assert!(metrics.lines().any(counted), "{metrics}");
}

#[test]
fn retries_that_race_through_two_members_get_one_outcome_and_later_ones_need_no_model() {
    let model = Model::start();
    let group = replicating(3, &[("/pay", json!([risk("/pair")]))], &with_model(&model), |_| {});
    let headers = [JSON, ("idempotency-key", "payment")];
    let [one, other] = std::thread::scope(|scope| {
        let proxies = [0, 1].map(|n| group.all[n].proxy());
        let clients =
            proxies.map(|proxy| scope.spawn(move || request(proxy, "POST", "/pay", &headers, "{}")));
        clients.map(|client| client.join().unwrap())
    });
    assert_eq!((one.status, other.status, model.calls().len()), (200, 200, 2), "{one:?} {other:?}");
    assert_eq!((&one.body, one.header("decree-position")), (&other.body, other.header("decree-position")));
    assert_ne!(one.header("decree-duplicate"), other.header("decree-duplicate"));

    drop(model);
    let third = &group.all[2];
    let applied = one.body.strip_suffix(" taken").unwrap();
    until("the third member knows the outcome", || {
        third.call("GET", "/v1/commands/payment", "").json()["state"] == "applied"
    });
    assert_eq!(post(third, "/pay", &headers, "{}").body, one.body);
    for different in ["{ }", applied] {
        assert_eq!(post(third, "/pay", &headers, different).status, 409, "{different}");
    }
    assert!(group.all.iter().all(|member| member.application.received() == [applied]));
}

#[test]
fn a_request_that_is_unauthorized_or_over_the_quota_makes_no_call() {
    let model = Model::start();
    let denying = Model::start();
    let rules = [("/pay", json!([risk("/")]))];
    let unauthorized = replicating(1, &rules, &with_model(&model), |document| {
        let url = format!("{}/missing", denying.upstream("", TIMEOUT)["url"].as_str().unwrap());
        document.classes[0].proxy.authorize = serde_json::from_value(json!({"url": url})).unwrap();
    });
    let refused = post(&unauthorized.all[0], "/pay", &[JSON], "{}");
    assert_eq!(refused.json()["type"], "urn:decree:problem:authorization-failed");

    let mut features = with_model(&model);
    features["quota"] = json!({"bytesPerSecond": 1024});
    let limited = replicating(1, &rules, &features, |_| {});
    // This uses up the quota for 15 minutes.
    let large = json!({"a": "x".repeat(900 << 10)}).to_string();
    assert_eq!(post(&limited.all[0], "/pay", &[JSON], &large).status, 200);
    assert_eq!(post(&limited.all[0], "/pay", &[JSON], "{}").status, 429);
    assert_eq!(model.calls().len(), 1);
}

#[test]
fn a_command_of_an_apply_class_is_enriched_once_even_if_it_is_retried_before_it_is_applied() {
    let model = Model::start();
    let group = Members::with_features(1, &with_model(&model));
    group.all[0].extend("proxies", json!({"a": {"enrich": [risk("/")]}}));
    let group = group.running();
    let member = &group.all[0];
    let propose = |header, body| {
        let headers = [JSON, ("prefer", "respond-async"), header];
        request(member.api(), "POST", "/v1/commands", &headers, body)
    };
    member.application.hang();
    let first = propose(("ce-id", "a"), "{}");
    let retry = propose(("ce-id", "a"), "{}");
    assert_eq!((first.status, retry.header("decree-duplicate")), (202, Some("true")));
    assert_eq!((&first.body, model.calls().len()), (&retry.body, 1));
    until("it is delivered", || member.application.received() == [r#"{"risk":1.10}"#]);
    assert_eq!(propose(("ce-enrichedbydecree", &"0".repeat(64)), "{}").status, 400);
}

#[test]
fn a_compressed_response_is_read_up_to_the_size_limit() {
    let model = Model::start();
    let rules = [("/a", "/compressed"), ("/b", "/mislabeled"), ("/c", "/compressed-huge")];
    let rules = rules.map(|(prefix, path)| (prefix, json!([risk(path)])));
    let group = replicating(1, &rules, &with_model(&model), |_| {});
    for path in ["/a", "/b"] {
        assert_eq!(post(&group.all[0], path, &[], "").body, r#"{"risk":7} taken"#);
    }
    let refused = post(&group.all[0], "/c", &[], "");
    assert!(refused.status == 502 && refused.body.contains("more than"), "{refused:?}");
}

#[test]
fn large_responses_wait_for_space_and_none_is_replaced_by_the_default() {
    const CLIENTS: usize = 12;
    let _cpu = cpu::reserve();
    let model = Model::start();
    let enrich = json!([{"into": "/text", "upstream": "model", "path": "/document", "defaultJson": "null"}]);
    let group = replicating(1, &[("/index", enrich)], &with_model(&model), |document| {
        document.classes[0].proxy.max_body_bytes = Some(4 << 20);
    });
    let member = &group.all[0];
    let proxy = member.proxy();
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| request(proxy, "POST", "/index", &[JSON], "{}"));
        }
    });
    let sizes: Vec<_> = member.application.received().iter().map(String::len).collect();
    assert_eq!(sizes, [3_000_000 + r#"{"text":""}"#.len(); CLIENTS]);
}

#[test]
fn a_call_to_a_dying_pod_is_repeated_and_counts_once_for_the_breaker() {
    let model = Model::start();
    let rules = ["/dying", "/busy", "/dead", "/long"].map(|path| (path, json!([risk(path)])));
    let group = replicating(1, &rules, &with_model(&model), |_| {});
    let member = &group.all[0];
    let send = |path: &str| post(member, path, &[JSON], "{}");
    assert_eq!(send("/dying").body, r#"{"risk":4.10} taken"#);
    // The application's own 503 is not repeated, and that of its sidecar only so often.
    assert_eq!((send("/busy").status, model.calls().len()), (502, 5));
    assert_eq!((send("/dead").status, model.calls().len()), (502, 17));
    assert_eq!(send("/long").body, format!(r#"{{"risk":"{}"}} taken"#, "x".repeat(200 << 10)));
    until("the breaker has counted four calls", || {
        let upstream = &member.status()["upstreams"][0];
        upstream["successes"] == 2 && upstream["failures"] == 2 && upstream["state"] == "closed"
    });
}
