//! Loads the credential files that the sidecar configuration references: those of Kafka and Pulsar, peer
//! certificates, delivery headers and those of the optional features.

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_kafka::{ClientCertificate, Connection, Mechanism, OAuth, Sasl, Tls};
use decree_wire::document::capture::CaptureSettings;
use decree_wire::document::group::IdentityFiles;
use decree_wire::document::jwt::Jwt;
use decree_wire::document::local_api::{TOKEN_FILE, parse_token};
use decree_wire::document::snapshots::{AccessKey, S3};
use decree_wire::document::{self, Document};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::api_access::{self, ApiAccess};
use super::import;
use super::signing_key::SigningKeys;
use crate::backend::raft::peers::identity::Material;
use crate::backend::raft::peers::issuance::Issuer;
use crate::snapshot::settings::Bucket;

mod features;

pub use features::FeatureCredentials;

/// The loaded credentials. They are never logged.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// TLS settings for Kafka: the CA and an optional client certificate.
    pub tls: Option<Tls>,
    /// SASL username and password for Kafka.
    pub sasl: Option<Sasl>,
    /// The Pulsar connection settings.
    pub pulsar: Option<decree_pulsar::Connection>,
    /// The peer certificate, key and CAs, if provided as files.
    pub identity: Option<Material>,
    /// The issuer of the peer certificate, used if none is provided as files.
    pub issuer: Option<Issuer>,
    /// Headers added to every delivery to this pod's application.
    pub deliver_headers: HeaderMap,
    /// Certificates for this class's `authorize.url`.
    pub authorize_tls: Tls,
    /// Credentials for Redis, upstreams, the trace collector and S3.
    pub features: FeatureCredentials,
    /// This class's entry in [`Document::proxies`], shared with the requests that use it.
    pub(crate) capture: Arc<CaptureSettings>,
    /// [`CaptureSettings::jwt`] of this class.
    pub(crate) jwt: Option<Arc<LoadedJwt>>,
    /// [`Document::local_api`] for this class, with its token.
    pub(crate) api_access: Option<ApiAccess>,
    /// The key of the callers' hashes, which is not in the log. The engine's pods share it if they have the API's token.
    pub(crate) caller_key: [u8; 32],
}

/// A class's `authorize.jwt`, with the certificates for its issuer.
#[derive(Debug)]
pub(crate) struct LoadedJwt {
    pub(crate) settings: Jwt,
    pub(crate) tls: Tls,
}

/// Why a credential file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file does not exist. The operator reports the missing Secret in the engine's status.
    #[error("file {0} does not exist; the DecisionEngine's conditions name the missing Secret")]
    Missing(String),
    /// The file is not UTF-8, or its content is malformed.
    #[error("file {0} is invalid: {1}")]
    Invalid(String, String),
}

impl Credentials {
    /// Builds the connection settings for the brokers in `kafka`.
    pub fn connection(&self, kafka: &document::Kafka, client_id: String) -> Connection {
        let servers = kafka.bootstrap_servers.iter().cloned();
        Connection::plain(servers, client_id).secured(self.tls.clone(), self.sasl.clone())
    }
}

