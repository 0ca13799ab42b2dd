//! Agrees with the other agents on the calls that a command's next attempt [repeats](crate::protocol::calls::retry).

use super::command::CommandCalls;
use super::election::Candidate;
use super::{Calls, decode};
use crate::protocol::calls::retry;
use crate::protocol::note::CallId;

impl Calls {
    /// Returns at once unless the last attempt was rejected after a failed call.
    pub(super) async fn decide_retry(&self, command: &CommandCalls) {
        let proposed = command.proposed_retry();
        if proposed.is_empty() {
            return;
        }
        if command.has_live_calls() {
            return command.begin_retry(proposed);
        }
        let decided = Box::pin(self.logged_retry(command, &proposed)).await;
        command.begin_retry(decided.unwrap_or_else(|| self.infer_retry(command, proposed)));
    }

    /// Whether an attempt that the application has rejected is final, because the command was canceled.
    ///
    /// That depends on the responses to its calls, which are the same in a replay. The exception is a stream that the
    /// application has left. A replica that rejected the attempt before its cut would repeat a failed call, so the log decides.
    pub(super) async fn is_rejection_final(&self, command: &CommandCalls) -> bool {
        if !command.is_canceled() {
            return false;
        }
        if !command.has_failed_call() || command.has_live_calls() {
            return true;
        }
        let decided = self.interrupted.run_until_cancelled(Box::pin(self.logged_retry(command, &[]))).await;
        decided.flatten().is_none_or(|repeated| repeated.is_empty())
    }

    /// `None` if the command has ended without that decision.
    async fn logged_retry(&self, command: &CommandCalls, proposed: &[CallId]) -> Option<Vec<CallId>> {
        let id = command.retry_decision();
        let encoded = if let Some(stored) = &command.stored {
            stored.get(&id)?.clone()
        } else {
            let candidate = Candidate::new(&self.lookahead, &self.elections, command, &id);
            tokio::select! {
                biased;
                logged = self.logged_response(command, &id) => logged.ok()?,
                never = candidate.propose(retry::encode(proposed)) => match never {},
            }
        };
        retry::decode(&decode(encoded, &self.lookahead.buffers).await.ok()?)
    }

    /// Releases up to 0.7.0 logged no decisions. The calls that they repeated are those that the log has again.
    fn infer_retry(&self, command: &CommandCalls, proposed: Vec<CallId>) -> Vec<CallId> {
        let is_recorded = |id: &&CallId| match &command.stored {
            Some(stored) => stored.contains_key(id),
            None => self.lookahead.pin(command.position).get(|records| records.claim(id).map(drop)).is_some(),
        };
        let repeated: Vec<_> = proposed.iter().filter(is_recorded).cloned().collect();
        // The application of a backtest may reject a failure that the original has accepted.
        if repeated.is_empty() && self.backtest().is_some() { proposed } else { repeated }
    }
}
