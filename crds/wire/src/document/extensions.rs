//! Keys of the sidecar configuration that are not fields of [`Document`], whose Rust type is frozen.
//!
//! They are at the top level of the same JSON object. A sidecar that predates one ignores it, unless it raises the
//! configuration's level.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::backtest::{Backtest, LiveCalls};
use super::egress::{self, Egress};
use super::features::Upstream;
use super::local_api::LocalApi;
use super::proxy_extensions::ProxyExtensions;
use super::skips::UnaffectedClasses;
use super::snapshots::{Provider, S3};
use super::{ACCESS_LEVEL, Document, Error, Tls, enrich};
use crate::position::Position;
use crate::rollout::{Rollout, StateSharing};
use crate::settings::{CLASSES_LEVEL, CLOUDS_LEVEL, EVENT_CONTROLS_LEVEL, IMPORT_LEVEL};
use crate::subscription::{Webhook, path_error};

/// The additional keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Extensions {
    /// Limits on streamed responses, by class name. Other classes have the defaults.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub streams: BTreeMap<String, StreamLimits>,
    /// Further settings for turning HTTP requests into commands, by class name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub proxies: BTreeMap<String, ProxyExtensions>,
    /// The classes that [compare their volume's files](crate::file_state), each with the interval in milliseconds.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub file_checks: BTreeMap<String, u64>,
    /// Whether such a class also compares them under load. Otherwise [its interval](crate::file_state::implies_under_load)
    /// decides.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub file_checks_under_load: BTreeMap<String, bool>,
    /// The classes whose SQLite databases are pinned, instead of being read in a pause.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pin_sqlite: Vec<String>,
    /// The classes whose rollout strategy is `Handover`, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub rollouts: BTreeMap<String, Rollout>,
    /// The classes that share their first start or have a request for a resync, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub state_sharing: BTreeMap<String, StateSharing>,
    /// The classes whose agents wait for the settings entry that adds them, instead of replaying the log before it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub start_now: Vec<String>,
    /// A replay or a restored snapshot may differ from the recorded history up to this position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_replay: Option<Position>,
    /// The classes that do not receive a command in [`Document::skips`].
    #[serde(skip_serializing_if = "UnaffectedClasses::is_empty")]
    pub unaffected_by_skips: UnaffectedClasses,
    /// Where snapshots were stored before, newest first. They are read until the current location suffices.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub previous_buckets: Vec<S3>,
    /// By upstream name, the file with the headers to add to each call, as a JSON object.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub upstream_headers: BTreeMap<String, String>,
    /// The proxy and signature settings, by upstream name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub upstream_egress: BTreeMap<String, Egress>,
    /// By class name, the `HOST:PORT` addresses whose direct calls are not reported.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub allow_direct: BTreeMap<String, Vec<String>>,
    /// The endpoints of subscriptions, by subscription name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub webhooks: BTreeMap<String, Webhook>,
    /// Set if the engine starts from an export. It must never be added or removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import: Option<Import>,
    /// Makes the agent refuse writes, in preparation for the settings entry that makes the log read-only.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// For how many milliseconds every moment stays restorable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retain_ms: Option<u64>,
    /// The total delivery time in milliseconds after which a snapshot is due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_replay_ms: Option<u64>,
    /// The lag in milliseconds above which an agent is not ready, if at least half of its class keeps up. Zero is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_lag_ms: Option<u64>,
    /// How the agent treats more commands than its application can apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overload: Option<Overload>,
    /// Set if the local API is restricted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_api: Option<LocalApi>,
    /// The upstreams that take routed calls for any origin, because a flag has replaced their URL. Set only by `decree dev`.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stand_ins: Vec<String>,
    /// Makes [`Self::pin_sqlite`] apply to small databases too. Set only by `decree dev`.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pins_any_size: bool,
    /// Set only by `decree replay`.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backtest: Option<Backtest>,
    /// Set only by `decree replay --upstream`.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live_calls: Option<LiveCalls>,
    /// The command whose whole response a backtest writes to a file. Set only by `decree explain`.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub whole_outcome: Option<Position>,
    /// Makes the sidecar reorder commands with different keys, and list them in this file as it delivers them. A backtest
    /// then takes the keys from its own class settings. Set only by `decree dev` and `decree replay`.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order_file: Option<PathBuf>,
    /// Makes an empty replica start before this position, or else as early as it can. Set only by `decree dev`.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_before: Option<Position>,
}

