//! Turns the Secrets that an engine references into Kafka connection settings and sidecar files. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::kafka::{self, Kafka};
use decree_kafka::{ClientCertificate, Connection, OAuth, Sasl, Tls};
use decree_wire::document::{Mechanism, file};

use crate::model::conditions::Problem;
use crate::model::pod_identity::{FOREIGN_BROKERS, NO_SECRET, is_msk, pod_identity_region};
use crate::model::spec::{self, Access};

/// The operator's Kafka client ID, as it appears in broker logs.
pub(crate) const KAFKA_CLIENT_ID: &str = "decree-operator";

/// The only key of a Strimzi user Secret that has the user's name.
const JAAS_CONFIG: &str = "sasl.jaas.config";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";

/// A Secret's data, by key.
pub type Data = BTreeMap<String, Vec<u8>>;
/// Secrets by name. The value is `None` if the Secret does not exist.
pub type Secrets = BTreeMap<String, Option<Data>>;

/// The credentials resolved from an engine's Secrets, and any problems with them.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The operator's Kafka connection, or `None` if the engine does not use Kafka.
    pub operator: Option<Result<Connection, Problem>>,
    /// The agents' Kafka connection, or `None` if they have no identity of their own, or the operator cannot use
    /// their credentials.
    pub agents: Option<Connection>,
    /// The operator's Pulsar connection, or `None` if the engine does not use Pulsar.
    pub pulsar: Option<Result<decree_pulsar::Connection, Problem>>,
    /// Files mounted next to the sidecar configuration. Files that could not be resolved are omitted.
    pub files: Data,
    /// The reasons for omitted files.
    pub problems: Vec<Problem>,
}

/// The agents' Kafka access settings, and the admin's if the spec has them.
pub(crate) fn accesses(kafka: &Kafka) -> (Access, Option<Access>) {
    let agents = access(kafka.tls.as_ref(), kafka.sasl.as_ref());
    (agents, kafka.admin.as_ref().map(|admin| access(admin.tls.as_ref(), admin.sasl.as_ref())))
}

/// Whether the operator would send a token for its own role to a server that may not be Amazon MSK. A token is valid
/// for every cluster of its region, so that server could use the role. `kafka` must have `sasl` in place of `awsIam`.
pub(super) fn exposes_operator(kafka: &Kafka) -> bool {
    let (agents, admin) = accesses(kafka);
    let operator = admin.unwrap_or(agents);
    pod_identity_region(&operator).is_some_and(|region| operator.tls.is_none() || !is_msk(kafka, region))
}

fn access(tls: Option<&kafka::Tls>, sasl: Option<&kafka::Sasl>) -> Access {
    Access {
        tls: tls.map(|tls| spec::Tls {
            ca: tls.ca_secret.as_ref().map(|ca| (ca.name.clone(), ca.key.clone())),
            client: tls.client_secret.as_ref().map(|client| client.name.clone()),
        }),
        sasl: sasl.map(|sasl| (mechanism(sasl.mechanism), sasl.secret.name.clone())),
        sasl_keys: sasl.and_then(|sasl| sasl.secret_keys.clone()).unwrap_or_default(),
        oauth: sasl.and_then(|sasl| sasl.oauth.clone()),
        client_keys: tls.and_then(|tls| tls.client_secret_keys.clone()),
    }
}

fn mechanism(mechanism: kafka::Mechanism) -> Mechanism {
    match mechanism {
        kafka::Mechanism::Plain => Mechanism::Plain,
        kafka::Mechanism::ScramSha256 => Mechanism::ScramSha256,
        kafka::Mechanism::ScramSha512 => Mechanism::ScramSha512,
        kafka::Mechanism::OAuthBearer => Mechanism::OAuthBearer,
    }
}