/// Loads the credentials that a pod of `class` needs, reading files through `read_sibling`. Ignores other classes'
/// files.
///
/// # Errors
/// If a file is missing or invalid.
pub fn load<'a>(
    document: &Document,
    class: Option<&str>,
    read_sibling: impl Fn(&str) -> Option<&'a [u8]>,
) -> Result<Credentials, Error> {
    let text = text_of(&read_sibling);
    let kafka = document.kafka.as_ref();
    let tls = kafka.and_then(|kafka| kafka.tls.as_ref()).map(|files| load_tls(files, &text)).transpose()?;
    let sasl =
        kafka.and_then(|kafka| kafka.sasl.as_ref()).map(|files| load_sasl(files, &text)).transpose()?;
    let pulsar = match &document.pulsar {
        None => None,
        Some(document::Pulsar { service_url, ca, token, .. }) => Some(decree_pulsar::Connection {
            service_url: service_url.clone(),
            ca: ca.as_ref().map(text).transpose()?,
            token: token
                .as_ref()
                .map(text)
                .transpose()?
                .map(|token| decree_pulsar::Token(token.trim().to_owned())),
        }),
    };
    let identity = match document.group.as_ref().and_then(|group| group.identity.as_ref()) {
        None => None,
        Some(IdentityFiles { authorities, certificate, key }) => Some(Material {
            authorities: text(authorities)?,
            certificate: text(certificate)?,
            key: text(key)?,
        }),
    };
    let issuer = match document.group.as_ref().and_then(|group| group.issuer.as_ref()) {
        None => None,
        Some(document::group::Issuer { address, authorities }) => {
            Some(Issuer { address: address.clone(), authorities: text(authorities)? })
        }
    };
    let deliver_headers = match document.class(class).and_then(|class| class.deliver_headers.as_ref()) {
        None => HeaderMap::new(),
        Some(name) => headers(name, &text(name)?)?,
    };
    let authorize = document.class(class).and_then(|class| class.proxy.authorize.as_ref()?.tls.as_ref());
    let authorize_tls = authorize.map(|files| load_tls(files, &text)).transpose()?.unwrap_or_default();
    let features = load_features(document, &text)?;
    let class = document.class(class).map(|class| class.name.as_str());
    let capture = Arc::new(class.and_then(|class| document.proxies.get(class)).cloned().unwrap_or_default());
    let jwt = capture.jwt.as_ref().map(|jwt| load_jwt(jwt, &text)).transpose()?.map(Arc::new);
    // A missing token is no error, because the sidecar would then keep an earlier, perhaps unrestricted configuration.
    let token = read_sibling(TOKEN_FILE).and_then(parse_token);
    let api_access = document.local_api.as_ref().map(|api| ApiAccess::new(api, document.class(class), token));
    let own_key = identity.as_ref().map(|identity| identity.key.as_str());
    let caller_key = api_access::hash(token.or(own_key).unwrap_or_default());
    Ok(Credentials {
        tls,
        sasl,
        pulsar,
        identity,
        issuer,
        deliver_headers,
        authorize_tls,
        features,
        capture,
        jwt,
        api_access,
        caller_key,
    })
}

/// Reads a referenced file as text.
type ReadText<'a> = &'a dyn Fn(&String) -> Result<String, Error>;

fn text_of<'a>(
    read_sibling: &impl Fn(&str) -> Option<&'a [u8]>,
) -> impl Fn(&String) -> Result<String, Error> + Copy {
    move |name| {
        let bytes = read_sibling(name).ok_or_else(|| Error::Missing(name.clone()))?;
        let text = String::from_utf8(bytes.to_vec());
        text.map_err(|error| Error::Invalid(name.clone(), error.utf8_error().to_string()))
    }
}

fn load_access_key(name: &String, text: ReadText<'_>) -> Result<AccessKey, Error> {
    let invalid = |_| Error::Invalid(name.clone(), "expected a JSON object with id and secret".into());
    serde_json::from_str(&text(name)?).map_err(invalid)
}

pub(super) fn load_bucket(s3: &S3, text: ReadText<'_>) -> Result<Bucket, Error> {
    let access_key = s3.access_key.as_ref().map(|name| load_access_key(name, text));
    let tls = s3.tls.as_ref().map(|files| load_tls(files, text)).transpose()?.unwrap_or_default();
    Ok(Bucket { s3: s3.clone(), access_key: access_key.transpose()?, tls })
}

fn load_jwt(settings: &Jwt, text: ReadText<'_>) -> Result<LoadedJwt, Error> {
    let tls = settings.tls.as_ref().map(|files| load_tls(files, text)).transpose()?.unwrap_or_default();
    Ok(LoadedJwt { settings: settings.clone(), tls })
}

fn load_tls(document::Tls { ca, client }: &document::Tls, text: ReadText<'_>) -> Result<Tls, Error> {
    let client = client.as_ref().map(|client| {
        Ok(ClientCertificate { certificate: text(&client.certificate)?, key: text(&client.key)? })
    });
    Ok(Tls { ca: ca.as_ref().map(text).transpose()?, client: client.transpose()? })
}

