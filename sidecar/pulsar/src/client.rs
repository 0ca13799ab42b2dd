//! Opens a client of the `pulsar` crate.
//!
//! Each producer and subscription has a client of its own and discards it after any error. The crate's retries are
//! off, because they would hide an outage from the caller.

use std::time::Duration;

use pulsar::{Authentication, ConnectionRetryOptions, OperationRetryOptions, Pulsar, TokioExecutor};

use crate::connection::Connection;
use crate::error::Error;

/// Timeout for each operation, including the connection that it needs.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(8);
/// Interval between pings, which detect a broker that is gone without closing its connections.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Connects, and checks that `topic` is not partitioned.
pub(crate) async fn open(connection: &Connection, topic: &str) -> Result<Pulsar<TokioExecutor>, Error> {
    let mut builder = Pulsar::builder(&connection.service_url, TokioExecutor)
        .with_connection_retry_options(ConnectionRetryOptions {
            max_retries: 0,
            connection_timeout: TIMEOUT / 2,
            keep_alive: KEEP_ALIVE,
            ..ConnectionRetryOptions::default()
        })
        .with_operation_retry_options(OperationRetryOptions {
            operation_timeout: TIMEOUT,
            retry_delay: Duration::from_millis(100),
            max_retries: Some(0),
        });
    if let Some(token) = &connection.token {
        builder =
            builder.with_auth(Authentication { name: "token".into(), data: token.0.clone().into_bytes() });
    }
    if let Some(ca) = &connection.ca {
        builder = builder.with_certificate_chain(ca.clone().into_bytes());
    }
    let failed = |error| Error::of(topic, &error);
    let client = Box::pin(builder.build()).await.map_err(failed)?;
    match Box::pin(client.lookup_partitioned_topic_number(topic)).await.map_err(failed)? {
        0 => Ok(client),
        _ => Err(partitioned(topic)),
    }
}

pub(crate) fn partitioned(topic: &str) -> Error {
    Error::Invalid(format!(
        "topic {topic} is partitioned, but a total order requires a non-partitioned topic"
    ))
}

/// Runs an operation that writes nothing, with a timeout.
pub(crate) async fn with_timeout<T>(
    topic: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::time::timeout(TIMEOUT, work).await.unwrap_or_else(|_| Err(Error::timeout(topic)))
}