/// The names of the Secrets that `spec` references for Kafka and for delivery headers.
pub fn names(spec: &DecisionEngineSpec) -> BTreeSet<String> {
    let (agents, admin) = spec.kafka.as_ref().map(accesses).unwrap_or_default();
    let headers = spec.agents.iter().filter_map(|agent| agent.app.deliver_headers.as_ref());
    let mut names: BTreeSet<_> = headers.map(|headers| headers.secret.name.clone()).collect();
    for Access { tls, sasl, oauth, .. } in [Some(agents), admin].into_iter().flatten() {
        let tls = tls.unwrap_or_default();
        names.extend(tls.ca.map(|(name, _)| name).into_iter().chain(tls.client));
        names.extend(sasl.map(|(_, name)| name).filter(|name| name != NO_SECRET));
        names.extend(oauth.and_then(|oauth| Some(oauth.ca_secret?.name)));
    }
    names
}

/// Resolves all credentials. A problem with one of them does not affect the others.
pub fn resolve(spec: &DecisionEngineSpec, secrets: &Secrets) -> Credentials {
    let mut problems = Vec::new();
    let mut files = Data::new();
    let kafka_access = spec.kafka.as_ref().map(|kafka| (kafka, accesses(kafka)));
    let connection = |kafka: &Kafka, (tls, sasl): Secured| {
        Connection::plain(kafka.bootstrap_servers.iter().cloned(), KAFKA_CLIENT_ID).secured(tls, sasl)
    };
    let mut agents_connection = None;
    if let Some((kafka, (agents, admin))) = &kafka_access {
        match secured(agents, "spec.kafka", secrets) {
            Ok((tls, sasl)) => {
                files.extend(files_of(tls.as_ref(), sasl.as_ref()));
                // The operator cannot assume the identity of the agents' pods.
                let is_testable = pod_identity_region(agents).is_none();
                let has_identity = admin.is_some() || agents.authenticates();
                agents_connection = (is_testable && has_identity).then(|| connection(kafka, (tls, sasl)));
            }
            Err(problem) => problems.push(problem),
        }
    }
    for agent in &spec.agents {
        let Some(headers) = &agent.app.deliver_headers else { continue };
        let field = format!("spec.agents[{}].app.deliverHeaders.secret", agent.class);
        match self::headers(&headers.secret.name, &field, secrets) {
            Ok(bytes) => _ = files.insert(file::deliver_headers(&agent.class), bytes),
            Err(problem) => problems.push(problem),
        }
    }
    let operator = kafka_access.map(|(kafka, (agents, admin))| {
        // An engine is deleted without validation, so the spec's check is not enough.
        if exposes_operator(kafka) {
            return Err(Problem::needs_action("InvalidSpec", format!("{FOREIGN_BROKERS}.")));
        }
        let (access, field) =
            admin.as_ref().map_or((&agents, "spec.kafka"), |admin| (admin, "spec.kafka.admin"));
        Ok(connection(kafka, secured(access, field, secrets)?))
    });
    Credentials { operator, agents: agents_connection, pulsar: None, files, problems }
}

type Secured = (Option<Tls>, Option<Sasl>);

