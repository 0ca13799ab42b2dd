//! The spans that sidecar processes export over OTLP/HTTP. The cluster tests export to Jaeger over gRPC.

use std::sync::Arc;

use axum::Router;
use axum::http::HeaderMap;
use axum::routing::post;
use bytes::Bytes;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use parking_lot::Mutex;
use prost::Message;
use serde_json::{Value, json};

use crate::support::client::request;
use crate::support::member::{Member, Members};
use crate::support::ports::free_port;
use crate::support::web::Server;
use crate::wait::until;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CLIENT_SPAN: &str = "b7ad6b7169203331";

#[derive(Clone, Debug)]
struct Span {
    name: String,
    trace: String,
    id: String,
    parent: String,
    state: String,
    resource: String,
}

struct Collector {
    url: String,
    spans: Arc<Mutex<Vec<Span>>>,
    _server: Server,
}

impl Collector {
    fn start() -> Self {
        let spans = Arc::<Mutex<Vec<Span>>>::default();
        let received = Arc::clone(&spans);
        let export = move |body: Bytes| async move {
            let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            for batch in ExportTraceServiceRequest::decode(body).unwrap().resource_spans {
                let spans = batch.scope_spans.iter().flat_map(|scope| &scope.spans).map(|span| Span {
                    name: span.name.clone(),
                    trace: hex(&span.trace_id),
                    id: hex(&span.span_id),
                    parent: hex(&span.parent_span_id),
                    state: span.trace_state.clone(),
                    resource: format!("{:?}", batch.resource),
                });
                received.lock().extend(spans);
            }
        };
        let server = Server::start(Router::new().route("/v1/traces", post(export)));
        Self { url: format!("{}/v1/traces", server.url()), spans, _server: server }
    }

    fn named(&self, name: &str) -> Vec<Span> {
        self.spans.lock().iter().filter(|span| span.name == name).cloned().collect()
    }
}

