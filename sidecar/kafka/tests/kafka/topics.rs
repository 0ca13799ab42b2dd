//! Topic administration: descriptions are accurate, and configuration updates change only the given keys.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_kafka::{Admin, Connection, Error, NewTopic, Right};

use crate::cluster::{TestCluster, unique};

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_topic_is_described_with_its_id_partitions_and_replication() {
    let kafka = TestCluster::new();
    let name = unique("describe");
    assert_eq!(kafka.admin.topic(&name).await, Ok(None));
    kafka.create_topic(&name, 2).await;
    let topic = kafka.admin.topic(&name).await.expect("describe").expect("the topic exists");
    assert_eq!((topic.partitions, topic.replication, topic.has_leader), (2, 1, true));
    assert_eq!(topic.id.len(), 22, "{}", topic.id);
    assert_eq!(
        kafka.admin.check_acls(&name, &[Right::Read, Right::Write]).await,
        Ok(()),
        "the topic has no ACLs"
    );
    assert!(kafka.admin.brokers().await.expect("list brokers") >= 1);
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_recreated_topic_has_a_new_id() {
    let kafka = TestCluster::new();
    let name = unique("again");
    let first = kafka.create_topic(&name, 1).await;
    assert_eq!(kafka.wait_created(&name).await, first, "the ID is stable");
    kafka.admin.delete_topic(&name).await.expect("delete");
    kafka.wait_deleted(&name).await;
    assert_ne!(kafka.create_topic(&name, 1).await, first);
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn admin_calls_report_existing_and_missing_topics() {
    let kafka = TestCluster::new();
    let name = kafka.topic("exists").await;
    let topic = NewTopic { partitions: 1, replication: 1, config: BTreeMap::new() };
    let again = kafka.admin.create_topic(&name, &topic).await;
    assert!(matches!(again, Err(Error::TopicExists { .. })), "{again:?}");
    assert_eq!(kafka.admin.is_topic_taken(&name).await, Ok(true));
    assert_eq!(kafka.admin.is_topic_taken(&unique("missing")).await, Ok(false), "the check creates no topic");
    let missing = kafka.admin.delete_topic(&unique("missing")).await;
    assert!(matches!(missing, Err(Error::TopicMissing { .. })), "{missing:?}");
    let missing = kafka.admin.topic_config(&unique("missing")).await;
    assert!(matches!(missing, Err(Error::TopicMissing { .. })), "{missing:?}");
    let missing = kafka.admin.watermarks(&unique("missing")).await;
    assert!(matches!(missing, Err(Error::TopicMissing { .. })), "{missing:?}");
}

/// Any broker may respond, so the test creates many topics to hit one that lags. The controller never lags.
#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn the_controller_reports_creation_and_deletion_immediately() {
    let kafka = TestCluster::new();
    let topic = NewTopic { partitions: 1, replication: 1, config: BTreeMap::new() };
    let mut lagging = 0;
    for _ in 0..30 {
        let name = unique("controller");
        kafka.admin.create_topic(&name, &topic).await.expect("create");
        let described = kafka.admin.topic_config(&name).await;
        lagging += usize::from(matches!(described, Err(Error::TopicMissing { .. })));
        assert_eq!(kafka.admin.is_topic_taken(&name).await, Ok(true));
        kafka.wait_created(&name).await;
        kafka.admin.topic_config(&name).await.expect("every broker knows it now");
        kafka.admin.delete_topic(&name).await.expect("delete");
        assert_eq!(kafka.admin.is_topic_taken(&name).await, Ok(false));
    }
    println!("{lagging} of 30 times the queried broker did not know the topic yet");
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn too_many_replicas_and_invalid_configuration_are_rejected() {
    let kafka = TestCluster::new();
    let many = NewTopic { partitions: 1, replication: 30, config: BTreeMap::new() };
    let result = kafka.admin.create_topic(&unique("replicas"), &many).await;
    assert!(matches!(result, Err(Error::Invalid { .. })), "{result:?}");
    let config = BTreeMap::from([("retention.ms".to_owned(), "soon".to_owned())]);
    let bad = NewTopic { partitions: 1, replication: 1, config };
    let result = kafka.admin.create_topic(&unique("config"), &bad).await;
    assert!(matches!(&result, Err(Error::Invalid { detail, .. }) if detail.contains("soon")), "{result:?}");
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn setting_one_configuration_entry_leaves_the_others_unchanged() {
    let kafka = TestCluster::new();
    let name = unique("config");
    let config = BTreeMap::from([
        ("retention.ms".to_owned(), "3600000".to_owned()),
        ("message.timestamp.type".to_owned(), "LogAppendTime".to_owned()),
    ]);
    kafka
        .admin
        .create_topic(&name, &NewTopic { partitions: 1, replication: 1, config })
        .await
        .expect("create");
    kafka.wait_created(&name).await;

    let change = BTreeMap::from([("retention.ms".to_owned(), "-1".to_owned())]);
    kafka.admin.set_topic_config(&name, &change).await.expect("set");

    let mut config = kafka.admin.topic_config(&name).await.expect("describe");
    for _ in 0..50 {
        if config["retention.ms"].value.as_deref() == Some("-1") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
        config = kafka.admin.topic_config(&name).await.expect("describe");
    }
    assert_eq!(config["retention.ms"].value.as_deref(), Some("-1"));
    assert!(!config["retention.ms"].is_default);
    assert_eq!(config["message.timestamp.type"].value.as_deref(), Some("LogAppendTime"));
    assert!(!config["message.timestamp.type"].is_default);
    assert_eq!(config["cleanup.policy"].value.as_deref(), Some("delete"));
    assert!(config["cleanup.policy"].is_default);

    let wrong = BTreeMap::from([("retention.ms".to_owned(), "soon".to_owned())]);
    let result = kafka.admin.set_topic_config(&name, &wrong).await;
    assert!(matches!(&result, Err(Error::Invalid { detail, .. }) if detail.contains("soon")), "{result:?}");
}

/// Makes one call of each kind, and returns their errors.
async fn failing_calls(admin: &Admin) -> [Error; 4] {
    [
        admin.topic("t").await.map(|_| ()),
        admin.topic_config("t").await.map(|_| ()),
        admin.watermarks("t").await.map(|_| ()),
        admin.committed("g", "t").await.map(|_| ()),
    ]
    .map(|result| result.expect_err("no broker is listening"))
}

#[tokio::test]
async fn admin_calls_fail_in_time_and_name_the_unreachable_brokers() {
    let connection = Connection::plain(["127.0.0.1:1"], "test");
    let open = |timeout| Admin::open(&connection, timeout).expect("the settings are valid");
    let calls = async {
        for error in failing_calls(&open(Duration::from_secs(1))).await {
            assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
            assert!(error.to_string().contains("127.0.0.1:1"), "{error}");
        }
        // This takes minutes if any call falls back to librdkafka's socket timeout.
        let admin = open(Duration::from_millis(20));
        for _ in 0..15 {
            failing_calls(&admin).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), calls).await.expect("every call uses the client's timeout");
}
