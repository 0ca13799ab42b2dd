//! The problems that a replica reports in conditions, Events and HTTP errors.
//!
//! The replica does not know which backend orders its log, so all advice must hold for both Kafka and Raft.
//! In particular, deleting several pods at once can destroy a Raft group's quorum.

use std::time::Duration;

use decree_wire::ancestor::Ancestor;
use decree_wire::attributes::name;
use decree_wire::command::Command;
use decree_wire::comparison::StateHash;
use decree_wire::file_state;
use decree_wire::heartbeat::{CallsFor, Rebuild, Trouble, reason};
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::settings::Settings;
use decree_wire::shown::truncate;

use super::dispute::Dispute;
use crate::app::HealthError;
use crate::protocol::vote::NO_MAJORITY_REMEDY;
use crate::{log, snapshot};

/// The reason reported while the application's state is unknown.
pub(super) const APPLICATION_STATE_UNKNOWN: &str = "ApplicationStateUnknown";
const NOT_PROCESSING: &str = "ApplicationNotProcessing";

fn trouble(reason: &str, message: String) -> Trouble {
    Trouble { reason: reason.to_owned(), message }
}

/// The application's state is unknown because of `why`. `next` is the remediation that was requested.
pub(super) fn state_unknown(why: &str, next: Option<CallsFor>) -> Trouble {
    let next = match next {
        Some(CallsFor::ContainerRestart) => {
            "The liveness probe fails until the kubelet restarts the container, and replay starts then."
        }
        Some(CallsFor::Eviction) => {
            "The pod must be replaced: wait for the operator to evict it, or delete it yourself."
        }
        None => "Replay starts when the restarted application opens its port.",
    };
    let message = format!(
        "The application's state is unknown: {why}. It receives no commands or requests until it is \
         rebuilt from the log. {next}"
    );
    trouble(APPLICATION_STATE_UNKNOWN, message)
}

pub(super) fn state_undeclared() -> Trouble {
    let message = "The application has restarted or the sidecar's disk was emptied. The application may have kept its state in files, so a replay could apply each command \
                   twice. If its state is only in memory, restart the sidecar with --state-in-memory. Otherwise name its \
                   directory with --volume. See docs/how-to/standalone.md.";
    trouble(APPLICATION_STATE_UNKNOWN, message.to_owned())
}

/// The log is being replayed into a new application instance.
pub(super) fn rebuilding(rebuild: &Rebuild) -> Trouble {
    let Rebuild { target, position, remaining_ms } = rebuild;
    let time = match remaining_ms {
        Some(ms) => format!("about {} s left", ms.div_ceil(1000)),
        None => "no time estimate yet".to_owned(),
    };
    let message = format!(
        "The application restarted and is being rebuilt from the log: position {position} of {target}, \
         {time}. It serves no requests until the replay finishes."
    );
    trouble("Rebuilding", message)
}

/// A snapshot that the application was restored from, and that can lack state which a whole replay would have.
#[derive(Clone, Copy, Debug)]
pub(super) enum Restored {
    Compacted(Position),
    /// The application's files, or what it saved.
    Saved(Position),
}

const OTHER_VERSION: &str = "is another version, or its responses depend on more than the commands. Compare them with \
    what clients were told, and go back to the earlier version. Secrets and environment variables, such as TZ, are \
    part of a version. To change it, use rollout.strategy: Handover.";

fn about_saved_state(snapshot: Position) -> String {
    format!(
        "It was restored from the snapshot at position {snapshot}, which may lack state that was only in memory, such \
         as sessions, reserved IDs or buffered writes."
    )
}

pub(super) fn not_deterministic(position: Position, restored: Option<Restored>) -> Trouble {
    let cause = match restored {
        Some(Restored::Compacted(snapshot)) => format!(
            "It was restored from the compacted snapshot at position {snapshot}, so check first that the rules with \
             compact match only PUT requests that replace their resource. Otherwise its responses depend on more \
             than the commands."
        ),
        Some(Restored::Saved(snapshot)) => {
            format!("{} Otherwise it {OTHER_VERSION}", about_saved_state(snapshot))
        }
        None => format!("It {OTHER_VERSION}"),
    };
    let message = format!(
        "The rebuilt application gave different responses than before, at or before position {position}. {cause}"
    );
    trouble(reason::NOT_DETERMINISTIC, message)
}

