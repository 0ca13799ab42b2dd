//! The interface for observing, planning and provisioning an engine's log.

use std::time::Duration;

use async_trait::async_trait;
use decree_wire::ancestor::Ancestor;
use decree_wire::document::Document;
use decree_wire::position::{EngineName, Incarnation};
use k8s_openapi::api::core::v1::Secret;

use crate::backend::log::Error;
use crate::controller::context::Context;
use crate::controller::engine::apply::applied::Applied;
use crate::controller::engine::observed::Fetched;
use crate::controller::engine::plan::action::{Action, Plan};
use crate::model::sidecar_config::Log;
use crate::remediation::detector::heartbeats::Source;

/// One engine's log on its backend. Each round calls `observe`, `plan` and `provision`, in this order.
#[async_trait]
pub(crate) trait LogBackend: Send + Sync {
    /// Adds the state of the log to `fetched`. This runs before validation, so it has only the raw spec.
    ///
    /// `is_new` is set in the first round of a spec generation. That round must not query the brokers, so that
    /// an outage does not delay the work that needs none. Their errors belong in [`Fetched::topics`].
    async fn observe(
        name: &EngineName,
        is_new: bool,
        fetched: &mut Fetched,
        context: &Context,
    ) -> Result<(), ReadError>
    where
        Self: Sized;

    /// Adds the actions, problems and status of the log and its topics to `plan`. Must do no I/O.
    fn plan(&self, fetched: &Fetched, plan: &mut Plan) -> LogPlan;

    /// Whether agents are blocked until they see `document` instead of the one in the `stored` Secret.
    fn needs_refresh(&self, _document: &Document, _stored: Option<&Secret>) -> bool {
        false
    }

    /// Executes the planned `actions` in order. A failure must be added to `applied`, and must stop the later
    /// actions for the same service. An error from the brokers is also returned, so that queries back off.
    async fn provision(
        &self,
        actions: &[&Action],
        round: Round<'_>,
        applied: &mut Applied,
    ) -> Result<(), Error>;
}

/// A failed read from the API server.
#[derive(Debug)]
pub(crate) struct ReadError {
    pub(crate) what: &'static str,
    pub(crate) source: kube::Error,
}

/// What the rest of the plan needs to know about the log.
pub(crate) struct LogPlan {
    /// The log's part of the sidecar configuration.
    pub(crate) config: Log,
    /// The Secret's annotation that lists the pods with peer certificates.
    pub(crate) certified: Option<String>,
    /// The log's current epoch, once it is known.
    pub(crate) epoch: Option<Incarnation>,
    pub(crate) ancestors: Vec<Ancestor>,
    /// Where the agents' heartbeats arrive, once that is known.
    pub(crate) heartbeats: Option<Source>,
    /// The shortest interval at which they can arrive.
    pub(crate) min_heartbeat_interval: Duration,
}

impl LogPlan {
    /// The result for a log that is stored in the topic [`Plan::topic`].
    pub(super) fn of_topic(plan: &Plan, heartbeats: Option<Source>) -> Self {
        let id = plan.topic.as_ref().map(|topic| topic.id.clone());
        Self {
            config: Log::Topic(id.clone()),
            certified: None,
            epoch: id.map(Incarnation),
            ancestors: Vec::new(),
            heartbeats,
            min_heartbeat_interval: Duration::ZERO,
        }
    }
}

/// The inputs of the apply step.
#[derive(Clone, Copy)]
pub(crate) struct Round<'a> {
    pub(crate) name: &'a EngineName,
    pub(crate) plan: &'a Plan,
    pub(crate) fetched: &'a Fetched,
    pub(crate) context: &'a Context,
}
