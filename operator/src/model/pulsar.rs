//! Validates `spec.pulsar`, and resolves the Secrets that it references. No I/O.

use decree_crds::engine::pulsar::{self, PulsarToken};
use decree_crds::{DecisionEngine, labels};
use decree_pulsar::{Connection, Token};
use decree_wire::document::file;

use crate::model::conditions::{Problem, ValidationErrors};
use crate::model::credentials::{self, Credentials, Secrets};
use crate::model::spec::Pulsar;

/// The largest request body, which leaves room for its headers in a message of 5 MiB.
const MAX_BODY: usize = 4 << 20;

/// The log topic's full name.
pub(crate) fn topic(object: &DecisionEngine, spec: &pulsar::Pulsar) -> String {
    let [namespace, name] =
        [&object.metadata.namespace, &object.metadata.name].map(|part| part.as_deref().unwrap_or_default());
    spec.topic.clone().unwrap_or_else(|| labels::pulsar_topic(namespace, name))
}

/// `max_body` is the largest `replicate.maxBodySize`, if it is above the default.
pub(super) fn validate(
    object: &DecisionEngine,
    spec: &pulsar::Pulsar,
    max_body: Option<usize>,
    errors: &mut ValidationErrors,
) -> Pulsar {
    let engine = &object.spec;
    for (field, is_set) in [
        ("kafka", engine.kafka.is_some()),
        ("consensusGroup", engine.consensus_group.is_some()),
        ("events", engine.events.is_some()),
        ("snapshots.trimLog", engine.snapshots.as_ref().is_some_and(|snapshots| snapshots.trim_log)),
    ] {
        errors.require(!is_set, format!("spec.{field} must not be set with spec.pulsar"));
    }
    errors.require(
        max_body <= Some(MAX_BODY),
        "replicate.maxBodySize must be at most 4Mi with spec.pulsar, to fit Pulsar's message size limit",
    );
    errors.require(
        spec.tls.is_none() || spec.service_url.starts_with("pulsar+ssl://"),
        "spec.pulsar.tls requires a serviceUrl that begins with pulsar+ssl://",
    );
    let topic = topic(object, spec);
    errors.require(
        !topic.ends_with(".heartbeats") && !topic.ends_with(".index") && !topic.contains("-partition-"),
        "spec.pulsar.topic must not end in .heartbeats or .index, or contain -partition-, which are reserved",
    );
    Pulsar {
        service_url: spec.service_url.clone(),
        admin_url: spec.admin_url.clone(),
        heartbeats: labels::heartbeats_topic(&topic),
        topic,
        adopt: spec.adopt,
        allow_single_copy: spec.allow_single_copy,
        has_ca: spec.tls.is_some(),
        has_token: spec.token.is_some(),
        has_admin_token: spec.admin_token.is_some(),
    }
}

/// The names of the Secrets that `spec` references.
pub(crate) fn secret_names(spec: &pulsar::Pulsar) -> impl Iterator<Item = String> {
    let tokens = spec.token.iter().chain(&spec.admin_token).map(|token| &token.secret.name);
    tokens.chain(spec.tls.iter().map(|tls| &tls.ca_secret.name)).cloned()
}

/// Adds the agents' files and the operator's connection to `credentials`, or the reasons why they are missing.
pub fn resolve(spec: &pulsar::Pulsar, secrets: &Secrets, credentials: &mut Credentials) {
    let ca = spec.tls.as_ref().map(|tls| {
        let name = &tls.ca_secret.name;
        let key = &tls.ca_secret.key;
        credentials::pem(name, key, credentials::text(name, key, "spec.pulsar.tls.caSecret", secrets)?)
    });
    let token = spec.token.as_ref().map(|token| read_token(token, "token", secrets));
    for (name, content) in [(file::PULSAR_CA, &ca), (file::PULSAR_TOKEN, &token)] {
        match content.clone() {
            Some(Ok(text)) => _ = credentials.files.insert(name.to_owned(), text.into_bytes()),
            Some(Err(problem)) => credentials.problems.push(problem),
            None => {}
        }
    }
    let token = spec.admin_token.as_ref().map(|token| read_token(token, "adminToken", secrets)).or(token);
    credentials.pulsar = Some(ca.transpose().and_then(|ca| {
        Ok(Connection { service_url: spec.service_url.clone(), ca, token: token.transpose()?.map(Token) })
    }));
}

/// `pulsar tokens create` ends its output with a line break, which is never part of a token.
fn read_token(
    PulsarToken { secret }: &PulsarToken,
    field: &str,
    secrets: &Secrets,
) -> Result<String, Problem> {
    let text = credentials::text(&secret.name, &secret.key, &format!("spec.pulsar.{field}.secret"), secrets)?;
    credentials::line(&secret.name, &secret.key, text.trim().to_owned())
}
