//! Copies the Secrets of Redis, buckets, upstreams, subscriptions, the trace collector and forward-auth endpoints into files
//! next to the sidecar configuration. No I/O.

use std::collections::BTreeSet;

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::bucket::Bucket;
use decree_crds::engine::conflict_free::LoginSecret;
use decree_crds::engine::tls::ClientTls;
use decree_wire::document::features::Login;
use decree_wire::document::snapshots::{AccessKey, Provider, S3, credential};
use decree_wire::document::{ClientCertificate, Tls};
use decree_wire::subscription::signing_keys;

use crate::model::conditions::Problem;
use crate::model::credentials::{self, Credentials, Secrets};

pub(crate) const REDIS_LOGIN: &str = "redis-login.json";
pub(crate) const SENTINEL_LOGIN: &str = "sentinel-login.json";
pub(crate) const OTLP_HEADERS: &str = "otlp-headers.json";

/// The name of the file with an upstream's headers.
pub(crate) fn upstream_headers(upstream: &str) -> String {
    format!("upstream-{upstream}-headers.json")
}

/// The name of the file with the key that signs an upstream's calls.
pub(crate) fn upstream_access_key(upstream: &str) -> String {
    format!("upstream-{upstream}-access-key.json")
}

/// The name of the file with the secret that signs a subscription's requests.
pub(crate) fn signing_secret(subscription: &str) -> String {
    format!("subscription-{subscription}-signing-secret")
}

/// A server that the sidecar can reach over TLS.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Server<'a> {
    Redis,
    Otlp,
    /// The server with the snapshots.
    Snapshots(Provider),
    /// The server with the export that the engine imports.
    Import(Provider),
    Upstream(&'a str),
    /// The forward-auth endpoint or the token issuer of a class.
    Authorize(&'a str),
}

impl Server<'_> {
    /// How the names of this server's files begin.
    fn file_prefix(self) -> String {
        match self {
            Self::Redis => "redis".to_owned(),
            Self::Otlp => "otlp".to_owned(),
            Self::Snapshots(provider) => provider.field().to_owned(),
            Self::Import(provider) => format!("import-{}", provider.field()),
            Self::Upstream(name) => format!("upstream-{name}"),
            Self::Authorize(class) => format!("authorize-{class}"),
        }
    }

    fn access_key_file(self) -> String {
        format!("{}-access-key.json", self.file_prefix())
    }

    /// A bucket on this server, as the sidecars read it.
    pub(crate) fn bucket(self, bucket: &Bucket) -> S3 {
        S3 {
            endpoint: bucket.endpoint.clone(),
            region: bucket.region.clone(),
            bucket: bucket.provider.qualify(&bucket.name),
            prefix: bucket.path.clone(),
            access_key: bucket.secret.as_ref().map(|_| self.access_key_file()),
            tls: bucket.tls.as_ref().map(|tls| self.tls_files(tls)),
        }
    }

    /// The names of the files for this server's certificates.
    pub(crate) fn tls_files(self, tls: &ClientTls) -> Tls {
        let prefix = self.file_prefix();
        let client = tls.client_secret.as_ref().map(|_| ClientCertificate {
            certificate: format!("{prefix}-client.crt"),
            key: format!("{prefix}-client.key"),
        });
        Tls { ca: tls.ca_secret.as_ref().map(|_| format!("{prefix}-ca.crt")), client }
    }

    fn field(self) -> String {
        match self {
            Self::Redis => "spec.conflictFree.redis".to_owned(),
            Self::Otlp => "spec.telemetry.otlp".to_owned(),
            Self::Snapshots(provider) => format!("spec.snapshots.{}", provider.field()),
            Self::Import(provider) => format!("spec.import.{}", provider.field()),
            Self::Upstream(name) => format!("spec.upstreams[{name}]"),
            Self::Authorize(class) => format!("spec.agents[{class}].replicate.authorize"),
        }
    }
}

/// A file, and where in the spec and in a Secret its content comes from.
struct Source<'a> {
    file: String,
    field: String,
    secret: &'a str,
    content: Content<'a>,
}

enum Content<'a> {
    Pem {
        key: &'a str,
    },
    Login {
        password_key: &'a str,
    },
    SigningSecret {
        key: &'a str,
    },
    Headers,
    AccessKey,
    /// The first of these keys that the Secret has.
    Credential {
        kinds: &'static [&'static str],
    },
}

