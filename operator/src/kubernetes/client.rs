//! The Kubernetes API client and the cluster's identity.

use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::client::ClientBuilder;
use kube::{Api, Client, Config, ResourceExt};
use tower::limit::ConcurrencyLimitLayer;
use tower::timeout::TimeoutLayer;

/// Maximum concurrent API requests. Each uses its own connection, whose buffers stay allocated for 90
/// seconds. More would not help, because the API server is the bottleneck.
const MAX_CONCURRENT_REQUESTS: usize = 12;
/// Without a timeout, requests to an API server that silently disappeared would occupy every slot.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Builds a client with a concurrency limit and a request timeout. Requests that must not queue, such as
/// lease renewals, need their own client.
///
/// # Errors
/// Fails if no Kubernetes client configuration is found.
pub(crate) async fn limited_client() -> Result<Client, kube::Error> {
    let config = Config::infer().await.map_err(kube::Error::InferConfig)?;
    let client = ClientBuilder::try_from(config)?.with_layer(&TimeoutLayer::new(REQUEST_TIMEOUT));
    Ok(client.with_layer(&ConcurrencyLimitLayer::new(MAX_CONCURRENT_REQUESTS)).build())
}

/// The UID of the `kube-system` namespace, used as the cluster's ID.
///
/// # Errors
/// Fails if the API request fails.
pub async fn uid(client: &Client) -> Result<String, kube::Error> {
    let system = Api::<Namespace>::all(client.clone()).get("kube-system").await?;
    Ok(system.uid().unwrap_or_default())
}

/// A client for a fake API server implemented by `app`.
#[cfg(test)]
pub(crate) async fn client_of(app: axum::Router) -> Client {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, app).await });
    Client::try_from(kube::Config::new(format!("http://{address}").parse().unwrap())).unwrap()
}
