//! What an agent reports about handovers.

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::{EngineName, Position};
use decree_wire::rollout::Role;

use super::View;

pub(super) const OUTDATED: &str = "its state is from an earlier or aborted handover";

fn trouble(reason: &str, message: String) -> Trouble {
    Trouble { reason: reason.into(), message }
}

/// Why the agent applies no commands, unless it is active.
pub(super) fn inactive(view: &View) -> Option<Trouble> {
    let own_revision = &view.own.revision;
    let active = view.revisions.active.revision.as_deref().unwrap_or_default();
    let failure = view.revisions.failure.as_ref().filter(|last| last.revision == *own_revision);
    Some(match (view.role(), failure) {
        (Role::Active, _) => return None,
        (Role::Retired, _) if own_revision == active => {
            trouble(reason::RETIRED, "This pod applies no more commands.".into())
        }
        (Role::Retired, _) => trouble(
            reason::RETIRED,
            format!(
                "Revision {active} is active. This pod has revision {own_revision}, and applies no more commands."
            ),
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
