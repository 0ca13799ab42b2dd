//! Tests calls against a loopback server whose certificate is signed by the operator's peer CA.

use std::time::SystemTime;

use decree_wire::identity::Operator;
use hyper::server::conn::http2 as server;
use hyper::service::service_fn;
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::pki::ca::{self, Material};
use crate::pki::peers::issue::issue;
use crate::pki::profile::Profile;

const PEER: &str = "decree://c-1/shop/policy/opa-0/u-1";

fn material() -> Material {
    let operator = Operator { cluster: "c-1".into() };
    ca::generate(&Profile::peers(operator.to_string()), SystemTime::now()).unwrap()
}

fn config(material: &Material) -> ServerConfig {
    let key = KeyPair::generate().unwrap();
    let request = CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
    let issued = issue(material, &PEER.parse().unwrap(), &request, SystemTime::now()).unwrap();
    let certificates = |text: &str| -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::unwrap).collect()
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(&issued.authorities));
    let provider = decree_tls::provider();
    let clients =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build().unwrap();
    let key = PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients)
        .with_single_cert(certificates(&issued.certificate), key)
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
}

async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, std::convert::Infallible> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let (status, response_body) = match path.as_str() {
        "/echo" => (200, if body.is_empty() { Bytes::from_static(b"\"nothing\"") } else { body }),
        "/done" => (204, Bytes::new()),
        "/never" => std::future::pending().await,
        _ => (409, Bytes::from_static(b"another membership is in effect")),
    };
    Ok(Response::builder().status(status).body(Full::new(response_body)).unwrap())
}

/// Starts a server that runs until the test ends and counts its connections.
async fn agent(material: &Material) -> (Agent, watch::Receiver<usize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let acceptor = TlsAcceptor::from(Arc::new(config(material)));
    let (count, connections) = watch::channel(0);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            count.send_modify(|count| *count += 1);
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let connection = server::Builder::new(TokioExecutor::new());
                drop(connection.serve_connection(TokioIo::new(stream), service_fn(respond)).await);
            });
        }
    });
    let text = str::to_owned;
    let agent = Agent {
        namespace: text("shop"),
        engine: text("policy"),
        pod: text("opa-0"),
        uid: text("u-1"),
        address,
    };
    (agent, connections)
}

fn client_for(material: &Material) -> PeerClient {
    PeerClient::new(watch::channel(Some(Arc::new(material.clone()))).1)
}

#[tokio::test]
async fn calls_to_the_intended_agent_share_one_connection() {
    let material = material();
    let (agent, connections) = agent(&material).await;
    let client = client_for(&material);
    let fetched: Value = client.get(&agent, "/echo").await.unwrap();
    assert_eq!(fetched, json!("nothing"));
    let echoed: Value = client.post(&agent, "/echo", &json!({"a": 1})).await.unwrap();
    assert_eq!(echoed, json!({"a": 1}));
    client.post::<_, ()>(&agent, "/done", &()).await.unwrap();
    let refused = client.post::<_, ()>(&agent, "/other", &()).await.unwrap_err();
    let why = "another membership is in effect".to_owned();
    assert_eq!(refused, Error::Refused { agent: agent.to_string(), status: 409, why });
    assert!(matches!(client.get::<u8>(&agent, "/echo").await, Err(Error::Unreadable { .. })));
    assert_eq!(*connections.borrow(), 1);
}

#[tokio::test]
async fn no_request_is_sent_to_a_peer_that_cannot_be_verified() {
    let material = material();
    let (agent, _) = agent(&material).await;
    let next = Agent { uid: "u-2".into(), ..agent.clone() };
    let refused = client_for(&material).get::<Value>(&next, "/echo").await.unwrap_err();
    assert!(refused.is_unsent(), "{refused}");
    let other = ca::generate(&Profile::peers("decree://c-1".into()), SystemTime::now()).unwrap();
    let refused = client_for(&other).get::<Value>(&agent, "/echo").await.unwrap_err();
    assert!(refused.is_unsent(), "{refused}");
    let none = PeerClient::new(watch::channel(None).1);
    let refused = none.get::<Value>(&agent, "/echo").await.unwrap_err();
    assert!(refused.is_unsent() && refused.to_string().contains("authority"), "{refused}");
}

#[tokio::test]
async fn a_timed_out_call_is_retryable_and_the_next_call_reconnects() {
    let material = material();
    let (agent, connections) = agent(&material).await;
    let client = client_for(&material);
    let timed_out = client.post::<_, ()>(&agent, "/never", &()).await.unwrap_err();
    assert!(matches!(timed_out, Error::NoAnswer { .. }) && timed_out.retryable(), "{timed_out}");
    client.post::<_, ()>(&agent, "/done", &()).await.unwrap();
    assert_eq!(*connections.borrow(), 2);
}
