//! The optional features of an agent, and how the sidecar configuration turns them on.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::direct_call::DirectCall;
use decree_wire::document::Document;
use decree_wire::document::capture::CaptureSettings;
use decree_wire::document::overload::Overload;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::subscription::SubscriptionReport;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::lag::PeerLag;
use super::traffic::Traffic;
use super::withdrawal::Withdrawal;
use crate::app::http::live::LiveResponses;
use crate::backup::import::Import;
use crate::config::Pod;
use crate::config::api_access::ApiAccess;
use crate::config::credentials::{Credentials, FeatureCredentials, LoadedJwt};
use crate::config::watcher::ConfigUpdates;
use crate::features::calls::Calls;
use crate::features::counters::{self, Crdts};
use crate::features::events::Events;
use crate::features::handover::wiring::HandoverSlot;
use crate::features::subscriptions::Subscriptions;
use crate::features::subscriptions::webhooks::Webhooks;
use crate::features::subscriptions::wiring::AgentHost;
use crate::hook::direct_calls::{self, DirectCalls};
use crate::proposal::{RateLimit, WriteGate};
use crate::replica::Handle;
use crate::scale::Scale;
use crate::snapshot::control_reader::ControlReader;
use crate::snapshot::kept::Pinning;
use crate::snapshot::retention::Retention;
use crate::snapshot::{self, Snapshots};
use crate::telemetry::trace::{self, Environment, Tracing};
use crate::upstream::Upstreams;

/// Each feature is off, and has no thread, connection or file, until it is configured.
#[derive(Debug)]
pub(crate) struct Features {
    pub(crate) crdts: Crdts,
    pub(crate) events: Events,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) upstreams: Upstreams,
    pub(crate) webhooks: Webhooks,
    /// Set once the log is open.
    pub(crate) calls: OnceLock<Arc<Calls>>,
    /// Set once the log is open, if the engine starts from an export.
    pub(crate) import: OnceLock<Import>,
    /// Set at startup, if the application has a hook.
    pub(crate) direct_calls: OnceLock<DirectCalls>,
    pub(crate) write_gate: WriteGate,
    pub(crate) tracing: Tracing,
    pub(crate) quota: RateLimit,
    pub(crate) overload: watch::Sender<Option<Overload>>,
    pub(crate) scale: Scale,
    pub(crate) snapshots: Snapshots,
    /// Runs only in a dedicated voter.
    pub(crate) control_reader: ControlReader,
    pub(crate) handover: HandoverSlot,
    pub(crate) traffic: Traffic,
    pub(crate) peer_lag: Mutex<PeerLag>,
    pub(crate) withdrawal: Mutex<Withdrawal>,
    /// Why this retired agent cannot forward requests.
    pub(crate) relay_failure: Mutex<Option<Trouble>>,
    pub(crate) live_responses: LiveResponses,
    config: ConfigUpdates,
}

impl Features {
    pub(super) fn new(config: ConfigUpdates) -> Self {
        Self {
            crdts: Crdts::default(),
            events: Events::default(),
            subscriptions: Subscriptions::default(),
            upstreams: Upstreams::default(),
            webhooks: Webhooks::default(),
            calls: OnceLock::default(),
            import: OnceLock::default(),
            direct_calls: OnceLock::default(),
            write_gate: WriteGate::default(),
            tracing: Tracing::default(),
            quota: RateLimit::default(),
            overload: watch::Sender::default(),
            scale: Scale::default(),
            snapshots: Snapshots::default(),
            control_reader: ControlReader::default(),
            handover: HandoverSlot::default(),
            traffic: Traffic::default(),
            peer_lag: Mutex::default(),
            withdrawal: Mutex::default(),
            relay_failure: Mutex::default(),
            live_responses: LiveResponses::default(),
            config,
        }
    }