/// The names of the Secrets that the optional features reference.
pub(super) fn secret_names(spec: &DecisionEngineSpec) -> BTreeSet<String> {
    let bucket = spec.bucket();
    let import = import_of(spec);
    sources(spec, bucket.as_ref(), import.as_ref())
        .into_iter()
        .map(|source| source.secret.to_owned())
        .collect()
}

/// Adds each file to `credentials`, or the reason why it cannot be built.
pub(crate) fn resolve(spec: &DecisionEngineSpec, secrets: &Secrets, credentials: &mut Credentials) {
    for source in sources(spec, spec.bucket().as_ref(), import_of(spec).as_ref()) {
        match read(&source, secrets) {
            Ok(bytes) => _ = credentials.files.insert(source.file, bytes),
            Err(problem) => credentials.problems.push(problem),
        }
    }
}

fn import_of(spec: &DecisionEngineSpec) -> Option<Bucket> {
    spec.import.as_ref()?.object()
}

fn sources<'a>(
    spec: &'a DecisionEngineSpec,
    bucket: Option<&'a Bucket>,
    import: Option<&'a Bucket>,
) -> Vec<Source<'a>> {
    let mut sources = Vec::new();
    if let Some(redis) = spec.conflict_free.as_ref().map(|settings| &settings.redis) {
        let sentinel = redis.sentinel.as_ref().and_then(|sentinel| sentinel.secret.as_ref());
        sources.extend(redis.secret.as_ref().map(|secret| login(REDIS_LOGIN, "secret", secret)));
        sources.extend(sentinel.map(|secret| login(SENTINEL_LOGIN, "sentinel.secret", secret)));
        add_tls(&mut sources, Server::Redis, redis.tls.as_ref());
    }
    for upstream in &spec.upstreams {
        sources.extend(upstream.headers.as_ref().map(|headers| Source {
            file: upstream_headers(&upstream.name),
            field: format!("{}.headers.secret", Server::Upstream(&upstream.name).field()),
            secret: &headers.secret.name,
            content: Content::Headers,
        }));
        sources.extend(upstream.sigv4.iter().flat_map(|sigv4| &sigv4.secret).map(|secret| Source {
            file: upstream_access_key(&upstream.name),
            field: format!("{}.sigv4.secret", Server::Upstream(&upstream.name).field()),
            secret: &secret.name,
            content: Content::AccessKey,
        }));
        add_tls(&mut sources, Server::Upstream(&upstream.name), upstream.tls.as_ref());
    }
    for subscription in &spec.subscriptions {
        sources.extend(subscription.to.signing_secret.as_ref().map(|secret| Source {
            file: signing_secret(&subscription.name),
            field: format!("spec.subscriptions[{}].to.signingSecret", subscription.name),
            secret: &secret.name,
            content: Content::SigningSecret { key: &secret.key },
        }));
    }
    for agent in &spec.agents {
        let tls = agent.replicate.as_ref().and_then(|replicate| replicate.authorize.as_ref()?.tls.as_ref());
        add_tls(&mut sources, Server::Authorize(&agent.class), tls);
    }
    if let Some(otlp) = spec.telemetry.as_ref().map(|telemetry| &telemetry.otlp) {
        sources.extend(otlp.headers.as_ref().map(|headers| Source {
            file: OTLP_HEADERS.into(),
            field: format!("{}.headers.secret", Server::Otlp.field()),
            secret: &headers.secret.name,
            content: Content::Headers,
        }));
        add_tls(&mut sources, Server::Otlp, otlp.tls.as_ref());
    }
    if let Some(bucket) = bucket {
        add_bucket(&mut sources, Server::Snapshots(bucket.provider), bucket);
    }
    if let Some(object) = import {
        add_bucket(&mut sources, Server::Import(object.provider), object);
    }
    sources
}

fn add_bucket<'a>(sources: &mut Vec<Source<'a>>, server: Server<'_>, bucket: &'a Bucket) {
    sources.extend(bucket.secret.as_ref().map(|secret| Source {
        file: server.access_key_file(),
        field: format!("{}.secret", server.field()),
        secret: &secret.name,
        content: match bucket.provider {
            Provider::S3 => Content::AccessKey,
            other => Content::Credential { kinds: other.credentials() },
        },
    }));
    add_tls(sources, server, bucket.tls.as_ref());
}

