//! The validated form of an engine's spec, which every step after validation uses.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_crds::engine::kafka::{CertificateKeys, OAuth, PasswordKeys};
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::document::batch::BatchLimits;
use decree_wire::document::features::Features;
use decree_wire::document::proxy::Proxy;
use decree_wire::document::{Mechanism, Mode, StateCheck};
use decree_wire::position::EngineName;
use decree_wire::settings::{ClassSettings, Dedup, EventSettings, Settings, TotalsSettings};

/// An engine whose spec is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Engine {
    /// Namespace and name.
    pub name: EngineName,
    /// `metadata.uid`, used in owner references.
    pub uid: String,
    /// The ordering backend.
    pub order: Backend,
    /// Kafka settings for a group's proposals and decisions topics. Set only on the Raft backend.
    pub mirrors: Option<Box<Kafka>>,
    /// The command version that agents may propose. `None` disables versioning.
    pub version: Option<u32>,
    /// The agent classes: at least one, with unique names.
    pub classes: Vec<Class>,
    /// Interval between a sidecar's heartbeats.
    pub heartbeat: Duration,
    /// Number of consecutive missed heartbeats after which an agent is suspect.
    pub suspect_after: u32,
    /// Maximum number of agents per class that may be unavailable during an eviction.
    pub max_unavailable: usize,
    /// The optional features, as the sidecars read them.
    pub features: Features,
    /// How replicas apply the totals of `spec.conflictFree`, if it is set.
    pub totals: Option<TotalsSettings>,
    /// Whether the operator deletes the log topic's records behind the snapshots.
    pub trim_log: bool,
    /// The lag above which an agent is restarted. `None` turns this off.
    pub max_lag: Option<Duration>,
}

/// The backend that orders an engine's commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backend {
    /// A single Kafka partition.
    Kafka(Box<Kafka>),
    /// Raft among the agents, configured by the `ConsensusGroup` with this name.
    Group(String),
    /// A non-partitioned Pulsar topic.
    Pulsar(Box<Pulsar>),
}

/// An engine's Pulsar settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pulsar {
    /// The brokers' URL.
    pub service_url: String,
    /// The admin API's URL.
    pub admin_url: String,
    /// The log topic's full name.
    pub topic: String,
    /// The heartbeats topic's full name.
    pub heartbeats: String,
    /// Whether an existing topic that belongs to no engine may become the log.
    pub adopt: bool,
    /// Whether an ack quorum of one is accepted.
    pub allow_single_copy: bool,
    /// Whether a private CA is configured.
    pub has_ca: bool,
    /// Whether the agents have a token.
    pub has_token: bool,
    /// Whether the operator has a token of its own.
    pub has_admin_token: bool,
}

/// An engine's Kafka settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kafka {
    /// Bootstrap servers as `host:port`. Never empty.
    pub servers: Vec<String>,
    /// The agents' credentials.
    pub access: Access,
    /// The operator's credentials, if it has its own.
    pub admin: Option<Access>,
    /// The replication factor of each topic.
    pub replication: i32,
    /// The log topic's name.
    pub topic: String,
    /// The heartbeats topic's name.
    pub heartbeats: String,
    /// User-provided configuration of the log topic.
    pub config: BTreeMap<String, String>,
    /// Whether an existing topic that belongs to no engine may become the log.
    pub adopt: bool,
    /// Whether topics that the operator created are deleted with the engine.
    pub delete: bool,
    /// The record size that the topics must allow, if `replicate.maxBodySize` exceeds Kafka's default.
    pub max_record: Option<usize>,
}

/// References to the Secrets with Kafka credentials. Holds no secret data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// TLS settings.
    pub tls: Option<Tls>,
    /// The SASL mechanism, and the Secret with the username and password.
    pub sasl: Option<(Mechanism, String)>,
    /// The keys of that Secret, if they are not the defaults.
    pub sasl_keys: PasswordKeys,
    /// The token endpoint, with OAUTHBEARER.
    pub oauth: Option<OAuth>,
    /// The keys of the client certificate's Secret, if they are not the defaults.
    pub client_keys: Option<CertificateKeys>,
}

/// References to the Secrets with TLS certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// The Secret name and key of the CA bundle.
    pub ca: Option<(String, String)>,
    /// The Secret with the client certificate.
    pub client: Option<String>,
}

impl Access {
    /// Whether the client authenticates, with SASL or a client certificate.
    pub(crate) fn authenticates(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(|tls| tls.client.is_some())
    }
}

