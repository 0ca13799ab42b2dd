//! Committed offsets while a group's coordinator moves. librdkafka's mock broker injects the errors, because real
//! brokers return them only briefly.

use std::time::Duration;

use decree_kafka::{Admin, Connection};
use rdkafka::mocking::{MockCluster, MockCoordinator};
use rdkafka::types::RDKafkaApiKey::OffsetFetch;
use rdkafka::types::RDKafkaRespErr::{
    RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS as LOADING, RD_KAFKA_RESP_ERR_NOT_COORDINATOR as MOVED,
};

#[tokio::test]
async fn the_query_is_retried_until_the_coordinator_is_ready() {
    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("log", 1, 1).unwrap();
    cluster.request_errors(OffsetFetch, &[MOVED, LOADING, MOVED]);
    let connection = Connection::plain([cluster.bootstrap_servers()], "test");
    let admin = Admin::open(&connection, Duration::from_secs(30)).unwrap();
    assert_eq!(admin.committed("agent", "log").await, Ok(None));
}

#[tokio::test]
async fn a_coordinator_that_keeps_moving_is_a_retryable_error() {
    let cluster = MockCluster::new(1).unwrap();
    cluster.request_errors(OffsetFetch, &[MOVED; 100]);
    let connection = Connection::plain([cluster.bootstrap_servers()], "test");
    let admin = Admin::open(&connection, Duration::from_secs(1)).unwrap();
    let error = admin.committed("agent", "log").await.unwrap_err();
    assert!(error.retryable(), "{error:?}");
}

#[tokio::test]
async fn a_coordinator_that_returns_after_a_timeout_does_not_abort_the_process() {
    let cluster = MockCluster::new(2).unwrap();
    cluster.create_topic("log", 1, 1).unwrap();
    cluster.coordinator(MockCoordinator::Group("agent".into()), 2).unwrap();
    cluster.broker_down(2).unwrap();
    let connection = Connection::plain(cluster.bootstrap_servers().split(',').take(1), "test");
    let admin = Admin::open(&connection, Duration::from_secs(5)).unwrap();
    let error = admin.committed("agent", "log").await.unwrap_err();
    assert!(error.retryable(), "{error:?}");

    cluster.broker_up(2).unwrap();
    assert_eq!(admin.committed("agent", "log").await, Ok(None));
}
