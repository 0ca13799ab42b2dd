//! What an agent reports about handovers.

use decree_wire::code::Code;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::{EngineName, Position};
use decree_wire::rollout::Role;

use super::View;

fn trouble(reason: &str, message: String) -> Trouble {
    Trouble { reason: reason.into(), message }
}

/// The active revision, or else the name of the code that has applied the commands. Empty if neither is known.
fn active_name(View { revisions, .. }: &View) -> String {
    revisions.active.revision.clone().or_else(|| revisions.code.as_ref().map(Code::name)).unwrap_or_default()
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
    let active = &active_name(view);
    let failure = view.revisions.failure.as_ref().filter(|last| last.revision == *own_revision);
    let is_new_class = active.is_empty() && !view.may_join();
    Some(match (view.role(), failure) {
        (Role::Active, _) => return None,
        (Role::Retired, _) if view.last_resync().is_some() && view.is_admitted() => trouble(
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
        (_, None) if own_revision == active => trouble(
            reason::AWAITING_HANDOVER,
            format!(
                "This pod has other code than the active pods, but their revision {active}. Give its annotation \
                 decree.dev/revision a new value, or remove that."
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

/// Why the agent waits at the gate for other code.
pub(super) fn at_gate(view: &View, EngineName { namespace, name }: &EngineName) -> Trouble {
    const MAX_SHOWN: usize = 4;
    let settings = view.gate.configuration.as_ref().and_then(|gate| gate.settings.as_ref());
    let Some((settings, recorded)) =
        settings.and_then(|settings| Some((settings, settings.recorded.as_ref()?)))
    else {
        let message = "This pod waits for the operator to find out which code applied the log's commands. If this lasts, \
                       check the engine's conditions.";
        return trouble(reason::RESTORING, message.into());
    };
    let mut parts = Vec::from_iter(view.own.code.differences(recorded, &settings.ignore));
    if parts.len() > MAX_SHOWN {
        parts.truncate(MAX_SHOWN);
        parts.push("and more");
    }
    let message = format!(
        "This pod has other code ({}), and its replay could change earlier results. Undo the rollout, or give class {} a \
         snapshot source for a handover. If the new code handles every earlier command in the same way, run: kubectl -n \
         {namespace} annotate decisionengine {name} --overwrite decree.dev/accept-code={} (or set rollout.strategy: Replay \
         for all releases).",
        parts.join(", "),
        view.own.class,
        view.own.code.name(),
    );
    trouble(reason::CODE_CHANGED, message)
}

pub(super) fn preparing() -> Trouble {
    let message = "This pod waits for an active one to take a snapshot, to shorten the handover's pause.";
    trouble(reason::AWAITING_HANDOVER, message.into())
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
    let active = active_name(view);
    let message = format!(
        "No pod of revision {active} is left, and revision {own_revision} may decide its last commands differently: {what}. Bring \
         revision {active} back, and roll out again while it runs. To accept the difference, run: kubectl -n {namespace} \
         annotate decisionengine {name} --overwrite decree.dev/accept-replay={accept}"
    );
    trouble(reason::HISTORY_MISMATCH, message)
}