/// How an agent treats more commands than its application can apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Overload {
    /// Whether requests wait before the log while the application is busy. Otherwise they are ordered at once.
    pub queue: bool,
    /// The number of unprocessed log entries at which commands with `Prefer: respond-async` are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_async_backlog: Option<u64>,
}

impl Default for Overload {
    fn default() -> Self {
        Self { queue: true, max_async_backlog: None }
    }
}

/// How an engine starts from an export.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Import {
    /// The position of the log's first entry, which is added to a topic's offsets. Agents wait until it is set. It must
    /// never change afterward.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_position: Option<Position>,
    /// The export in a bucket, whose key is [`S3::prefix`]. Without it, a client sends the export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
    /// When the engine was created, in Unix milliseconds. A group refuses a proposals topic that begins earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_ms: Option<i64>,
}

/// When the sidecars stop reading a streamed response to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct StreamLimits {
    /// The longest time without data, in milliseconds.
    pub idle_timeout_ms: u64,
    /// The longest total time, in milliseconds.
    pub timeout_ms: u64,
}

impl Default for StreamLimits {
    fn default() -> Self {
        Self { idle_timeout_ms: 120_000, timeout_ms: 600_000 }
    }
}

impl StreamLimits {
    /// Returns whether both limits are from one second to one day.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        [self.idle_timeout_ms, self.timeout_ms].iter().all(|limit| (1000..=86_400_000).contains(limit))
    }

    /// The longest time without data.
    #[must_use]
    pub fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.idle_timeout_ms)
    }

    /// The longest total time. It is never shorter than the idle timeout.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.max(self.idle_timeout_ms))
    }
}

/// The keys of the [`Document`] that the extensions refer to.
#[derive(Deserialize)]
struct UpstreamNames {
    #[serde(default)]
    upstreams: Vec<Upstream>,
}

impl Extensions {
    /// Parses and validates these keys of a sidecar configuration.
    ///
    /// # Errors
    /// Fails if the input is malformed or invalid.
    pub fn read(bytes: &[u8]) -> Result<Self, Error> {
        let extensions: Self = serde_json::from_slice(bytes)?;
        let mut errors = Vec::new();
        let UpstreamNames { upstreams } = serde_json::from_slice(bytes)?;
        for Upstream { name, url, .. } in &upstreams {
            let error = extensions.upstream_egress.get(name).and_then(|egress| egress.validation_error(url));
            errors.extend(error.map(|error| format!("upstreamEgress.{name}.{error}")));
        }
        let upstreams: Vec<_> = upstreams.iter().map(|upstream| upstream.name.as_str()).collect();
        for (class, proxy) in &extensions.proxies {
            let found = [proxy.validation_errors(), proxy.enrichment_errors(&upstreams)].concat();
            errors.extend(found.iter().map(|error| format!("proxies.{class}.{error}")));
        }
        for (name, Webhook { upstream, path, .. }) in &extensions.webhooks {
            let unknown =
                (!upstreams.contains(&upstream.as_str())).then_some("upstream must be in upstreams");
            let invalid_path = if path.is_empty() { None } else { path_error(path) };
            let found = unknown.into_iter().chain(invalid_path);
            errors.extend(found.map(|error| format!("webhooks.{name}.{error}")));
        }
        if !extensions.streams.values().all(StreamLimits::is_valid) {
            errors.push("the limits in streams must be from 1000 to 86400000".into());
        }
        if extensions.file_checks.values().any(|every_ms| *every_ms < 1000) {
            errors.push("the intervals in fileChecks must be at least 1000".into());
        }
        if extensions.overload.is_some_and(|overload| overload.max_async_backlog == Some(0)) {
            errors.push("overload.maxAsyncBacklog must be at least 1".into());
        }
        if extensions.files().any(|file| file.contains('/')) {
            errors.push("referenced files must be in the same directory as the configuration".into());
        }
        if errors.is_empty() { Ok(extensions) } else { Err(Error::Invalid(errors)) }
    }