pub(super) fn failed_in_replay(
    position: Position,
    request: Option<&str>,
    recorded: u16,
    replayed: u16,
) -> String {
    let request = request.map(|request| format!(" ({request})")).unwrap_or_default();
    format!(
        "the command at position {position}{request} had status {recorded}, but got {replayed} in this replay"
    )
}

pub(super) fn response_differs(first: Position, last: Position) -> String {
    let commands = if first == last {
        format!("the command at position {first}")
    } else {
        format!("a command between positions {first} and {last}")
    };
    format!("the response to {commands} differs from the one on which two pods agreed")
}

pub(super) fn call_differs(position: Position, request: &str, call: &str) -> String {
    format!("for the command at position {position} ({request}), {call}")
}

/// A command in a snapshot succeeded originally and failed now, or the reverse.
pub(super) fn differed_in_restore(position: Position, command: &Command, status: u16) -> String {
    let original = if (200..300).contains(&status) { "failed" } else { "succeeded" };
    format!(
        "the command at position {position} ({}) {original} originally, but got {status} when it was restored from a \
         snapshot",
        describe(command)
    )
}

pub(super) fn state_differs_after_restore(StateHash { position, path, .. }: &StateHash) -> String {
    format!(
        "the response to GET {} differs from the one recorded in the snapshot at position {position}",
        truncate(path)
    )
}

/// `what` is the first contradiction, and `accept` the position up to which all of them can be accepted.
pub(super) fn history_mismatch(
    what: &str,
    restored: Option<Restored>,
    engine: &EngineName,
    accept: Position,
) -> Trouble {
    let cause = match restored {
        Some(Restored::Compacted(snapshot)) => {
            format!("The snapshot at position {snapshot} may have been compacted by a wrong rule, or the")
        }
        Some(Restored::Saved(snapshot)) => format!("{} Otherwise the", about_saved_state(snapshot)),
        None => "The".into(),
    };
    let message = format!(
        "The application does not hold the acknowledged state: {what}. {cause} application is not deterministic, or \
         its code, a secret, an environment variable or its time zone has changed. Undo such a change, and make it \
         with rollout.strategy: Handover. {}",
        how_to_accept(engine, accept)
    );
    trouble(reason::HISTORY_MISMATCH, message)
}

fn how_to_accept(EngineName { namespace, name }: &EngineName, position: Position) -> String {
    format!(
        "To accept the difference, run: kubectl -n {namespace} annotate decisionengine {name} --overwrite \
         decree.dev/accept-replay={position}"
    )
}

/// Like [`history_mismatch`], if only commands with status 429 differ after a restore.
pub(super) fn limiter_mismatch(
    what: &str,
    snapshot: Position,
    engine: &EngineName,
    accept: Position,
) -> Trouble {
    let EngineName { namespace, name } = engine;
    let message = format!(
        "The application does not hold the acknowledged state: {what}. It was restored from the snapshot at position \
         {snapshot}, which probably lacks a rate limiter's counters. The agent asks the running pods for a newer one, \
         once. If it stays halted, run `decree snapshot {name} -n {namespace}` while no client is limited, and \
         delete this pod. {}",
        how_to_accept(engine, accept)
    );
    trouble(reason::HISTORY_MISMATCH, message)
}

/// Why the application is rebuilt once that snapshot exists.
pub(super) const LIMITER_LOST: &str =
    "its snapshot lacked a rate limiter's counters, and there is a newer one";

pub(super) fn limiter_not_restored(refused: Position) -> Trouble {
    let message = format!(
        "A restored pod accepted the command at position {refused}, which had status 429, and needed a newer snapshot. \
         Snapshots seem to lack the rate limiter's counters, so restarted pods can diverge or halt. Store the counters \
         with the application's state, or move the limiter in front of Decree. Then reset the digests."
    );
    trouble(reason::LIMITER_NOT_RESTORED, message)
}

