//! A log in a Pulsar topic.

mod observe;
mod plan;
mod provision;

use async_trait::async_trait;
use decree_wire::document::Document;
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::Secret;

use super::interface::{LogBackend, LogPlan, ReadError, Round};
use super::query;
use crate::backend::log::Error;
use crate::controller::context::Context;
use crate::controller::engine::apply::applied::Applied;
use crate::controller::engine::observed::Fetched;
use crate::controller::engine::plan::action::{Action, Plan};
use crate::model::conditions::Problem;
use crate::model::spec::{Engine, Pulsar};
use crate::remediation::detector::heartbeats::Source;

pub(super) struct PulsarLog<'a> {
    pub(super) engine: &'a Engine,
    pub(super) pulsar: &'a Pulsar,
}

#[async_trait]
impl LogBackend for PulsarLog<'_> {
    async fn observe(
        name: &EngineName,
        is_new: bool,
        fetched: &mut Fetched,
        context: &Context,
    ) -> Result<(), ReadError> {
        if !is_new {
            fetched.topics = observe::topics(name, fetched, context.engine_cache()).await;
        }
        fetched.read = query::settings_scan(name, fetched, context.engine_cache());
        Ok(())
    }

    fn plan(&self, fetched: &Fetched, plan: &mut Plan) -> LogPlan {
        let Self { engine, pulsar } = *self;
        plan.topic = fetched.recorded_topic().cloned();
        plan.alerts.extend(plan::shared_token_warning(pulsar));
        match &fetched.topics {
            None => plan.waiting = Some("Fetching topic metadata from Pulsar."),
            Some(Err(error)) => plan.problems.push(Problem::pulsar(error)),
            Some(Ok(topics)) => plan::topics(engine, pulsar, fetched, topics, plan),
        }
        let connection =
            if plan.topic.is_some() { fetched.credentials.pulsar.clone().and_then(Result::ok) } else { None };
        LogPlan::of_topic(
            plan,
            connection.map(|connection| Source::Pulsar { connection, topic: pulsar.heartbeats.clone() }),
        )
    }

    fn needs_refresh(&self, document: &Document, stored: Option<&Secret>) -> bool {
        plan::has_new_id(document, stored)
    }

    async fn provision(
        &self,
        actions: &[&Action],
        round: Round<'_>,
        applied: &mut Applied,
    ) -> Result<(), Error> {
        let Some(Ok(connection)) = &round.fetched.credentials.pulsar else { return Ok(()) };
        let cache = round.context.engine_cache();
        for action in actions {
            let result =
                provision::execute(round.name, self.pulsar, connection, action, cache, applied).await;
            result.inspect_err(|error| applied.problems.push(Problem::pulsar(error)))?;
        }
        Ok(())
    }
}
