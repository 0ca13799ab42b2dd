//! Opens connections, and sends a single request to the first bootstrap server that can serve it.

use std::sync::Arc;

use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::channel::Channel;
use super::decoder::Decoder;
use super::failure::Failure;
use super::request::Request;
use super::sasl;
use crate::connection::Connection;
use crate::error::{Attempt, Error, Result};
use crate::tls;

/// The port of a bootstrap server that names none, as in librdkafka.
const DEFAULT_PORT: u16 = 9092;

/// Sends an idempotent request and parses its response. Each server gets `attempt.timeout` for the whole
/// exchange, from name resolution to the last byte of the response.
pub(crate) async fn request<R: Request, T>(
    connection: &Connection,
    attempt: Attempt,
    request: &R,
    parse: impl Fn(Decoder) -> Result<T, Failure>,
) -> Result<T> {
    connection.check()?;
    let connector = connector(connection, &attempt).await?;
    let mut reported = Failure::Timeout;
    for server in &connection.bootstrap_servers {
        let exchange = async { open::<R>(connection, connector.as_ref(), server).await?.call(request).await };
        let response = tokio::time::timeout(attempt.timeout, Box::pin(exchange)).await;
        match response.unwrap_or(Err(Failure::Timeout)).and_then(&parse) {
            Ok(parsed) => return Ok(parsed),
            Err(failure) if failure.is_cluster_wide() => return Err(failure.into_error(attempt)),
            Err(failure) => {
                tracing::debug!(server, ?failure, "failed to {}", attempt.action);
                // One unreachable broker must not mask another broker's more specific error.
                if reported.is_network() {
                    reported = failure;
                }
            }
        }
    }
    Err(reported.into_error(attempt))
}

/// Connects to a broker that supports the request `R`, and authenticates.
pub(crate) async fn open<R: Request>(
    connection: &Connection,
    tls: Option<&TlsConnector>,
    server: &str,
) -> Result<Channel, Failure> {
    let mut channel = connect(server, tls, &connection.client_id).await?;
    check_version(&mut channel, R::KEY, R::VERSION).await?;
    if let Some(credentials) = &connection.sasl {
        sasl::authenticate(&mut channel, credentials).await?;
    }
    Ok(channel)
}

pub(crate) async fn connector(connection: &Connection, attempt: &Attempt) -> Result<Option<TlsConnector>> {
    let Some(settings) = connection.tls.clone() else { return Ok(None) };
    let building = tokio::task::spawn_blocking(move || tls::config(&settings));
    let attempt_name = attempt.action.clone();
    match tokio::time::timeout(attempt.timeout, building).await {
        Ok(Ok(Ok(config))) => Ok(Some(TlsConnector::from(Arc::new(config)))),
        Ok(Ok(Err(detail))) => Err(Error::Unusable { attempt: attempt_name, detail }),
        Ok(Err(_)) | Err(_) => {
            Err(Error::Failed { attempt: attempt_name, detail: "cannot load the TLS certificates".into() })
        }
    }
}

async fn connect(server: &str, tls: Option<&TlsConnector>, client_id: &str) -> Result<Channel, Failure> {
    let (host, port) = host_and_port(server);
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    let Some(tls) = tls else { return Ok(Channel::new(stream, client_id)) };
    let name = ServerName::try_from(host.to_owned())
        .map_err(|error| Failure::Untrusted(format!("{host}: {error}")))?;
    Ok(Channel::new(tls.connect(name, stream).await?, client_id))
}

fn host_and_port(server: &str) -> (&str, u16) {
    let split = server.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = split.unwrap_or((server, DEFAULT_PORT));
    (host.trim_matches(['[', ']']), port)
}

/// Asks whether the broker supports the request. One that does not would only close the connection.
async fn check_version(channel: &mut Channel, key: ApiKey, version: i16) -> Result<(), Failure> {
    let mut response = channel.call(&ApiVersionsRequest::default()).await?;
    Failure::check(response.i16()?, None)?;
    for _ in 0..response.length()? {
        let offered = response.i16()?;
        let min = response.i16()?;
        let max = response.i16()?;
        if offered == key as i16 && (min..=max).contains(&version) {
            return Ok(());
        }
    }
    Err(Failure::Unsupported(format!("{key:?} version {version}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_split_into_host_and_port() {
        assert_eq!(host_and_port("kafka-0.kafka:9093"), ("kafka-0.kafka", 9093));
        assert_eq!(host_and_port("[fd00::1]:9093"), ("fd00::1", 9093));
        assert_eq!(host_and_port("[fd00::1]"), ("fd00::1", DEFAULT_PORT));
        assert_eq!(host_and_port("kafka"), ("kafka", DEFAULT_PORT));
    }
}