pub(super) fn stream_stopped(position: Position, request: &str, events: u64, idle: bool) -> Trouble {
    let limit = if idle { "streamIdleTimeout" } else { "streamTimeout" };
    let message = format!(
        "The response to the command at position {position} ({request}) did not end, and blocked later commands until \
         it reached agents[].app.{limit} after {events} events. If the request is a subscription, exclude it from \
         the replication rules. Otherwise raise the limit."
    );
    trouble(reason::STREAM_STOPPED, message)
}

pub(super) fn stream_differs(position: Position, request: &str, read: u64, recorded: u64) -> Trouble {
    let message = format!(
        "The response to the command at position {position} ({request}) had {read} events here, but the log says to \
         stop after {recorded}. If the application changes its state while it streams, restart it to rebuild it."
    );
    trouble(reason::NOT_DETERMINISTIC, message)
}

pub(super) fn call_not_recorded(position: Position, request: &str, call: &str) -> Trouble {
    let message = format!(
        "For the command at position {position} ({request}), {call}. Go back to the version and configuration that sent \
         the original request, such as the same prompt and model. If those are unchanged, find what varies in the \
         request. To change them, use rollout.strategy: Handover."
    );
    trouble(reason::NOT_DETERMINISTIC, message)
}

pub(super) fn upstream_unavailable(
    position: Position,
    command: &Command,
    upstream: &str,
    status: u16,
) -> Trouble {
    let message = format!(
        "A recorded call to upstream {upstream} got status {status}, and the application rejected the command at \
         position {position} ({}). Later commands wait, and the sidecar retries until the upstream is back. If it \
         fails only for this command, skip the command.",
        describe(command)
    );
    trouble(reason::UPSTREAM_UNAVAILABLE, message)
}

/// Describes a command by its method and path, or else by its type. The query is left out, as it may hold secrets.
pub(super) fn describe(command: &Command) -> String {
    let request = command
        .request
        .as_ref()
        .map(|request| [&request.method, " ", request.target.split('?').next().unwrap_or_default()].concat());
    truncate(request.as_deref().or(command.kind.as_deref()).unwrap_or("no type"))
}

/// The volume's files had the hash `before`, at the previous check or in the snapshot that they were restored from.
pub(super) fn files_changed(before: &str, found: &StateHash, only_adds: bool) -> Trouble {
    let parts = file_state::differing_parts(&[before, &found.hash]);
    let example = parts.first().map(|part| format!(", as {}", truncate(&part.pointer(None))));
    let remedy = if only_adds {
        "All earlier data is intact, so this warning ends once a majority has the same state."
    } else {
        "If a release migrated it correctly, reset the digests, and use rollout.strategy: Handover for the next one. \
         Otherwise fix the cause, and delete the pod to rebuild it."
    };
    let message = format!(
        "The application's data changed without a command at position {}: {}. A read, a background job or the \
         application's start wrote it. If it is not state, list it in app.stateCheckIgnore{}. {remedy}",
        found.position,
        file_state::describe(&parts),
        example.unwrap_or_default()
    );
    trouble(reason::STATE_CHANGED, message)
}

pub(super) fn state_not_reproduced(position: Position) -> Trouble {
    let message = format!(
        "The rebuilt application had another state at position {position} than its class recorded there, although its \
         responses match. It is another version, or depends on more than the commands, such as on the times of files. \
         Check its data, because snapshots continue. If the data is right, reset the digests."
    );
    trouble(reason::NOT_DETERMINISTIC, message)
}

pub(super) fn state_changed(path: &str, position: Position) -> Trouble {
    let message = format!(
        "The response to GET {} changed at position {position}, although the application received no command. \
         It lost state, runs several workers, or was modified outside the log. Restart the application to rebuild it, \
         or reset the digests if the new state is right.",
        truncate(path)
    );
    trouble(reason::STATE_CHANGED, message)
}

/// A clause that says why `agent` may not speak for its class alone, followed by what to do.
pub(super) fn unconfirmed(agent: &str, dispute: &Dispute) -> String {
    let position = dispute.pods.values().map(|first| first.position).min().unwrap_or_default();
    let other = match dispute.pods.keys().find(|pod| *pod != agent) {
        Some(pod) if !dispute.pods.contains_key(agent) => format!("pod {pod}"),
        _ => "its own earlier state".into(),
    };
    format!(
        "pod {agent} differed from {other} at position {position}, and no majority has confirmed it. \
         Delete the pod that is wrong, or, {NO_MAJORITY_REMEDY}"
    )
}

