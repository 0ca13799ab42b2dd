//! Connects to the Redis primary, directly or through Sentinel.

use std::time::Duration;

use decree_wire::document::features::{Login, Sentinel};
use redis::aio::MultiplexedConnection;
use redis::sentinel::{SentinelClientBuilder, SentinelServerType};
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, ConnectionAddr, ConnectionInfo, IntoConnectionInfo,
    RedisResult, TlsCertificates, TlsMode,
};

use super::settings::Settings;

/// Timeout for a round trip with little data. After it, Redis counts as unavailable.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for connecting, including discovery through Sentinel.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn connect(settings: &Settings) -> Result<MultiplexedConnection, String> {
    let connecting = async {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(CONNECT_TIMEOUT / 2))
            .set_response_timeout(Some(RESPONSE_TIMEOUT));
        primary(settings).await?.get_multiplexed_async_connection_with_config(&config).await
    };
    match tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(connecting)).await {
        Ok(connection) => connection.map_err(|error| error.to_string()),
        Err(_) => Err("connecting timed out".into()),
    }
}

async fn primary(settings: &Settings) -> RedisResult<Client> {
    let redis = &settings.configured.redis;
    let info = redis.url.as_str().into_connection_info()?;
    let certificates = matches!(info.addr(), ConnectionAddr::TcpTls { .. }).then(|| TlsCertificates {
        root_cert: settings.tls.ca.clone().map(String::into_bytes),
        client_tls: settings.tls.client.clone().map(|client| ClientTlsConfig {
            client_cert: client.certificate.into_bytes(),
            client_key: client.key.into_bytes(),
        }),
    });
    if let Some(sentinel) = &redis.sentinel {
        return discover_primary(settings, sentinel, &info, certificates).await;
    }
    let mut login = info.redis_settings().clone();
    if let Some(Login { username, password }) = &settings.login {
        login = username.iter().fold(login.set_password(password), |login, name| login.set_username(name));
    }
    let info = info.set_redis_settings(login);
    match certificates {
        Some(certificates) => Client::build_with_tls(info, certificates),
        None => Client::open(info),
    }
}

async fn discover_primary(
    settings: &Settings,
    sentinel: &Sentinel,
    first: &ConnectionInfo,
    certificates: Option<TlsCertificates>,
) -> RedisResult<Client> {
    let scheme = if certificates.is_some() { "rediss" } else { "redis" };
    let mut addresses = vec![first.addr().clone()];
    for address in &sentinel.addresses {
        addresses.push(format!("{scheme}://{address}").into_connection_info()?.addr().clone());
    }
    let mut builder =
        SentinelClientBuilder::new(addresses, &sentinel.master_name, SentinelServerType::Master)?
            .set_client_to_redis_db(first.redis_settings().db());
    if let Some(Login { username, password }) = &settings.login {
        builder = builder.set_client_to_redis_password(password);
        builder = username.iter().fold(builder, SentinelClientBuilder::set_client_to_redis_username);
    }
    if let Some(Login { username, password }) = &settings.sentinel_login {
        builder = builder.set_client_to_sentinel_password(password);
        builder = username.iter().fold(builder, SentinelClientBuilder::set_client_to_sentinel_username);
    }
    if let Some(certificates) = certificates {
        builder = builder
            .set_client_to_redis_tls_mode(TlsMode::Secure)
            .set_client_to_redis_certificates(certificates.clone())
            .set_client_to_sentinel_tls_mode(TlsMode::Secure)
            .set_client_to_sentinel_certificates(certificates);
    }
    builder.build()?.async_get_client().await
}