fn secured(access: &Access, field: &str, secrets: &Secrets) -> Result<Secured, Problem> {
    let take = |secret: &str, key: &str, field: String| text(secret, key, &field, secrets);
    let has =
        |secret: &str, key: &str| matches!(secrets.get(secret), Some(Some(data)) if data.contains_key(key));
    let tls = match &access.tls {
        None => None,
        Some(spec::Tls { ca, client }) => {
            let ca = ca
                .as_ref()
                .map(|(secret, key)| pem(secret, key, take(secret, key, format!("{field}.tls.caSecret"))?));
            let client = client.as_ref().map(|secret| {
                let read = |key| pem(secret, key, take(secret, key, format!("{field}.tls.clientSecret"))?);
                let (certificate, key) = match &access.client_keys {
                    Some(keys) => (keys.certificate.as_str(), keys.private_key.as_str()),
                    None if !has(secret, "tls.crt") && has(secret, "user.crt") => ("user.crt", "user.key"),
                    None => ("tls.crt", "tls.key"),
                };
                Ok(ClientCertificate { certificate: read(certificate)?, key: read(key)? })
            });
            Some(Tls { ca: ca.transpose()?, client: client.transpose()? })
        }
    };
    let sasl = match &access.sasl {
        None => None,
        Some((mechanism, secret)) => {
            let is_iam =
                access.oauth.as_ref().is_some_and(|oauth| OAuth::aws_region(&oauth.token_url).is_some());
            if is_iam && has(secret, SESSION_TOKEN) {
                return Err(invalid(
                    secret,
                    SESSION_TOKEN,
                    "is not supported by awsIam, which needs a permanent key",
                ));
            }
            let secret_field = format!("{field}.{}.secret", if is_iam { "awsIam" } else { "sasl" });
            let read = |key| match secret.as_str() {
                NO_SECRET if is_iam => Ok(String::new()),
                _ => line(secret, key, take(secret, key, secret_field.clone())?),
            };
            let (username_key, password_key) =
                if access.oauth.is_some() { ("clientId", "clientSecret") } else { ("username", "password") };
            let username = match access.sasl_keys.username.as_deref() {
                None if !has(secret, username_key) && has(secret, JAAS_CONFIG) => {
                    let config = take(secret, JAAS_CONFIG, format!("{field}.sasl.secret"))?;
                    let missing = || invalid(secret, JAAS_CONFIG, r#"has no username="NAME""#);
                    jaas_username(&config).ok_or_else(missing)?.to_owned()
                }
                key => read(key.unwrap_or(username_key))?,
            };
            let password = read(access.sasl_keys.password.as_deref().unwrap_or(password_key))?;
            let oauth = access.oauth.clone().map(|spec| oauth(spec, field, secrets)).transpose()?;
            Some(Sasl { mechanism: kafka_mechanism(*mechanism), username, password, oauth })
        }
    };
    Ok((tls, sasl))
}

fn oauth(spec: kafka::OAuth, field: &str, secrets: &Secrets) -> Result<OAuth, Problem> {
    let kafka::OAuth { token_url, scope, audience, ca_secret, extensions } = spec;
    let field = format!("{field}.sasl.oauth.caSecret");
    let ca = ca_secret.map(|ca| pem(&ca.name, &ca.key, text(&ca.name, &ca.key, &field, secrets)?));
    Ok(OAuth { token_url, scope, audience, ca: ca.transpose()?, extensions })
}

/// The `username` option of a JAAS login module, unless it contains whitespace or escapes.
fn jaas_username(config: &str) -> Option<&str> {
    let quoted = config.split_whitespace().find_map(|option| option.strip_prefix(r#"username=""#))?;
    quoted.split_once('"').map(|(name, _)| name).filter(|name| !name.is_empty() && !name.contains('\\'))
}

/// Converts a SASL mechanism to the Kafka client's type.
pub(crate) fn kafka_mechanism(mechanism: Mechanism) -> decree_kafka::Mechanism {
    match mechanism {
        Mechanism::Plain => decree_kafka::Mechanism::Plain,
        Mechanism::ScramSha256 => decree_kafka::Mechanism::ScramSha256,
        Mechanism::ScramSha512 => decree_kafka::Mechanism::ScramSha512,
        Mechanism::OAuthBearer => decree_kafka::Mechanism::OAuthBearer,
    }
}

fn files_of(tls: Option<&Tls>, sasl: Option<&Sasl>) -> Data {
    let client = tls.and_then(|tls| tls.client.as_ref());
    let files = [
        (file::CA, tls.and_then(|tls| tls.ca.as_ref())),
        (file::CLIENT_CERTIFICATE, client.map(|client| &client.certificate)),
        (file::CLIENT_KEY, client.map(|client| &client.key)),
        (file::USERNAME, sasl.map(|sasl| &sasl.username)),
        (file::PASSWORD, sasl.map(|sasl| &sasl.password)),
        (file::OAUTH_CA, sasl.and_then(|sasl| sasl.oauth.as_ref()?.ca.as_ref())),
    ];
    let present =
        files.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?.clone().into_bytes())));
    present.collect()
}

