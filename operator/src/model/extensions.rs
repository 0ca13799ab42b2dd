//! Renders the [`Extensions`] of the sidecar configuration, and keeps the snapshots reachable when the spec removes or
//! moves them. No I/O.

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::agents::{Agent, App};
use decree_crds::engine::subscriptions::{ContentMode, Subscription};
use decree_crds::engine::upstreams::Upstream;
use decree_crds::{DecisionEngine, labels};
use decree_wire::document::egress::Egress;
use decree_wire::document::extensions::{Extensions, Import, StreamLimits};
use decree_wire::document::proxy_extensions::ProxyExtensions;
use decree_wire::document::snapshots::{S3, Snapshots};
use decree_wire::document::{ClientCertificate, FILE, Tls};
use decree_wire::file_state::implies_under_load;
use decree_wire::position::Position;
use decree_wire::resync::Resync;
use decree_wire::rollout::{Rollout, StateSharing};
use decree_wire::settings::Settings;
use decree_wire::subscription::Webhook;
use serde::Deserialize;

use crate::model::credentials::Data;
pub(crate) use crate::model::duration::milliseconds;
use crate::model::feature_files::{self, Server};
use crate::model::{local_api, rules, spellings, subscriptions};

/// A longer list means that most of these buckets never worked. The oldest one is kept, because it did.
const MAX_PREVIOUS_BUCKETS: usize = 4;

/// The extensions that follow from an engine's spec and annotations. The caller adds each rollout's wanted revision and
/// its generation, and any request for a resync.
#[must_use]
pub fn render(object: &DecisionEngine) -> Extensions {
    let mut extensions = Extensions::default();
    let limits = object.spec.agents.iter().map(|agent| (agent.class.clone(), stream_limits(&agent.app)));
    extensions.streams = limits.filter(|(_, limits)| *limits != StreamLimits::default()).collect();
    let proxies = object.spec.agents.iter().map(|agent| (agent.class.clone(), proxy(object, agent)));
    extensions.proxies = proxies.filter(|(_, proxy)| *proxy != ProxyExtensions::default()).collect();
    for Upstream { name, .. } in object.spec.upstreams.iter().filter(|upstream| upstream.headers.is_some()) {
        extensions.upstream_headers.insert(name.clone(), feature_files::upstream_headers(name));
    }
    let upstreams = object.spec.upstreams.iter().map(|upstream| (upstream.name.clone(), egress(upstream)));
    extensions.upstream_egress = upstreams.filter(|(_, egress)| *egress != Egress::default()).collect();
    extensions.webhooks =
        object.spec.subscriptions.iter().filter_map(|subscription| webhook(object, subscription)).collect();
    for agent in &object.spec.agents {
        let Some(check) = spellings::file_check(agent).value() else { continue };
        extensions.file_checks.insert(agent.class.clone(), check.every_ms);
        if check.under_load != implies_under_load(check.every_ms) {
            extensions.file_checks_under_load.insert(agent.class.clone(), check.under_load);
        }
    }
    extensions.allow_direct = object.spec.agents.iter().filter_map(allowed_addresses).collect();
    let pinned = object.spec.agents.iter().filter(|agent| agent.pins_sqlite());
    extensions.pin_sqlite = pinned.map(|agent| agent.class.clone()).collect();
    extensions.rollouts = object.spec.agents.iter().filter_map(rollout).collect();
    let sharing = object.spec.agents.iter().filter(|agent| agent.shares_first_start());
    extensions.state_sharing = sharing.map(|agent| state_sharing(agent, None)).collect();
    let added = object.spec.agents.iter().filter(|agent| agent.starts_now());
    extensions.start_now = added.map(|agent| agent.class.clone()).collect();
    extensions.accept_replay = accepted_replay(object).and_then(Result::ok);
    extensions.import = import(&object.spec);
    if let Some(import) = &mut extensions.import {
        import.created_ms = object.metadata.creation_timestamp.as_ref().map(|time| time.0.as_millisecond());
    }
    extensions.read_only = object.spec.read_only;
    if let Some(spec) = &object.spec.overload {
        let overload = extensions.overload.insert(Default::default());
        overload.queue = spec.queue.unwrap_or(overload.queue);
        overload.max_async_backlog = spec.max_async_backlog.and_then(|limit| u64::try_from(limit).ok());
    }
    extensions.local_api = local_api::render(&object.spec);
    if let Some(snapshots) = &object.spec.snapshots {
        extensions.retain_ms = snapshots.retain.map(milliseconds);
        extensions.max_replay_ms = snapshots.max_replay.map(milliseconds);
    }
    extensions
}

