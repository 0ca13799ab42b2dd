//! Tests the admission webhook over HTTPS on loopback: its responses and certificate reloading.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use axum_server::tls_rustls::RustlsConfig;
use decree_crds::DecisionEngine;
use decree_operator::admission::inject::sidecar::Sidecar;
use decree_operator::admission::webhook;
use decree_operator::admission::webhook::engines::{Engines, Error};
use decree_operator::admission::webhook::review::Reviewer;
use decree_operator::pki::ca::{self, Material};
use decree_operator::pki::profile::Profile;
use decree_operator::pki::webhook::tls;
use decree_operator::telemetry::metrics::Metrics;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

const NAME: &str = "decree-webhook.decree.svc";
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A fixed list of engines, or `None` if they have not been listed yet.
#[derive(Debug)]
struct FixedEngines(Option<Vec<Arc<DecisionEngine>>>);

#[async_trait]
impl Engines for FixedEngines {
    async fn of_namespace(&self, _: &str, _: &str) -> Result<Vec<Arc<DecisionEngine>>, Error> {
        self.0.clone().ok_or(Error::NotListed)
    }

    async fn uses_proxy_port_name(&self, _: &str) -> bool {
        false
    }
}

struct TestServer {
    address: SocketAddr,
    certificates: RustlsConfig,
    material: Material,
    metrics: Metrics,
    stop: CancellationToken,
}

impl TestServer {
    fn start(engines: Option<Vec<Arc<DecisionEngine>>>) -> Self {
        let material = ca::generate(&Profile::webhook([NAME.to_owned()]), SystemTime::now()).unwrap();
        let certificates = RustlsConfig::from_config(tls::server(&material).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let metrics = Metrics::new();
        let sidecar = Sidecar::new("decree/sidecar:test");
        let routes = Reviewer::new(Arc::new(FixedEngines(engines)), sidecar, metrics.clone()).routes();
        let stop = CancellationToken::new();
        tokio::spawn(webhook::serve(listener, certificates.clone(), routes, stop.clone()));
        Self { address, certificates, material, metrics, stop }
    }

    async fn post(&self, ca: &str, body: String) -> std::io::Result<(u16, String)> {
        let address = self.address;
        let ca = ca.to_owned();
        tokio::task::spawn_blocking(move || post(address, &ca, &body)).await.unwrap()
    }

    async fn review(&self, request: &Value) -> Value {
        let (status, body) = self.post(&self.material.ca, request.to_string()).await.unwrap();
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn post(address: SocketAddr, ca: &str, body: &str) -> std::io::Result<(u16, String)> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
    let provider = decree_tls::provider();
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connection =
        rustls::ClientConnection::new(Arc::new(config), ServerName::try_from(NAME).unwrap()).unwrap();
    let socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(READ_TIMEOUT))?;
    let mut stream = rustls::StreamOwned::new(connection, socket);
    write!(
        stream,
        "POST /inject HTTP/1.1\r\nhost: {NAME}\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    )?;
    let mut response = String::new();
    match stream.read_to_string(&mut response) {
        Err(error) if error.kind() != std::io::ErrorKind::UnexpectedEof => return Err(error),
        _ => {}
    }
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap();
    Ok((status, response.split_once("\r\n\r\n").unwrap().1.to_owned()))
}

fn engines() -> Option<Vec<Arc<DecisionEngine>>> {
    let engine = json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine",
        "metadata": {"name": "policy", "namespace": "shop"},
        "spec": {
            "kafka": {"bootstrapServers": ["k:9092"]},
            "agents": [{"class": "opa", "app": {"port": 8181}, "apply": {"path": "/d"}}]
        }
    });
    Some(vec![Arc::new(serde_json::from_value(engine).unwrap())])
}

fn engines_with_class(class: Value) -> Option<Vec<Arc<DecisionEngine>>> {
    let mut engine = Arc::unwrap_or_clone(engines()?.pop()?);
    engine.spec.agents = vec![serde_json::from_value(class).unwrap()];
    Some(vec![Arc::new(engine)])
}

/// Applies the patch in `review` to the pod in `request`.
fn apply_patch(request: &mut Value, review: &Value) {
    let patch: Vec<u8> = serde_json::from_value(review["response"]["patch"].clone()).unwrap();
    let patch: json_patch::Patch = serde_json::from_slice(&patch).unwrap();
    json_patch::patch(&mut request["request"]["object"], &patch.0).unwrap();
}

fn review_request(engine: &str) -> Value {
    json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {
            "uid": "0c9a", "operation": "CREATE", "namespace": "shop", "name": "", "userInfo": {}, "dryRun": false,
            "kind": {"group": "", "version": "v1", "kind": "Pod"},
            "resource": {"group": "", "version": "v1", "resource": "pods"},
            "object": {
                "apiVersion": "v1", "kind": "Pod",
                "metadata": {"generateName": "opa-", "creationTimestamp": null, "labels": {"decree.dev/engine": engine}},
                "spec": {"containers": [{"name": "opa"}]}
            },
            "oldObject": null
        }
    })
}

