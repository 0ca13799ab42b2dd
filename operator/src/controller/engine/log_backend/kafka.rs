//! A log in a Kafka topic. The Raft backend uses the submodules too, for the topics beside its log.

mod create_log;
mod log_topics;
pub(super) mod observe;
pub(super) mod other_topics;
pub(super) mod provision;
mod topic_settings;

use std::time::Instant;

use async_trait::async_trait;
use decree_wire::position::EngineName;

use super::interface::{LogBackend, LogPlan, ReadError, Round};
use super::query;
use crate::backend::log::Error;
use crate::controller::cache::engines::{CreateRequest, ObservedTopics};
use crate::controller::context::Context;
use crate::controller::engine::apply::applied::Applied;
use crate::controller::engine::mirror::GroupTopics;
use crate::controller::engine::observed::Fetched;
use crate::controller::engine::plan::action::{Action, Plan};
use crate::model::conditions::Problem;
use crate::model::spec::{Engine, Kafka};
use crate::remediation::detector::heartbeats::Source;

pub(super) struct KafkaLog<'a> {
    pub(super) engine: &'a Engine,
    pub(super) kafka: &'a Kafka,
}

#[async_trait]
impl LogBackend for KafkaLog<'_> {
    async fn observe(
        name: &EngineName,
        is_new: bool,
        fetched: &mut Fetched,
        context: &Context,
    ) -> Result<(), ReadError> {
        let cache = context.engine_cache();
        if !is_new {
            fetched.topics = observe::topics(name, fetched, None, context).await;
        }
        if let Some(Ok(connection)) = &fetched.credentials.operator {
            fetched.asked =
                cache.has_create_request(name, &CreateRequest::new(connection, fetched.recorded_topic()));
        }
        fetched.read = query::settings_scan(name, fetched, cache);
        fetched.trims = cache.trims(name, Instant::now());
        Ok(())
    }

    fn plan(&self, fetched: &Fetched, plan: &mut Plan) -> LogPlan {
        let Self { engine, kafka } = *self;
        plan.topic = fetched.recorded_topic().cloned();
        match &fetched.topics {
            None => plan.waiting = Some("Fetching topic metadata from Kafka."),
            Some(Err(error)) => plan.problems.push(Problem::kafka(error, &kafka.servers)),
            Some(Ok(topics)) => log_topics::plan(engine, kafka, fetched, topics, plan),
        }
        other_topics::plan_events_and_access(engine, &GroupTopics::default(), fetched, plan);
        let has_topic = plan.topic.is_some()
            || matches!(&fetched.topics, Some(Ok(ObservedTopics { heartbeats: Some(_), .. })));
        let connection = if has_topic { plan.connection.clone() } else { None };
        LogPlan::of_topic(
            plan,
            connection.map(|connection| Source::Topic { connection, topic: kafka.heartbeats.clone() }),
        )
    }

    async fn provision(
        &self,
        actions: &[&Action],
        round: Round<'_>,
        applied: &mut Applied,
    ) -> Result<(), Error> {
        for action in actions {
            let result = provision::execute(self.kafka, action, round, applied).await;
            result.inspect_err(|error| applied.problems.push(Problem::kafka(error, &self.kafka.servers)))?;
        }
        Ok(())
    }
}
