//! The sidecar configuration, which the operator distributes to an engine's agents in one Secret.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::code::CodeGate;
use crate::position::{EngineName, Position};
use crate::rollout::{Rollout, StateSharing};
use crate::settings::Settings;
use crate::subscription::{Webhook, path_error};

pub mod backtest;
pub mod batch;
pub mod capture;
pub mod egress;
pub mod enrich;
pub mod erasure;
pub mod features;
pub mod group;
pub mod import;
pub mod jwt;
mod keys;
pub mod local_api;
pub mod overload;
pub mod proxy;
mod pulsar;
mod rule;
pub mod skips;
pub mod snapshots;
pub mod streams;
mod tls;

use backtest::{Backtest, LiveCalls};
use batch::BatchLimits;
use capture::CaptureSettings;
use egress::Egress;
use features::Features;
use group::{Group, IdentityFiles};
use import::Import;
use local_api::LocalApi;
use overload::Overload;
use proxy::Proxy;
pub use pulsar::Pulsar;
pub use rule::Rule;
use skips::{SkipRecord, Skips, UnaffectedClasses};
use snapshots::S3;
use streams::StreamLimits;
pub use tls::{ClientCertificate, Tls};

/// Key of the configuration in the engine's Secret, and its file name in the pod.
pub const FILE: &str = "document.json";

/// The sidecar configuration shared by all agents of an engine. See [`crate::pod`] for per-pod values.
///
/// Anything that affects how a replica applies entries belongs in the log's [`Settings`] instead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Document {
    /// Minimum [`crate::PROTOCOL_LEVEL`] that a sidecar needs to read this configuration.
    pub level: u32,
    /// The engine's namespace and name.
    pub engine: EngineName,
    /// UID of the cluster's `kube-system` namespace, as in [`Settings::cluster`].
    pub cluster: String,
    /// Kafka settings. `None` for a Raft group that neither ingests nor publishes.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub kafka: Option<Kafka>,
    /// Pulsar settings, with the Pulsar backend.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub pulsar: Option<Pulsar>,
    /// Raft settings, with the Raft backend.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub group: Option<Group>,
    /// The agent classes.
    pub classes: Vec<Class>,
    /// Agent heartbeat interval, in milliseconds.
    pub heartbeat_ms: u64,
    /// Held and skipped commands.
    #[serde(skip_serializing_if = "Skips::is_empty", default)]
    pub skips: Skips,
    /// Optional features. Their fields are at the top level of the JSON object.
    #[serde(flatten)]
    pub features: Features,
    /// Limits on streamed responses, by class name. Other classes have the defaults.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub streams: BTreeMap<String, StreamLimits>,
    /// Further settings for turning HTTP requests into commands, by class name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub proxies: BTreeMap<String, CaptureSettings>,
    /// The classes that [compare their volume's files](crate::file_state), each with the interval in milliseconds.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub file_checks: BTreeMap<String, u64>,
    /// Whether such a class also compares them under load. Otherwise [its interval](crate::file_state::implies_under_load)
    /// decides.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub file_checks_under_load: BTreeMap<String, bool>,
    /// The classes whose SQLite databases are pinned, instead of being read in a pause.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub pin_sqlite: Vec<String>,
    /// The classes whose diverged agents keep serving.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub report_divergence: Vec<String>,
    /// The classes whose reads are [`Reads::Acknowledged`] as soon as the log's level allows that. Their mode says
    /// [`Reads::Local`], because a configuration below that level must suit older sidecars.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub acknowledged_reads: Vec<String>,
    /// The classes whose commands other code must not replay, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub code_gates: BTreeMap<String, CodeGate>,
    /// The classes that use handovers, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub rollouts: BTreeMap<String, Rollout>,
    /// The classes that share their first start or have a request for a resync, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub state_sharing: BTreeMap<String, StateSharing>,
    /// The classes whose agents wait for the settings entry that adds them, instead of replaying the log before it.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub start_now: Vec<String>,
    /// A replay or a restored snapshot may differ from the recorded history up to this position.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub accept_replay: Option<Position>,
    /// The classes that do not receive a command in [`Self::skips`].
    #[serde(skip_serializing_if = "UnaffectedClasses::is_empty", default)]
    pub unaffected_by_skips: UnaffectedClasses,
    /// Where snapshots were stored before, newest first. They are read until the current location suffices.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub previous_buckets: Vec<S3>,
    /// By upstream name, the file with the headers to add to each call, as a JSON object.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub upstream_headers: BTreeMap<String, String>,
    /// The proxy and signature settings, by upstream name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub upstream_egress: BTreeMap<String, Egress>,
    /// By class name, the `HOST:PORT` addresses whose direct calls are not reported.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub allow_direct: BTreeMap<String, Vec<String>>,
    /// The records of calls to models leave out their prompts.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub omits_prompts: bool,
    /// The endpoints of subscriptions, by subscription name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub webhooks: BTreeMap<String, Webhook>,
    /// Set if the engine starts from an export. It must never be added or removed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub import: Option<Import>,
    /// Makes the agent refuse writes, in preparation for the settings entry that makes the log read-only.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub read_only: bool,
    /// For how many milliseconds every moment stays restorable.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub retain_ms: Option<u64>,
    /// Within how many milliseconds deleted data must leave the engine's storage.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub erase_after_ms: Option<u64>,
    /// The total delivery time in milliseconds after which a snapshot is due.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub max_replay_ms: Option<u64>,
    /// The lag in milliseconds above which an agent is not ready, if at least half of its class keeps up. Zero is off.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub max_lag_ms: Option<u64>,
    /// How the agent treats more commands than its application can apply.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub overload: Option<Overload>,
    /// Set if the local API is restricted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub local_api: Option<LocalApi>,
    /// With static membership, the local API is restricted unless this is `false`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub restrict_local_api: Option<bool>,
    /// With static membership, the classes that do not share their first start by default.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub each_pod: Vec<String>,
    /// The upstreams that take routed calls for any origin, because a flag has replaced their URL. Set only by `decree dev`.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub stand_ins: Vec<String>,
    /// Makes [`Self::pin_sqlite`] apply to small databases too. Set only by `decree dev`.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub pins_any_size: bool,
    /// Set only by `decree replay`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub backtest: Option<Backtest>,
    /// Set only by `decree replay --upstream`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub live_calls: Option<LiveCalls>,
    /// The command whose whole response a backtest writes to a file. Set only by `decree explain`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub whole_outcome: Option<Position>,
    /// Makes the sidecar reorder commands with different keys, and list them in this file as it delivers them. A backtest
    /// then takes the keys from its own class settings. Set only by `decree dev` and `decree replay`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub order_file: Option<PathBuf>,
    /// Makes an empty replica start before this position, or else as early as it can. Set only by `decree dev`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub restore_before: Option<Position>,
}

