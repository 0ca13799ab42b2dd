//! Producer quotas on real brokers: every kind of listener, rejected credentials and missing ACLs.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use decree_kafka::{Connection, Error, Mechanism, ProducerQuotas, Sasl, Tls};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::acl::{self, ClusterAcl};
use crate::cluster::{TIMEOUT, unique};
use crate::security::{MUTUAL, SASL, SASL_TLS, TLS, listener, mutual_tls, password, pem, server_tls};

const PLAINTEXT: u16 = 9092;

/// Held by tests that depend on the cluster's ACLs. While it has none, everyone may manage quotas.
///
/// Add such a test to the group `cluster-acls` in `e2e/nextest.toml` too.
static CLUSTER_ACLS: Mutex<()> = Mutex::const_new(());

/// Polls until `call` returns `expected`, because quotas and ACLs reach the brokers asynchronously.
async fn eventually<T: Debug + PartialEq>(expected: T, call: impl AsyncFn() -> T) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let actual = call().await;
        if actual == expected {
            return;
        }
        assert!(Instant::now() < deadline, "expected {expected:?}, got {actual:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn set_change_and_remove(connection: Connection) {
    let quotas = ProducerQuotas::new(connection, TIMEOUT);
    let prefix = unique("quota");
    let a = format!("{prefix}.a");
    let b = format!("{prefix}.b");
    for (rate_a, rate_b) in [(Some(1024), Some(5 << 30)), (Some(2048), None), (None, None)] {
        let changes = BTreeMap::from([(a.clone(), rate_a), (b.clone(), rate_b)]);
        eventually(Ok(()), async || quotas.alter(&changes).await).await;
        let expected = changes.into_iter().filter_map(|(id, rate)| Some((id, rate? as f64)));
        eventually(Ok(expected.collect()), async || quotas.describe(&prefix).await).await;
    }
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn quotas_are_managed_over_plaintext() {
    set_change_and_remove(listener(PLAINTEXT, None, None)).await;
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn quotas_are_managed_over_tls() {
    set_change_and_remove(listener(TLS, Some(server_tls()), None)).await;
    let _acls = CLUSTER_ACLS.lock().await;
    set_change_and_remove(listener(MUTUAL, Some(mutual_tls()), None)).await;
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn quotas_are_managed_over_sasl() {
    let admin = |mechanism| Some(password(mechanism, "admin-secret"));
    set_change_and_remove(listener(SASL, None, admin(Mechanism::ScramSha512))).await;
    set_change_and_remove(listener(SASL_TLS, Some(server_tls()), admin(Mechanism::ScramSha512))).await;
    set_change_and_remove(listener(SASL_TLS, Some(server_tls()), admin(Mechanism::Plain))).await;
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn rejected_credentials_and_certificates_have_their_own_errors() {
    let wrong_ca = Tls { ca: Some(pem("client.crt")), client: None };
    for (connection, reason) in [
        (listener(SASL, None, Some(password(Mechanism::ScramSha512, "wrong"))), "KafkaUnauthenticated"),
        (
            listener(SASL_TLS, Some(server_tls()), Some(password(Mechanism::Plain, "wrong"))),
            "KafkaUnauthenticated",
        ),
        // The test brokers do not enable this mechanism.
        (
            listener(SASL, None, Some(password(Mechanism::ScramSha256, "admin-secret"))),
            "KafkaUnauthenticated",
        ),
        (listener(MUTUAL, Some(server_tls()), None), "KafkaUnauthenticated"),
        (listener(TLS, Some(wrong_ca), None), "UntrustedCertificate"),
    ] {
        println!("{connection:?}");
        let quotas = ProducerQuotas::new(connection, TIMEOUT);
        eventually(Err(reason), async || quotas.describe("").await.map_err(|error| error.reason())).await;
    }
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn each_missing_acl_is_named() {
    const PRINCIPAL: &str = "User:decree";
    let _acls = CLUSTER_ACLS.lock().await;
    let user = Sasl { username: "decree".into(), ..password(Mechanism::ScramSha512, "decree-secret") };
    let connection = listener(SASL, None, Some(user));
    let quotas = ProducerQuotas::new(connection.clone(), TIMEOUT);
    let missing = |result: Result<(), Error>| match result {
        Ok(()) => None,
        Err(Error::Unauthorized { needs, .. }) => Some(needs),
        Err(other) => Some(other.to_string()),
    };
    let describe = async || missing(quotas.describe("").await.map(drop));
    let alter = async || missing(quotas.alter(&BTreeMap::from([(unique("quota"), None)])).await);

    // With any ACL on the cluster, the brokers deny all other operations on it.
    let _unrelated = ClusterAcl::allow(PRINCIPAL, acl::DESCRIBE);
    eventually(Some("DESCRIBE_CONFIGS on the cluster".into()), describe).await;
    let _describe = ClusterAcl::allow(PRINCIPAL, acl::DESCRIBE_CONFIGS);
    eventually(None, describe).await;
    eventually(Some("ALTER_CONFIGS on the cluster".into()), alter).await;
    let _alter = ClusterAcl::allow(PRINCIPAL, acl::ALTER_CONFIGS);
    set_change_and_remove(connection).await;
}
