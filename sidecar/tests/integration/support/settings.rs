//! The engine that tests run: its name, its log's settings and its sidecar configuration. The `listeners` tests
//! share this file.

use decree_wire::PROTOCOL_LEVEL;
use decree_wire::document::{Class, Document, Kafka, Mode};
use decree_wire::position::EngineName;
use decree_wire::settings::{ClassSettings, Settings};

pub(crate) const CLUSTER: &str = "c";

pub(crate) fn engine() -> EngineName {
    EngineName { namespace: "shop".into(), name: "policy".into() }
}

/// The settings that the operator gives a class without options.
pub(crate) fn class_settings() -> ClassSettings {
    let mut class = ClassSettings::default();
    class.extensions.ignore_field_order = true;
    class
}

/// The settings that the operator gives a new engine with one class, `a`.
pub(crate) fn log_settings() -> Settings {
    Settings {
        engine: engine(),
        cluster: CLUSTER.into(),
        level: Some(PROTOCOL_LEVEL),
        classes: [("a".to_owned(), class_settings())].into(),
        ..Settings::default()
    }
}

/// The Kafka section of a sidecar configuration. `brokers` is `HOST:PORT,…`.
pub(crate) fn kafka(brokers: &str, topic: &str, topic_id: &str) -> Kafka {
    Kafka {
        bootstrap_servers: brokers.split(',').map(str::to_owned).collect(),
        topic: topic.into(),
        topic_id: Some(topic_id.into()),
        heartbeats: format!("{topic}.heartbeats"),
        ..Kafka::default()
    }
}

/// The class `a`, whose application listens on `port`.
pub(crate) fn class(mode: Mode, port: u16) -> Class {
    Class {
        name: "a".into(),
        port,
        health_path: None,
        overdue_after_ms: 30_000,
        mode,
        deliver_headers: None,
        batch: None,
        state_check: None,
        proxy: Default::default(),
    }
}

/// A sidecar configuration for that class.
pub(crate) fn document(kafka: Kafka, mode: Mode, port: u16) -> Document {
    Document {
        level: PROTOCOL_LEVEL,
        engine: engine(),
        cluster: CLUSTER.into(),
        group: None,
        pulsar: None,
        kafka: Some(kafka),
        classes: vec![class(mode, port)],
        heartbeat_ms: 1000,
        ..Document::default()
    }
}