    /// Encodes a whole sidecar configuration: `document` and these keys. Raises its level to what they need.
    ///
    /// # Errors
    /// Fails if serialization fails.
    pub fn encode_with(&self, document: &Document) -> Result<Vec<u8>, serde_json::Error> {
        #[derive(Serialize)]
        struct Combined<'a> {
            #[serde(flatten)]
            document: &'a Document,
            #[serde(flatten)]
            extensions: &'a Extensions,
        }
        let document = &Document { level: document.level.max(self.level(document)), ..document.clone() };
        serde_json::to_vec(&Combined { document, extensions: self })
    }

    /// The level of a sidecar that does not ignore any key that it must not ignore.
    fn level(&self, document: &Document) -> u32 {
        let current = document.features.snapshots.iter().flat_map(|snapshots| &snapshots.s3);
        let is_outside_s3 = current.chain(self.buckets()).any(|bucket| bucket.provider() != Provider::S3);
        let enriches = self.proxies.values().any(ProxyExtensions::enriches);
        let needed = [
            self.webhooks.values().any(|webhook| webhook.structured).then_some(EVENT_CONTROLS_LEVEL),
            self.local_api.as_ref().map(|_| ACCESS_LEVEL),
            self.import.as_ref().map(|_| IMPORT_LEVEL),
            (!self.start_now.is_empty()).then_some(CLASSES_LEVEL),
            enriches.then_some(enrich::LEVEL),
            self.proxies.values().any(|proxy| proxy.jwt.is_some()).then_some(ACCESS_LEVEL),
            (!self.upstream_egress.is_empty()).then_some(egress::LEVEL),
            is_outside_s3.then_some(CLOUDS_LEVEL),
        ];
        needed.into_iter().flatten().max().unwrap_or(0)
    }

    fn buckets(&self) -> impl Iterator<Item = &S3> {
        self.previous_buckets.iter().chain(self.import.iter().flat_map(|import| &import.s3))
    }

    /// Returns the names of all files that these keys reference.
    pub fn files(&self) -> impl Iterator<Item = &String> {
        let keys = self.upstream_egress.values().filter_map(Egress::access_key);
        let secrets = self.webhooks.values().flat_map(|webhook| &webhook.signing_secret);
        let issuers = self.proxies.values().filter_map(|proxy| proxy.jwt.as_ref()?.tls.as_ref());
        self.buckets()
            .flat_map(S3::files)
            .chain(issuers.flat_map(Tls::files))
            .chain(self.upstream_headers.values())
            .chain(keys)
            .chain(secrets)
            .chain(self.local_api.iter().flat_map(|api| &api.token))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_webhook_needs_its_upstream_and_a_valid_path() {
        let read = |webhook: serde_json::Value| {
            let upstreams = json!([{"name": "bank", "url": "http://bank", "timeoutMs": 1}]);
            Extensions::read(
                json!({"upstreams": upstreams, "webhooks": {"pay": webhook}}).to_string().as_bytes(),
            )
        };
        read(json!({"upstream": "bank"})).unwrap();
        let error = read(json!({"upstream": "bnak", "path": "hooks"})).unwrap_err().to_string();
        assert!(error.contains("webhooks.pay.upstream") && error.contains("webhooks.pay.path"), "{error}");
    }

    #[test]
    fn jwt_and_enrichment_raise_the_level_and_enrichment_needs_its_upstream() {
        let document = json!({
            "level": 1, "engine": {"namespace": "a", "name": "b"}, "cluster": "c", "heartbeatMs": 1,
            "kafka": {"bootstrapServers": ["k:1"], "topic": "t"},
            "classes": [{"name": "x", "port": 1, "overdueAfterMs": 1, "mode": {"apply": {"path": "/"}}}],
            "upstreams": [{"name": "fraud", "url": "http://fraud", "timeoutMs": 1}],
        });
        let document: Document = serde_json::from_value(document).unwrap();
        let encode = |proxy| {
            let extensions: Extensions = serde_json::from_value(json!({"proxies": {"x": proxy}})).unwrap();
            extensions.encode_with(&document).unwrap()
        };
        let calling = |upstream: &str| json!([{"into": "/risk", "upstream": upstream}]);
        for (proxy, level) in [
            (json!({"storeHeaders": ["Cookie"]}), 1),
            (json!({"jwt": {"audiences": ["a"], "subjects": ["*"]}}), 15),
            (json!({"enrich": calling("fraud")}), 9),
            (json!({"rules": [{"methods": ["PUT"], "pathPrefix": "/", "enrich": calling("fraud")}]}), 9),
        ] {
            let bytes = encode(proxy);
            assert_eq!(Document::read(&bytes).unwrap().level, level);
            Extensions::read(&bytes).unwrap();
        }
        let error = Extensions::read(&encode(json!({"enrich": calling("frod")}))).unwrap_err().to_string();
        assert!(error.contains("proxies.x.enrich[0].upstream must be"), "{error}");
    }
}
