//! TLS, mutual TLS and SASL listeners: valid credentials work, and each kind of failure has its own error.

use std::path::PathBuf;
use std::time::Duration;

use decree_kafka::{
    Admin, ClientCertificate, Connection, Error, Mechanism, MultiReader, Producer, ProducerSettings, Reader,
    ReaderSettings, Sasl, Tls,
};

use crate::cluster::{TIMEOUT, TestCluster, numbered, read_all, unique, values};

pub(crate) const TLS: u16 = 9093;
pub(crate) const MUTUAL: u16 = 9094;
pub(crate) const SASL: u16 = 9095;
pub(crate) const SASL_TLS: u16 = 9096;
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn pem(file: &str) -> String {
    let folder =
        std::env::var("DECREE_KAFKA_CERTIFICATES").expect("DECREE_KAFKA_CERTIFICATES names a folder");
    std::fs::read_to_string(PathBuf::from(folder).join(file)).expect("read a certificate")
}

/// Connects to the test cluster's brokers on another port.
pub(crate) fn listener(port: u16, tls: Option<Tls>, sasl: Option<Sasl>) -> Connection {
    let servers = std::env::var("DECREE_KAFKA").expect("DECREE_KAFKA names the bootstrap servers");
    let hosts = servers.split(',').filter_map(|server| server.split_once(':'));
    let servers: Vec<_> = hosts.map(|(host, _)| format!("{host}:{port}")).collect();
    Connection::plain(servers, "decree-kafka-test").secured(tls, sasl)
}

pub(crate) fn server_tls() -> Tls {
    Tls { ca: Some(pem("ca.crt")), client: None }
}

pub(crate) fn mutual_tls() -> Tls {
    let client = ClientCertificate { certificate: pem("client.crt"), key: pem("client.key") };
    Tls { client: Some(client), ..server_tls() }
}

pub(crate) fn password(mechanism: Mechanism, password: &str) -> Sasl {
    Sasl { mechanism, username: "admin".into(), password: password.into(), oauth: None }
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn producing_and_reading_work_on_every_tls_and_sasl_listener() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("secured").await;
    let scram = password(Mechanism::ScramSha512, "admin-secret");
    let plain = password(Mechanism::Plain, "admin-secret");
    let connections = [
        listener(TLS, Some(server_tls()), None),
        listener(MUTUAL, Some(mutual_tls()), None),
        listener(SASL, None, Some(scram.clone())),
        listener(SASL_TLS, Some(server_tls()), Some(scram)),
        listener(SASL_TLS, Some(server_tls()), Some(plain)),
    ];
    for (number, connection) in connections.iter().enumerate() {
        let settings = ProducerSettings { delivery_limit: TIMEOUT, ..ProducerSettings::default() };
        let producer = Producer::open(connection, &settings).expect("open");
        producer.send(&topic, &numbered(number)).await.expect("append");
        let settings = ReaderSettings::new(&topic, 0, unique("group"));
        let mut reader = Reader::open(connection, settings).expect("open");
        let expected: Vec<_> = (0..=number).map(|number| number.to_string()).collect();
        assert_eq!(values(&read_all(&mut reader).await.0), expected, "{connection:?}");
        let admin = Admin::open(connection, TIMEOUT).expect("open");
        assert!(admin.topic(&topic).await.expect("describe").is_some());
    }
}

/// The error reason from each client type on a connection that either side rejects.
async fn rejection_reasons(connection: &Connection) -> Vec<&'static str> {
    let admin = Admin::open(connection, SHORT_TIMEOUT).expect("open");
    let settings = ProducerSettings { delivery_limit: SHORT_TIMEOUT, ..ProducerSettings::default() };
    let producer = Producer::open(connection, &settings).expect("open");
    let multi = MultiReader::open(connection, "g", 64).expect("open");
    vec![
        rejection_reason(async || admin.topic("t").await.map(drop)).await,
        rejection_reason(async || producer.send("t", &numbered(0)).await.map(drop)).await,
        rejection_reason(async || {
            let mut reader = Reader::open(connection, ReaderSettings::new("t", 0, "g"))?;
            reader.next(1, 1, TIMEOUT).await.map(drop)
        })
        .await,
        rejection_reason(async || multi.next(1, SHORT_TIMEOUT).await.map(drop)).await,
    ]
}

/// Retries until the call is rejected, because a slow response is not a rejection.
async fn rejection_reason(call: impl AsyncFn() -> Result<(), Error>) -> &'static str {
    let deadline = tokio::time::Instant::now() + 3 * TIMEOUT;
    loop {
        let result = call().await;
        let slow = matches!(
            &result,
            Ok(()) | Err(Error::Unreachable { .. } | Error::Timeout { .. } | Error::NotDelivered { .. })
        );
        if slow && tokio::time::Instant::now() < deadline {
            continue;
        }
        let error = result.expect_err("the connection is rejected");
        println!("{error}");
        assert!(error.retryable(), "a fix on the brokers must be picked up: {error:?}");
        return error.reason();
    }
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_wrong_password_is_unauthenticated() {
    for connection in [
        listener(SASL, None, Some(password(Mechanism::ScramSha512, "wrong"))),
        listener(SASL_TLS, Some(server_tls()), Some(password(Mechanism::Plain, "wrong"))),
    ] {
        assert_eq!(rejection_reasons(&connection).await, ["KafkaUnauthenticated"; 4], "{connection:?}");
    }
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_mutual_tls_listener_rejects_a_client_without_a_certificate() {
    assert_eq!(
        rejection_reasons(&listener(MUTUAL, Some(server_tls()), None)).await,
        ["KafkaUnauthenticated"; 4]
    );
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn brokers_signed_by_an_unknown_ca_are_untrusted() {
    // A valid certificate, but not the CA that signed the brokers' certificates.
    let tls = Tls { ca: Some(pem("client.crt")), client: None };
    assert_eq!(rejection_reasons(&listener(TLS, Some(tls), None)).await, ["UntrustedCertificate"; 4]);
}
