//! Every kind of Kafka client authenticates with OAUTHBEARER, and outlives its first token.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::cluster::kafka::{OAUTH_SCOPE, SASL};
use decree_e2e::fixtures::oauth::{CLIENT_ID, CLIENT_SECRET, LIFETIME, TokenEndpoint};
use decree_kafka::{
    Admin, Connection, Mechanism, NewRecord, NewTopic, OAuth, Producer, ProducerQuotas, ProducerSettings,
    PropagationWaiter, Reader, ReaderSettings, Sasl,
};

const TIMEOUT: Duration = Duration::from_secs(20);

fn connection(endpoint: &TokenEndpoint, secret: &str, scope: &str) -> Result<Connection> {
    let extensions = [("logicalCluster".to_owned(), "one".to_owned())].into();
    let oauth =
        OAuth { token_url: endpoint.url(), scope: Some(scope.into()), extensions, ..OAuth::default() };
    let username = CLIENT_ID.into();
    let password = secret.into();
    let sasl = Sasl { mechanism: Mechanism::OAuthBearer, username, password, oauth: Some(oauth) };
    let servers = TestCluster::brokers_of_test()?.kafka_listeners(SASL);
    Ok(Connection::plain(servers.split(','), "oauth-test").secured(None, Some(sasl)))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn clients_keep_working_after_their_first_token_expires() -> Result<()> {
    let endpoint = TokenEndpoint::start()?;
    let connection = connection(&endpoint, CLIENT_SECRET, OAUTH_SCOPE)?;
    let topic = format!("oauth-{}", uuid::Uuid::new_v4());
    let admin = Admin::open(&connection, TIMEOUT)?;
    admin.create_topic(&topic, &NewTopic { partitions: 1, replication: 3, config: [].into() }).await?;
    PropagationWaiter::open(&connection, TIMEOUT)?.wait_created(&topic).await?;
    let settings = ProducerSettings { delivery_limit: TIMEOUT, ..ProducerSettings::default() };
    let producer = Producer::open(&connection, &settings)?;
    let mut reader = Reader::open(&connection, ReaderSettings::new(&topic, 0, &topic))?;
    let started = Instant::now();
    while started.elapsed().as_secs() < 2 * LIFETIME {
        let sent = producer.send(&topic, &NewRecord::default()).await?;
        while reader.position() <= sent.offset {
            let fetched = reader.next(10, 1 << 20, Duration::from_secs(1)).await;
            ensure!(started.elapsed() < 5 * TIMEOUT, "{fetched:?}");
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    ProducerQuotas::new(connection, TIMEOUT).describe("").await?;
    admin.delete_topic(&topic).await?;
    ensure!(endpoint.issued() >= 3, "{} tokens were issued", endpoint.issued());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn a_wrong_secret_or_scope_fails_authentication() -> Result<()> {
    let endpoint = TokenEndpoint::start()?;
    for (secret, scope, cause) in
        [("wrong", OAUTH_SCOPE, "invalid_client"), (CLIENT_SECRET, "other", "insufficient_scope")]
    {
        let connection = connection(&endpoint, secret, scope)?;
        let by_librdkafka = Admin::open(&connection, Duration::from_secs(8))?.brokers().await.unwrap_err();
        let by_quota_client = ProducerQuotas::new(connection, TIMEOUT).describe("").await.unwrap_err();
        for error in [by_librdkafka, by_quota_client] {
            ensure!(error.reason() == "KafkaUnauthenticated" && error.to_string().contains(cause), "{error}");
        }
    }
    Ok(())
}
