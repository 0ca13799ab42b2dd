//! Delivers one command, retrying until it has an outcome. A delivery in doubt is repeated only if the
//! command is idempotent.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::{Refused, Trouble};
use decree_wire::position::Position;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::batch_size::BatchSize;
use super::diagnosis;
use super::halt::{self, Backoff, Halt};
use super::journal;
use super::progress::ApplicationHealth;
use super::schema::{Attempts, DeliveryIntent, FailedBatch};
use super::state::ReplicaState;
use crate::app::classify::{Counted, DeliveryMode, Disposition, classify};
use crate::app::instance;
use crate::app::instance::verdict::{Observation, RecordedState, Verdict, verdict};
use crate::app::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, Outcome};

mod batch;

/// How long the first instance's listeners must stay unchanged. A starting application may open them one by
/// one.
const LISTENER_SETTLE_TIME: Duration = Duration::from_millis(500);
/// Maximum time for a changed Secret to reach the sidecar. A new application instance sees the change at
/// once, and rejects the sidecar's credentials until then.
const SECRET_PROPAGATION: Duration = Duration::from_secs(180);
/// Interval between restart checks while backing off after a rejection.
const RESTART_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Delivers commands, one at a time.
#[derive(Debug)]
pub(super) struct Dispatcher {
    app: Arc<dyn App>,
    board: Arc<ReplicaState>,
    way: DeliveryMode,
    pub(super) attempts: Attempts,
    /// Set if the application takes batches. A single command is then a batch of one.
    pub(super) batch_size: Option<BatchSize>,
    /// Allows one more attempt at the poison command, beyond the attempt limit.
    once_more: bool,
    /// The instance behind the current connection, identified once, right after connecting.
    connected: Option<instance::InstanceId>,
    /// The observed instance and when it was first seen. Used only until a command has been applied.
    first: Option<(instance::InstanceId, Instant)>,
    /// The health check timed out on connect, so the next delivery does not excuse further timeouts.
    silent: bool,
}

/// The retry policy for a command, from the settings.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetryPolicy<'a> {
    pub(super) max_attempts: u32,
    pub(super) idempotent: bool,
    /// Statuses that are outcomes, although they would otherwise be retried.
    pub(super) final_statuses: &'a [u16],
}

impl RetryPolicy<'_> {
    fn classify(
        self,
        mode: DeliveryMode,
        status: Result<u16, &DeliveryError>,
        took: Duration,
    ) -> Disposition {
        if status.is_ok_and(|status| self.final_statuses.contains(&status)) {
            return Disposition::Outcome;
        }
        // An idempotent command is safe to retry even after a slow rejection.
        classify(mode, status, if self.idempotent { Duration::ZERO } else { took })
    }
}

/// A command that the application has processed.
#[derive(Debug)]
pub(super) struct Delivered {
    pub(super) outcome: Outcome,
    /// The command had failed attempts, which are now cleared.
    pub(super) forgotten: bool,
}

impl Dispatcher {
    pub(super) fn new(
        app: Arc<dyn App>,
        board: Arc<ReplicaState>,
        way: DeliveryMode,
        attempts: Attempts,
    ) -> Self {
        Self {
            app,
            board,
            way,
            attempts,
            batch_size: None,
            once_more: false,
            connected: None,
            first: None,
            silent: false,
        }
    }

    /// Restores the previous sidecar process's attempts. An unfinished delivery counts as a failed attempt.
    pub(super) fn resume(
        &mut self,
        begun: Option<&DeliveryIntent>,
        max_attempts: u32,
    ) -> Result<(), journal::Error> {
        self.board.tally(self.attempts.tally);
        if let Some(poison) = self.attempts.poisoned {
            self.board.halt(self.poisoned(poison), false);
        }
        match begun {
            Some(begun) => self.doubted(begun, max_attempts),
            None => Ok(()),
        }
    }

    /// Drops the connection and forgets the instance behind it.
    pub(super) async fn disconnect(&mut self) {
        self.app.disconnect().await;
        (self.connected, self.first) = (None, None);
    }

    /// Allows one more attempt at the poison command if every failure was a rejection. Returns whether it
    /// did.
    pub(super) fn try_once_more(&mut self) -> bool {
        self.once_more = self.attempts.poisoned.is_some_and(|poison| self.attempts.only_refused(poison));
        self.once_more
    }