/// The ordering backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order<'a> {
    /// A single Kafka partition.
    Kafka(&'a Kafka),
    /// A Raft group of the agents' sidecars.
    Group(&'a Group),
    /// A non-partitioned Pulsar topic.
    Pulsar(&'a Pulsar),
}

impl Order<'_> {
    /// Returns the name shown in the engine's status.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Kafka(_) => "kafka",
            Self::Group(_) => "raft",
            Self::Pulsar(_) => "pulsar",
        }
    }
}

/// Kafka connection settings and topic names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Kafka {
    /// At least one `host:port`.
    pub bootstrap_servers: Vec<String>,
    /// The log topic. Empty with the Raft backend.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub topic: String,
    /// The log's incarnation. `None` until the operator has observed the topic; sidecars wait for it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub topic_id: Option<String>,
    /// The heartbeats topic. Empty with the Raft backend, where heartbeats go to the leader.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub heartbeats: String,
    /// TLS settings, if the listener uses TLS.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub tls: Option<Tls>,
    /// SASL credentials, if the listener requires them.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub sasl: Option<Sasl>,
}

/// Names of the files next to the configuration. Secrets are kept there so that the configuration is safe to
/// display.
pub mod file {
    /// CA bundle for verifying the brokers.
    pub const CA: &str = "kafka-ca.crt";
    /// The agents' Kafka client certificate.
    pub const CLIENT_CERTIFICATE: &str = "kafka-client.crt";
    /// Private key of the client certificate.
    pub const CLIENT_KEY: &str = "kafka-client.key";
    /// The agents' SASL user name.
    pub const USERNAME: &str = "kafka-username";
    /// The agents' SASL password.
    pub const PASSWORD: &str = "kafka-password";
    /// CA bundle for verifying the OAuth token endpoint.
    pub const OAUTH_CA: &str = "kafka-oauth-ca.crt";
    /// CA bundle for verifying the Pulsar brokers.
    pub const PULSAR_CA: &str = "pulsar-ca.crt";
    /// The agents' Pulsar token.
    pub const PULSAR_TOKEN: &str = "pulsar-token";
    /// CA bundle for verifying the certificate issuer.
    pub const ISSUER: &str = "issuer-ca.crt";

