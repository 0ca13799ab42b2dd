//! The graceful shutdown state machine.
//!
//! ```text
//!            preStop, SIGTERM          grace over and idle, or timeout             SIGTERM
//!  Running ───────────────────▶ Draining ───────────────────────────────▶ Flushed ─────────▶ Stopped
//!                                                                            └─▶ HandedOver ──┘
//! ```
//!
//! `HandedOver` applies only to Raft members. It means that leadership has been transferred.
//!
//! When a pod is deleted, Kubernetes concurrently removes its endpoints, sends SIGTERM to the application and
//! runs the sidecar's `preStop` hook. The sidecar's own SIGTERM comes last, possibly with only 2 s left.
//! Clients of the Service therefore keep arriving for a moment. The sidecar serves them without losing
//! commands:
//!
//! - The proxy keeps accepting writes for [`GRACE`], as long as the application responds. If this agent
//!   cannot return the outcome of a committed command, the client gets 504 and can safely retry the id at
//!   another agent.
//! - The local API rejects new proposals immediately, as its contract specifies. Its only client is the
//!   application, which is terminating too.
//! - If the application has its own `preStop` sleep for slow load balancers, both listeners stay open that
//!   long. The application serves normally until its SIGTERM arrives after the sleep.
//! - With handovers, the last active agents save a final snapshot before they count as flushed.
//! - The commands with recorded calls that are running then may finish, until the grace period is nearly over.
//! - Local reads are forwarded until SIGTERM. Others need the replica, so they get 503 once it has stopped.
//! - A voter keeps voting until the group removes it or the grace period is nearly over. Its disk is deleted
//!   with the pod, and a rollout must not cost the group its quorum.

use std::time::Duration;

use serde::Serialize;
use tokio::sync::watch;
use tokio::time::Instant;

/// Approximate time for an endpoint removal to propagate.
pub const GRACE: Duration = Duration::from_secs(4);
/// Replaces [`GRACE`] where no Service routes to the sidecar. Agents that drain together must all have begun by then.
const UNROUTED_GRACE: Duration = Duration::from_millis(250);
/// Time to wait for pending proposals during a drain.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Time to wait for pending proposals after SIGTERM, when little of the grace period may remain.
pub(crate) const SIGTERM_TIMEOUT: Duration = Duration::from_millis(1500);

/// A member that is still a voter exits this long before the grace period ends, to avoid SIGKILL.
pub(crate) const KILL_MARGIN: Duration = Duration::from_secs(3);

/// Part of the grace period reserved for transferring leadership and closing the log.
const CLOSE_RESERVE: Duration = Duration::from_secs(5);

/// A phase of the shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// Serving.
    Running,
    /// In-flight proposals finish, and listeners stop accepting new ones.
    Draining,
    /// No proposals are pending and the journal is complete.
    Flushed,
    /// Flushed, and the local member is no longer the leader. It may still be a voter.
    HandedOver,
    /// All listeners close.
    Stopped,
}

/// The listener on which a proposal arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalListener {
    /// The application's local API.
    Local,
    /// HTTP replication, behind the engine's Service.
    Service,
}

/// The shutdown state.
#[derive(Clone, Copy, Debug)]
pub struct Shutdown {
    /// The current phase.
    pub phase: Phase,
    /// When draining began.
    pub draining_since: Option<Instant>,
    /// When SIGTERM was received.
    pub terminated_at: Option<Instant>,
    /// The pod's termination grace period.
    pub grace: Duration,
    /// Duration of the application's own `preStop` sleep.
    pub linger: Duration,
    /// How long clients may keep arriving after draining began.
    arrivals: Duration,
}

/// The inputs of one state machine step.
#[derive(Clone, Copy, Debug, Default)]
pub struct StepInputs {
    /// No proposals are pending.
    pub quiet: bool,
    /// The engine has stopped, including its replica and its Raft member.
    pub ended: bool,
    /// The local member is still a voter.
    pub votes: bool,
    /// The application process has exited.
    pub alone: bool,
}

impl Shutdown {
    /// Creates the initial state.
    pub fn running(grace: Duration, linger: Duration) -> Self {
        let linger = linger.min(grace.saturating_sub(CLOSE_RESERVE));
        Self {
            phase: Phase::Running,
            draining_since: None,
            terminated_at: None,
            grace,
            linger,
            arrivals: GRACE,
        }
    }