    /// Clears failed attempts at positions that the log lost (after `fork`, or all), and any halt that they
    /// caused.
    pub(super) fn forget_after(&mut self, fork: Option<Position>) {
        if self.attempts.forget_after(fork) {
            self.once_more = false;
            self.board.clear_halt();
        }
    }

    /// Clears failed attempts at positions that a snapshot has passed, and any halt that they caused.
    pub(super) fn forget_up_to(&mut self, last: Position) {
        if self.attempts.forget_up_to(last) {
            self.once_more = false;
            self.board.clear_halt();
        }
    }

    /// Waits until a healthy instance accepts connections, and returns it.
    pub(super) async fn wait_for_instance(
        &mut self,
        stop: &CancellationToken,
    ) -> Result<instance::InstanceId, Halt> {
        let mut backoff = Backoff::default();
        loop {
            self.connect(stop).await?;
            if let Some(instance) = self.connected.clone() {
                self.board.delivery(None);
                return Ok(instance);
            }
            backoff.absent(stop).await?;
        }
    }

    /// Marks the command at `position` as poison and describes why.
    fn poisoned(&self, position: Position) -> Trouble {
        self.board.poisons(position);
        diagnosis::poisoned(position, self.attempts.at(position), self.attempts.only_refused(position))
    }

    /// Delivers until there is an outcome, with no timeout.
    pub(super) async fn deliver(
        &mut self,
        delivery: &Delivery<'_>,
        terms: RetryPolicy<'_>,
        stop: &CancellationToken,
    ) -> Result<Delivered, Halt> {
        let position = delivery.place.position;
        let since = Instant::now();
        let mut backoff = Backoff::default();
        let mut untried = true;
        // When the application began to refuse every attempt. An outage before that does not count.
        let mut refusing: Option<Instant> = None;
        loop {
            let poison = self.attempts.poison(position, terms.max_attempts);
            if poison && !(self.once_more && self.attempts.only_refused(position)) {
                return Err(Halt::Poisoned(self.poisoned(position)));
            }
            self.connect(stop).await?;
            let Some(life) = self.connected.clone() else {
                refusing = None;
                backoff.absent(stop).await?;
                continue;
            };
            if !self.board.may_deliver(slice::from_ref(delivery)) {
                return Err(Halt::Withheld(diagnosis::withheld(position)));
            }
            self.once_more &= !poison; // this uses up the extra attempt
            let attempt = self.attempts.at(position) + 1;
            let idempotent = terms.idempotent;
            let begun = DeliveryIntent { position, attempt, life: life.clone(), idempotent, batch_end: None };
            self.board.store.begin(&begun)?;
            if self.board.in_doubt() {
                self.attempts.tally.redelivered += 1;
                self.board.tally(self.attempts.tally);
            }
            self.board.at_work(!std::mem::take(&mut self.silent));
            let sent = Instant::now();
            let (end, is_rejected_batch) = self.await_response(position, self.send(delivery)).await;
            let took = sent.elapsed();
            self.board.at_work(false);
            let status = end.as_ref().map(|outcome| outcome.status);
            let meant = if status == Ok(401) && self.is_credential_race(&life, since, &mut untried) {
                Disposition::Again(Counted::No)
            } else if is_rejected_batch {
                match (RetryPolicy { final_statuses: &[], ..terms }).classify(self.way, status, took) {
                    // The status is not the command's own, so it cannot be its outcome.
                    Disposition::Outcome => Disposition::Again(Counted::Yes),
                    other => other,
                }
            } else {
                terms.classify(self.way, status, took)
            };
            match (meant, end) {
                (Disposition::Outcome, Ok(outcome)) => {
                    self.board.delivery(None);
                    let forgotten = self.attempts.passed(position);
                    return Ok(Delivered { outcome, forgotten });
                }
                (Disposition::InDoubt, end) => self.in_doubt(&begun, terms, &end, took)?,
                (Disposition::Again(counted), end) => {
                    let counts = self.again(&begun, terms, counted).await?;
                    // A 401, or a 503 that does not count, says nothing about this command.
                    let is_refusal = counts || matches!(end, Ok(Outcome { status: 408 | 429, .. }));
                    refusing = refusing.or(Some(sent)).filter(|_| is_refusal);
                    let is_overdue =
                        refusing.is_some_and(|start| start.elapsed() >= self.app.overdue_after());
                    let refused = is_overdue.then_some(Refused { position, counted: counts });
                    self.not_processed(delivery, since, &end, refused);
                    if counts {
                        self.recovers(position, stop).await?;
                        continue;
                    }
                }
                (Disposition::Outcome, Err(end)) => {
                    self.again(&begun, terms, Counted::No).await?;
                    self.not_processed(delivery, since, &Err(end), None);
                }
            }
            backoff.pause(stop).await?;
        }
    }