    /// Returns the name of the file with a class's extra delivery headers, as a JSON object.
    pub fn deliver_headers(class: &str) -> String {
        format!("deliver-headers-{class}.json")
    }
}

/// SASL mechanism and credential files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sasl {
    /// The SASL mechanism.
    pub mechanism: Mechanism,
    /// Name of the file with the user name, or the OAuth client ID.
    pub username: String,
    /// Name of the file with the password, or the OAuth client secret.
    pub password: String,
    /// The token endpoint, with [`Mechanism::OAuthBearer`].
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub oauth: Option<OAuth>,
}

/// How to get an access token with the OAuth 2.0 client credentials grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OAuth {
    /// The token endpoint, or `aws-msk-iam://REGION` for Amazon MSK's IAM. The user name and the password are then an
    /// access key, or empty for the pod's identity.
    pub token_url: String,
    /// The `scope` parameter of the request.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub scope: Option<String>,
    /// The `audience` parameter of the request.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub audience: Option<String>,
    /// Name of the file with the CA bundle for the token endpoint.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ca: Option<String>,
    /// SASL extensions for the brokers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub extensions: BTreeMap<String, String>,
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mechanism {
    /// Sends the password as is. Requires TLS.
    #[serde(rename = "PLAIN")]
    Plain,
    /// Challenge-response with SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    /// Challenge-response with SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    /// An OAuth 2.0 access token.
    #[serde(rename = "OAUTHBEARER")]
    OAuthBearer,
}

/// Configuration for one agent class.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Class {
    /// `agents[].class`.
    pub name: String,
    /// The application's port, on localhost.
    pub port: u16,
    /// Health check path; 2xx or 3xx means healthy. If `None`, a TCP connection check is used.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub health_path: Option<String>,
    /// Time without a response to a delivery before the agent is reported as overdue, in milliseconds.
    pub overdue_after_ms: u64,
    /// How commands are delivered.
    pub mode: Mode,
    /// With [`Mode::Apply`], commands are delivered in CloudEvents batches.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub batch: Option<BatchLimits>,
    /// Name of the file with extra delivery headers, if any.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub deliver_headers: Option<String>,
    /// A periodic check of the application's state.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub state_check: Option<StateCheck>,
    /// Settings of the replicating proxy. Their fields are at the class's level of the JSON object.
    #[serde(flatten)]
    pub proxy: Proxy,
}

/// A GET request whose response represents the application's whole state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StateCheck {
    /// Path and query, beginning with `/`.
    pub path: String,
    /// Interval between checks, in milliseconds.
    #[serde(default = "default_state_check_ms")]
    pub every_ms: u64,
}

fn default_state_check_ms() -> u64 {
    10_000
}

impl StateCheck {
    /// Returns whether the path can be requested and the interval is at least one second.
    pub fn is_valid(&self) -> bool {
        crate::path::is_target(&self.path) && self.every_ms >= 1000
    }
}

/// How commands are delivered to the application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Mode {
    /// Matching requests become commands and are replayed unchanged.
    Replicate {
        /// Request rules. The first match wins.
        rules: Vec<Rule>,
        /// Default read consistency.
        #[serde(default)]
        reads: Reads,
    },
    /// Each command is POSTed to this path.
    Apply {
        /// Begins with `/`.
        path: String,
    },
}

/// Read consistency for proxied requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reads {
    /// Wait until the local application has every write that a client has seen acknowledged. Needs level 23.
    #[default]
    Acknowledged,
    /// Read from the local application immediately.
    Local,
    /// Wait for a read barrier first. Linearizable.
    Barrier,
}

