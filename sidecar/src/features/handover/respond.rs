//! Appends the notes that need no work from the replica: claims, answers to roll calls and offers, renewals and aborts.

use std::time::Duration;

use decree_wire::rollout::Role;
use tokio::time::{Instant, timeout};

use super::long_commands::REPORT_TIME;
use super::{Handover, ReplicaFacts, View};
use crate::protocol::note::{Fitness, HandoverNote, Presence};
use crate::protocol::revisions::Phase;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

impl Handover {
    pub(super) async fn respond(&self, replica: &impl Fn() -> ReplicaFacts) {
        let mut renewed = Instant::now();
        let mut seen = None;
        let mut seen_at = Instant::now();
        loop {
            let mut facts = replica();
            self.view.send_if_modified(|view| {
                let is_new = view.revisions.open.is_some() && view.blocked_at.is_none() && !facts.has_keys;
                if is_new {
                    view.blocked_at = facts.blocked_at;
                }
                is_new && view.blocked_at.is_some()
            });
            self.view.send_if_modified(|view| {
                let has_caught_up = view.role() == Role::Active && facts.has_caught_up();
                has_caught_up && std::mem::take(&mut view.was_retired)
            });
            self.view.send_if_modified(View::become_verifier);
            let roll_call = self.view().roll_call;
            if std::mem::replace(&mut seen, roll_call) != roll_call {
                seen_at = Instant::now();
            }
            // Each change costs a note, so it is reported only while an agent may be waiting for it.
            facts.has_long_command &= seen.is_some() && seen_at.elapsed() < REPORT_TIME;
            let note = due(&self.view(), facts, renewed.elapsed() >= RENEW_INTERVAL);
            match note {
                Some(HandoverNote::Abort { begin, why }) => self.abort(begin, &why).await,
                Some(note) => {
                    if matches!(note, HandoverNote::Alive { .. }) {
                        renewed = Instant::now();
                    }
                    self.append(note).await;
                }
                None => {}
            }
            let _ = timeout(POLL_INTERVAL, self.wait(|view| view.roll_call != seen)).await;
        }
    }
}

fn due(view: &View, replica: ReplicaFacts, is_renewal_due: bool) -> Option<HandoverNote> {
    let revisions = &view.revisions;
    let role = view.role();
    if let Some(open) = &revisions.open {
        // A skip before the handover's snapshot would leave the new revision without a state to start from.
        let hold =
            (replica.has_hold && open.phase != Phase::Replaying).then(|| "a skip is being decided".into());
        let is_voter =
            role == Role::Active && view.open_resync().is_none_or(|resync| resync.pod == view.own.agent);
        let blocked_at = if replica.has_keys && is_voter { replica.blocked_at } else { None };
        let blocked = blocked_at.map(|position| {
            format!(
                "the class has keys and is blocked at position {position}. Skip that command first, or release the \
                 fix with rollout.strategy: Replay"
            )
        });
        // The incoming agent of a release does not know that the chosen one refuses.
        let refusal =
            view.resync.attempt.refusal.as_ref().filter(|refusal| {
                open.phase == Phase::Stopping && view.open_resync() == Some(&refusal.request)
            });
        return match view.objection().or(hold).or(blocked).or(refusal.map(|refusal| refusal.why.clone())) {
            Some(why) => Some(HandoverNote::Abort { begin: open.begin, why }),
            None if is_renewal_due && matches!(role, Role::Active | Role::Incoming) => {
                Some(HandoverNote::Alive { begin: open.begin })
            }
            None => None,
        };
    }
    if view.owes_fitness && view.resync.offer().is_some() {
        return Some(HandoverNote::Fitness(fitness(view, replica)));
    }
    // Without handovers, only the agents that a resync has retired ask who is active.
    if role != Role::Active || !revisions.is_enabled && view.roll_call.is_none() {
        return None;
    }
    let can_vote = replica.has_caught_up();
    let is_leaving = view.is_leaving();
    // On a log without commands, a replica catches up even if its application never starts.
    let has_started = replica.has_application || replica.blocked_at.is_some();
    let claim = (can_vote && has_started && !replica.is_suspect).then(|| view.claim()).flatten();
    if claim.is_some() || revisions.is_enabled && revisions.active.revision.is_none() {
        return claim;
    }
    let activation = revisions.active.number;
    let address = view.own.address.clone();
    // A pod that shuts down has no time to wait, and a blocked command does not end.
    let has_long_command = replica.has_long_command && !is_leaving && replica.blocked_at.is_none();
    let is_contradicted = replica.is_contradicted && !can_vote;
    let presence = Presence { activation, can_vote, is_leaving, has_long_command, is_contradicted, address };
    // Retired agents learn from these notes where to forward requests.
    let is_known = view
        .peers
        .get(&view.own.agent)
        .is_some_and(|(at, last)| Some(*at) > view.roll_call && *last == presence);
    (!is_known || revisions.final_snapshot.is_some() && !is_leaving)
        .then_some(HandoverNote::Present(presence))
}

fn fitness(view: &View, replica: ReplicaFacts) -> Fitness {
    if view.is_leaving() || !replica.has_application {
        Fitness::Unfit
    } else if replica.is_running && view.role() == Role::Active {
        Fitness::Serving
    } else {
        Fitness::Idle
    }
}