    /// Whether a 401 may be caused by a credential rotation. It must then not become the outcome, or the
    /// application would miss the command.
    ///
    /// A 401 is final if the instance has already accepted a command or keeps responding 401 for [`SECRET_PROPAGATION`].
    /// After a rotation, however, the other credentials are tried once, which `untried` tracks.
    fn is_credential_race(&self, life: &instance::InstanceId, since: Instant, untried: &mut bool) -> bool {
        let is_new = self.app.has_credentials()
            && since.elapsed() < SECRET_PROPAGATION
            && self.board.standing().life.as_ref() != Some(life);
        self.app.swap_credentials() && std::mem::take(untried) || is_new
    }

    /// The instance behind the current connection.
    pub(super) fn connected(&self) -> Option<&instance::InstanceId> {
        self.connected.as_ref()
    }

    /// Connects to an instance that may receive the next command. Leaves `connected` as `None` if there is
    /// none yet.
    async fn connect(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        let asked = Instant::now();
        let mut connected = self.reach(stop).await?;
        if connected == Ok(Connected::Kept) && self.connected.is_none() {
            // The current listeners do not identify the peer of an older connection, so reconnect.
            self.app.disconnect().await;
            connected = self.reach(stop).await?;
        }
        match connected {
            Ok(Connected::Kept) => {}
            Ok(fresh) => (self.connected, self.silent) = (None, matches!(fresh, Connected::Silent(_))),
            // The application is busy with other requests, not unhealthy.
            Err(HealthError::Silent { .. }) if self.board.answered_since(asked, self.app.overdue_after()) => {
                self.connected = None;
                return Ok(());
            }
            Err(unwell) => {
                self.connected = None;
                self.board.delivery(Some(ApplicationHealth::Unwell(diagnosis::unhealthy(&unwell))));
                return Ok(());
            }
        }
        if self.connected.is_none() {
            self.connected = self.identify_instance()?;
        }
        Ok(())
    }

    async fn reach(&self, stop: &CancellationToken) -> Result<Result<Connected, HealthError>, Halt> {
        let connected = tokio::select! {
            biased;
            () = stop.cancelled() => return Err(Halt::Stopped),
            connected = self.app.connect() => connected,
        };
        Ok(match connected {
            // A silent instance may still be starting. One that has accepted commands is merely busy, and
            // would get no deliveries for as long as it stayed so.
            Ok(Connected::Silent(silent)) if !self.has_accepted_command() => {
                self.app.disconnect().await;
                Err(silent)
            }
            connected => connected,
        })
    }

    /// Whether the listening instance has accepted a command before.
    fn has_accepted_command(&self) -> bool {
        let holds = self.board.standing().life;
        holds.is_some_and(|life| Observation::of(self.board.life.current()) == Observation::Life(life))
    }

    /// Identifies the instance behind a new connection, if it may receive the next command.
    fn identify_instance(&mut self) -> Result<Option<instance::InstanceId>, Halt> {
        let seen = Observation::of(self.board.life.current());
        let standing = self.board.standing();
        match verdict(&standing, &seen) {
            Verdict::Known => {}
            Verdict::New(_) | Verdict::Alive(_) | Verdict::Gone(_) | Verdict::Hidden(_) => {
                return Err(Halt::Unknown);
            }
        }
        let now = match seen {
            Observation::Nobody => {
                self.board.delivery(Some(ApplicationHealth::Unwell(diagnosis::nothing_listens())));
                return Ok(None);
            }
            Observation::Life(now) => now,
            Observation::Hidden => instance::InstanceId::unseen(),
        };
        let met = standing.life.is_some() || standing.begun.is_some();
        Ok((met || self.settled(&now)).then_some(now))
    }

