//! The chosen agent's part in a resync: it checks the request, offers its state to an empty agent, and restarts last.
//!
//! A request without a release gets one attempt, because each costs another pod its state.
//!
//! The chosen agent's snapshot will replace every other state, so an empty agent, the *verifier*, must first prove that
//! it can be loaded. The verifier takes the part that a new revision has in a handover:
//!
//! - The chosen agent appends an `Offer`, and each other agent replies with its `Fitness`.
//! - A second `Offer` names the verifier, which discards its state. That can take a pod's replacement, so it happens
//!   before the class is paused.
//! - An empty agent appends `Begin`, and the handover proceeds as usual.
//!
//! The snapshot is an origin, so it counts only after `Activate`. With a release, only the new revision's origin
//! counts. All other agents then belong to an earlier activation, and are rebuilt as in a rollback. That includes the
//! chosen one, which may hold more than its snapshot does.
//!
//! The verifier is preferably a pod that serves no requests. If another pod starts at that moment, it is used instead.

use std::time::Duration;

use decree_wire::resync::{Resync, ResyncFailure};
use decree_wire::rollout::Role;
use tokio::time::{sleep, timeout};

use super::{Handover, RETRY_DELAY, ROLL_CALL_TIME, View};
use crate::protocol::note::{HandoverNote, Offer, Request};
use crate::replica::{Handle, Progress};

/// The time for the first active pod to pass its readiness probe.
const READINESS_DELAY: Duration = Duration::from_secs(2);

impl Handover {
    /// Whether the class is paused for a resync.
    pub(crate) fn is_resyncing(&self) -> bool {
        self.view().open_resync().is_some()
    }

    /// Runs until dropped.
    pub(super) async fn offer_requested_resyncs(&self, replica: &Handle) {
        loop {
            self.wait(|view| own_request(view).is_some()).await;
            let instance = replica.instance_tag();
            let obstacle = obstacle(replica);
            self.change(|view| view.resync.attempt.refusal = refusal(view, instance, obstacle));
            let due = due_offer(&self.view());
            match due {
                Some(offer) if replica.held_command().is_none() => self.offer(offer).await,
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Makes the offer once, and evaluates the replies. Begins the resync if there is no other agent.
    async fn offer(&self, offer: Offer) {
        if self.view().resync.attempt.is_alone() {
            if let Some(begin) = self.begin(offer.after, Request::default().with_resync(offer.request)).await
            {
                tracing::warn!(%begin, "a resync from this agent began, with no other agent to verify it");
            }
            return sleep(RETRY_DELAY).await;
        }
        if self.append(HandoverNote::Offer(offer)).await.is_none() {
            return;
        }
        self.change(|view| view.resync.attempt.count_offer());
        sleep(ROLL_CALL_TIME).await;
        self.change(|view| {
            if due_offer(view).is_some() {
                let limit = view.timeout();
                view.resync.attempt.advance(limit);
            }
        });
    }

    /// Lets the chosen agent restore the snapshot once another agent serves. It forwards requests until then. Runs until
    /// dropped.
    pub(super) async fn restart_last(&self) {
        loop {
            self.wait(View::restarts_last).await;
            let began = self.view().revisions.began;
            let limit = self.view().timeout();
            let another_serves = async {
                while !self.roll_call().await.iter().flatten().any(|peer| peer.can_vote && !peer.is_leaving) {
                }
                sleep(READINESS_DELAY).await;
            };
            // If all others are gone, only this agent's restart can end the outage.
            let _ = timeout(limit, another_serves).await;
            self.change(|view| view.resync.relieved = began);
        }
    }
}

/// Why a resync cannot take this replica's state now, as words that follow the pod's name.
pub(crate) fn obstacle(replica: &Handle) -> Option<String> {
    if let Some(position) = replica.with_progress(Progress::blocked_at) {
        Some(format!("is blocked at position {position}"))
    } else if replica.lacks_pending_events() {
        Some("lacks events that have not left yet, because its sidecar has restarted".into())
    } else if replica.has_full_queue() {
        Some("has stopped applying commands, because too many events are waiting".into())
    } else {
        None
    }
}

/// Why this agent, which has the name in `request`, does not hold the state that was chosen. `instance` is the tag of
/// its application.
pub(super) fn why_not_chosen(view: &View, request: &Resync, instance: Option<u32>) -> Option<String> {
    let pod = &request.pod;
    if request.uid != view.own.uid || Some(request.instance) != instance {
        Some(format!("the application in pod {pod} has restarted or been rebuilt since the request"))
    } else if view.role() != Role::Active {
        Some(format!("pod {pod} is not active"))
    } else {
        None
    }
}

fn own_request(view: &View) -> Option<&Resync> {
    view.requested_resync().filter(|request| request.pod == view.own.agent)
}

fn refusal(view: &View, instance: Option<u32>, obstacle: Option<String>) -> Option<ResyncFailure> {
    let request = own_request(view)?;
    let obstacle = obstacle.map(|obstacle| format!("pod {} {obstacle}", request.pod));
    let why =
        why_not_chosen(view, request, instance).or(obstacle).or(view.resync.attempt.abandoned.clone())?;
    Some(ResyncFailure { why, request: request.clone(), ..ResyncFailure::default() })
}

/// The offer that this agent should make now. A release brings its own empty agent.
fn due_offer(view: &View) -> Option<Offer> {
    let request = own_request(view).filter(|request| !request.with_release)?;
    let attempt = &view.resync.attempt;
    let is_due =
        view.failure_of(request).is_none() && attempt.refusal.is_none() && view.revisions.open.is_none();
    is_due.then(|| Offer {
        after: view.revisions.changed,
        request: request.clone(),
        verifier: attempt.verifier(),
    })
}