    /// The deadline until which a member may keep voting. `None` before shutdown begins.
    pub(crate) fn votes_until(&self) -> Option<Instant> {
        self.draining_since.map(|since| since + self.grace.saturating_sub(KILL_MARGIN))
    }

    /// The deadline for a final snapshot. `None` before shutdown begins.
    pub(crate) fn flush_deadline(&self) -> Option<Instant> {
        self.draining_since.map(|since| since + self.grace.saturating_sub(CLOSE_RESERVE))
    }

    /// Whether a step with these inputs would end the drain.
    pub(crate) fn ends_drain(&self, inputs: StepInputs, now: Instant) -> bool {
        self.phase == Phase::Draining && self.is_drained(inputs.quiet, inputs.alone, now)
    }

    /// Starts draining on `preStop` or SIGTERM. Later calls have no effect.
    pub fn begin(&mut self, now: Instant) {
        if self.phase == Phase::Running {
            self.phase = Phase::Draining;
            self.draining_since = Some(now);
        }
    }

    /// Records SIGTERM, which shortens the timeouts and lets a flushed agent stop.
    pub fn terminate(&mut self, now: Instant) {
        self.begin(now);
        self.terminated_at.get_or_insert(now);
    }

    /// Records that the local member is no longer the leader.
    pub fn hand_over(&mut self) {
        if self.phase == Phase::Flushed {
            self.phase = Phase::HandedOver;
        }
    }

    /// Advances to the next phase if its conditions are met.
    pub fn step(
        &mut self,
        StepInputs { quiet: idle, ended: engine_stopped, votes, alone: app_exited }: StepInputs,
        now: Instant,
    ) {
        let keeps_voting = votes && self.votes_until().is_some_and(|until| now < until);
        match self.phase {
            Phase::Draining if self.is_drained(idle, app_exited, now) => self.phase = Phase::Flushed,
            Phase::Flushed | Phase::HandedOver
                if self.terminated_at.is_some()
                    && (engine_stopped || (self.is_sigterm_timeout_over(now) && !keeps_voting)) =>
            {
                self.phase = Phase::Stopped;
            }
            Phase::Running | Phase::Draining | Phase::Flushed | Phase::HandedOver | Phase::Stopped => {}
        }
    }

    /// Whether a new proposal is accepted. `app_responds` is true while the application responds.
    pub fn accepts(&self, listener: ProposalListener, app_responds: bool, now: Instant) -> bool {
        match self.phase {
            Phase::Running => true,
            Phase::Draining => app_responds && !self.has_elapsed(self.accept_window(listener), now),
            Phase::Flushed | Phase::HandedOver | Phase::Stopped => false,
        }
    }

    /// The maximum duration of a drain.
    pub(crate) fn drain_limit(&self) -> Duration {
        (self.linger + DRAIN_TIMEOUT).min(self.grace.saturating_sub(CLOSE_RESERVE)).max(GRACE)
    }

    /// Whether the application is still in its `preStop` sleep.
    pub(crate) fn lingers(&self, now: Instant) -> bool {
        !self.has_elapsed(self.linger, now)
    }

    /// How long a listener keeps accepting proposals after draining starts.
    fn accept_window(&self, listener: ProposalListener) -> Duration {
        match listener {
            ProposalListener::Local => self.linger,
            ProposalListener::Service => self.linger.max(self.arrivals),
        }
    }

    /// Whether draining started at least `time` ago, or SIGTERM was received.
    fn has_elapsed(&self, time: Duration, now: Instant) -> bool {
        let waited = self.draining_since.is_none_or(|since| now.duration_since(since) >= time);
        waited || self.terminated_at.is_some()
    }

    fn is_drained(&self, idle: bool, app_exited: bool, now: Instant) -> bool {
        let window = if app_exited { self.arrivals } else { self.accept_window(ProposalListener::Service) };
        let timed_out =
            self.draining_since.is_none_or(|since| now.duration_since(since) >= self.drain_limit());
        (idle && self.has_elapsed(window, now)) || timed_out || self.is_sigterm_timeout_over(now)
    }