/// Why a configuration was rejected. The sidecar keeps using the last valid one.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Invalid JSON or a missing field.
    #[error("cannot parse the sidecar configuration: {0}")]
    Unreadable(#[from] serde_json::Error),
    /// All validation errors.
    #[error("invalid sidecar configuration: {}", .0.join("; "))]
    Invalid(Vec<String>),
}

impl Document {
    /// Parses and validates a configuration, reporting all validation errors together.
    ///
    /// # Errors
    /// Fails if the input is malformed, invalid, or requires a newer sidecar.
    pub fn read(bytes: &[u8]) -> Result<Self, Error> {
        let document: Self = serde_json::from_slice(bytes)?;
        let errors = document.validation_errors();
        if errors.is_empty() { Ok(document) } else { Err(Error::Invalid(errors)) }
    }

    /// Looks up a class by name. Without a name, returns the only class if there is exactly one.
    pub fn class(&self, name: Option<&str>) -> Option<&Class> {
        match (name, self.classes.as_slice()) {
            (None, [only]) => Some(only),
            (None, _) => None,
            (Some(name), classes) => classes.iter().find(|c| c.name == name),
        }
    }

    /// The skipped commands, and the classes that they do not concern.
    pub fn skip_record(&self) -> SkipRecord {
        SkipRecord { skipped: self.skips.skipped.clone(), unaffected: self.unaffected_by_skips.clone() }
    }

    /// The position of the log's first entry, if the engine starts from an export and that is known.
    pub fn first_position(&self) -> Option<Position> {
        self.import.as_ref()?.first_position
    }

