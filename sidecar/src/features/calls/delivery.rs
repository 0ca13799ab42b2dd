//! The calls' part in the replica's deliveries.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use decree_wire::delivery::Place;
use decree_wire::position::Position;
use tokio::time::Instant;

use super::command::Error;
use super::watch::Watch;
use super::{Calls, RecordedDelivery};
use crate::protocol::calls::records::{CommandRecords, Lookup};
use crate::protocol::calls::span::CallSpan;
use crate::protocol::calls::{FailedCall, Recording};
use crate::replica::ports::calls::{
    AttemptCalls, CallRecords, CallWatch, DeliveryCalls, MissingCall, RecordedCalls, RunningHandler,
};

const TRIMMED: &str = "the log was trimmed past the responses to a command's recorded calls";
const INTERRUPTED: &str = "the sidecar stopped while a command could make recorded calls";

#[async_trait]
impl RecordedCalls for Calls {
    fn begin_delivery(
        self: Arc<Self>,
        place: Place<'_>,
        recording: Recording<'_>,
    ) -> Option<Box<dyn DeliveryCalls>> {
        Some(Box::new(self.begin(place, recording)?))
    }

    fn last_wait(&self, position: Option<Position>) -> Option<Instant> {
        let in_delivery = self.in_delivery.lock();
        position.map_or(in_delivery.values().next(), |position| in_delivery.get(&position))?.last_wait()
    }

    async fn is_abort_final(
        &self,
        position: Position,
        status: u16,
        recording: Recording<'_>,
        has_survived: &(dyn Fn() -> bool + Sync),
    ) -> bool {
        if recording.stored.is_some() && self.backtest().is_none() {
            return recording.aborted_status == Some(status) && has_survived();
        }
        self.confirm_abort(position, status, has_survived).await
    }

    async fn break_streams(&self, position: Position) -> Infallible {
        Self::break_streams(self, position).await
    }

    fn records(&self) -> &dyn CallRecords {
        &self.lookahead
    }

    fn open_records(&self) -> Box<dyn CallRecords> {
        Box::new(self.lookahead.independent())
    }
}

#[async_trait]
impl DeliveryCalls for RecordedDelivery {
    async fn prepare_attempt(&self) {
        self.calls.decide_retry(&self.command).await;
        if self.calls.is_finishing.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    }

    async fn interrupted(&self) -> &'static str {
        self.calls.interrupted.cancelled().await;
        INTERRUPTED
    }

    fn open(&self) {
        self.calls.in_delivery.lock().insert(self.command.position, Arc::clone(&self.command));
    }

    fn close(&self) {
        self.calls.in_delivery.lock().remove(&self.command.position);
    }

    fn finish(&self) {
        self.calls.check_cold_call(&self.command);
    }

    fn extend(&self, handler: Arc<dyn RunningHandler>) {
        self.command.set_handler(Some(handler));
    }

    fn watch(&self) -> Option<Arc<dyn CallWatch>> {
        if self.command.stored.is_some() {
            return None;
        }
        Some(Arc::new(Watch::new(Arc::clone(&self.calls), Arc::clone(&self.command))))
    }

    async fn is_rejection_final(&self) -> bool {
        self.calls.is_rejection_final(&self.command).await
    }

    fn last_wait(&self) -> Option<Instant> {
        self.command.last_wait()
    }

    fn end_attempt(&self, has_responded: bool) -> AttemptCalls {
        if has_responded && self.command.has_unanswered_call() {
            let position = self.command.position;
            tracing::warn!(%position, "the application responded without waiting for a recorded call; a replay may differ");
            if self.command.span == CallSpan::Handler {
                self.calls.late.lock().report_unawaited(position);
            }
        }
        self.command.end_attempt(has_responded)
    }

    fn take_missing(&self) -> Option<MissingCall> {
        if self.calls.interrupted.is_cancelled() {
            return Some(MissingCall::Lost(INTERRUPTED));
        }
        self.command.take_missing().map(|(call, error)| match error {
            Error::Trimmed => MissingCall::Lost(TRIMMED),
            _ => MissingCall::NotRecorded { call },
        })
    }

    async fn retried(&self, FailedCall { retry, .. }: &FailedCall) {
        if self.command.has_live_calls() {
            return std::future::pending().await;
        }
        let position = self.command.position;
        let decision = self.command.retry_decision();
        let find = |records: &CommandRecords| {
            let is_decided = records.look_up(&decision, self.command.span) != Lookup::Open;
            (is_decided || records.is_canceled || records.claim(retry).is_some()).then_some(())
        };
        if self.command.stored.is_none() {
            self.calls.lookahead.read_until(position, find).await;
        }
    }
}
