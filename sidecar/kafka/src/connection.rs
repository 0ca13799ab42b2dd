//! Connection settings: bootstrap servers, TLS and SASL.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

#[cfg(feature = "client")]
use crate::error::{Error, Result};

/// Settings shared by all clients of one Kafka cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Connection {
    /// At least one `host:port`.
    pub bootstrap_servers: Vec<String>,
    /// The client ID, which brokers use for logging and quotas.
    pub client_id: String,
    /// TLS settings, if the listener uses TLS.
    pub tls: Option<Tls>,
    /// SASL credentials, if the listener requires them.
    pub sasl: Option<Sasl>,
}

/// TLS settings. Broker host names are always verified.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tls {
    /// The PEM CA bundle. Defaults to the system's.
    pub ca: Option<String>,
    /// Client certificate for mutual TLS.
    pub client: Option<ClientCertificate>,
}

/// A PEM certificate and its key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientCertificate {
    /// The certificate, followed by any intermediates.
    pub certificate: String,
    /// The unencrypted private key.
    pub key: String,
}

/// SASL credentials.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sasl {
    pub mechanism: Mechanism,
    /// With [`Mechanism::OAuthBearer`], the client ID.
    pub username: String,
    /// With [`Mechanism::OAuthBearer`], the client secret.
    pub password: String,
    /// Required with [`Mechanism::OAuthBearer`], and ignored otherwise.
    pub oauth: Option<OAuth>,
}

/// How to get an access token with the OAuth 2.0 client credentials grant.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OAuth {
    /// The token endpoint, or [`Self::aws_iam_url`].
    pub token_url: String,
    /// The `scope` parameter of the request.
    pub scope: Option<String>,
    /// The `audience` parameter of the request.
    pub audience: Option<String>,
    /// The PEM CA bundle for the token endpoint. Defaults to the system's.
    pub ca: Option<String>,
    /// SASL extensions, which are sent to the brokers with the token.
    pub extensions: BTreeMap<String, String>,
}

impl OAuth {
    const AWS_IAM_SCHEME: &str = "aws-msk-iam://";

    /// The `token_url` with which the client signs its own tokens for Amazon MSK in `region`. The user name and the
    /// password are then an access key, or empty for the pod's identity.
    pub fn aws_iam_url(region: &str) -> String {
        format!("{}{region}", Self::AWS_IAM_SCHEME)
    }

    /// The region, if `token_url` is an [`Self::aws_iam_url`].
    pub fn aws_region(token_url: &str) -> Option<&str> {
        token_url.strip_prefix(Self::AWS_IAM_SCHEME)
    }
}

/// The URL of the AWS Security Token Service in a region.
pub fn sts_endpoint(region: &str) -> String {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    format!("https://sts.{region}.{domain}")
}

/// A SASL mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// Sends the password as is. Requires TLS.
    Plain,
    ScramSha256,
    ScramSha512,
    OAuthBearer,
}

impl Mechanism {
    /// Returns Kafka's name for the mechanism.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }
}

// These `Debug` implementations keep keys and passwords out of logs.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ca, client } = self;
        f.debug_struct("Tls").field("ca", &ca.is_some()).field("client", &client.is_some()).finish()
    }
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCertificate").finish_non_exhaustive()
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { mechanism, username, password: _, oauth } = self;
        f.debug_struct("Sasl")
            .field("mechanism", mechanism)
            .field("username", username)
            .field("token_url", &oauth.as_ref().map(|oauth| &oauth.token_url))
            .finish_non_exhaustive()
    }
}

impl Connection {
    /// Creates settings without TLS or authentication.
    pub fn plain<S: Into<String>>(
        bootstrap_servers: impl IntoIterator<Item = S>,
        client_id: impl Into<String>,
    ) -> Self {
        Self {
            bootstrap_servers: bootstrap_servers.into_iter().map(Into::into).collect(),
            client_id: client_id.into(),
            tls: None,
            sasl: None,
        }
    }