fn proxy(object: &DecisionEngine, agent: &Agent) -> ProxyExtensions {
    let mut proxy = rules::class_extensions(agent);
    proxy.read_your_writes =
        agent.replicate.is_some() && spellings::read_your_writes(object, agent).value() == Some(true);
    proxy
}

/// The class's name and its `allowDirect`, unless that is empty.
fn allowed_addresses(agent: &Agent) -> Option<(String, Vec<String>)> {
    let addresses = &agent.app.deterministic.as_ref()?.allow_direct;
    (!addresses.is_empty()).then(|| (agent.class.clone(), addresses.clone()))
}

/// The class's name and its configuration without a wanted revision, if it uses handovers.
pub(crate) fn rollout(agent: &Agent) -> Option<(String, Rollout)> {
    let mut rollout = Rollout::default();
    rollout.timeout_ms = agent.handover()?.timeout.map_or(rollout.timeout_ms, milliseconds);
    Some((agent.class.clone(), rollout))
}

/// The class's name and its entry in [`Extensions::state_sharing`].
#[must_use]
pub fn state_sharing(agent: &Agent, resync: Option<Resync>) -> (String, StateSharing) {
    let mut sharing = StateSharing::default();
    let timeout = agent.rollout.as_ref().and_then(|rollout| rollout.timeout);
    sharing.timeout_ms = timeout.map_or(sharing.timeout_ms, milliseconds);
    sharing.first_start = agent.shares_first_start();
    sharing.resync = resync;
    (agent.class.clone(), sharing)
}

/// Makes the classes with `rollout.initialState: FirstPod` wait for their first pod. `settings` must be the first of a
/// new log. An imported class has a state already.
pub fn await_first_pods(spec: &DecisionEngineSpec, settings: &mut Settings) {
    for agent in spec.agents.iter().filter(|agent| agent.shares_first_start() && spec.import.is_none()) {
        if let Some(class) = settings.classes.get_mut(&agent.class) {
            class.extensions.awaits_origin = true;
        }
    }
}

fn webhook(object: &DecisionEngine, subscription: &Subscription) -> Option<(String, Webhook)> {
    let Subscription { name, to, .. } = subscription;
    let mut webhook = Webhook::default();
    webhook.upstream = to.upstream.clone()?;
    webhook.path = to.path.clone().unwrap_or_default();
    webhook.paused = subscriptions::is_paused(&object.spec, subscription);
    webhook.structured = to.content_mode == Some(ContentMode::Structured);
    if let Some(Ok((subscription, request))) = subscriptions::request(object)
        && subscription == name
    {
        webhook.request = Some(request);
    }
    webhook.signing_secret = to.signing_secret.as_ref().map(|_| feature_files::signing_secret(name));
    Some((name.clone(), webhook))
}

pub(crate) fn egress(upstream: &Upstream) -> Egress {
    let mut egress = Egress::default();
    egress.use_proxy = upstream.use_proxy;
    if let Some(spec) = &upstream.sigv4 {
        let sigv4 = egress.sigv4.insert(Default::default());
        sigv4.service = spec.service.clone();
        sigv4.region = spec.region.clone();
        sigv4.access_key = spec.secret.as_ref().map(|_| feature_files::upstream_access_key(&upstream.name));
    }
    egress
}

/// `spec.import` as the sidecars read it.
pub(crate) fn import(spec: &DecisionEngineSpec) -> Option<Import> {
    let source = spec.import.as_ref()?;
    let mut import = Import::default();
    import.first_position = source.first_position.and_then(|first| u64::try_from(first).ok()).map(Position);
    import.s3 = source.object().map(|object| Server::Import(object.provider).bucket(&object));
    Some(import)
}

pub(crate) fn stream_limits(app: &App) -> StreamLimits {
    let mut limits = StreamLimits::default();
    limits.idle_timeout_ms = app.stream_idle_timeout.map_or(limits.idle_timeout_ms, milliseconds);
    limits.timeout_ms = app.stream_timeout.map_or(limits.timeout_ms, milliseconds);
    limits
}

/// The position in the annotation [`labels::ACCEPT_REPLAY`], or its invalid value.
pub(crate) fn accepted_replay(object: &DecisionEngine) -> Option<Result<Position, &str>> {
    let value = object.metadata.annotations.as_ref()?.get(labels::ACCEPT_REPLAY)?;
    Some(value.trim().parse().map(Position).map_err(|_| value.as_str()))
}