pub(super) fn disputed(agent: &str, dispute: &Dispute) -> Trouble {
    let why = unconfirmed(agent, dispute);
    trouble(reason::DISPUTED, format!("Events, snapshots and handovers need another pod, because {why}."))
}

pub(super) fn state_check_failed(why: &str) -> Trouble {
    let message = format!("Cannot check the application's state: {why}. Check agents[].app.stateCheck.");
    trouble(reason::STATE_CHECK_FAILED, message)
}

pub(super) fn resync_load_failed(why: &str) -> Trouble {
    let message = format!("Cannot load the chosen pod's snapshot: {}.", why.trim_end_matches('.'));
    trouble(reason::SNAPSHOT_FAILED, message)
}

pub(super) fn resync_check_failed(what: &str) -> Trouble {
    let message = format!(
        "Another pod loaded the snapshot, but {what}. Make the snapshot include all that agents[].app.stateCheck returns."
    );
    trouble(reason::SNAPSHOT_FAILED, message)
}

/// Why an application whose listening socket is unchanged must be rebuilt.
pub(super) const WORKER_REPLACED: &str = "its server replaced the worker process that held the state, as it does for \
     automatic reloading or a limit on a worker's requests";

pub(super) fn several_workers() -> Trouble {
    let message = "More than one process serves the application's requests, and each would see only some of the \
                   commands. Run exactly one worker, for example with --workers 1, and use threads for concurrency.";
    trouble(reason::SEVERAL_WORKERS, message.to_owned())
}

/// A warning, unlike [`several_workers`].
pub(super) fn workers_share_volume() -> Trouble {
    let message = "Several worker processes share the snapshot volume, and each has its own memory. \
                   Write every change to the volume before the handler ends, and \
                   keep no state in a worker's memory. Or run one worker, for example with --workers 1.";
    trouble(reason::PRE_FORK_SERVER, message.to_owned())
}

/// `request` is what the handler handles.
pub(super) fn handler_overdue(request: &str, after: Duration) -> Trouble {
    let message = format!(
        "The handler of {request} was still running {after:?} after its response. Replicas can diverge if later \
         commands overtake it, and snapshots and handovers fail until it ends. Raise app.overdueAfter, or if it \
         changes no state by then, list its route in app.deterministic.detached."
    );
    trouble(reason::HANDLER_OVERDUE, message)
}

pub(super) fn pre_fork_server(server: &str) -> Trouble {
    let message = format!(
        "The application runs on {server}, whose worker processes each have their own memory and restart unnoticed. \
         Run exactly one worker. To detect its restart, set agents[].app.stateCheck, or app.deterministic.generator: 5."
    );
    trouble(reason::PRE_FORK_SERVER, message)
}

/// A command has used up its attempts. `refused` means that every failure was a rejection, so it is still
/// retried.
pub(super) fn poisoned(position: Position, failed: u32, refused: bool) -> Trouble {
    let next = if refused {
        "The agent retries once a minute and resumes when the command succeeds."
    } else {
        "Then delete the halted pods one at a time."
    };
    let message = format!(
        "The command at position {position} failed {failed} times, reaching agents[].app.maxAttempts, and \
         blocks later commands. Check the application's log and fix the cause. {next}"
    );
    trouble(reason::POISONED, message)
}

/// A command is held pending a skip decision.
pub(super) fn withheld(position: Position) -> Trouble {
    let message = format!(
        "The command at position {position} is about to be skipped. It is held until every agent has \
         reported whether it applied the command. See SkipPending in the engine's conditions."
    );
    trouble(reason::WITHHELD, message)
}

/// Why an application that may have received a skipped command must be rebuilt.
pub(super) fn has_skipped(position: Position) -> String {
    format!("the command at position {position} was skipped, but the application may have received it")
}

pub(super) fn unknown_control(position: Position, kind: &str, reason: &str) -> Trouble {
    let message = format!(
        "Cannot apply the control entry {:?} at position {position}: {reason}. If a newer Decree version \
         wrote it, upgrade the operator, then delete the halted pods one at a time. Otherwise, check who \
         else can write to the log.",
        truncate(kind)
    );
    trouble("UnknownControl", message)
}