    /// Sets the TLS and SASL settings.
    #[must_use]
    pub fn secured(self, tls: Option<Tls>, sasl: Option<Sasl>) -> Self {
        Self { tls, sasl, ..self }
    }

    /// Returns the bootstrap servers as a comma-separated list.
    pub fn brokers(&self) -> String {
        self.bootstrap_servers.join(",")
    }
}

#[cfg(feature = "client")]
impl Connection {
    /// Returns the value for `security.protocol`.
    pub(crate) fn protocol(&self) -> &'static str {
        match (&self.tls, &self.sasl) {
            (None, None) => "plaintext",
            (Some(_), None) => "ssl",
            (None, Some(_)) => "sasl_plaintext",
            (Some(_), Some(_)) => "sasl_ssl",
        }
    }

    /// Validates the settings. librdkafka would accept an empty broker list and wait silently.
    pub(crate) fn check(&self) -> Result<()> {
        let invalid = |detail: String| Error::Invalid { attempt: "connect to Kafka".into(), detail };
        if self.bootstrap_servers.is_empty() {
            return Err(invalid("no bootstrap server is configured".into()));
        }
        for server in &self.bootstrap_servers {
            if server.is_empty() || server.contains([',', '\0']) || server.contains(char::is_whitespace) {
                return Err(invalid(format!("invalid bootstrap server {server:?}: expected host:port")));
            }
        }
        if self.tls.is_none() && self.sasl.as_ref().is_some_and(|sasl| sasl.mechanism == Mechanism::Plain) {
            return Err(invalid("SASL PLAIN sends the password in clear text and requires TLS".into()));
        }
        if self
            .sasl
            .as_ref()
            .is_some_and(|sasl| sasl.mechanism == Mechanism::OAuthBearer && sasl.oauth.is_none())
        {
            return Err(invalid("SASL OAUTHBEARER requires a token endpoint".into()));
        }
        Ok(())
    }
}

/// Delivery timeout and queue limits of a producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerSettings {
    /// Timeout for each attempt. No retry starts after this much time in total.
    pub delivery_limit: Duration,
    /// Maximum number of outstanding records before appends fail with `QueueFull`.
    pub queue_records: u32,
    /// Maximum outstanding size in KiB before appends fail with `QueueFull`.
    pub queue_kbytes: u32,
}

impl Default for ProducerSettings {
    fn default() -> Self {
        Self { delivery_limit: Duration::from_secs(5), queue_records: 10_000, queue_kbytes: 8 * 1024 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_servers_are_joined_with_commas() {
        assert_eq!(Connection::plain(["a:1", "b:2"], "x").brokers(), "a:1,b:2");
    }

    #[test]
    fn an_empty_or_malformed_server_list_is_rejected() {
        assert!(Connection::plain(["a:1"], "x").check().is_ok());
        for servers in [vec![], vec![""], vec!["a:1,b:2"], vec!["a :1"]] {
            let result = Connection::plain(servers, "x").check();
            assert!(matches!(result, Err(Error::Invalid { .. })), "{result:?}");
        }
    }

    #[test]
    fn sasl_plain_requires_tls_and_debug_output_omits_the_password() {
        let sasl = |mechanism| {
            let sasl = Sasl { mechanism, username: "name".into(), password: "secret".into(), oauth: None };
            Connection::plain(["a:1"], "x").secured(None, Some(sasl))
        };
        assert!(sasl(Mechanism::ScramSha512).check().is_ok());
        let plain = sasl(Mechanism::Plain);
        assert!(plain.check().is_err());
        let tls = Tls { ca: None, client: None };
        let over_tls = plain.clone().secured(Some(tls), plain.sasl);
        assert!(over_tls.check().is_ok());
        assert!(!format!("{over_tls:?}").contains("secret"), "{over_tls:?}");
    }
}
