//! Ends a command whose connection the hook has refused. Another attempt would only be refused again.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;

use super::attempt::PendingCommand;
use super::lane::Lane;
use crate::app::classify::Disposition;
use crate::app::instance::InstanceId;
use crate::app::instance::verdict::Observation;
use crate::app::{DeliveryError, Outcome};

/// A process that is exiting can close its connections before its listener.
const EXIT_TIME: Duration = Duration::from_millis(500);
/// Digests cover this text, so it is a format.
const PROBLEM: &str = r#"{"type":"urn:decree:problem:call-refused","title":"the command's connection was refused","status":500,"detail":"the command tried to reach a server in a way that cannot be recorded, and then gave no response; its earlier changes and calls stand; the condition CallRefused names the address"}"#;

impl Lane {
    /// Whether a refusal explains a `response` that would otherwise lead to another attempt.
    pub(super) fn is_blocked(
        &self,
        command: &PendingCommand<'_>,
        response: &Result<Outcome, DeliveryError>,
        took: Duration,
    ) -> bool {
        let is_unfinished = match response {
            Ok(outcome) => {
                command.policy.classify(self.mode, Ok(outcome.status), took) != Disposition::Outcome
            }
            Err(error) => matches!(error, DeliveryError::Lost(_)),
        };
        is_unfinished
            && command.recording.records_all
            && self.state.worker.get().is_some_and(|worker| worker.is_blocked(command.position()))
    }

    /// The outcome if `instance` has closed the connection without a response, as some servers do after an exception.
    /// `None` if it has crashed instead.
    pub(super) async fn blocked_outcome(&self, instance: &InstanceId) -> Option<Outcome> {
        sleep(EXIT_TIME).await;
        (self.state.observe() == Observation::Life(instance.clone())).then(|| Outcome {
            status: 500,
            headers: vec![("content-type".into(), Bytes::from_static(b"application/problem+json"))],
            body: Bytes::from_static(PROBLEM.as_bytes()).into(),
            omitted: None,
        })
    }
}