/// The log is at `version` from `position` onward, but this agent's application understands only `own`.
pub(super) fn version_behind(position: Position, version: u32, own_version: u32) -> Trouble {
    let message = format!(
        "The log is at version {version} from position {position}, but this pod's application understands \
         version {own_version}, so the agent has stopped applying and proposing commands. Deploy an application \
         that understands version {version}, and set the annotation decree.dev/version to \"{version}\" on \
         its pod template."
    );
    trouble(reason::VERSION_BEHIND, message)
}

pub(super) fn foreign(settings: &Settings, engine: &EngineName) -> Trouble {
    let message = format!(
        "The log belongs to engine {} of cluster {}, not to {engine} of this cluster. Check that the \
         engine refers to the right Kafka topic or ConsensusGroup, and see the engine's conditions.",
        truncate(&settings.engine.to_string()),
        truncate(&settings.cluster)
    );
    trouble("LogForeign", message)
}

pub(super) fn replaced(why: &str) -> Trouble {
    let message = format!(
        "The log is not the one that this agent has been applying: {why}. If the engine's conditions \
         report LogReplaced, accept the new log as described there, and this pod is replaced automatically. \
         Otherwise, delete this pod to replay the log from its start."
    );
    trouble("LogReplaced", message)
}

/// Why applied entries are lost: the group lost its quorum, and an administrator approved recovery without
/// them.
pub(super) fn replay_target_differs(position: Position) -> Trouble {
    replaced(&format!("the entry at position {position} differs from the one applied before the rebuild"))
}

pub(super) fn early_entry_differs(position: Position) -> Trouble {
    replaced(&format!("the entry at position {position} differs from the one that was applied"))
}

pub(super) fn lost_entries(applied: Position, epoch: &Ancestor) -> String {
    let Ancestor { incarnation, fork, .. } = epoch;
    let left = match fork {
        Some(fork) => format!("only its entries up to position {fork}"),
        None => "none of its entries".to_owned(),
    };
    format!(
        "the group lost its quorum in incarnation {incarnation} and recovered {left}, but this agent had \
         reached position {applied}"
    )
}

pub(super) fn trimmed(needed: Position, earliest: Position) -> Trouble {
    let message = format!(
        "This agent needs position {needed}, but the log was trimmed and now begins at {earliest}, and its \
         class has no usable snapshot. If the engine had snapshots, restore its earlier spec.snapshots and \
         agents[].snapshot. Otherwise create a new engine."
    );
    trouble("LogTrimmed", message)
}

/// The log was purged past this member, and the snapshot that replaces it is still on the other members.
pub(super) fn awaiting_snapshot() -> Trouble {
    let message =
        "This agent fell behind the start of the log. It is fetching a snapshot from the other members.";
    trouble(reason::RESTORING, message.to_owned())
}

/// Why an application that received part of a snapshot must be rebuilt.
pub(super) const PARTLY_RESTORED: &str = "restoring a snapshot was interrupted";

/// Why an application that was listening before its journal was discarded must be rebuilt.
pub(super) const SURVIVED: &str = "the boot id changed, or the sidecar's disk was restored or emptied, while it kept running, so it may hold \
    commands that the sidecar has no record of";

/// Why an application must be rebuilt after its journal was found damaged.
pub(super) const JOURNAL_DAMAGED: &str =
    "the sidecar's journal was damaged, so it may hold commands that the sidecar has no record of";

/// The snapshot at `position` is being restored. `None` means that it is still being located.
pub(super) fn restoring(position: Option<Position>) -> Trouble {
    let message = match position {
        Some(position) => format!("Restoring the snapshot at position {position}."),
        None => "Fetching the newest snapshot from the other members.".to_owned(),
    };
    trouble(reason::RESTORING, message)
}

pub(super) fn restore_failed(position: Position, why: &str) -> Trouble {
    let message = format!(
        "Cannot restore the snapshot at position {position}: {}. The agent tries an older snapshot next. Check \
         the application's log.",
        why.trim_end_matches('.')
    );
    trouble(reason::SNAPSHOT_FAILED, message)
}