/// An agent class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Class {
    /// The class name.
    pub name: String,
    /// The application's port.
    pub port: u16,
    /// The path of the application's health check.
    pub health_path: Option<String>,
    /// How long the application may take to respond before the agent is overdue.
    pub overdue_after: Duration,
    /// How commands reach the application.
    pub mode: Mode,
    /// `apply.batch`.
    pub batch: Option<BatchLimits>,
    /// The Secret with extra headers to add to each delivery.
    pub deliver_headers: Option<String>,
    /// The Service in front of the class's sidecars.
    pub service: Option<Service>,
    /// Whether the application's port is closed to traffic from outside the pod.
    pub isolate: bool,
    /// Whether that is only the default, which yields to any policy that might select the pods.
    pub isolates_by_default: bool,
    /// Whether a command that halts all of the class's agents is skipped automatically.
    pub skips: bool,
    /// Whether an agent that differs from a majority of the class is evicted.
    pub rebuilds_diverged: bool,
    /// Whether other code takes over by a handover. [`Self::settings`] say so only for the strategy `Handover`, because
    /// the default depends on the log's level.
    pub hands_over: bool,
    /// A periodic check of the application's state.
    pub state_check: Option<StateCheck>,
    /// Settings of the replicating proxy.
    pub proxy: Proxy,
    /// The class's part of the log's settings entry.
    pub settings: ClassSettings,
}

/// The Service of a class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The Service name.
    pub name: String,
    /// The Service port.
    pub port: u16,
}

impl Engine {
    /// The Kafka settings. `None` for an engine without `spec.kafka`.
    pub fn kafka(&self) -> Option<&Kafka> {
        match &self.order {
            Backend::Kafka(kafka) => Some(kafka),
            Backend::Group(_) => self.mirrors.as_deref(),
            Backend::Pulsar(_) => None,
        }
    }

    /// The settings entry for this spec, at the newest protocol level. The version is left unset, because it depends on
    /// the agents.
    pub fn settings(&self, cluster: &str) -> Settings {
        let of_class = |class: &Class| {
            let mut settings = class.settings.clone();
            settings.extensions.omit_invalid_attributes = class.batch.is_some();
            settings.extensions.ignore_field_order = true;
            (class.name.clone(), settings)
        };
        Settings {
            startup_seed: None,
            engine: self.name.clone(),
            cluster: cluster.to_owned(),
            version: None,
            level: Some(PROTOCOL_LEVEL),
            totals: self.totals.clone(),
            events: self.features.events.is_some().then(EventSettings::default),
            dedup: Dedup::default(),
            classes: self.classes.iter().map(of_class).collect(),
        }
    }
}

/// Example Kafka settings for tests.
#[cfg(test)]
pub(crate) fn example_kafka() -> Kafka {
    Kafka {
        servers: vec!["kafka-0.kafka:9092".into()],
        access: Access::default(),
        admin: None,
        replication: 3,
        topic: "decree.shop.policy".into(),
        heartbeats: "decree.shop.policy.heartbeats".into(),
        config: BTreeMap::new(),
        adopt: false,
        delete: false,
        max_record: None,
    }
}

/// An example engine for tests.
#[cfg(test)]
pub(crate) fn example() -> Engine {
    use decree_wire::document::{Reads, Rule};
    use decree_wire::settings::OutcomeRule;

    let rule = OutcomeRule {
        methods: vec!["PUT".into()],
        path_prefix: "/v1/".into(),
        digest: None,
        final_statuses: vec![],
    };
    Engine {
        name: EngineName { namespace: "shop".into(), name: "policy".into() },
        uid: "engine-uid".into(),
        order: Backend::Kafka(Box::new(example_kafka())),
        mirrors: None,
        version: None,
        classes: vec![Class {
            name: "opa".into(),
            port: 8181,
            health_path: None,
            overdue_after: Duration::from_secs(30),
            mode: Mode::Replicate {
                rules: vec![Rule { methods: vec!["PUT".into()], path_prefix: "/v1/".into() }],
                reads: Reads::Acknowledged,
            },
            deliver_headers: None,
            service: Some(Service { name: "policy".into(), port: 80 }),
            isolate: true,
            isolates_by_default: true,
            skips: false,
            rebuilds_diverged: false,
            hands_over: false,
            batch: None,
            state_check: None,
            proxy: Proxy::default(),
            settings: ClassSettings { rules: vec![rule], ..ClassSettings::default() },
        }],
        heartbeat: Duration::from_secs(1),
        suspect_after: 3,
        max_unavailable: 1,
        features: Features::default(),
        totals: None,
        trim_log: false,
        max_lag: None,
    }
}
