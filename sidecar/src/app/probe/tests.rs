//! Tests the liveness check against real listeners.

use std::sync::Arc;

use decree_wire::probe::{Check, HttpGet, Scheme, TcpSocket};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

/// Serves one request and returns its head in lower case.
async fn serve<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, response: &str) -> String {
    let mut request = Vec::new();
    let mut buffer = [0; 4096];
    while !request.ends_with(b"\r\n\r\n") {
        let size = stream.read(&mut buffer).await.unwrap();
        assert_ne!(size, 0, "the connection closed mid-request");
        request.extend_from_slice(&buffer[..size]);
    }
    stream.write_all(response.as_bytes()).await.unwrap();
    let _ = stream.shutdown().await; // the client may have disconnected already
    String::from_utf8(request).unwrap().to_ascii_lowercase()
}

async fn application(responses: Vec<String>) -> (u16, tokio::task::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let task = tokio::spawn(async move {
        let mut requests = Vec::new();
        for response in responses {
            requests.push(serve(listener.accept().await.unwrap().0, &response).await);
        }
        requests
    });
    (port, task)
}

fn get(port: u16, path: &str) -> HttpGet {
    HttpGet { path: path.into(), port, scheme: Scheme::Http, host: None, headers: vec![] }
}

fn http_response(head: &str, body: &str) -> String {
    format!("HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

async fn check_http(get: HttpGet) -> Result<(), String> {
    check(&Check::HttpGet(get), "127.0.0.1").await
}

#[tokio::test]
async fn requests_match_those_of_the_kubelet() {
    let (port, task) = application(vec![http_response("204 No Content", "")]).await;
    let headers =
        vec![("X-Token".into(), "1".into()), ("x-token".into(), "2".into()), ("Host".into(), "app".into())];
    check_http(HttpGet { headers, ..get(port, "health?full") }).await.unwrap();
    let request = task.await.unwrap().remove(0);
    assert!(request.starts_with("get /health?full http/1.1\r\n"), "{request}");
    for part in ["host: app\r\n", "x-token: 1\r\nx-token: 2\r\n", "user-agent: kube-probe/"] {
        assert!(request.contains(part), "{part:?} in {request}");
    }
    assert!(!request.contains("127.0.0.1"), "the configured Host header replaces the default: {request}");
}

#[tokio::test]
async fn redirections_are_followed_on_the_same_host() {
    let redirect = http_response("302 Found\r\nlocation: /deep?a", "");
    let (port, task) = application(vec![redirect.clone(), http_response("503 Unavailable", "down")]).await;
    assert_eq!(check_http(get(port, "/")).await.unwrap_err(), "GET /deep?a returned 503 Service Unavailable");
    assert!(task.await.unwrap()[1].starts_with("get /deep?a "));
    let elsewhere = http_response("301 Moved\r\nlocation: https://elsewhere.example/", "");
    let (port, _task) = application(vec![elsewhere]).await;
    check_http(get(port, "/")).await.unwrap();
    let (port, _task) = application(vec![redirect; 11]).await;
    assert!(check_http(get(port, "/")).await.unwrap_err().contains("more than 10 times"));
}

#[tokio::test]
async fn an_endless_body_passes_the_check_and_a_truncated_one_fails() {
    let endless = format!("HTTP/1.1 200 OK\r\ncontent-length: 999999999\r\n\r\n{}", "x".repeat(64 << 10));
    let (port, _task) = application(vec![endless]).await;
    check_http(get(port, "/")).await.unwrap();
    let (port, _task) = application(vec!["HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nx".into()]).await;
    assert!(check_http(get(port, "/")).await.unwrap_err().contains("cannot read the response body"));
}

#[tokio::test]
async fn an_https_check_does_not_verify_the_certificate() {
    let certified = rcgen::generate_simple_self_signed(vec!["another.example".into()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
    let provider = decree_tls::provider();
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certified.cert.der().clone()], key)
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let task = tokio::spawn(async move {
        let stream = listener.accept().await.unwrap().0;
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.unwrap();
        serve(stream, &http_response("200 OK", "well")).await
    });
    check_http(HttpGet { scheme: Scheme::Https, ..get(port, "/") }).await.unwrap();
    assert!(task.await.unwrap().starts_with("get / http/1.1"));
}

#[tokio::test]
async fn a_tcp_check_passes_if_the_port_accepts_connections() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let tcp = |host: Option<&str>| Check::TcpSocket(TcpSocket { port, host: host.map(str::to_owned) });
    check(&tcp(None), "127.0.0.1").await.unwrap();
    check(&tcp(Some("127.0.0.1")), "192.0.2.1").await.unwrap();
    drop(listener);
    assert!(check(&tcp(None), "127.0.0.1").await.unwrap_err().contains("connect to 127.0.0.1"));
}

#[tokio::test(start_paused = true)]
async fn checks_start_with_the_first_poll_and_fail_at_the_configured_threshold() {
    // Nothing listens on port 1.
    let liveness = Liveness {
        check: Check::TcpSocket(TcpSocket { port: 1, host: None }),
        period_seconds: 2,
        timeout_seconds: 1,
        failure_threshold: 3,
        success_threshold: 1,
    };
    let probe = Arc::new(Probe::new(Some(liveness), "127.0.0.1".into()));
    let stop = CancellationToken::new();
    let run = tokio::spawn({
        let probe = Arc::clone(&probe);
        let stop = stop.clone();
        async move { probe.run(stop).await }
    });
    tokio::time::sleep(Duration::from_secs(100)).await;
    let mut polls = 0;
    while probe.poll(Instant::now()).is_ok() {
        polls += 1;
        assert!(polls < 100, "the probe never fails");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!((4..=7).contains(&polls), "three checks two seconds apart, polled every second: {polls}");
    stop.cancel();
    run.await.unwrap();
}