/// The snapshot locations in the sidecar configuration that is being replaced.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredLocations {
    snapshots: Option<Snapshots>,
    previous_buckets: Vec<S3>,
    retain_ms: Option<u64>,
    #[serde(skip)]
    files: Data,
}

impl StoredLocations {
    /// Reads them from a configuration and the files beside it. There are none if it is missing or invalid.
    #[must_use]
    pub fn read(files: Data) -> Self {
        let stored = files.get(FILE).and_then(|bytes| serde_json::from_slice(bytes).ok());
        Self { files, ..stored.unwrap_or_default() }
    }

    /// The stored snapshot settings. Adds the files with their credentials to `files`.
    pub fn keep_settings(&self, files: &mut Data) -> Option<Snapshots> {
        let names = self.snapshots.iter().flat_map(|snapshots| &snapshots.s3).flat_map(S3::files);
        files.extend(names.filter_map(|name| Some((name.clone(), self.files.get(name)?.clone()))));
        self.snapshots.clone()
    }

    /// The stored `spec.snapshots.retain`, in milliseconds.
    #[must_use]
    pub fn retain_ms(&self) -> Option<u64> {
        self.retain_ms
    }

    /// Forgets the previous buckets if `current` is the stored location and has replaced them.
    #[cfg(feature = "controller")]
    pub(crate) fn finish_move(&mut self, current: &Snapshots) {
        if self.snapshots.as_ref().is_some_and(|stored| stored.location() == current.location()) {
            self.previous_buckets.clear();
        }
    }

    /// The buckets other than `current` that may hold snapshots, newest first. Adds their credentials to `files`.
    pub fn previous_buckets(&self, current: &Snapshots, files: &mut Data) -> Vec<S3> {
        let all = self.snapshots.iter().flat_map(|snapshots| &snapshots.s3).chain(&self.previous_buckets);
        let mut buckets: Vec<&S3> = all.filter(|bucket| bucket.location() != current.location()).collect();
        if buckets.len() > MAX_PREVIOUS_BUCKETS {
            buckets.drain(MAX_PREVIOUS_BUCKETS - 1..buckets.len() - 1);
        }
        let with_files = |(index, bucket): (usize, &S3)| {
            let mut keep = |name: Option<&String>, role: &str| {
                let kept = format!("previous-s3-{index}-{role}");
                files.insert(kept.clone(), self.files.get(name?)?.clone());
                Some(kept)
            };
            let tls = bucket.tls.as_ref().map(|Tls { ca, client }| Tls {
                ca: keep(ca.as_ref(), "ca.crt"),
                client: client.as_ref().and_then(|client| {
                    let certificate = keep(Some(&client.certificate), "client.crt")?;
                    Some(ClientCertificate { certificate, key: keep(Some(&client.key), "client.key")? })
                }),
            });
            S3 { access_key: keep(bucket.access_key.as_ref(), "access-key.json"), tls, ..bucket.clone() }
        };
        buckets.into_iter().enumerate().map(with_files).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_queue_is_on_unless_the_spec_turns_it_off() {
        let rendered = |overload| {
            let spec = json!({"consensusGroup": {"name": "e"}, "agents": [], "overload": overload});
            let object = json!({"apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {}, "spec": spec});
            json!(render(&serde_json::from_value(object).unwrap()).overload)
        };
        assert_eq!(rendered(json!(null)), json!(null));
        assert_eq!(rendered(json!({"queue": false})), json!({"queue": false}));
        assert_eq!(rendered(json!({"maxAsyncBacklog": 9})), json!({"queue": true, "maxAsyncBacklog": 9}));
    }

    #[test]
    fn the_annotation_turns_on_read_your_writes_in_the_classes_with_a_proxy() {
        let rules = json!([{"methods": ["POST"], "pathPrefix": "/"}]);
        let spec = json!({"consensusGroup": {"name": "e"}, "agents": [
            {"class": "web", "app": {"port": 8000}, "replicate": {"rules": rules}},
            {"class": "audit", "app": {"port": 8000}, "apply": {"path": "/"}},
        ]});
        let mut object = DecisionEngine::new("e", serde_json::from_value(spec).unwrap());
        assert!(render(&object).proxies.is_empty());
        for (value, expected) in [("true", json!({"web": {"readYourWrites": true}})), ("false", json!({}))] {
            object.metadata.annotations = Some([(labels::READ_YOUR_WRITES.into(), value.into())].into());
            assert_eq!(json!(render(&object).proxies), expected);
        }
    }
}
