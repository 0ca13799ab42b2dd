//! Delivers commands side by side, each over its own connection.
//!
//! One delivery intent covers all of them, like a batch's. A lane retries what the application refuses, but writes nothing
//! to the journal. A command that is in doubt, held or about to become poison goes back to the single delivery.

use std::sync::Arc;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Dispatcher, Lane, describe_result};
use crate::app::Outcome;
use crate::app::instance::InstanceId;
use crate::replica::core::decision::Decided;
use crate::replica::core::policy::{Decision, RetryPolicy};
use crate::replica::halt::{self, Backoff, Halt};
use crate::replica::schema::{Attempts, DeliveryIntent};
use crate::replica::status::LaneStatus;

/// How a lane's delivery ended.
#[derive(Debug)]
pub(in crate::replica) enum Ended {
    Finished(Outcome),
    /// The application has not applied the command.
    Returned(Option<Halt>),
    InDoubt {
        is_idempotent: bool,
    },
}

impl Dispatcher {
    /// Whether commands may start beside each other now. Each new connection must be known to reach the same instance.
    pub(crate) fn can_overlap(&mut self) -> bool {
        let is_known = {
            let recorded = &self.status.lock().recorded;
            recorded.begun.is_none()
                && recorded.life.as_ref().is_some_and(|instance| !instance.is_unidentified())
        };
        is_known
            && self.batch_size.is_none()
            && self.take_lane().map(|lane| self.lanes.idle.push(lane)).is_some()
    }

    pub(crate) fn has_credentials(&self) -> bool {
        self.app.has_credentials()
    }

    pub(crate) fn is_overlapping(&self) -> bool {
        self.lanes.intent.is_some()
    }

    pub(crate) fn has_unrecorded_deliveries(&self) -> bool {
        self.lanes.open > 0
    }

    fn take_lane(&mut self) -> Option<Lane> {
        self.lanes.idle.pop().or_else(|| {
            let writers = (self.status.clone(), self.findings.clone());
            let dispatcher = Box::new(Self {
                calls: self.calls.clone(),
                handover: self.handover.clone(),
                ..Self::new(
                    self.app.sibling()?,
                    Arc::clone(&self.state),
                    writers,
                    self.mode,
                    Attempts::default(),
                )
            });
            Some(Lane { dispatcher, is_idempotent: false, rejections: 0 })
        })
    }

    /// Gives a command its lane. Call [`Self::write_overlap_intent`] before that delivers it.
    pub(crate) fn open_lane(&mut self, entry: &Decided) -> Option<Lane> {
        let command = entry.command()?;
        let mut lane = self.take_lane()?;
        lane.is_idempotent = RetryPolicy::of(command, &entry.settings.class).idempotent;
        lane.rejections = 0;
        lane.dispatcher.lane = Some(entry.position());
        if lane.dispatcher.lineage != self.lineage {
            lane.dispatcher.lineage.clone_from(&self.lineage);
        }
        self.lanes.open += 1;
        self.lanes.unrepeatable += usize::from(!lane.is_idempotent);
        let status = LaneStatus { since: Instant::now(), is_working: false, problem: None };
        self.status.lock().lanes.insert(entry.position(), status);
        Some(lane)
    }

    /// Replaces the delivery intent with one for the open lanes. The journal must have the results of all others.
    pub(crate) fn write_overlap_intent(&mut self) -> Result<(), Halt> {
        self.clear_ended_lanes();
        self.set_problem(None);
        let status = self.status.lock();
        let intent = DeliveryIntent {
            position: status.lanes.keys().next().copied().unwrap_or_default(),
            attempt: 1,
            instance: status.recorded.life.clone().unwrap_or_else(InstanceId::unidentified),
            idempotent: self.lanes.unrepeatable == 0,
            batch_end: status.lanes.keys().next_back().copied(),
        };
        drop(status);
        Ok(self.state.journal.begin_delivery(self.lanes.intent.insert(intent))?)
    }

    pub(crate) fn close_lane(&mut self, lane: Lane, entry: &Decided, ended: &Ended) {
        if matches!(ended, Ended::InDoubt { .. }) {
            return;
        }
        if matches!(ended, Ended::Returned(_)) {
            for _ in 0..lane.rejections {
                self.attempts.reject(entry.position(), entry.settings.class.max_attempts);
            }
        }
        self.lanes.open -= 1;
        self.lanes.unrepeatable -= usize::from(!lane.is_idempotent);
        self.lanes.ended.push(entry.position());
        self.lanes.idle.push(lane);
    }

