//! Answers a new pod that asks for a [snapshot ahead of its handover](crate::snapshot::ahead).

use std::time::Duration;

use decree_wire::level::LogCapability;
use decree_wire::rollout::Role;
use tokio::time::sleep;

use crate::features::handover::{Handover, ReplicaFacts, View};
use crate::protocol::note::{HandoverNote, Readiness};
use crate::replica::Handle;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until dropped.
pub(in crate::features::handover) async fn run(handover: &Handover, replica: &Handle) {
    let is_requested = |view: &View| view.role() == Role::Active && view.preparation.request().is_some();
    loop {
        handover.wait(is_requested).await;
        let mut replied = None;
        loop {
            let (request, is_open) = {
                let view = handover.view();
                (view.preparation.request().filter(|_| is_requested(&view)), view.revisions.open.is_some())
            };
            match request {
                // The new pod no longer repeats its request, and the provider still needs its pins.
                _ if is_open => {}
                None => break,
                Some(request) => {
                    let readiness = if can_prepare(handover, replica) {
                        handover.snapshots.prepare(request.from)
                    } else {
                        handover.snapshots.end_preparation();
                        Readiness::Unable
                    };
                    if replied.replace((request.entry, readiness)) != Some((request.entry, readiness)) {
                        handover.append(HandoverNote::Preparing { from: request.from, readiness }).await;
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        handover.snapshots.end_preparation();
    }
}

fn can_prepare(handover: &Handover, replica: &Handle) -> bool {
    let facts = ReplicaFacts::of(replica);
    let is_serving = facts.is_running && facts.blocked_at.is_none() && !facts.has_hold;
    is_serving
        && !facts.is_suspect
        && !handover.view().is_leaving()
        && replica.log().has(LogCapability::PreparedHandovers)
        && handover.snapshots.is_worth_preparing()
}