    fn is_sigterm_timeout_over(&self, now: Instant) -> bool {
        self.terminated_at.is_some_and(|at| now.duration_since(at) >= SIGTERM_TIMEOUT)
    }
}

/// Shared handle to the process's shutdown state.
#[derive(Clone, Debug)]
pub struct Handle(watch::Sender<Shutdown>);

impl Handle {
    /// Creates the initial state from the pod's grace period and the duration of the application's `preStop`
    /// sleep.
    pub fn new(grace: Duration, linger: Duration) -> Self {
        Self(watch::Sender::new(Shutdown::running(grace, linger)))
    }

    /// Returns the current state.
    pub fn current(&self) -> Shutdown {
        *self.0.borrow()
    }

    /// See [`Shutdown::begin`].
    pub fn begin(&self) {
        self.0.send_modify(|state| state.begin(Instant::now()));
    }

    /// Shortens the drain of a sidecar that has no endpoint to remove.
    pub(crate) fn set_unrouted(&self) {
        self.0.send_modify(|state| state.arrivals = UNROUTED_GRACE);
    }

    /// See [`Shutdown::terminate`].
    pub fn terminate(&self) {
        self.0.send_modify(|state| state.terminate(Instant::now()));
    }

    /// See [`Shutdown::hand_over`].
    pub fn hand_over(&self) {
        self.0.send_modify(Shutdown::hand_over);
    }

    /// See [`Shutdown::step`].
    pub fn step(&self, inputs: StepInputs) {
        self.0.send_if_modified(|state| {
            let before = state.phase;
            state.step(inputs, Instant::now());
            state.phase != before
        });
    }