/// The log was trimmed, and the snapshot that replaces its start cannot be read.
pub(super) fn restore_blocked(error: &snapshot::error::Error) -> Trouble {
    let reason = match error {
        snapshot::error::Error::Unavailable(_) => reason::SNAPSHOT_STORE_UNAVAILABLE,
        snapshot::error::Error::Archived(_) => reason::SNAPSHOT_ARCHIVED,
        _ => reason::SNAPSHOT_FAILED,
    };
    let message =
        format!("This agent needs a snapshot to start but cannot read one: {error}. It keeps retrying.");
    trouble(reason, message)
}

pub(super) fn volume_unusable(why: &dyn std::fmt::Display) -> Trouble {
    let message = format!("The application cannot start on the volume in agents[].snapshot.volume: {why}.");
    trouble("VolumeUnusable", message)
}

/// Why a command is void while the engine is read-only.
pub(crate) const READ_ONLY: &str = "the engine is read-only";

pub(super) fn unexpected_import(position: Position) -> Trouble {
    let message = format!(
        "The entry at position {position} is part of an import, but this engine has no spec.import. Create the \
         engine again with the spec.import.firstPosition that its log was started with."
    );
    trouble("UnexpectedImport", message)
}

pub(super) fn unreachable(error: &log::Error) -> Trouble {
    if let Some(message) = error.import_message() {
        return trouble(reason::IMPORT_PENDING, message.to_owned());
    }
    let message = format!(
        "Cannot read the log: {error}. The sidecar keeps retrying. Check the engine's conditions, and that \
         this pod can reach the brokers (Kafka backend) or the other members (Raft backend)."
    );
    trouble(if error.retryable() { error.reason() } else { "LogUnreachable" }, message)
}

pub(super) fn waiting_for_topic() -> Trouble {
    let message = "The operator has not identified the engine's log yet. See the engine's conditions.";
    trouble("WaitingForTopic", message.to_owned())
}

pub(super) fn other_topic(found: &Incarnation, expected: &Incarnation) -> Trouble {
    let message =
        format!("The log's id is {found}, but the operator expects {expected}. See the engine's conditions.");
    trouble("LogReplaced", message)
}

pub(super) fn waiting_for_settings() -> Trouble {
    let message = "The log has no settings entry yet, and no command is applied without one. The operator \
                   appends it, or the leader if membership is static. See the engine's conditions.";
    trouble("WaitingForSettings", message.to_owned())
}

pub(super) fn waiting_for_class(class: &str) -> Trouble {
    let message = format!(
        "Class {class} starts at the settings entry that adds it, which this agent has not found yet. The operator \
         appends it, or the leader if membership is static. See the engine's conditions."
    );
    trouble("WaitingForSettings", message)
}

pub(super) fn started_early(class: &str, position: Position) -> Trouble {
    let message = format!(
        "Class {class} starts empty at position {position}, but this agent has processed earlier entries. Set \
         startAt: Now and replace the pod. If the log once had a class of this name, use another name."
    );
    trouble("StartedEarly", message)
}

pub(super) fn unhealthy(unhealthy: &HealthError) -> Trouble {
    trouble(unhealthy.reason(), unhealthy.to_string())
}

pub(super) fn not_processed(position: Position, why: &str) -> Trouble {
    let message =
        format!("The application did not process position {position} ({why}). The sidecar is retrying.");
    trouble(NOT_PROCESSING, message)
}

/// The application has responded with 429. Overload looks the same, so the sidecar never makes that status final.
pub(super) fn rate_limited(position: Position, command: &Command) -> Trouble {
    let remedy = if command.extensions.contains_key(name::ENTROPY) {
        "The hook's clock is frozen during retries, so a rate limit's window never ends. If the limiter counts only \
         commands, and any snapshot includes its counters, add 429 to the rule's finalStatuses. Otherwise move it in \
         front of Decree."
    } else {
        "If that is a rate limit, move it in front of Decree, because it would refuse other commands in a replay."
    };
    let message = format!(
        "The application responded to position {position} ({}) with status 429. The sidecar is retrying, and later \
         commands wait. {remedy}",
        describe(command)
    );
    trouble(NOT_PROCESSING, message)
}

