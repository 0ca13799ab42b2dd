//! The chosen agent's part in a resync: it checks the request, and begins the handover of its state.

use decree_wire::resync::{Resync, ResyncFailure};
use decree_wire::rollout::Role;
use tokio::time::sleep;

use super::view::{ResyncRole, has_backed_off};
use super::{Handover, RETRY_DELAY, ReplicaFacts, View};
use crate::protocol::note::Request;
use crate::replica::Handle;
use crate::util::ambient::now_ms;

impl Handover {
    /// `None` unless a resync is in progress.
    pub(crate) fn resync_role(&self, replica: &Handle) -> Option<ResyncRole> {
        let view = self.view();
        let request = view.open_resync()?;
        let is_chosen =
            request.pod == view.own.agent && why_not_chosen(&view, request, replica.instance_tag()).is_none();
        Some(if is_chosen { ResyncRole::Chosen } else { ResyncRole::Replaced })
    }

    /// Runs until dropped.
    pub(super) async fn begin_requested_resyncs(&self, replica: &Handle) {
        loop {
            self.wait(|view| own_request(view).is_some() || view.resync_refusal.is_some()).await;
            let instance = replica.instance_tag();
            let facts = ReplicaFacts::of(replica);
            self.change(|view| view.resync_refusal = refusal(view, instance, facts));
            let due = due_request(&self.view(), now_ms());
            if let Some(request) = due
                && !facts.has_hold
            {
                let after = self.view().revisions.changed;
                if let Some(begin) = self
                    .begin(after, Request { voters: 1, resync: Some(request), ..Request::default() })
                    .await
                {
                    tracing::warn!(%begin, "a resync from this agent began");
                }
            }
            sleep(RETRY_DELAY).await;
        }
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

fn refusal(view: &View, instance: Option<u32>, replica: ReplicaFacts) -> Option<ResyncFailure> {
    let request = own_request(view)?;
    let blocked =
        replica.blocked_at.map(|position| format!("pod {} is blocked at position {position}", request.pod));
    let mut refusal = ResyncFailure::default();
    refusal.why = why_not_chosen(view, request, instance).or(blocked)?;
    refusal.request = request.clone();
    Some(refusal)
}

/// The request that this agent should carry out now. The incoming agent begins one that waits for a release.
fn due_request(view: &View, now_ms: i64) -> Option<Resync> {
    let request = own_request(view).filter(|request| !request.with_release)?;
    let has_waited =
        view.failure_of(request).is_none_or(|last| has_backed_off(last.count, last.time, now_ms));
    let is_due = has_waited && view.resync_refusal.is_none() && view.revisions.open.is_none();
    is_due.then(|| request.clone())
}