    /// Whether the first instance's listeners have been stable for [`LISTENER_SETTLE_TIME`].
    fn settled(&mut self, now: &instance::InstanceId) -> bool {
        match &self.first {
            Some((seen, since)) if seen == now => since.elapsed() >= LISTENER_SETTLE_TIME,
            _ => {
                self.first = Some((now.clone(), Instant::now()));
                false
            }
        }
    }

    /// Sends one command. Also returns whether the response rejects the batch that contains it.
    async fn send(&self, delivery: &Delivery<'_>) -> (Result<Outcome, DeliveryError>, bool) {
        if self.batch_size.is_none() {
            return (self.app.deliver(delivery).await, false);
        }
        match self.app.deliver_batch(slice::from_ref(delivery)).await {
            Ok(BatchResponse::Outcomes(outcomes)) => match <[Outcome; 1]>::try_from(outcomes) {
                Ok([outcome]) => (Ok(outcome), false),
                Err(all) => (
                    Err(DeliveryError::Invalid(format!("it has {} outcomes for 1 command", all.len()))),
                    false,
                ),
            },
            Ok(BatchResponse::Rejected(response)) => (Ok(response), true),
            Err(error) => (Err(error), false),
        }
    }

    /// Waits for the response while the connection stays open, and reports the delivery once it is overdue.
    async fn await_response<T>(&self, position: Position, answer: impl Future<Output = T>) -> T {
        let overdue_after = self.app.overdue_after();
        tokio::pin!(answer);
        if let Ok(end) = tokio::time::timeout(overdue_after, &mut answer).await {
            return end;
        }
        let overdue = diagnosis::overdue(position, overdue_after);
        self.board.delivery(Some(ApplicationHealth::Overdue(overdue)));
        answer.await
    }

    /// Records that the delivery must be retried. Returns whether it counts as a failed attempt.
    async fn again(
        &mut self,
        begun: &DeliveryIntent,
        terms: RetryPolicy<'_>,
        counted: Counted,
    ) -> Result<bool, Halt> {
        self.board.not_applied();
        let counts = match counted {
            Counted::No => false,
            Counted::Yes => true,
            Counted::UnlessUnwell => self.app.healthy().await.is_ok(),
        };
        if counts {
            self.attempts.refuse(begun.position, terms.max_attempts);
        }
        if self.board.in_doubt() {
            // This attempt was not applied, but the earlier one is still in doubt, so keep its delivery
            // intent.
            self.board.store.note_attempts(&self.attempts)?;
            let before = DeliveryIntent { attempt: self.attempts.at(begun.position), ..begun.clone() };
            self.board.store.begin(&before)?;
        } else {
            self.board.store.not_processed(&self.attempts)?;
        }
        self.board.retries();
        Ok(counts)
    }

    /// Reports why the command is being retried, and whether it is overdue.
    fn not_processed(
        &self,
        delivery: &Delivery<'_>,
        since: Instant,
        end: &Result<Outcome, DeliveryError>,
        refused: Option<Refused>,
    ) {
        let (position, why) = (delivery.place.position, describe_result(end));
        let overdue_after = self.app.overdue_after();
        let trouble = if since.elapsed() < overdue_after {
            diagnosis::not_processed(position, &why)
        } else {
            diagnosis::overdue_rejected(position, delivery.command, &why, overdue_after)
        };
        // An application that responds is alive. Every agent may get the same rejection, so keep serving
        // reads.
        let health = match end {
            Ok(_) => ApplicationHealth::Refusing(trouble),
            Err(_) => ApplicationHealth::Unwell(trouble),
        };
        self.board.delivery_refused(Some(health), refused);
    }

