//! Renders the sidecar configuration.

pub mod options;

use std::time::Duration;

use decree_crds::DecisionEngine;
use decree_wire::OLDEST_WRITTEN_LEVEL;
use decree_wire::document::group::Group;
use decree_wire::document::{
    Class, ClientCertificate, Document, Kafka, Mode, OAuth, Pulsar, Reads, Sasl, Tls, file,
};
use decree_wire::level::LogCapability;

use crate::model::spec::{self, Backend, Engine};

/// The log that the sidecars apply.
#[derive(Clone, Debug)]
pub enum Log {
    /// The engine's Kafka or Pulsar topic and its ID. Sidecars wait until the ID is known.
    Topic(Option<String>),
    /// A consensus group's log.
    Group(Box<Group>),
}

/// Renders the sidecar configuration of `object`, whose validated spec is `engine`. The caller adds what depends on the
/// engine's state, such as skipped commands, wanted revisions and requests for a resync.
pub fn render(object: &DecisionEngine, engine: &Engine, cluster: &str, log: Log) -> Document {
    let Engine {
        name,
        uid: _,
        order,
        mirrors: _,
        version: _,
        classes,
        heartbeat,
        suspect_after: _,
        max_unavailable: _,
        features,
        totals: _,
        trim_log: _,
        max_lag: _,
    } = engine;
    let (topic_id, group) = match log {
        Log::Topic(id) => (id, None),
        Log::Group(group) => (None, Some(*group)),
    };
    let pulsar = match order {
        Backend::Pulsar(settings) => Some(pulsar(settings, topic_id.clone())),
        Backend::Kafka(_) | Backend::Group(_) => None,
    };
    Document {
        level: OLDEST_WRITTEN_LEVEL,
        engine: name.clone(),
        cluster: cluster.to_owned(),
        kafka: engine.kafka().map(|kafka| topics(kafka, topic_id, group.is_none())),
        pulsar,
        group,
        classes: classes.iter().map(class).collect(),
        heartbeat_ms: milliseconds(*heartbeat),
        features: features.clone(),
        ..options::render(object)
    }
}

/// Sets the level of a configuration, and replaces what the sidecars of that level cannot read.
pub fn set_level(document: &mut Document, level: u32) {
    document.level = level;
    for class in &mut document.classes {
        if let Mode::Replicate { reads: reads @ Reads::Acknowledged, .. } = &mut class.mode
            && !LogCapability::AcknowledgedReads.is_in(level)
        {
            *reads = Reads::Local;
            // A new log has that level at once, but the next configuration can take a minute to reach the pods.
            document.acknowledged_reads.push(class.name.clone());
        }
    }
}

/// The Kafka settings. Topic names are set only if Kafka is the backend (`is_backend`).
fn topics(kafka: &spec::Kafka, topic_id: Option<String>, is_backend: bool) -> Kafka {
    let topic = |name: &String| if is_backend { name.clone() } else { String::new() };
    Kafka {
        bootstrap_servers: kafka.servers.clone(),
        topic: topic(&kafka.topic),
        topic_id,
        heartbeats: topic(&kafka.heartbeats),
        tls: kafka.access.tls.as_ref().map(tls),
        sasl: kafka.access.sasl.as_ref().map(|(mechanism, _)| Sasl {
            mechanism: *mechanism,
            username: file::USERNAME.into(),
            password: file::PASSWORD.into(),
            oauth: kafka.access.oauth.clone().map(|oauth| OAuth {
                token_url: oauth.token_url,
                scope: oauth.scope,
                audience: oauth.audience,
                ca: oauth.ca_secret.map(|_| file::OAUTH_CA.into()),
                extensions: oauth.extensions,
            }),
        }),
    }
}

fn pulsar(pulsar: &spec::Pulsar, topic_id: Option<String>) -> Pulsar {
    Pulsar {
        service_url: pulsar.service_url.clone(),
        topic: pulsar.topic.clone(),
        topic_id,
        heartbeats: pulsar.heartbeats.clone(),
        ca: pulsar.has_ca.then(|| file::PULSAR_CA.into()),
        token: pulsar.has_token.then(|| file::PULSAR_TOKEN.into()),
    }
}

fn tls(tls: &spec::Tls) -> Tls {
    let client = tls.client.as_ref().map(|_| ClientCertificate {
        certificate: file::CLIENT_CERTIFICATE.into(),
        key: file::CLIENT_KEY.into(),
    });
    Tls { ca: tls.ca.as_ref().map(|_| file::CA.into()), client }
}

fn class(class: &spec::Class) -> Class {
    let spec::Class {
        name,
        port,
        health_path,
        overdue_after,
        mode,
        batch,
        deliver_headers,
        service: _,
        isolate: _,
        isolates_by_default: _,
        skips: _,
        rebuilds_diverged: _,
        hands_over: _,
        state_check,
        proxy,
        settings: _,
    } = class;
    Class {
        name: name.clone(),
        port: *port,
        health_path: health_path.clone(),
        overdue_after_ms: milliseconds(*overdue_after),
        mode: mode.clone(),
        batch: *batch,
        deliver_headers: deliver_headers.as_ref().map(|_| file::deliver_headers(name)),
        state_check: state_check.clone(),
        proxy: proxy.clone(),
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