    /// Waits for SIGTERM. Has no timeout.
    pub(crate) async fn terminated(&self) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.0.subscribe().wait_for(|state| state.terminated_at.is_some()).await;
    }

    /// Waits until `phase` is reached or passed. Has no timeout.
    pub async fn wait_for(&self, phase: Phase) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.0.subscribe().wait_for(|state| state.phase >= phase).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(start: Instant, millis: u64) -> Instant {
        start + Duration::from_millis(millis)
    }

    fn inputs(idle: bool, engine_stopped: bool) -> StepInputs {
        StepInputs { quiet: idle, ended: engine_stopped, votes: false, alone: false }
    }

    #[test]
    fn the_proxy_accepts_proposals_during_the_grace_period_after_pre_stop() {
        let start = Instant::now();
        let mut shutdown = Shutdown::running(Duration::from_secs(30), Duration::ZERO);
        shutdown.begin(start);
        assert!(!shutdown.accepts(ProposalListener::Local, true, at(start, 1)));
        assert!(shutdown.accepts(ProposalListener::Service, true, at(start, 1)));
        assert!(
            !shutdown.accepts(ProposalListener::Service, false, at(start, 1)),
            "the application has stopped"
        );
        shutdown.step(inputs(true, false), at(start, 3999));
        assert_eq!(shutdown.phase, Phase::Draining);
        assert!(!shutdown.accepts(ProposalListener::Service, true, at(start, 4000)));
        shutdown.step(inputs(true, false), at(start, 4000));
        assert_eq!(shutdown.phase, Phase::Flushed);
        shutdown.step(inputs(true, true), at(start, 60_000));
        assert_eq!(shutdown.phase, Phase::Flushed, "only SIGTERM stops the agent");
        shutdown.terminate(at(start, 60_000));
        shutdown.step(inputs(true, true), at(start, 60_000));
        assert_eq!(shutdown.phase, Phase::Stopped);
    }

    #[test]
    fn a_sidecar_without_a_service_does_not_wait_for_its_endpoint_but_for_its_proposals() {
        let handle = Handle::new(Duration::from_secs(30), Duration::ZERO);
        handle.set_unrouted();
        let mut shutdown = handle.current();
        let start = Instant::now();
        shutdown.begin(start);
        shutdown.step(inputs(false, false), start + UNROUTED_GRACE);
        assert_eq!(shutdown.phase, Phase::Draining);
        shutdown.step(inputs(true, false), start + UNROUTED_GRACE);
        assert_eq!(shutdown.phase, Phase::Flushed);
    }

    #[test]
    fn both_listeners_accept_proposals_during_the_applications_pre_stop_sleep() {
        let start = Instant::now();
        let mut shutdown = Shutdown::running(Duration::from_secs(60), Duration::from_secs(20));
        shutdown.begin(start);
        for listener in [ProposalListener::Local, ProposalListener::Service] {
            assert!(shutdown.accepts(listener, true, at(start, 19_999)), "{listener:?}");
            assert!(
                !shutdown.accepts(listener, false, at(start, 19_999)),
                "{listener:?}: the application stopped"
            );
            assert!(!shutdown.accepts(listener, true, at(start, 20_000)), "{listener:?}");
        }
        shutdown.step(inputs(true, false), at(start, 19_999));
        assert_eq!(shutdown.phase, Phase::Draining);
        shutdown.step(inputs(false, false), at(start, 34_999));
        assert_eq!(shutdown.phase, Phase::Draining, "pending proposals still get the full drain timeout");
        let mut idle = shutdown;
        let mut app_exited = shutdown;
        idle.step(inputs(true, false), at(start, 20_000));
        assert_eq!(idle.phase, Phase::Flushed);
        app_exited.step(StepInputs { alone: true, ..inputs(true, false) }, at(start, 4000));
        assert_eq!(app_exited.phase, Phase::Flushed, "the application exited, so its sleep is over");
        shutdown.step(inputs(false, false), at(start, 35_000));
        assert_eq!(shutdown.phase, Phase::Flushed);
    }

    #[test]
    fn a_long_pre_stop_sleep_is_capped_to_fit_the_pods_grace_period() {
        let start = Instant::now();
        let mut shutdown = Shutdown::running(Duration::from_secs(30), Duration::from_secs(300));
        shutdown.begin(start);
        assert!(shutdown.accepts(ProposalListener::Service, true, at(start, 24_999)));
        assert!(!shutdown.accepts(ProposalListener::Service, true, at(start, 25_000)));
        shutdown.step(inputs(false, false), at(start, 25_000));
        assert_eq!(shutdown.phase, Phase::Flushed);
    }

    #[test]
    fn pending_proposals_delay_the_drain_only_until_its_timeout() {
        let start = Instant::now();
        let mut shutdown = Shutdown::running(Duration::from_secs(30), Duration::ZERO);
        shutdown.begin(start);
        shutdown.step(inputs(false, false), at(start, 14_999));
        assert_eq!(shutdown.phase, Phase::Draining);
        shutdown.step(inputs(false, false), at(start, 15_000));
        assert_eq!(shutdown.phase, Phase::Flushed);
    }

    #[test]
    fn sigterm_without_pre_stop_stops_the_agent_within_two_seconds() {
        let start = Instant::now();
        let mut shutdown = Shutdown::running(Duration::from_secs(30), Duration::ZERO);
        shutdown.terminate(start);
        assert!(!shutdown.accepts(ProposalListener::Service, true, start));
        shutdown.step(inputs(false, false), at(start, 1499));
        assert_eq!(shutdown.phase, Phase::Draining);
        shutdown.step(inputs(false, false), at(start, 1500));
        shutdown.step(inputs(false, false), at(start, 1500));
        assert_eq!(shutdown.phase, Phase::Stopped);
    }

    #[test]
    fn a_member_votes_until_it_is_removed_or_the_grace_period_nearly_ends() {
        let start = Instant::now();
        let votes = StepInputs { quiet: true, ended: false, votes: true, alone: false };
        let mut shutdown = Shutdown::running(Duration::from_secs(30), Duration::ZERO);
        shutdown.terminate(start);
        shutdown.hand_over();
        assert_eq!(shutdown.phase, Phase::Draining, "proposals are still in flight");
        shutdown.step(votes, at(start, 1500));
        shutdown.hand_over();
        shutdown.step(votes, at(start, 26_999));
        assert_eq!(shutdown.phase, Phase::HandedOver);
        let mut killed = shutdown;
        shutdown.step(StepInputs { votes: false, ended: true, ..votes }, at(start, 20_000));
        assert_eq!(shutdown.phase, Phase::Stopped);
        killed.step(votes, at(start, 27_000));
        assert_eq!(killed.phase, Phase::Stopped, "the agent exits before SIGKILL");
    }
}