fn load_sasl(files: &document::Sasl, text: ReadText<'_>) -> Result<Sasl, Error> {
    let mechanism = match files.mechanism {
        document::Mechanism::Plain => Mechanism::Plain,
        document::Mechanism::ScramSha256 => Mechanism::ScramSha256,
        document::Mechanism::ScramSha512 => Mechanism::ScramSha512,
        document::Mechanism::OAuthBearer => Mechanism::OAuthBearer,
    };
    let oauth = files.oauth.clone().map(|document::OAuth { token_url, scope, audience, ca, extensions }| {
        Ok(OAuth { token_url, scope, audience, ca: ca.as_ref().map(text).transpose()?, extensions })
    });
    let username = text(&files.username)?;
    let password = text(&files.password)?;
    Ok(Sasl { mechanism, username, password, oauth: oauth.transpose()? })
}

fn load_features(document: &Document, text: ReadText<'_>) -> Result<FeatureCredentials, Error> {
    let features = &document.features;
    let tls =
        |files: &Option<document::Tls>| files.as_ref().map_or(Ok(Tls::default()), |f| load_tls(f, text));
    let login = |name: &String| {
        // The parser's message could quote the password.
        let invalid = |_| Error::Invalid(name.clone(), "expected a JSON object with a password".into());
        serde_json::from_str(&text(name)?).map_err(invalid)
    };
    let mut loaded = FeatureCredentials::default();
    if let Some(redis) = features.conflict_free.as_ref().map(|settings| &settings.redis) {
        loaded.redis_login = redis.login.as_ref().map(login).transpose()?;
        loaded.sentinel_login =
            redis.sentinel.as_ref().and_then(|s| s.login.as_ref()).map(login).transpose()?;
        loaded.redis_tls = tls(&redis.tls)?;
    }
    for upstream in &features.upstreams {
        loaded.upstream_tls.insert(upstream.name.clone(), tls(&upstream.tls)?);
    }
    if let Some(otlp) = features.telemetry.as_ref().map(|telemetry| &telemetry.otlp) {
        if let Some(name) = &otlp.headers {
            loaded.otlp_headers = headers(name, &text(name)?)?;
        }
        loaded.otlp_tls = tls(&otlp.tls)?;
    }
    if let Some(s3) = features.snapshots.as_ref().and_then(|snapshots| snapshots.s3.as_ref()) {
        let Bucket { access_key, tls, .. } = load_bucket(s3, text)?;
        loaded.s3_key = access_key;
        loaded.s3_tls = tls;
    }
    for bucket in &document.previous_buckets {
        loaded.previous_buckets.push(load_bucket(bucket, text)?);
    }
    for (upstream, file) in &document.upstream_headers {
        loaded.upstream_headers.insert(upstream.clone(), headers(file, &text(file)?)?);
    }
    for (upstream, egress) in &document.upstream_egress {
        if let Some(file) = egress.access_key() {
            loaded.upstream_keys.insert(upstream.clone(), load_access_key(file, text)?);
        }
    }
    let signing_keys = document.webhooks.iter().filter_map(|(name, webhook)| {
        Some((name.clone(), SigningKeys::parse(&text(webhook.signing_secret.as_ref()?).ok()?)?))
    });
    loaded.signing_keys = signing_keys.collect();
    let export = document.import.as_ref().and_then(|import| import.s3.as_ref());
    loaded.import = import::Settings {
        first_position: document.first_position(),
        object: export.map(|s3| load_bucket(s3, text)).transpose()?,
        accepted_replay: document.accept_replay,
    };
    Ok(loaded)
}

fn headers(file: &str, text: &str) -> Result<HeaderMap, Error> {
    let invalid = |why: String| Error::Invalid(file.to_owned(), why);
    let values: BTreeMap<String, String> =
        serde_json::from_str(text).map_err(|error| invalid(error.to_string()))?;
    let mut headers = HeaderMap::new();
    for (name, value) in values {
        let header = HeaderName::from_bytes(name.as_bytes()).map_err(|error| invalid(error.to_string()))?;
        let mut value = HeaderValue::from_str(&value).map_err(|error| invalid(error.to_string()))?;
        value.set_sensitive(true);
        headers.insert(header, value);
    }
    Ok(headers)
}