fn agents(count: usize, features: &Value, environment: &[(&'static str, &str)]) -> Members {
    let mut group = Members::with_features(count, features);
    for member in &mut group.all {
        member.environment.push(("OTEL_BSP_SCHEDULE_DELAY", "50".into()));
        member.environment.extend(environment.iter().map(|(name, value)| (*name, (*value).to_owned())));
    }
    group.running()
}

/// Proposes a command, as a client whose trace has these flags if there are any, and waits for the outcome.
fn propose(member: &Member, flags: Option<&str>) {
    let parent = flags.map(|flags| format!("00-{TRACE}-{CLIENT_SPAN}-{flags}"));
    let mut headers = vec![("tracestate", "a=1"), ("tracestate", "b=2")];
    headers.extend(parent.as_deref().map(|parent| ("traceparent", parent)));
    let reply = request(member.api(), "POST", "/v1/commands", &headers, "x");
    assert_eq!(reply.status, 200, "{reply:?}");
}

#[test]
fn one_trace_spans_the_client_and_every_application_and_a_replay_adds_no_span() {
    let collector = Collector::start();
    let features = json!({"telemetry": {"otlp": {"endpoint": collector.url}}});
    let mut group = agents(3, &features, &[("DECREE_LOG", "warn,decree_sidecar::proposal=debug")]);
    propose(&group.all[1], Some("01"));
    until("all spans are exported", || {
        collector.named("apply").len() == 3 && collector.named("propose").len() == 1
    });
    let proposed = collector.named("propose").remove(0);
    let appended = collector.named("append").remove(0);
    assert_eq!([&proposed.trace, &proposed.parent, &proposed.state], [TRACE, CLIENT_SPAN, "a=1,b=2"]);
    assert_eq!(appended.parent, proposed.id);
    for member in &group.all {
        let applied = collector
            .named("apply")
            .into_iter()
            .find(|span| span.resource.contains(&format!("{:?}", member.pod)));
        let Span { trace, id, parent, .. } = applied.unwrap();
        assert_eq!([&trace, &parent], [TRACE, &appended.id]);
        assert_eq!(member.application.headers("traceparent"), [format!("00-{TRACE}-{id}-01")]);
    }
    assert!(group.all[1].output().contains(&format!(r#""trace_id":"{TRACE}""#)));

    group.all[0].restart_application();
    until("the log is replayed", || group.all[0].application.received().len() == 1);
    assert!(group.all[0].application.headers("traceparent")[0].ends_with("-00"));
    group.until_ready();
    propose(&group.all[0], None);
    until("a new trace is exported", || {
        collector.named("apply").len() >= 6 && collector.named("propose").len() == 2
    });
    let root = collector.named("propose").remove(1);
    assert!(root.trace != TRACE && root.parent.is_empty() && root.state.is_empty(), "{root:?}");
    assert!(collector.named("apply")[3..].iter().all(|span| span.trace == root.trace));
}

#[test]
fn the_environment_configures_export_and_sampling() {
    let collector = Collector::start();
    let environment = [
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", collector.url.as_str()),
        ("OTEL_TRACES_SAMPLER", "parentbased_traceidratio"),
        ("OTEL_TRACES_SAMPLER_ARG", "0"),
        ("OTEL_SERVICE_NAME", "pricing"),
        ("OTEL_RESOURCE_ATTRIBUTES", "team=risk"),
        ("OTEL_BSP_SCHEDULE_DELAY", "600000"),
    ];
    let mut group = agents(1, &json!({}), &environment);
    for flags in [None, Some("00"), Some("01")] {
        propose(&group.all[0], flags);
    }
    let parents = group.all[0].application.headers("traceparent");
    assert_eq!(parents.iter().map(|parent| &parent[53..]).collect::<Vec<_>>(), ["00", "00", "01"]);
    // Only the flush at shutdown exports.
    group.all[0].terminate();
    let spans = collector.spans.lock().clone();
    assert_eq!(spans.len(), 3, "{spans:?}");
    assert!(spans[0].resource.contains("\"pricing\"") && spans[0].resource.contains("\"risk\""), "{spans:?}");
}

#[test]
fn a_dead_or_hanging_collector_fails_no_request() {
    let hanging = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for (port, protocol) in [(free_port(), "grpc"), (hanging.local_addr().unwrap().port(), "http/protobuf")] {
        let otlp = json!({"endpoint": format!("http://127.0.0.1:{port}"), "protocol": protocol});
        let limits = [("OTEL_BSP_MAX_QUEUE_SIZE", "16"), ("OTEL_EXPORTER_OTLP_TIMEOUT", "500")];
        let mut group = agents(1, &json!({"telemetry": {"otlp": otlp}}), &limits);
        let member = &mut group.all[0];
        for _ in 0..100 {
            propose(member, None);
        }
        until("the failure is shown", || member.status()["tracing"]["trouble"].is_string());
        assert_eq!(member.status()["ready"], true);
        member.terminate();
    }
}

#[test]
fn the_secret_overrides_headers_of_the_same_name_from_the_environment() {
    for protocol in ["grpc", "http/protobuf"] {
        let requests = Arc::<Mutex<Vec<HeaderMap>>>::default();
        let received = Arc::clone(&requests);
        let export = move |headers: HeaderMap| async move {
            received.lock().push(headers);
        };
        let server = Server::start(Router::new().fallback(export));
        let otlp = json!({"endpoint": server.url(), "protocol": protocol, "headers": "otlp.json"});
        let mut group = Members::with_features(1, &json!({"telemetry": {"otlp": otlp}}));
        group.all[0].put("otlp.json", r#"{"Authorization": "secret"}"#);
        group.all[0].environment.push(("OTEL_BSP_SCHEDULE_DELAY", "50".into()));
        group.all[0]
            .environment
            .push(("OTEL_EXPORTER_OTLP_HEADERS", "authorization=variable,team=risk".into()));
        let group = group.running();
        propose(&group.all[0], None);
        until("spans are exported", || !requests.lock().is_empty());
        let headers = requests.lock().remove(0);
        assert_eq!(headers.get_all("authorization").iter().collect::<Vec<_>>(), ["secret"], "{protocol}");
        assert_eq!(headers["team"], "risk", "{protocol}");
    }
}

#[test]
fn a_failed_export_names_the_missing_scheme() {
    let collector = Collector::start();
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url.trim_start_matches("http://")),
        ("OTEL_EXPORTER_OTLP_INSECURE", "false"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "500"),
    ];
    let group = agents(1, &json!({}), &environment);
    propose(&group.all[0], None);
    until("the cause is shown", || group.all[0].status()["tracing"].to_string().contains("has no scheme"));
}