    /// The latest valid configuration, or an empty one.
    pub(crate) fn document(&self) -> Arc<Document> {
        self.config.borrow().current.clone().unwrap_or_default()
    }

    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.config.borrow().credentials)
    }

    pub(crate) fn capture_settings(&self) -> Arc<CaptureSettings> {
        Arc::clone(&self.config.borrow().credentials.capture)
    }

    pub(crate) fn reads_own_writes(&self) -> bool {
        self.config.borrow().credentials.capture.read_your_writes
    }

    /// `None` unless the local API is restricted.
    pub(crate) fn api_access(&self) -> Option<ApiAccess> {
        self.config.borrow().credentials.api_access
    }

    pub(crate) fn caller_key(&self) -> [u8; 32] {
        self.config.borrow().credentials.caller_key
    }

    pub(crate) fn jwt(&self) -> Option<Arc<LoadedJwt>> {
        self.config.borrow().credentials.jwt.clone()
    }

    pub(crate) fn is_backtest(&self) -> bool {
        self.document().backtest.is_some()
    }

    /// Whether any class has a subscription whose events may leave.
    pub(crate) fn has_subscriptions(&self) -> bool {
        !self.is_backtest() && !self.subscriptions.state().ledger.is_empty()
    }

    pub(crate) fn subscription_host<'a>(&'a self, replica: &'a Handle) -> AgentHost<'a> {
        AgentHost {
            subscriptions: &self.subscriptions,
            replica,
            handover: self.handover.get(),
            webhooks: &self.webhooks,
            upstreams: &self.upstreams,
        }
    }

    pub(crate) fn subscription_reports(&self) -> Vec<SubscriptionReport> {
        self.subscriptions.state().reports()
    }

    /// The addresses that the commands of `class` have called directly, and that its settings do not accept.
    pub(crate) fn direct_calls(&self, class: &str, replica: &Handle) -> Vec<DirectCall> {
        let Some(calls) = self.direct_calls.get() else { return Vec::new() };
        let accepted = self.document().allow_direct.get(class).cloned().unwrap_or_default();
        let upstreams = self.upstreams.base_urls();
        let cold = self.calls.get().map(|calls| calls.cold_calls()).unwrap_or_default();
        calls.current(&direct_calls::Settings { accepted, upstreams, routes: replica.log().routes(), cold })
    }

    pub(crate) fn max_lag(&self) -> Option<Duration> {
        self.document().max_lag_ms.filter(|ms| *ms > 0).map(Duration::from_millis)
    }

    /// Applies a configuration. A feature whose settings are unchanged keeps its state.
    pub(crate) async fn configure(&self, pod: &Pod, document: &Document, credentials: &FeatureCredentials) {
        if pod.is_voter {
            return self.configure_snapshots(pod, document, credentials);
        }
        let features = &document.features;
        self.write_gate.set_closed(document.read_only);
        // Before the import, which makes the imported entries readable.
        self.handover.configure(document);
        if let Some(import) = self.import.get() {
            import.configure(credentials.import.clone());
        }
        self.quota.configure(features.quota.unwrap_or_default());
        self.overload.send_replace(document.overload);
        self.configure_snapshots(pod, document, credentials);
        self.upstreams.configure(document, credentials, &self.scale);
        self.webhooks.configure(document, credentials);
        self.crdts.configure(features.conflict_free.clone().map(|configured| counters::Settings {
            engine: document.engine.clone(),
            configured,
            login: credentials.redis_login.clone(),
            sentinel_login: credentials.sentinel_login.clone(),
            tls: credentials.redis_tls.clone(),
        }));
        let mut tracing = trace::Settings::resolve(features.telemetry.as_ref(), &Environment::read());
        if let Some(settings) = &mut tracing {
            settings.headers = credentials.otlp_headers.clone();
            settings.tls = credentials.otlp_tls.clone();
            settings.resource = resource(pod, document);
        }
        self.tracing.configure(tracing).await;
    }

    /// Tells the operator that the log can be made read-only, as far as this agent is concerned.
    pub(crate) fn writes_stopped(&self) -> Option<Trouble> {
        // In this order, because a write clears the flag before it leaves the gate.
        (self.write_gate.is_drained() && self.crdts.is_flushed()).then(|| Trouble {
            reason: reason::WRITES_STOPPED.into(),
            message: "This agent accepts no writes, because spec.readOnly is set.".into(),
        })
    }

    pub(crate) fn configure_snapshots(
        &self,
        pod: &Pod,
        document: &Document,
        credentials: &FeatureCredentials,
    ) {
        let own_class = document.class(pod.class.as_deref()).map(|class| class.name.clone());
        // To a dedicated voter, every class is another agent's.
        let class = if pod.is_voter { Some(String::new()) } else { own_class };
        let configured = document.features.snapshots.clone().zip(class);
        self.snapshots.configure(configured.map(|(configured, class)| snapshot::settings::Settings {
            engine: document.engine.clone(),
            agent: pod.name.clone(),
            class: class.clone(),
            classes: document.classes.iter().map(|class| class.name.clone()).collect(),
            stores_log: document.group.is_some(),
            configured,
            access_key: credentials.s3_key.clone(),
            tls: credentials.s3_tls.clone(),
            previous: credentials.previous_buckets.clone(),
            max_replay: document.max_replay_ms.map(Duration::from_millis),
            retention: document.retain_ms.map(Retention::from_millis),
            erasure: document.erasure_policy(),
            first_position: credentials.import.first_position.unwrap_or_default(),
            pinning: pinning(document, &class),
        }));
        self.snapshots.set_skips(&document.skips, &document.unaffected_by_skips);
    }
}

fn pinning(document: &Document, class: &str) -> Option<Pinning> {
    let is_allowed = document.pin_sqlite.iter().any(|pinned| pinned == class);
    is_allowed.then_some(if document.pins_any_size { Pinning::ALWAYS } else { Pinning::LARGE })
}

/// The OpenTelemetry resource attributes that identify this agent.
fn resource(pod: &Pod, document: &Document) -> Vec<(&'static str, String)> {
    let class = document.class(pod.class.as_deref()).map(|class| class.name.clone());
    vec![
        ("service.name", format!("{}-decree", document.engine.name)),
        ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
        ("service.instance.id", pod.name.clone()),
        ("k8s.namespace.name", document.engine.namespace.clone()),
        ("k8s.pod.name", pod.name.clone()),
        ("decree.engine", document.engine.name.clone()),
        ("decree.class", class.unwrap_or_default()),
    ]
}
