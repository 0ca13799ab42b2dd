//! `spec.agents[].replicate.authorize`: checks a client before its request is ordered.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::tls::ClientTls;

/// Token verification or a forward-auth endpoint. An endpoint receives a GET with the client's headers, and a 2xx
/// response admits the request.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("[has(self.jwt), has(self.path), has(self.url), has(self.anyone) && self.anyone].exists_one(x, x)")
    .message("exactly one of authorize.jwt, authorize.path and authorize.url must be set, or else anyone: true. Use jwt for bearer tokens, path for the application itself, or url for another service."))]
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
    /// Certificates for an `https://` URL, including that of `jwt.issuer` or `jwt.jwksUrl`.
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
    /// Verifies the client's bearer token in the sidecar. Cannot be combined with `path`, `url`, `identityHeaders` or
    /// `credentialHeaders`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwt: Option<Jwt>,
    /// Admits every client, although the class has `app.deliverHeaders`. Cannot be combined with another field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anyone: bool,
}

impl Authorize {
    /// `{anyone: true}`.
    pub fn anyone() -> Self {
        Self { anyone: true, ..Self::default() }
    }

    /// Whether clients present ServiceAccount tokens of the engine's own cluster.
    pub fn uses_service_accounts(&self) -> bool {
        self.jwt.as_ref().is_some_and(|jwt| jwt.issuer.is_none() && jwt.jwks_url.is_none())
    }
}

/// The JSON Web Tokens that admit a request.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Jwt {
    /// The `aud` claim must have one of these 1 to 16 values. Choose one that no other service accepts.
    #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 256)))]
    pub audiences: Vec<String>,
    /// The `sub` claim must match one of these 1 to 64 values, such as `system:serviceaccount:shop:writer`. A final `*`
    /// matches any suffix.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 512)))]
    pub subjects: Vec<String>,
    /// The exact `iss` claim. Default: the issuer of this cluster's ServiceAccount tokens, whose keys come from
    /// the API server. If you add `jwt` without an issuer, existing pods with `automountServiceAccountToken:
    /// false` refuse writes until you restart them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub issuer: Option<String>,
    /// The URL of the issuer's keys. Requires `issuer`. Default: found through OpenID Connect discovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub jwks_url: Option<String>,
    /// The command's header for the subject. It is removed from every client request, so that no client can set it.
    /// Default: X-Forwarded-User.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128), pattern(r"^[A-Za-z0-9_-]+$"))]
    pub subject_header: Option<String>,
}
