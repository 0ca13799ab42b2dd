//! The quota client against scripted servers: failover, old brokers, timeouts and invalid responses.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_kafka::{Connection, Error, ProducerQuotas, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const TIMEOUT: Duration = Duration::from_secs(2);
const DESCRIBE_CLIENT_QUOTAS: u8 = 48;

/// Starts a server that sends one of `responses` after each request, and then stops responding.
async fn server(responses: Vec<Vec<u8>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let address = listener.local_addr().expect("read the address").to_string();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("accept");
        for response in responses {
            let mut request = vec![0; stream.read_u32().await.expect("read the size") as usize];
            stream.read_exact(&mut request).await.expect("read the request");
            stream.write_all(&response).await.expect("respond");
        }
        std::future::pending::<()>().await;
    });
    address
}

fn frame(correlation_id: i32, body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32 + 4).to_be_bytes(), &correlation_id.to_be_bytes(), body].concat()
}

/// An `ApiVersions` response that offers only this API.
fn api_versions(key: u8) -> Vec<u8> {
    frame(1, &[0, 0, 0, 0, 0, 1, 0, key, 0, 0, 0, 1])
}

/// A server whose `DescribeClientQuotas` response declares this many entries and contains none.
async fn server_declaring(entries: i32) -> String {
    let body = [&[0, 0, 0, 0, 0, 0, 0xff, 0xff][..], &entries.to_be_bytes()].concat();
    server(vec![api_versions(DESCRIBE_CLIENT_QUOTAS), frame(2, &body)]).await
}

async fn describe(servers: &[String]) -> Result<BTreeMap<String, f64>, Error> {
    ProducerQuotas::new(Connection::plain(servers, "test"), TIMEOUT).describe("").await
}

#[tokio::test]
async fn the_next_server_is_tried_after_a_timeout() {
    let servers = [server(vec![]).await, server_declaring(0).await];
    assert_eq!(describe(&servers).await, Ok(BTreeMap::new()));
}

#[tokio::test]
async fn an_old_broker_is_reported_even_if_another_times_out() {
    let result = describe(&[server(vec![api_versions(0)]).await, server(vec![]).await]).await;
    assert!(
        matches!(&result, Err(Error::Invalid { detail, .. }) if detail.contains("do not support")),
        "{result:?}"
    );
}

#[tokio::test]
async fn invalid_responses_are_errors() {
    for (server, expected) in [
        (server(vec![u32::MAX.to_be_bytes().to_vec()]).await, "exceeds"),
        (server(vec![frame(7, &[])]).await, "correlation ID"),
        (server_declaring(i32::MAX).await, "truncated"),
    ] {
        let error = describe(&[server]).await.expect_err("an invalid response");
        assert!(matches!(&error, Error::Failed { detail, .. } if detail.contains(expected)), "{error}");
    }
}

#[tokio::test]
async fn an_invalid_ca_bundle_is_unusable() {
    let tls = Tls { ca: Some("not PEM".into()), client: None };
    let connection = Connection::plain([server(vec![]).await], "test").secured(Some(tls), None);
    let result = ProducerQuotas::new(connection, TIMEOUT).describe("").await;
    assert!(matches!(result, Err(Error::Unusable { .. })), "{result:?}");
}
