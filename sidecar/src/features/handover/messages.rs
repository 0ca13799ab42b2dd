//! What an agent reports about handovers.

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::{EngineName, Position};
use decree_wire::rollout::Role;

use super::View;

fn trouble(reason: &str, message: String) -> Trouble {
    Trouble { reason: reason.into(), message }
}

/// Why the state of an agent that is not active must be discarded.
pub(super) fn outdated(view: &View) -> &'static str {
    if view.awaits_resync() {
        "a resync needs this pod to load the chosen pod's snapshot"
    } else if view.role() == Role::Retired && view.last_resync().is_some() {
        "a resync has given its class a snapshot to start from"
    } else {
        "its state is from an earlier or aborted handover"
    }
}

/// Why the agent applies no commands, unless it is active.
pub(super) fn inactive(view: &View) -> Option<Trouble> {
    let own_revision = &view.own.revision;
    let active = view.revisions.active.revision.as_deref().unwrap_or_default();
    let failure = view.revisions.failure.as_ref().filter(|last| last.revision == *own_revision);
    let is_new_class = view.revisions.active.revision.is_none() && !view.may_join();
    Some(match (view.role(), failure) {
        (Role::Active, _) => return None,
        (Role::Retired, _) if view.last_resync().is_some() && view.revisions.admits(own_revision) => trouble(
            reason::RETIRED,
            "A resync has given the class a snapshot to start from. This pod will restore it.".into(),
        ),
        (Role::Retired, _) if own_revision == active => {
            trouble(reason::RETIRED, "This pod applies no more commands.".into())
        }
        (Role::Retired, _) => trouble(
            reason::RETIRED,
            format!(
                "Revision {active} is active. This pod has revision {own_revision}, and applies no more commands."
            ),
        ),
        _ if view.awaits_resync() => trouble(
            reason::RESTORING,
            "A resync is in progress. This pod waits for the chosen pod's snapshot.".into(),
        ),
        _ if view.may_join() => {
            trouble(reason::RESTORING, "This pod discards its state, and then rejoins its class.".into())
        }
        (_, Some(failure)) if is_new_class => trouble(
            reason::HANDOVER_FAILED,
            format!(
                "The first pod's start was aborted: {}. Fix the application, or wait for the next attempt.",
                failure.why
            ),
        ),
        (_, None) if is_new_class => trouble(
            reason::AWAITING_HANDOVER,
            "The class is new. Its pods wait for the snapshot of the first one.".into(),
        ),
        (_, Some(failure)) => trouble(
            reason::HANDOVER_FAILED,
            format!(
                "The handover to revision {own_revision} was aborted: {}. Revision {active} stays active. Fix or undo the \
                 rollout, or wait for the next attempt.",
                failure.why
            ),
        ),
        (_, None) => trouble(
            reason::AWAITING_HANDOVER,
            format!(
                "Revision {active} is active. This pod waits for a handover to its revision {own_revision}."
            ),
        ),
    })
}

pub(super) fn prefetching(position: Position) -> Trouble {
    let message =
        format!("This pod fetches the snapshot at position {position}, to shorten the handover's pause.");
    trouble(reason::AWAITING_HANDOVER, message)
}

pub(super) fn reading_revisions() -> Trouble {
    let message = "Reading the log from the newest snapshot to find the active revision. If this lasts, check the \
                   snapshot store.";
    trouble(reason::RESTORING, message.into())
}

pub(super) fn replay_differs(
    view: &View,
    what: &str,
    EngineName { namespace, name }: &EngineName,
    accept: Position,
) -> Trouble {
    let own_revision = &view.own.revision;
    let active = view.revisions.active.revision.as_deref().unwrap_or_default();
    let message = format!(
        "No pod of revision {active} is left, and revision {own_revision} may decide its last commands differently: {what}. Bring \
         revision {active} back, and roll out again while it runs. To accept the difference, run: kubectl -n {namespace} \
         annotate decisionengine {name} --overwrite decree.dev/accept-replay={accept}"
    );
    trouble(reason::HISTORY_MISMATCH, message)
}
