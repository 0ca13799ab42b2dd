//! `spec.agents[].replicate.authorize`: checks a client before its request is ordered.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::tls::ClientTls;

/// A forward-auth endpoint. It receives a GET with the client's headers, and a 2xx response admits the request.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.path) != has(self.url)")
    .message("exactly one of authorize.path and authorize.url must be set. Use path for the application itself, or url for another service."))]
pub struct Authorize {
    /// A path of the local application. Must begin with `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("self.startsWith('/')").message("authorize.path must begin with /"))]
    pub path: Option<String>,
    /// The `http://` or `https://` URL of another service.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+([/?][^# ]*)?$')")
        .message("authorize.url must be http://HOST[:PORT][/PATH] or https://..., without credentials"))]
    pub url: Option<String>,
    /// Certificates for an `https://` URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
    /// Up to 16 headers, such as `X-User`, that are copied from the endpoint's response into the command. They
    /// are removed from every client request, so that no client can set them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 128), pattern(r"^[A-Za-z0-9_-]+$")))]
    pub identity_headers: Vec<String>,
    /// Up to 16 request headers, such as `X-Api-Key`, that carry credentials. Like `Authorization` and `Cookie`,
    /// they are sent to the endpoint, but stored in the log only if `storeHeaders` names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 128), pattern(r"^[A-Za-z0-9_-]+$")))]
    pub credential_headers: Vec<String>,
}
