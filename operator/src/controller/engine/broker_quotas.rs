//! The reconcile step that keeps the agents' producer quotas on the Kafka brokers in line with `spec.quota`.

use std::time::Instant;

use super::observed::Fetched;
use crate::backend::kafka::quotas::{plan, warning};
use crate::controller::cache::quotas::{QuotaInputs, QuotaReport};
use crate::controller::context::Context;
use crate::model::conditions::Alert;
use crate::model::spec::{Backend, Engine};

/// Starts a background synchronization if one is due, and returns the latest result. Never waits for Kafka.
pub(super) fn reconcile(engine: &Engine, fetched: &Fetched, context: &Context) -> QuotaReport {
    let status = fetched.object.status.as_ref();
    let recorded = status.map(|status| status.broker_quota_pods.as_slice()).unwrap_or_default();
    let rate = engine.features.quota.and_then(|quota| quota.bytes_per_second);
    if !matches!(engine.order, Backend::Kafka(_)) || (rate.is_none() && recorded.is_empty()) {
        context.quotas.release_predecessor(&engine.name, &engine.uid);
        context.quotas.forget(&engine.name);
        return QuotaReport::default();
    }
    let connection = match (&fetched.credentials.operator, &fetched.topics) {
        (Some(Ok(connection)), Some(Ok(_))) => Some(connection),
        // Other conditions report an outage or unusable credentials.
        _ => None,
    };
    let condition = status.and_then(|status| status.conditions.iter().find(|c| c.type_ == warning::REASON));
    let agents = fetched.view.agents.iter();
    let isolated = agents.filter_map(|(uid, agent)| Some((uid.as_str(), agent.heartbeat.as_ref()?.isolated)));
    let inputs = QuotaInputs {
        uid: &engine.uid,
        connection,
        targets: plan::targets(rate, &fetched.pods, &isolated.collect(), recorded),
        recorded,
        alert: condition
            .map(|condition| Alert { reason: warning::REASON, message: condition.message.clone() }),
    };
    context.quotas.poll(&engine.name, inputs, Instant::now())
}
