//! Waits out a halt, and starts the rebuild of an application whose state is unknown.

use std::time::Duration;

use decree_wire::heartbeat::{CallsFor, Trouble};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::app::instance::verdict::{Recovery, plan_recovery, verdict};
use crate::features::handover::View;
use crate::replica::context::Context;
use crate::replica::diagnosis;
use crate::replica::halt::{Halt, LostEntries, POLL_INTERVAL, sleep_or_stop};
use crate::replica::status::Halted;

/// Interval between instance checks while the application's state is unknown.
const INSTANCE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between retries of a poison command whose failures were all rejections.
const POISON_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Whether anything has happened that may end a halt before a command.
fn has_changed(context: &Context) -> bool {
    !context.is_instance_known()
        || context.have_skips_changed()
        || context.is_log_replaced()
        || context.with_handover(View::is_interrupted) == Some(true)
}

/// Halts before a poison or held command until something changes. Returns whether the replica can continue with the
/// current application instance.
pub(crate) async fn wait_at_command(
    context: &mut Context,
    trouble: Trouble,
    stop: &CancellationToken,
) -> Result<bool, Halt> {
    // Every agent stops at a held command, so one that was only rejected keeps serving reads.
    let scope = if context.dispatcher.attempts.poisoned.is_none() { Halted::Shared } else { Halted::Local };
    context.set_halted(Some(scope(trouble)));
    context.dispatcher.set_problem(None);
    context.checkpointer.end_rebuild();
    let halted = Instant::now();
    while !has_changed(context) {
        if halted.elapsed() >= POISON_RETRY_INTERVAL && context.dispatcher.allow_extra_attempt() {
            break;
        }
        sleep_or_stop(stop, POLL_INTERVAL).await?;
    }
    // A poison command keeps the replica halted until it is passed.
    context.set_halted(None);
    Ok(context.is_instance_known())
}

/// Halts until a contradiction is accepted or something else changes. Returns whether the replica can continue with the
/// current application instance.
pub(crate) async fn wait_for_acceptance(
    context: &Context,
    trouble: Trouble,
    stop: &CancellationToken,
) -> Result<bool, Halt> {
    context.set_halted(Some(Halted::Local(trouble)));
    while context.observers.replay_check.contradiction().is_some() && !has_changed(context) {
        sleep_or_stop(stop, POLL_INTERVAL).await?;
    }
    // The contradiction itself keeps the replica halted for as long as it lasts.
    context.set_halted(None);
    Ok(context.is_instance_known())
}

/// Waits until the application's state is known or a new instance can be rebuilt.
pub(crate) async fn wait_until_known(context: &mut Context, stop: &CancellationToken) -> Result<(), Halt> {
    loop {
        let (why, remediation) = match plan(context) {
            Recovery::GoOn => {
                context.halts.update(|halts| halts.unknown = None);
                return Ok(());
            }
            Recovery::Rebuild(why) => return start_rebuild(context, &why).await,
            Recovery::Wait(why) => (why, None),
            Recovery::Call(remediation, why) => (why, Some(remediation)),
        };
        context.set_waiting(None);
        context
            .halts
            .update(|halts| halts.set_unknown(diagnosis::state_unknown(&why, remediation), remediation));
        sleep_or_stop(stop, INSTANCE_CHECK_INTERVAL).await?;
    }
}

fn plan(context: &Context) -> Recovery {
    let recorded = context.state.recorded();
    let observation = context.state.observe();
    match (plan_recovery(verdict(&recorded, &observation), context.config.restart), recorded.lost) {
        // The volume is reset only before the application starts.
        (Recovery::GoOn, Some(why)) | (Recovery::Rebuild(why), _) if context.is_volume_released() => {
            Recovery::Call(CallsFor::Eviction, why)
        }
        // No instance has received a command, so only the replica starts over.
        (Recovery::GoOn, Some(why)) => Recovery::Rebuild(why),
        (recovery, _) => recovery,
    }
}

/// Starts over with a new instance. Keeps the failed attempts, and the position and digest that the replay must
/// reproduce.
async fn start_rebuild(context: &mut Context, why: &str) -> Result<(), Halt> {
    let matched_log = context.state.recorded().lost.is_none();
    context.checkpointer.target_current_position();
    context.dispatcher.start_rebuild().await;
    context.start_over(matched_log)?;
    context.dispatcher.attempts_saved();
    // The log's start, and so the number of entries to replay, is not known yet.
    context.end.lock().clear();
    // This comes first, so that readers never see an empty application without the rebuild.
    context.checkpointer.start_rebuild(why);
    context.dispatcher.set_instance(None);
    context.dispatcher.set_problem(None);
    context.dispatcher.publish_tally();
    context.halts.update(|halts| halts.unknown = None);
    Ok(())
}

/// Handles the loss of applied entries from the log. An application that holds any state must restart first. Returns
/// whether the replay can start at once.
pub(crate) async fn handle_lost_entries(
    context: &mut Context,
    LostEntries { fork, why }: LostEntries,
) -> Result<bool, Halt> {
    // Do this before processing the new epoch, which may contain resubmissions of the same commands.
    context.state.journal.truncate_after(fork)?;
    // The stored attempts are cleared with the checkpoint. Until then, a restart detects the fork again.
    context.dispatcher.forget_after(fork);
    let Some(checkpoint) = context.checkpointer.checkpoint() else {
        // A replay is already running. Its target entry is lost, so stop expecting it.
        tracing::warn!(why, "the log lost entries that were applied before the rebuild");
        context.start_over(false)?;
        return Ok(true);
    };
    let holds_state = checkpoint.instance.is_some() || context.state.in_doubt();
    context.dispatcher.invalidate_state(why.clone());
    if holds_state || context.volume.is_some() {
        return Ok(false);
    }
    start_rebuild(context, &why).await?;
    Ok(true)
}
