//! Selects the implementation of [`LogBackend`] for an engine. The fetch, plan and apply steps reach a backend
//! only through this module.

mod interface;
mod kafka;
mod pulsar;
mod query;
mod raft;

use decree_crds::engine::DecisionEngineSpec;
use decree_wire::position::EngineName;

use self::interface::ReadError;
pub(super) use self::interface::{LogBackend, LogPlan, Round};
use self::kafka::KafkaLog;
use self::pulsar::PulsarLog;
use self::raft::RaftLog;
use super::observed::Fetched;
use crate::controller::context::Context;
use crate::model::spec::{Backend, Engine};

/// The backend of a validated engine.
pub(super) fn of(engine: &Engine) -> Box<dyn LogBackend + '_> {
    match &engine.order {
        Backend::Kafka(kafka) => Box::new(KafkaLog { engine, kafka }),
        Backend::Pulsar(pulsar) => Box::new(PulsarLog { engine, pulsar }),
        Backend::Group(group) => Box::new(RaftLog { engine, group }),
    }
}

/// Runs [`LogBackend::observe`] for the backend that the spec names, which may be invalid.
pub(super) async fn observe(
    name: &EngineName,
    is_new: bool,
    fetched: &mut Fetched,
    context: &Context,
) -> Result<(), ReadError> {
    match (&fetched.object.spec.consensus_group, &fetched.object.spec.pulsar) {
        (Some(_), _) => RaftLog::observe(name, is_new, fetched, context).await,
        (None, Some(_)) => PulsarLog::observe(name, is_new, fetched, context).await,
        (None, None) => KafkaLog::observe(name, is_new, fetched, context).await,
    }
}

/// The value of `status.order`.
pub(super) fn name(spec: &DecisionEngineSpec) -> &'static str {
    match (&spec.consensus_group, &spec.pulsar) {
        (Some(_), _) => "raft",
        (None, Some(_)) => "pulsar",
        (None, None) => "kafka",
    }
}
