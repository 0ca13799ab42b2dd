//! The test cluster's brokers replicate and authenticate. These tests need no Kubernetes.

mod oauth;

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::cluster::kafka;

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn records_stay_readable_while_a_broker_is_down() -> Result<()> {
    let cluster = TestCluster::brokers_of_test()?;
    let topic = format!("bed-{}", std::process::id());
    let create = ["--create", "--topic", &topic, "--partitions", "1", "--replication-factor", "3"];
    cluster.kafka_tool("kafka-topics", &create, None)?;
    let described = cluster.kafka_tool("kafka-topics", &["--describe", "--topic", &topic], None)?;
    ensure!(described.contains("ReplicationFactor: 3"), "{described}");

    cluster.kafka_tool("kafka-console-producer", &["--topic", &topic], Some("one\ntwo\n"))?;
    cluster.kill_broker(2)?;
    let consume = [
        "--topic",
        &topic,
        "--partition",
        "0",
        "--offset",
        "earliest",
        "--max-messages",
        "2",
        "--timeout-ms",
        "90000",
    ];
    let consumed = cluster.kafka_tool("kafka-console-consumer", &consume, None);
    cluster.start_broker(2)?;
    ensure!(consumed? == "one\ntwo\n", "the consumed records differ");
    cluster.kafka_tool("kafka-topics", &["--delete", "--topic", &topic], None)?;
    Ok(())
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn each_listener_accepts_valid_credentials_and_rejects_invalid_ones() -> Result<()> {
    let cluster = TestCluster::brokers_of_test()?;
    let at = |file: &str| cluster.kafka_certificates().join(file).display().to_string();
    let tls = format!("ssl.truststore.type=PEM\nssl.truststore.location={}\n", at("ca.crt"));
    let key = format!("ssl.keystore.type=PEM\nssl.keystore.location={}\n", at("client.pem"));
    let login = |module: &str, password: &str| {
        format!(
            "sasl.jaas.config=org.apache.kafka.common.security.{module} required username=\"{}\" password=\"{password}\";\n",
            kafka::USER.0
        )
    };
    let scram = |password: &str| {
        format!("sasl.mechanism=SCRAM-SHA-512\n{}", login("scram.ScramLoginModule", password))
    };
    let plain = format!("sasl.mechanism=PLAIN\n{}", login("plain.PlainLoginModule", kafka::USER.1));

    let list_topics = |port: u16, protocol: &str, settings: &str| {
        let file = tempfile::NamedTempFile::new()?;
        let limits = "default.api.timeout.ms=40000\nrequest.timeout.ms=10000\n";
        std::fs::write(file.path(), format!("security.protocol={protocol}\n{limits}{settings}"))?;
        let config = file.path().display().to_string();
        let servers = cluster.kafka_listeners(port);
        cluster.kafka_tool(
            "kafka-topics",
            &["--bootstrap-server", &servers, "--command-config", &config, "--list"],
            None,
        )
    };
    list_topics(kafka::TLS, "SSL", &tls)?;
    list_topics(kafka::MUTUAL_TLS, "SSL", &format!("{tls}{key}"))?;
    list_topics(kafka::SASL, "SASL_PLAINTEXT", &scram(kafka::USER.1))?;
    list_topics(kafka::SASL_TLS, "SASL_SSL", &format!("{tls}{plain}"))?;
    ensure!(
        list_topics(kafka::MUTUAL_TLS, "SSL", &tls).is_err(),
        "a client without a certificate was accepted"
    );
    ensure!(
        list_topics(kafka::SASL, "SASL_PLAINTEXT", &scram("wrong")).is_err(),
        "a wrong password was accepted"
    );
    Ok(())
}