    /// Backs off after a rejection. Returns at once after the last attempt, so that the halt is reported
    /// promptly.
    async fn recovers(&self, position: Position, stop: &CancellationToken) -> Result<(), Halt> {
        let refused = Instant::now();
        let pause = halt::rejection_backoff(self.attempts.refusals(position));
        while self.attempts.poisoned != Some(position) && refused.elapsed() < pause {
            halt::sleep_or_stop(stop, RESTART_CHECK_INTERVAL.min(pause.saturating_sub(refused.elapsed())))
                .await?;
            // Start the rebuild without delay if the application restarts.
            let seen = Observation::of(self.board.life.current());
            match verdict(&self.board.standing(), &seen) {
                Verdict::Known | Verdict::Hidden(_) => {}
                Verdict::New(_) | Verdict::Alive(_) | Verdict::Gone(_) => return Err(Halt::Unknown),
            }
        }
        Ok(())
    }

    /// Records a delivery in doubt. Returns `Ok` only if the command is idempotent and may be retried.
    fn in_doubt(
        &mut self,
        begun: &DeliveryIntent,
        terms: RetryPolicy<'_>,
        end: &Result<Outcome, DeliveryError>,
        took: Duration,
    ) -> Result<(), Halt> {
        if end.is_ok() {
            self.attempts.refused_late(begun.position);
        }
        let (position, attempt, end) = (begun.position, begun.attempt, describe_result(end));
        tracing::warn!(%position, attempt, end, ?took, "a delivery is in doubt");
        self.connected = None;
        self.board.delivery(None);
        self.board.not_applied();
        self.doubted(begun, terms.max_attempts)?;
        let standing = self.board.standing();
        self.board.set_standing(RecordedState { begun: Some(begun.standing()), ..standing });
        if begun.idempotent { Ok(()) } else { Err(Halt::Unknown) }
    }

    /// Counts a delivery in doubt as a failed attempt, and halts at once if it was the last. A batch is only
    /// remembered.
    pub(super) fn doubted(
        &mut self,
        begun: &DeliveryIntent,
        max_attempts: u32,
    ) -> Result<(), journal::Error> {
        let is_counted = match begun.batch_end {
            Some(_) => self.attempts.is_suspect(begun.position),
            None => self.attempts.at(begun.position) >= begun.attempt,
        };
        if is_counted {
            return Ok(()); // when it ended, or at an earlier start
        }
        self.attempts.tally.doubts += 1;
        if let Some(end) = begun.batch_end {
            self.attempts.batch = Some(FailedBatch { positions: begun.position..=end, received: true });
            self.batch_size.iter_mut().for_each(BatchSize::halve);
        }
        let poison =
            begun.batch_end.is_none() && self.attempts.fail(begun.position, begun.attempt, max_attempts);
        self.board.store.note_attempts(&self.attempts)?;
        self.board.tally(self.attempts.tally);
        if poison {
            self.board.halt(self.poisoned(begun.position), false);
        }
        Ok(())
    }
}

/// Describes the result of a delivery for messages.
fn describe_result(end: &Result<Outcome, DeliveryError>) -> String {
    match end {
        Ok(outcome) => format!("it responded with status {}", outcome.status),
        Err(end) => end.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::State;

    use super::*;
    use crate::app::instance::scripted::ScriptedDetector;
    use crate::app::scripted::ScriptedApp;
    use crate::replica::journal::Store;

    #[test]
    fn poison_that_the_log_lost_halts_nobody() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
        let skips = tokio::sync::watch::channel(Default::default()).1;
        let board = Arc::new(ReplicaState::new(
            store,
            Arc::new(ScriptedDetector::new(1)),
            RecordedState::default(),
            skips,
        ));
        let mut attempts = Attempts::default();
        attempts.refuse(Position(100), 3);
        let lives = attempts.clone();
        for _ in 0..3 {
            attempts.refuse(Position(101), 3);
        }
        let app = Arc::new(ScriptedApp::default());
        let mut courier = Dispatcher::new(app, Arc::clone(&board), DeliveryMode::Apply, attempts);
        courier.resume(None, 3).unwrap();
        let state = || board.progress().borrow().state;
        courier.forget_after(Some(Position(101)));
        assert_eq!(state(), State::Halted, "the poison command is still in the log");
        courier.forget_after(Some(Position(100)));
        assert_eq!((state(), &courier.attempts), (State::Waiting, &lives));
        courier.forget_after(None);
        assert_eq!(courier.attempts, Attempts::default());
    }
}