/// Connection-level and body-framing headers, which the sidecar sets itself.
const FRAMING: [&str; 10] = [
    "connection",
    "content-length",
    "content-type",
    "expect",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Encodes a Secret's headers as a JSON object. Keys are sorted, so the output is deterministic.
pub(crate) fn headers(secret: &str, field: &str, secrets: &Secrets) -> Result<Vec<u8>, Problem> {
    let Some(Some(data)) = secrets.get(secret) else { return Err(absent(secret, field)) };
    let mut headers = BTreeMap::new();
    for key in data.keys() {
        let value = line(secret, key, text(secret, key, field, secrets)?)?;
        let lowercase = key.to_ascii_lowercase();
        if FRAMING.contains(&lowercase.as_str())
            || lowercase.starts_with("decree-")
            || lowercase.starts_with("ce-")
        {
            return Err(invalid(secret, key, "names a header that the sidecar sets itself"));
        }
        let is_valid = http::HeaderName::from_bytes(key.as_bytes()).is_ok()
            && http::HeaderValue::from_str(&value).is_ok();
        if !is_valid {
            return Err(invalid(
                secret,
                key,
                "is not a valid HTTP header: its name or value contains illegal characters",
            ));
        }
        headers.insert(key, value);
    }
    serde_json::to_vec(&headers).map_err(|error| invalid(secret, "", &error.to_string()))
}

/// Reads a key of a Secret, which `field` of the spec references.
pub(crate) fn text(secret: &str, key: &str, field: &str, secrets: &Secrets) -> Result<String, Problem> {
    let Some(Some(data)) = secrets.get(secret) else { return Err(absent(secret, field)) };
    let bytes = data.get(key).filter(|bytes| !bytes.is_empty()).ok_or_else(|| {
        Problem::needs_action(
            "SecretMissing",
            format!("Secret {secret}, referenced by {field}, has no key {key}. Add the key to the Secret."),
        )
    })?;
    let text = String::from_utf8(bytes.clone()).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| invalid(secret, key, "is not UTF-8 text or contains a NUL byte"))
}

pub(crate) fn pem(secret: &str, key: &str, text: String) -> Result<String, Problem> {
    let is_pem = text.contains("-----BEGIN ");
    if is_pem {
        Ok(text)
    } else {
        Err(invalid(secret, key, "is not PEM (a block that begins with -----BEGIN)"))
    }
}

/// Rejects line breaks. `echo` without `-n` appends one to a password, which then fails authentication.
pub(crate) fn line(secret: &str, key: &str, text: String) -> Result<String, Problem> {
    let is_line = !text.contains(['\n', '\r']);
    if is_line {
        Ok(text)
    } else {
        Err(invalid(secret, key, "contains a line break, which would become part of the value"))
    }
}

fn absent(secret: &str, field: &str) -> Problem {
    Problem::needs_action(
        "SecretMissing",
        format!(
            "Secret {secret}, referenced by {field}, does not exist. Create it in the engine's namespace."
        ),
    )
}