/// The application has kept rejecting a command with retryable errors for longer than `after`.
pub(super) fn overdue_rejected(position: Position, command: &Command, why: &str, after: Duration) -> Trouble {
    let message = format!(
        "The application has not accepted the command at position {position} ({}) for more than {after:?}: \
         {why}. The sidecar keeps retrying, and later commands wait. If the application will never accept it, skip \
         it. If that status is an ordinary result, also add it to finalStatuses, which applies to new commands.",
        describe(command)
    );
    trouble(reason::APPLICATION_OVERDUE, message)
}

pub(super) fn overdue(position: Position, after: Duration) -> Trouble {
    let message = format!(
        "The application has not responded to the command at position {position} for more than {after:?}. \
         The delivery is still in flight, and later commands wait. Check the application's log and \
         agents[].app.overdueAfter."
    );
    trouble(reason::APPLICATION_OVERDUE, message)
}

/// Combines an overdue delivery with a failed health check, so that neither hides the other.
pub(super) fn overdue_and_unhealthy(overdue: &Trouble, unhealthy: &Trouble) -> Trouble {
    trouble(&overdue.reason, format!("{} Also, {}.", overdue.message, unhealthy.message))
}

pub(super) fn nothing_listens() -> Trouble {
    let message =
        "Nothing is listening on the application's port. Check agents[].app.port and the application's log.";
    trouble("ApplicationUnreachable", message.to_owned())
}

pub(super) fn ended() -> Trouble {
    trouble("Stopping", "The sidecar is stopping. Retry the request.".to_owned())
}

pub(super) fn origin_missing(origin: Position) -> Trouble {
    let message = format!(
        "There is no usable snapshot at position {origin} or later, and another revision applied the commands up to \
         there. Check the snapshot store, or run decree snapshot while a pod of this revision is ready."
    );
    trouble(reason::RESTORING, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_call_is_blamed_on_its_request_and_no_advice_hides_a_difference() {
        let missing =
            call_not_recorded(Position(9), "POST /", "the call to upstream llm has changed").message;
        assert!(missing.contains("(POST /), the call to upstream llm has changed. Go back"), "{missing}");
        for message in [missing, not_deterministic(Position(9), None).message] {
            let misleading = ["clock", "time", "app.deterministic", "digest"];
            assert!(!misleading.iter().any(|word| message.contains(word)), "{message}");
        }
    }

    #[test]
    fn a_different_replay_names_secrets_and_variables_and_how_to_change_them() {
        let engine = EngineName { namespace: "shop".into(), name: "notes".into() };
        let halt = history_mismatch("a login failed", None, &engine, Position(9));
        for Trouble { message, .. } in [halt, not_deterministic(Position(9), None)] {
            let lower = message.to_lowercase();
            assert!(["secret", "variable", "handover"].iter().all(|word| lower.contains(word)), "{message}");
        }
    }

    #[test]
    fn a_429_is_to_be_made_final_only_under_a_hook() {
        let mut command = Command::default();
        assert!(!rate_limited(Position(9), &command).message.contains("finalStatuses"));
        command.extensions.insert(name::ENTROPY.into(), "5:ab".into());
        assert!(rate_limited(Position(9), &command).message.contains("add 429 to the rule's finalStatuses"));
    }

    #[test]
    fn a_difference_after_a_saved_state_names_what_was_only_in_memory() {
        let restored = Some(Restored::Saved(Position(5)));
        let engine = EngineName { namespace: "shop".into(), name: "notes".into() };
        let halt = history_mismatch("a login failed", restored, &engine, Position(9));
        for Trouble { message, .. } in [halt, not_deterministic(Position(9), restored)] {
            assert!(
                message.contains("position 5, which may lack state that was only in memory"),
                "{message}"
            );
        }
    }

    #[test]
    fn a_difference_after_a_compacted_snapshot_is_not_blamed_on_clocks() {
        let message = not_deterministic(Position(9), Some(Restored::Compacted(Position(5)))).message;
        assert!(
            message.contains("compacted snapshot at position 5") && !message.contains("clock"),
            "{message}"
        );
    }
}