    /// Takes note that the journal has the results of the closed lanes.
    pub(crate) fn clear_ended_lanes(&mut self) {
        let mut status = self.status.lock();
        for position in self.lanes.ended.drain(..) {
            status.lanes.remove(&position);
        }
    }

    /// Ends the delivery intent once no lane runs. It is in doubt unless all of them were closed.
    pub(crate) fn end_overlap(&mut self) -> Result<(), Halt> {
        let Some(mut intent) = self.lanes.intent.take() else { return Ok(()) };
        intent.idempotent = std::mem::take(&mut self.lanes.unrepeatable) == 0;
        self.lanes.ended.clear();
        if std::mem::take(&mut self.lanes.open) == 0 {
            self.state.journal.abort_delivery(&self.attempts)?;
        } else {
            self.lanes.idle.clear();
            self.connection.instance = None;
            self.count_in_doubt(&intent, u32::MAX)?;
            self.status.lock().recorded.begun = Some(intent.pending());
        }
        self.status.update(|status| status.lanes.clear());
        Ok(())
    }
}

impl Lane {
    /// Delivers with no timeout. `stop` ends only the waits between attempts.
    pub(crate) async fn deliver(&mut self, entry: &Decided, stop: &CancellationToken) -> Ended {
        let ended = self.retry(entry, stop).await.unwrap_or_else(|halt| Ended::Returned(Some(halt)));
        self.dispatcher.set_problem(None);
        ended
    }

    async fn retry(&mut self, entry: &Decided, stop: &CancellationToken) -> Result<Ended, Halt> {
        let Self { dispatcher, rejections, .. } = self;
        let Some(delivery) = &entry.delivery() else { return Ok(Ended::Returned(None)) };
        let position = entry.position();
        let policy = RetryPolicy::of(delivery.command, &entry.settings.class);
        let mut command = dispatcher.pending(delivery, policy, entry.recording());
        let mut backoff = Backoff::default();
        let mut upstream_failures = 0;
        let idempotent = policy.idempotent;
        loop {
            dispatcher.check_handover(position)?;
            let Some(instance) = dispatcher.connect(stop).await? else {
                command.refused_since = None;
                backoff.pause_for_listener(stop).await?;
                continue;
            };
            if dispatcher.is_held(position) {
                return Ok(Ended::Returned(None));
            }
            let intent = DeliveryIntent { position, attempt: 1, instance, idempotent, batch_end: None };
            let sent = dispatcher.start_working();
            let Ok(attempt) = dispatcher.attempt(&mut command, &intent, sent).await else {
                return Ok(Ended::InDoubt { is_idempotent: false });
            };
            match policy.decide(dispatcher.mode, attempt) {
                Decision::Finish(outcome) => return Ok(Ended::Finished(outcome)),
                Decision::InDoubt(response, took) => {
                    tracing::warn!(%position, end = describe_result(&response), ?took, "a delivery is in doubt");
                    return Ok(Ended::InDoubt { is_idempotent: idempotent });
                }
                Decision::AwaitUpstream(failure) => {
                    dispatcher.status.update(|status| status.retries += 1);
                    upstream_failures += 1;
                    command.refused_since = None;
                    if let Some(calls) = &command.calls {
                        dispatcher
                            .wait_for_upstream(
                                delivery,
                                calls,
                                &failure,
                                upstream_failures,
                                command.since,
                                stop,
                            )
                            .await?;
                    }
                }
                Decision::Retry(response, counted) => {
                    dispatcher.status.update(|status| status.retries += 1);
                    let counts = dispatcher.counts(counted).await;
                    dispatcher.report_retry(&mut command, &response, sent, counts);
                    if !counts {
                        backoff.pause(stop).await?;
                        continue;
                    }
                    // The last attempt is made alone, because the overlap itself may cause the failures.
                    let allowed = policy.max_attempts.saturating_sub(1);
                    *rejections = allowed.min(*rejections + 1);
                    dispatcher.back_off(halt::rejection_backoff(*rejections), stop).await?;
                    if *rejections == allowed {
                        return Ok(Ended::Returned(None));
                    }
                }
            }
        }
    }
}