pub(crate) fn invalid(secret: &str, key: &str, why: &str) -> Problem {
    Problem::needs_action("SecretInvalid", format!("Key {key} of Secret {secret} {why}. Correct the Secret."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(kafka: &str) -> DecisionEngineSpec {
        let spec = format!(
            "
kafka: {{bootstrapServers: [a:1], {kafka}}}
agents: [{{class: x, app: {{port: 80, deliverHeaders: {{secret: {{name: token}}}}}}, apply: {{path: /}}}}]
"
        );
        serde_yaml::from_str(&spec).unwrap()
    }

    fn secret(entries: &[(&str, &str)]) -> Option<Data> {
        Some(entries.iter().map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec())).collect())
    }

    const BOTH: &str = "tls: {caSecret: {name: ca}, clientSecret: {name: cert}},
        sasl: {mechanism: SCRAM-SHA-512, secret: {name: agents}},
        admin: {tls: {caSecret: {name: ca}}, sasl: {mechanism: PLAIN, secret: {name: admin}}}";

    fn all() -> Secrets {
        let pem = "-----BEGIN CERTIFICATE-----";
        Secrets::from([
            ("ca".into(), secret(&[("ca.crt", pem)])),
            ("cert".into(), secret(&[("tls.crt", pem), ("tls.key", "-----BEGIN PRIVATE KEY-----")])),
            ("agents".into(), secret(&[("username", "a"), ("password", "agents-secret")])),
            ("admin".into(), secret(&[("username", "b"), ("password", "admin-secret")])),
            ("token".into(), secret(&[("Authorization", "Bearer x")])),
        ])
    }

    #[test]
    fn secrets_from_strimzi_or_with_other_keys_are_read() {
        let certificate = "-----BEGIN CERTIFICATE-----";
        let key = "-----BEGIN PRIVATE KEY-----";
        let resolved = |tls: &str, sasl: &str, entries: &[(&str, &str)]| {
            let kafka = format!(
                "tls: {{clientSecret: {{name: user}}, {tls}}}, sasl: {{mechanism: PLAIN, secret: {{name: user}}, {sasl}}}"
            );
            let mut secrets = all();
            secrets.insert("user".into(), secret(entries));
            let Connection { tls, sasl, .. } = resolve(&spec(&kafka), &secrets).operator.unwrap()?;
            let client = tls.unwrap().client.unwrap();
            let sasl = sasl.unwrap();
            Ok::<_, Problem>([client.certificate, client.key, sasl.username, sasl.password])
        };
        let strimzi =
            |jaas| [("user.crt", certificate), ("user.key", key), ("password", "p"), (JAAS_CONFIG, jaas)];
        let jaas = r#"org.apache.kafka.common.security.scram.ScramLoginModule required username="ann" password="p";"#;
        assert_eq!(resolved("", "", &strimzi(jaas)).unwrap(), [certificate, key, "ann", "p"]);
        assert!(resolved("", "", &strimzi("required;")).unwrap_err().message.contains("has no username"));

        let tls = "clientSecretKeys: {certificate: c, privateKey: k}";
        let sasl = "secretKeys: {username: u, password: s}";
        let entries = [("c", certificate), ("k", key), ("u", "bob"), ("s", "q"), ("password", "other")];
        assert_eq!(resolved(tls, sasl, &entries).unwrap(), [certificate, key, "bob", "q"]);
        assert!(resolved("", sasl, &entries).unwrap_err().message.contains("has no key tls.crt"));
    }

    #[test]
    fn agents_get_their_own_credentials_and_never_the_operators() {
        let spec = spec(BOTH);
        assert_eq!(names(&spec).into_iter().collect::<Vec<_>>(), ["admin", "agents", "ca", "cert", "token"]);
        let Credentials { operator, agents, files, problems, .. } = resolve(&spec, &all());
        assert_eq!(problems, []);
        let [operator, agents] =
            [operator.unwrap().unwrap(), agents.unwrap()].map(|connection| connection.sasl.unwrap());
        assert_eq!((operator.username.as_str(), operator.password.as_str()), ("b", "admin-secret"));
        assert_eq!((agents.username.as_str(), agents.password.as_str()), ("a", "agents-secret"));
        let text: Vec<_> =
            files.iter().map(|(name, bytes)| (name.as_str(), String::from_utf8_lossy(bytes))).collect();
        assert!(text.iter().all(|(_, text)| !text.contains("admin-secret")), "{text:?}");
        assert_eq!(files[file::PASSWORD], b"agents-secret");
        assert_eq!(files["deliver-headers-x.json"], br#"{"Authorization":"Bearer x"}"#);
        assert_eq!(files.len(), 6);
    }

    #[test]
    fn a_missing_or_invalid_secret_is_reported_without_affecting_the_others() {
        let mut secrets = all();
        secrets.insert("agents".into(), secret(&[("username", "a")]));
        secrets.insert("token".into(), None);
        let Credentials { operator, agents, files, problems, .. } = resolve(&spec(BOTH), &secrets);
        assert!(operator.unwrap().is_ok() && agents.is_none() && files.is_empty());
        let reported: Vec<_> = problems.iter().map(|p| (p.reason, p.message.as_str())).collect();
        assert!(
            matches!(reported[..], [("SecretMissing", one), ("SecretMissing", two)]
                if one.contains("Secret agents") && one.contains("no key password") && one.contains("spec.kafka.sasl")
                && two.contains("Secret token") && two.contains("deliverHeaders")),
            "{reported:?}"
        );
        secrets.insert("admin".into(), secret(&[("username", "b"), ("password", "x\n")]));
        let refused = resolve(&spec(BOTH), &secrets).operator.unwrap().unwrap_err();
        assert_eq!(refused.reason, "SecretInvalid");
        assert!(refused.message.contains("line break"), "{}", refused.message);
    }
}
