//! Renders the parts of the sidecar configuration that follow directly from an engine's spec and annotations. No I/O.

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::agents::{Agent, App, OnDivergence};
use decree_crds::engine::subscriptions::{ContentMode, Subscription};
use decree_crds::engine::upstreams::Upstream;
use decree_crds::{DecisionEngine, labels};
use decree_wire::document::Document;
use decree_wire::document::capture::CaptureSettings;
use decree_wire::document::egress::Egress;
use decree_wire::document::import::Import;
use decree_wire::document::streams::StreamLimits;
use decree_wire::file_state::implies_under_load;
use decree_wire::position::Position;
use decree_wire::resync::Resync;
use decree_wire::rollout::{Rollout, StateSharing};
use decree_wire::settings::Settings;
use decree_wire::subscription::Webhook;

use crate::model::duration::milliseconds;
use crate::model::feature_files::{self, Server};
use crate::model::{enrichment_paths, local_api, rules, subscriptions};

const DEFAULT_VOLUME_CHECK_INTERVAL_MS: u64 = 10_000;

/// A configuration with only those parts.
pub fn render(object: &DecisionEngine) -> Document {
    let mut document = Document::default();
    let limits = object.spec.agents.iter().map(|agent| (agent.class.clone(), stream_limits(&agent.app)));
    document.streams = limits.filter(|(_, limits)| *limits != StreamLimits::default()).collect();
    let proxies = object.spec.agents.iter().map(|agent| (agent.class.clone(), proxy(object, agent)));
    document.proxies = proxies.filter(|(_, proxy)| *proxy != CaptureSettings::default()).collect();
    for Upstream { name, .. } in object.spec.upstreams.iter().filter(|upstream| upstream.headers.is_some()) {
        document.upstream_headers.insert(name.clone(), feature_files::upstream_headers(name));
    }
    let upstreams = object.spec.upstreams.iter().map(|upstream| (upstream.name.clone(), egress(upstream)));
    document.upstream_egress = upstreams.filter(|(_, egress)| *egress != Egress::default()).collect();
    document.webhooks =
        object.spec.subscriptions.iter().filter_map(|subscription| webhook(object, subscription)).collect();
    for agent in &object.spec.agents {
        let Some(check) = &agent.app.volume_check else { continue };
        let every_ms = check.every.map_or(DEFAULT_VOLUME_CHECK_INTERVAL_MS, milliseconds);
        let under_load = check.under_load.unwrap_or(false);
        document.file_checks.insert(agent.class.clone(), every_ms);
        if under_load != implies_under_load(every_ms) {
            document.file_checks_under_load.insert(agent.class.clone(), under_load);
        }
    }
    document.allow_direct = object.spec.agents.iter().filter_map(allowed_addresses).collect();
    document.omits_prompts = object.spec.store_prompts == Some(false);
    let pinned = object.spec.agents.iter().filter(|agent| agent.pins_sqlite());
    document.pin_sqlite = pinned.map(|agent| agent.class.clone()).collect();
    let reporting =
        object.spec.agents.iter().filter(|agent| agent.app.on_divergence == Some(OnDivergence::Report));
    document.report_divergence = reporting.map(|agent| agent.class.clone()).collect();
    document.rollouts =
        object.spec.agents.iter().filter(|agent| agent.handover().is_some()).map(rollout).collect();
    let sharing = object.spec.agents.iter().filter(|agent| agent.shares_first_start());
    document.state_sharing = sharing.map(|agent| state_sharing(agent, None)).collect();
    let added = object.spec.agents.iter().filter(|agent| agent.starts_now());
    document.start_now = added.map(|agent| agent.class.clone()).collect();
    document.accept_replay = accepted_replay(object).and_then(Result::ok);
    document.import = import(&object.spec);
    if let Some(import) = &mut document.import {
        import.created_ms = object.metadata.creation_timestamp.as_ref().map(|time| time.0.as_millisecond());
    }
    document.read_only = object.spec.read_only;
    if let Some(spec) = &object.spec.overload {
        let overload = document.overload.insert(Default::default());
        overload.queue = spec.queue.unwrap_or(overload.queue);
        overload.max_async_backlog = spec.max_async_backlog.and_then(|limit| u64::try_from(limit).ok());
    }
    document.local_api = local_api::render(&object.spec);
    if let Some(snapshots) = &object.spec.snapshots {
        document.retain_ms = snapshots.retain.map(milliseconds);
        document.erase_after_ms = snapshots.erase_after.map(milliseconds);
        document.max_replay_ms = snapshots.max_replay.map(milliseconds);
    }
    document
}

fn proxy(object: &DecisionEngine, agent: &Agent) -> CaptureSettings {
    let mut proxy = rules::capture_settings(agent);
    proxy.enrichment_paths = enrichment_paths::of(object, agent);
    proxy.read_your_writes =
        agent.replicate.as_ref().is_some_and(|replicate| replicate.read_your_writes == Some(true));
    proxy
}

/// The class's name and its `allowDirect`, unless that is empty.
fn allowed_addresses(agent: &Agent) -> Option<(String, Vec<String>)> {
    let addresses = &agent.app.deterministic.as_ref()?.allow_direct;
    (!addresses.is_empty()).then(|| (agent.class.clone(), addresses.clone()))
}

/// The class's name and its configuration without a wanted revision.
pub(crate) fn rollout(agent: &Agent) -> (String, Rollout) {
    let mut rollout = Rollout::default();
    let timeout = agent.rollout.as_ref().and_then(|rollout| rollout.timeout);
    rollout.timeout_ms = timeout.map_or(rollout.timeout_ms, milliseconds);
    (agent.class.clone(), rollout)
}

/// The class's name and its entry in [`Document::state_sharing`].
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
    let mut webhook = Webhook {
        upstream: to.upstream.clone()?,
        path: to.path.clone().unwrap_or_default(),
        paused: subscriptions::is_paused(&object.spec, subscription),
        structured: to.content_mode == Some(ContentMode::Structured),
        ..Webhook::default()
    };
    if let Some(Ok((subscription, request))) = subscriptions::request(object)
        && subscription == name
    {
        webhook.request = Some(request);
    }
    webhook.signing_secret = to.signing_secret.as_ref().map(|_| feature_files::signing_secret(name));
    Some((name.clone(), webhook))
}

pub(crate) fn egress(upstream: &Upstream) -> Egress {
    let declares_breaker = upstream.breaker != Default::default();
    let mut egress = Egress { use_proxy: upstream.use_proxy, declares_breaker, ..Egress::default() };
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
    Some(Import {
        first_position: source.first_position.and_then(|first| u64::try_from(first).ok()).map(Position),
        s3: source.object().map(|object| Server::Import(object.provider).bucket(&object)),
        created_ms: None,
    })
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
    fn read_your_writes_is_off_unless_the_class_turns_it_on() {
        let on = json!({"web": {"readYourWrites": true}});
        for (value, expected) in [(Some(true), on), (Some(false), json!({})), (None, json!({}))] {
            let replicate =
                json!({"rules": [{"methods": ["POST"], "pathPrefix": "/"}], "readYourWrites": value});
            let spec = json!({"agents": [{"class": "web", "app": {"port": 8000}, "replicate": replicate}]});
            let object = DecisionEngine::new("e", serde_json::from_value(spec).unwrap());
            assert_eq!(json!(render(&object).proxies), expected);
        }
    }
}