#[tokio::test]
async fn an_agent_is_patched_and_counted() {
    let server = TestServer::start(engines());
    let review = server.review(&review_request("policy")).await;
    let response = &review["response"];
    assert_eq!(response["uid"], "0c9a");
    assert_eq!(response["allowed"], true);
    assert_eq!(response["patchType"], "JSONPatch");
    // The patch is an array of byte values, which Go decodes to the same bytes as base64.
    let patch: Vec<u8> = serde_json::from_value(response["patch"].clone()).unwrap();
    let patch: json_patch::Patch = serde_json::from_slice(&patch).unwrap();
    assert!(!patch.0.is_empty());
    let counted = r#"decree_operator_injections_total{result="injected"} 1"#;
    assert!(server.metrics.text().unwrap().contains(counted));
}

#[tokio::test]
async fn a_refusal_lists_the_available_engines_and_has_no_patch() {
    let server = TestServer::start(engines());
    let review = server.review(&review_request("polcy")).await;
    let response = &review["response"];
    assert_eq!(response["allowed"], false);
    assert_eq!(response["status"]["code"], 422);
    let message = response["status"]["message"].as_str().unwrap();
    assert!(message.contains("(available: policy)"), "{response}");
    // Operators of every version recognize a working webhook by this phrase.
    assert!(message.contains("no DecisionEngine named"), "{response}");
    assert!(response["patch"].is_null());
}

#[tokio::test]
async fn malformed_and_oversized_reviews_are_rejected() {
    let server = TestServer::start(engines());
    let mut no_pod = review_request("policy");
    no_pod["request"]["object"] = json!({"metadata": 7});
    for garbage in ["", "{", "[]", r#"{"kind":"AdmissionReview"}"#, &no_pod.to_string()] {
        let (status, _) = server.post(&server.material.ca, garbage.to_owned()).await.unwrap();
        assert_eq!(status, 400, "{garbage}");
    }
    let (status, _) =
        server.post(&server.material.ca, " ".repeat(5 << 20)).await.unwrap_or((413, String::new()));
    assert_eq!(status, 413);
}

#[tokio::test]
async fn reviews_get_503_until_the_engines_are_listed() {
    let server = TestServer::start(None);
    let (status, body) =
        server.post(&server.material.ca, review_request("policy").to_string()).await.unwrap();
    assert_eq!(status, 503, "{body}");
}

#[tokio::test]
async fn certificates_change_without_a_restart() {
    let server = TestServer::start(engines());
    let profile = Profile::webhook([NAME.to_owned()]);
    let renewed = ca::renew(&server.material, &profile, SystemTime::now()).unwrap();
    server.certificates.reload_from_config(tls::server(&renewed).unwrap());
    server.review(&review_request("policy")).await;

    let foreign = ca::generate(&profile, SystemTime::now()).unwrap();
    server.certificates.reload_from_config(tls::server(&foreign).unwrap());
    let body = review_request("policy").to_string();
    assert!(
        server.post(&server.material.ca, body.clone()).await.is_err(),
        "the old authority is not trusted"
    );
    assert_eq!(server.post(&foreign.ca, body).await.unwrap().0, 200);
}

#[tokio::test]
async fn connections_that_speak_no_tls_do_not_block_the_api_server() {
    let server = TestServer::start(engines());
    let mut connections = Vec::new();
    for n in 0..400 {
        let mut stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
        let bytes: &[u8] =
            [&b""[..], b"GET /inject HTTP/1.1\r\nhost: a\r\n\r\n", b"\x16\x03\x01\xff\xff"][n % 3];
        tokio::io::AsyncWriteExt::write_all(&mut stream, bytes).await.unwrap();
        connections.push(stream);
    }
    assert_eq!(server.review(&review_request("policy")).await["response"]["allowed"], true);
    drop(connections);
    assert_eq!(server.review(&review_request("policy")).await["response"]["allowed"], true);
}

#[tokio::test]
async fn a_standalone_pod_with_a_named_port_gets_its_hook() {
    let server = TestServer::start(engines_with_class(json!({
        "class": "opa", "app": {"port": 8181, "deterministic": {"runtime": "Python"}}, "replicate": {"rules": []},
    })));
    let mut request = review_request("policy");
    request["request"]["object"]["spec"]["containers"][0]["ports"] =
        json!([{"name": "http", "containerPort": 8181}]);
    let review = server.review(&request).await;
    apply_patch(&mut request, &review);
    assert_eq!(request["request"]["object"]["spec"]["containers"][0]["env"][0]["name"], "PYTHONPATH");
}

#[tokio::test]
async fn a_mesh_that_blocks_the_restore_causes_a_warning_on_both_invocations() {
    let server = TestServer::start(engines_with_class(json!({
        "class": "opa", "app": {"port": 8181}, "apply": {"path": "/d"}, "snapshot": {"volume": {"name": "data"}},
    })));
    let mut request = review_request("policy");
    request["request"]["object"]["spec"] = json!({
        "securityContext": {"runAsUser": 1000},
        "volumes": [{"name": "data", "emptyDir": {}}],
        "containers": [{"name": "opa", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}, {"name": "istio-proxy"}],
    });
    let first = server.review(&request).await;
    apply_patch(&mut request, &first);
    for review in [first, server.review(&request).await] {
        assert_eq!(review["response"]["allowed"], true);
        assert!(
            review["response"]["warnings"].to_string().contains("run istio-proxy as a native sidecar"),
            "{review}"
        );
    }
}
