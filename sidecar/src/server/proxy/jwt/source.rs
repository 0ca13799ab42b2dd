//! Fetches the keys of an OpenID Connect issuer or of the Kubernetes API server. No URL ever comes from a token.

use std::path::Path;

use axum::body::{Body, to_bytes};
use decree_kafka::Tls;
use decree_wire::pod::env;
use http::{Request, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::keys::KeySet;
use super::report::quote;
use crate::config::credentials::LoadedJwt;
use crate::util::https;
use crate::util::task::spawn_blocking;

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
/// Where Kubernetes mounts a pod's credentials. It serves pods that were injected before `authorize.jwt` was set.
const AUTOMOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const MAX_RESPONSE_BYTES: usize = 256 << 10;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

#[derive(Clone, Debug)]
pub(super) struct Source {
    issuer: Option<String>,
    jwks_url: Option<String>,
    tls: Tls,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

struct Client {
    tls: Tls,
    /// Set for the API server, which is never reached through `HTTPS_PROXY`.
    token: Option<String>,
}

impl Source {
    pub(super) fn new(LoadedJwt { settings, tls }: &LoadedJwt) -> Self {
        Self { issuer: settings.issuer.clone(), jwks_url: settings.jwks_url.clone(), tls: tls.clone() }
    }

    pub(super) fn matches(&self, LoadedJwt { settings, tls }: &LoadedJwt) -> bool {
        self.issuer == settings.issuer && self.jwks_url == settings.jwks_url && self.tls == *tls
    }

    pub(super) async fn fetch(self) -> Result<KeySet, String> {
        let Some(issuer) = self.issuer else {
            return fetch_from_api_server().await;
        };
        let client = Client { tls: self.tls, token: None };
        let url = match self.jwks_url {
            Some(url) => url,
            None => discover(&client, &issuer).await?,
        };
        KeySet::parse(issuer, &client.get(&url).await?)
    }
}

/// Returns the URL of the issuer's keys.
async fn discover(client: &Client, issuer: &str) -> Result<String, String> {
    let url = format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/'));
    let found: Discovery = client.get(&url).await?;
    if found.issuer != issuer {
        return Err(format!(
            "{url} names the issuer {}, but jwt.issuer is {}; make them equal",
            quote(&found.issuer),
            quote(issuer)
        ));
    }
    if !issuer.starts_with("http://") && !found.jwks_uri.starts_with("https://") {
        return Err(format!("{url} has a jwks_uri without https; set jwt.jwksUrl"));
    }
    Ok(found.jwks_uri)
}

async fn fetch_from_api_server() -> Result<KeySet, String> {
    let variable = |name: &str| {
        std::env::var(name).map_err(|_| format!("{name} is not set; outside Kubernetes, set jwt.issuer"))
    };
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    // Read for each fetch, because the kubelet rotates both.
    let ca = read_credential("ca.crt").await?;
    let token = read_credential("token").await?;
    let client = Client { tls: Tls { ca: Some(ca), client: None }, token: Some(token) };
    let advise = |error: String| format!("{error}; run decree check");
    let found: Discovery =
        client.get(&format!("https://{host}:{port}{DISCOVERY_PATH}")).await.map_err(advise)?;
    // `jwks_uri` is for clients outside the cluster. It may be unreachable, and must not receive the token.
    let jwks = client.get(&format!("https://{host}:{port}/openid/v1/jwks")).await.map_err(advise)?;
    KeySet::parse(found.issuer, &jwks)
}

async fn read_credential(name: &str) -> Result<String, String> {
    let directory = std::env::var(env::SERVICE_ACCOUNT).unwrap_or_else(|_| AUTOMOUNT.into());
    let path = Path::new(&directory).join(name);
    tokio::fs::read_to_string(&path).await.map_err(|error| {
        format!("cannot read {}: {error}; recreate the pod if it predates that setting", path.display())
    })
}

impl Client {
    async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, String> {
        // The error is logged, and a query may hold a secret.
        let shown = url.split('?').next().unwrap_or_default();
        self.request(url).await.map_err(|error| format!("GET {shown}: {error:#}"))
    }

    async fn request<T: DeserializeOwned>(&self, url: &str) -> anyhow::Result<T> {
        let mut request =
            Request::get(url).header(header::ACCEPT, "*/*").header(header::USER_AGENT, "decree");
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.trim()));
        }
        let request = request.body(Body::empty())?;
        let build = if self.token.is_some() { https::client } else { https::proxied_client };
        let uri = request.uri().clone();
        let tls = self.tls.clone();
        // This may read the system's CA bundle.
        let client = spawn_blocking(move || build(&uri, &tls)).await?.map_err(anyhow::Error::msg)?;
        let (head, body) = client.request(request).await?.into_parts();
        anyhow::ensure!(head.status.is_success(), "status {}", head.status);
        let body = to_bytes(Body::new(body), MAX_RESPONSE_BYTES).await?;
        Ok(serde_json::from_slice(body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&body))?)
    }
}