fn login<'a>(file: &str, field: &str, secret: &'a LoginSecret) -> Source<'a> {
    Source {
        file: file.into(),
        field: format!("{}.{field}", Server::Redis.field()),
        secret: &secret.name,
        content: Content::Login { password_key: &secret.password_key },
    }
}

fn add_tls<'a>(sources: &mut Vec<Source<'a>>, server: Server<'_>, tls: Option<&'a ClientTls>) {
    let Some(tls) = tls else { return };
    let Tls { ca, client } = server.tls_files(tls);
    let mut add = |file: String, field: &str, secret: &'a str, key: &'a str| {
        let field = format!("{}.tls.{field}", server.field());
        sources.push(Source { file, field, secret, content: Content::Pem { key } });
    };
    if let Some((file, secret)) = ca.zip(tls.ca_secret.as_ref()) {
        add(file, "caSecret", &secret.name, &secret.key);
    }
    if let Some((files, secret)) = client.zip(tls.client_secret.as_ref()) {
        add(files.certificate, "clientSecret", &secret.name, "tls.crt");
        add(files.key, "clientSecret", &secret.name, "tls.key");
    }
}

/// Why a credential outside S3 cannot work. The result never quotes it.
fn credential_error(kind: &str, value: &str) -> Option<&'static str> {
    match kind {
        credential::AZURE_ACCOUNT_KEY => {
            let is_base64 = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
            (!is_base64)
                .then_some("is not an account key in base64, such as the AccountKey of a connection string")
        }
        credential::AZURE_SAS_TOKEN => (!value.contains("sig=") || value.contains("://"))
            .then_some("is not a SAS token, which is the part of a signed URL after the question mark"),
        _ => {
            let key: serde_json::Value = serde_json::from_str(value).unwrap_or_default();
            let is_key =
                ["private_key", "private_key_id", "client_email"].iter().all(|name| key[name].is_string());
            (!is_key).then_some("is not the JSON key of a service account")
        }
    }
}

fn read(Source { field, secret, content, .. }: &Source<'_>, secrets: &Secrets) -> Result<Vec<u8>, Problem> {
    let text = |key: &str| credentials::text(secret, key, field, secrets);
    let line = |key: &str| credentials::line(secret, key, text(key)?);
    match content {
        Content::Pem { key } => Ok(credentials::pem(secret, key, text(key)?)?.into_bytes()),
        Content::SigningSecret { key } => {
            let text = text(key)?;
            let file = signing_keys(&text).map(|_| text.trim().as_bytes().to_vec());
            let why =
                "is not whsec_ followed by a key in base64, or up to four of those with spaces between them";
            file.ok_or_else(|| credentials::invalid(secret, key, why))
        }
        Content::Headers => credentials::headers(secret, field, secrets),
        Content::Login { password_key } => {
            let username = text("username").is_ok().then(|| line("username")).transpose()?;
            let login = Login { username, password: line(password_key)? };
            // Serializing strings cannot fail.
            Ok(serde_json::to_vec(&login).unwrap_or_default())
        }
        Content::Credential { kinds } => {
            let Some(kind) = kinds.iter().find(|kind| text(kind).is_ok()) else {
                // No Secret has this key, so the problem names all of them.
                return text(&kinds.join(" or ")).map(String::into_bytes);
            };
            let value = text(kind)?.trim().to_owned();
            if let Some(why) = credential_error(kind, &value) {
                return Err(credentials::invalid(secret, kind, why));
            }
            let key = AccessKey { id: (*kind).to_owned(), secret: value, session_token: None };
            Ok(serde_json::to_vec(&key).unwrap_or_default())
        }
        Content::AccessKey => {
            // Unlike a password, an access key never ends in a line break, so dropping one is safe.
            let trimmed =
                |key: &str| credentials::line(secret, key, text(key)?.trim_end_matches(['\r', '\n']).into());
            let token =
                text("AWS_SESSION_TOKEN").is_ok().then(|| trimmed("AWS_SESSION_TOKEN")).transpose()?;
            let key = AccessKey {
                id: trimmed("AWS_ACCESS_KEY_ID")?,
                secret: trimmed("AWS_SECRET_ACCESS_KEY")?,
                session_token: token.filter(|token| !token.is_empty()),
            };
            Ok(serde_json::to_vec(&key).unwrap_or_default())
        }
    }
}
