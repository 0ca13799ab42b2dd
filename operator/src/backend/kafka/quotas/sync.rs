//! Reads an engine's producer quotas from the brokers and applies the planned changes.

use std::time::Duration;

use decree_kafka::{Connection, Error, ProducerQuotas};
use decree_wire::position::EngineName;

use super::plan::{self, Targets};

/// Timeout for one request to one bootstrap server, including the connection setup.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of one synchronization.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The pods to record in the status. `None` keeps the recorded ones.
    pub(crate) pods: Option<Vec<String>>,
    pub(crate) result: Result<(), Error>,
}

/// Brings the brokers' quotas in line with `targets`.
pub(crate) async fn sync(engine: &EngineName, connection: Connection, targets: &Targets) -> Outcome {
    let quotas = ProducerQuotas::new(connection, REQUEST_TIMEOUT);
    let actual = match quotas.describe(&plan::client_id(engine, "")).await {
        Ok(actual) => actual,
        Err(error) => return Outcome { pods: None, result: Err(error) },
    };
    let plan = plan::plan(engine, targets, &actual);
    let result = quotas.alter(&plan.changes).await;
    if result.is_ok() && !plan.changes.is_empty() {
        tracing::info!(%engine, changes = ?plan.changes, "updated producer quotas");
    }
    let pods = match &result {
        Ok(()) => Some(plan.pods_if_applied),
        Err(Error::Unauthorized { .. }) => Some(plan.pods_if_denied),
        Err(_) => None,
    };
    Outcome { pods, result }
}
