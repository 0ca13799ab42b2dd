//! The proxy passes connection upgrades through, and accepts HTTP/2 without TLS.

use std::convert::Infallible;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use decree_wire::document::{Mode, Reads, Rule};
use http::{HeaderMap, StatusCode, Version};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::AsyncWriteExt;

use super::agent::{replicating, serve_application, start};
use super::raw;

/// Accepts any upgrade and echoes the connection's bytes. Describes any other request, and ends with a trailer.
async fn application(mut request: Request) -> Response {
    if let Some(protocol) = request.headers().get("upgrade").cloned() {
        let upgrade = hyper::upgrade::on(&mut request);
        tokio::spawn(async {
            let (mut from, mut to) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
            tokio::io::copy(&mut from, &mut to).await
        });
        let response =
            Response::builder().status(101).header("connection", "upgrade").header("upgrade", protocol);
        return response.body(Body::empty()).unwrap();
    }
    let [host, cookie, te] = ["host", "cookie", "te"].map(|name| request.headers().get(name).cloned());
    let description = format!("{:?} {host:?} {cookie:?} {te:?}", request.version());
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
    let frames = [Frame::data(Bytes::from(description)), Frame::trailers(trailers)];
    let body = StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>)));
    // A scripted stop would not close the connection.
    Response::builder().header("connection", "close").body(Body::new(body)).unwrap()
}

#[tokio::test]
async fn a_websocket_is_tunneled_until_the_application_is_replaced() {
    let agent =
        start(replicating(Reads::Local), serve_application(Router::new().fallback(application)).await).await;
    super::http::send("PUT", &format!("{}/v1/x", agent.replicate), &[], "1").await;
    let mut socket = raw::connect(&agent.replicate).await;
    let request =
        "GET /v1/live HTTP/1.1\r\nhost: a\r\nconnection: Upgrade\r\nupgrade: h2c, websocket\r\n\r\n";
    socket.write_all(request.as_bytes()).await.unwrap();
    let head = raw::read_until(&mut socket, "\r\n\r\n").await;
    assert!(head.starts_with("HTTP/1.1 101") && head.contains("upgrade: websocket\r\n"), "{head}");
    socket.write_all(b"ping").await.unwrap();
    assert_eq!(raw::read_until(&mut socket, "ping").await, "ping");
    agent.detector.restart(2);
    assert!(raw::closes(&mut socket).await);
}

#[tokio::test]
async fn an_upgrade_to_http2_never_reaches_the_application() {
    let agent =
        start(replicating(Reads::Local), serve_application(Router::new().fallback(application)).await).await;
    let request = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade, close\r\nupgrade: H2C\r\n\r\n";
    let response = raw::exchange(&agent.replicate, request).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

async fn call(
    client: &mut SendRequest<Full<Bytes>>,
    request: http::request::Builder,
) -> (http::response::Parts, Option<HeaderMap>, String) {
    let (head, body) =
        client.send_request(request.body(Full::from("5")).unwrap()).await.unwrap().into_parts();
    let body = body.collect().await.unwrap();
    (head, body.trailers().cloned(), String::from_utf8(body.to_bytes().into()).unwrap())
}

#[tokio::test]
async fn http2_requests_are_ordered_or_forwarded_and_a_503_closes_the_connection() {
    let rules = vec![Rule { methods: vec!["PUT".into()], path_prefix: "/v1/".into() }];
    let port = serve_application(Router::new().fallback(application)).await;
    let agent = start(Mode::Replicate { rules, reads: Reads::Local }, port).await;
    let socket = TokioIo::new(raw::connect(&agent.replicate).await);
    let (mut client, connection) = http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    let connection = tokio::spawn(connection);
    let to = |method, path| Request::builder().method(method).uri(format!("http://shop{path}"));

    let (head, _, body) = call(&mut client, to("PUT", "/v1/x")).await;
    assert_eq!((head.version, &head.headers["decree-position"], &*body), (Version::HTTP_2, &1.into(), "5"));
    let (_, _, body) =
        call(&mut client, to("POST", "/query").header("cookie", "a=1").header("cookie", "b=2")).await;
    assert_eq!(body, r#"HTTP/1.1 Some("shop") Some("a=1; b=2") None"#);

    let grpc = |path| to("POST", path).header("content-type", "application/grpc+proto");
    let (_, trailers, body) = call(&mut client, grpc("/Model/Predict")).await;
    assert!(body.starts_with("HTTP/2.0") && body.ends_with(r#"Some("trailers")"#), "{body}");
    assert_eq!(trailers.unwrap()["grpc-status"], "0");
    agent.set_class(replicating(Reads::Local), port).await;
    assert_eq!(call(&mut client, grpc("/Model/Predict")).await.0.status, StatusCode::BAD_REQUEST);
    assert_eq!(call(&mut client, grpc("/v1/Train")).await.0.status, StatusCode::NOT_IMPLEMENTED);

    agent.detector.stop();
    assert_eq!(call(&mut client, to("GET", "/query")).await.0.status, StatusCode::SERVICE_UNAVAILABLE);
    tokio::time::timeout(std::time::Duration::from_secs(20), connection).await.unwrap().unwrap().unwrap();
}