    /// Returns the backend. `None` only for a configuration that [`Document::read`] rejects.
    pub fn order(&self) -> Option<Order<'_>> {
        let group = self.group.as_ref().map(Order::Group);
        group.or(self.kafka.as_ref().map(Order::Kafka)).or(self.pulsar.as_ref().map(Order::Pulsar))
    }

    /// Returns the names of all files that the configuration references. [`local_api::TOKEN_FILE`] needs no reference.
    pub fn files(&self) -> impl Iterator<Item = &String> {
        let tls = self.kafka.iter().filter_map(|kafka| kafka.tls.as_ref()).flat_map(Tls::files);
        let sasl = self.kafka.iter().filter_map(|kafka| kafka.sasl.as_ref());
        let sasl = sasl.flat_map(|sasl| {
            [&sasl.username, &sasl.password].into_iter().chain(sasl.oauth.iter().flat_map(|oauth| &oauth.ca))
        });
        let identity = self.group.iter().filter_map(|group| group.identity.as_ref());
        let identity = identity.flat_map(|files| {
            let IdentityFiles { authorities, certificate, key } = files;
            [authorities, certificate, key]
        });
        let issuer = self.group.iter().filter_map(|group| Some(&group.issuer.as_ref()?.authorities));
        let headers = self.classes.iter().filter_map(|class| class.deliver_headers.as_ref());
        let authorize = self.classes.iter().filter_map(|class| class.proxy.authorize.as_ref()?.tls.as_ref());
        let classes = headers.chain(authorize.flat_map(Tls::files));
        let pulsar = self.pulsar.iter().flat_map(|pulsar| pulsar.ca.iter().chain(&pulsar.token));
        let buckets = self.previous_buckets.iter().chain(self.import.iter().flat_map(|import| &import.s3));
        let jwt_issuers = self.proxies.values().filter_map(|proxy| proxy.jwt.as_ref()?.tls.as_ref());
        tls.chain(sasl)
            .chain(pulsar)
            .chain(identity)
            .chain(issuer)
            .chain(classes)
            .chain(self.features.files())
            .chain(buckets.flat_map(S3::files))
            .chain(jwt_issuers.flat_map(Tls::files))
            .chain(self.upstream_headers.values())
            .chain(self.upstream_egress.values().filter_map(Egress::access_key))
            .chain(self.webhooks.values().flat_map(|webhook| &webhook.signing_secret))
    }

    /// Returns whether `settings` from a log belong to this engine and cluster.
    pub fn owns(&self, settings: &Settings) -> bool {
        settings.engine == self.engine && settings.cluster == self.cluster
    }

    /// Whether `class` replicates requests with `deliverHeaders`, and checks no client.
    pub fn gives_headers_to_anyone(&self, class: &Class) -> bool {
        let has_jwt = self.proxies.get(&class.name).is_some_and(|proxy| proxy.jwt.is_some());
        let is_checked = has_jwt || class.proxy.authorize.is_some();
        class.deliver_headers.is_some() && matches!(class.mode, Mode::Replicate { .. }) && !is_checked
    }

    fn validation_errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        let mut check = |ok: bool, message: &str| {
            if !ok {
                errors.push(message.to_owned());
            }
        };
        check(
            self.level <= crate::PROTOCOL_LEVEL,
            "it requires a newer protocol level (recreate the pod to upgrade its sidecar)",
        );
        check(self.order().is_some(), "no backend is configured: set kafka or group, or pulsar");
        check(
            self.pulsar.is_none() || (self.kafka.is_none() && self.group.is_none()),
            "pulsar cannot be combined with kafka or group",
        );
        if let Some(kafka) = &self.kafka {
            check(!kafka.bootstrap_servers.is_empty(), "kafka.bootstrapServers is empty");
            check(!kafka.topic.is_empty() || self.group.is_some(), "kafka.topic is empty");
        }
        let mirrored =
            self.group.as_ref().is_some_and(|group| group.ingest.is_some() || group.publish.is_some());
        check(self.kafka.is_some() || !mirrored, "group.ingest and group.publish require kafka");
        let snapshots = self.features.snapshots.as_ref();
        check(
            self.group.is_some() || snapshots.is_none_or(snapshots::Snapshots::has_bucket),
            "snapshots.s3 is required with the Kafka backend and the Pulsar backend",
        );
        let fixed = self.group.as_ref().and_then(|group| group.fixed.as_ref());
        if self.features.events.is_some() {
            check(self.kafka.is_some(), "events requires kafka");
            check(
                fixed.is_none_or(|fixed| fixed.settings.events.is_some()),
                "events requires group.fixed.settings.events",
            );
        }
        // The operator checks this in the spec, where it can spare an engine that already runs.
        check(
            fixed.is_none()
                || self
                    .classes
                    .iter()
                    .all(|class| class.proxy.anyone_may_write || !self.gives_headers_to_anyone(class)),
            "deliverHeaders would give its credentials to every client's write: set the class's authorize, or its \
             \"anyoneMayWrite\": true",
        );
        check(!self.classes.is_empty(), "classes is empty");
        check(self.heartbeat_ms > 0, "heartbeatMs is 0");
        check(self.classes.iter().all(|c| c.port != 0), "a class has port 0");
        check(
            self.classes.iter().filter_map(|class| class.state_check.as_ref()).all(StateCheck::is_valid),
            "stateCheck needs a valid path and an everyMs of at least 1000",
        );
        check(
            self.files().all(|file| !file.contains('/')),
            "referenced files must be in the same directory as the configuration",
        );
        check(
            self.classes
                .iter()
                .all(|class| class.batch.is_none() || matches!(class.mode, Mode::Apply { .. })),
            "batch requires mode.apply",
        );
        check(self.skips.skipped.len() <= skips::MAX_SKIPPED, "skips.skipped has more than 64 entries");
        check(
            self.streams.values().all(StreamLimits::is_valid),
            "the limits in streams must be from 1000 to 86400000",
        );
        check(
            self.file_checks.values().all(|every_ms| *every_ms >= 1000),
            "the intervals in fileChecks must be at least 1000",
        );
        check(
            self.overload.is_none_or(|overload| overload.max_async_backlog != Some(0)),
            "overload.maxAsyncBacklog must be at least 1",
        );
        errors.extend(self.group.iter().flat_map(Group::validation_errors));
        errors.extend(self.classes.iter().flat_map(|class| class.proxy.validation_errors()));
        let batches = self.classes.iter().filter_map(|class| class.batch?.validate().err());
        errors.extend(batches.map(|message| format!("batch.{message}")));
        errors.extend(self.features.validation_errors());
        errors.extend(self.upstream_reference_errors());
        errors
    }

    /// The errors in the settings that may name an upstream.
    fn upstream_reference_errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        for features::Upstream { name, url, .. } in &self.features.upstreams {
            let error = self.upstream_egress.get(name).and_then(|egress| egress.validation_error(url));
            errors.extend(error.map(|error| format!("upstreamEgress.{name}.{error}")));
        }
        let upstreams: Vec<_> =
            self.features.upstreams.iter().map(|upstream| upstream.name.as_str()).collect();
        for (class, proxy) in &self.proxies {
            let found = [proxy.validation_errors(), proxy.enrichment_errors(&upstreams)].concat();
            errors.extend(found.iter().map(|error| format!("proxies.{class}.{error}")));
        }
        for (name, Webhook { upstream, path, .. }) in &self.webhooks {
            let unknown =
                (!upstreams.contains(&upstream.as_str())).then_some("upstream must be in upstreams");
            let invalid_path = if path.is_empty() { None } else { path_error(path) };
            let found = unknown.into_iter().chain(invalid_path);
            errors.extend(found.map(|error| format!("webhooks.{name}.{error}")));
        }
        errors
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Reads a configuration that has the upstream `bank`, and `value` under `key`.
    fn read_with(key: &str, value: Value) -> Result<Document, Error> {
        let document = json!({
            "level": 22, "engine": {"namespace": "a", "name": "b"}, "cluster": "c", "heartbeatMs": 1,
            "kafka": {"bootstrapServers": ["k:1"], "topic": "t"},
            "classes": [{"name": "x", "port": 1, "overdueAfterMs": 1, "mode": {"apply": {"path": "/"}}}],
            "upstreams": [{"name": "bank", "url": "http://bank", "timeoutMs": 1}],
            key: value,
        });
        Document::read(document.to_string().as_bytes())
    }

    #[test]
    fn a_webhook_needs_its_upstream_and_a_valid_path() {
        read_with("webhooks", json!({"pay": {"upstream": "bank"}})).unwrap();
        let invalid = json!({"pay": {"upstream": "bnak", "path": "hooks"}});
        let error = read_with("webhooks", invalid).unwrap_err().to_string();
        assert!(error.contains("webhooks.pay.upstream") && error.contains("webhooks.pay.path"), "{error}");
    }

    #[test]
    fn an_enrichment_needs_its_upstream() {
        let calling = |upstream: &str| json!({"x": {"enrich": [{"into": "/risk", "upstream": upstream}]}});
        read_with("proxies", calling("bank")).unwrap();
        let error = read_with("proxies", calling("bnak")).unwrap_err().to_string();
        assert!(error.contains("proxies.x.enrich[0].upstream must be"), "{error}");
    }

    #[test]
    fn all_validation_errors_are_reported_together() {
        let text = r#"{"level":99,"engine":{"namespace":"a","name":"b"},"cluster":"c",
            "kafka":{"bootstrapServers":[],"topic":"t","heartbeats":"h"},"classes":[],"heartbeatMs":0}"#;
        let message = Document::read(text.as_bytes()).unwrap_err().to_string();
        for part in ["newer protocol level", "bootstrapServers", "classes", "heartbeatMs"] {
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn a_groups_topics_require_kafka_settings_and_a_name() {
        let read = |kafka: &str, group: &str| {
            let text = format!(
                r#"{{"level":1,"engine":{{"namespace":"a","name":"b"}},"cluster":"c",{kafka}"classes":[{{"name":"x","port":1,
                "overdueAfterMs":1,"mode":{{"apply":{{"path":"/"}}}}}}],"heartbeatMs":1,"group":{{"name":"g","electionTimeoutMs":1000,
                "heartbeatIntervalMs":100,"issuer":{{"address":"i:1","authorities":"ca"}}{group}}}}}"#
            );
            Document::read(text.as_bytes())
        };
        let kafka = r#""kafka":{"bootstrapServers":["k:1"]},"#;
        let topic = r#","publish":{"topic":"t"}"#;
        let document = read(kafka, topic).unwrap();
        assert_eq!(document.order().unwrap().name(), "raft");
        assert_eq!(document.group.unwrap().publish.unwrap().guarantee, group::Guarantee::ExactlyOnce);
        assert!(read("", "").is_ok() && read(kafka, "").is_ok());
        assert!(read("", topic).unwrap_err().to_string().contains("require kafka"));
        assert!(
            read(kafka, r#","ingest":{"topic":""}"#).unwrap_err().to_string().contains("group.ingest.topic")
        );
    }
}
