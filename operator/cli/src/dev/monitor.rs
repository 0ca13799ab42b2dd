//! Polls the agents' status, and reports readiness, leader changes and lasting problems.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_crds::DecisionEngineSpec;
use decree_operator::model::reasons::{self, Group, Trait};
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::rollout::Step;
use decree_wire::settings::Settings;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::agent::{Agent, Duty};
use super::class::{Class, Statuses};
use super::console::{Compared, Topic, announce, recap, report};
use super::process_checks::ProcessChecks;
use super::progress::Progress;
use super::reloads::ReloadDetector;
use super::state::StateDir;
use super::upstream::LocalUpstream;
use super::{class_flags, compare, direct_calls, filtered, hook, keyless, refusals, runtime, settings};
use crate::client::sidecar::Connection;
use crate::client::sidecar::status::Status;

/// The reasons whose advice [`refusals`] rewrites.
const REFUSALS: [&str; 2] = [reason::CREDENTIALS_DROPPED, reason::WRITES_REFUSED];
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a poll waits for blocked agents to search the log.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter problems, such as an election, are not reported.
const PROBLEM_DELAY: Duration = Duration::from_secs(5);
/// How long a shutdown waits for the statuses of the last commands to reach the log.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until dropped. `settings` are those of this run.
pub(super) async fn run(
    classes: &[Class<'_>],
    upstreams: &[LocalUpstream],
    state: &StateDir,
    spec: &DecisionEngineSpec,
    settings: Option<&Settings>,
    checks: &ProcessChecks<'_>,
) {
    let agents: Vec<_> = classes.iter().flat_map(|class| class.agents).collect();
    let mut connections: Vec<Option<Connection>> = agents.iter().map(|_| None).collect();
    let mut reporters: Vec<Reporter> = agents.iter().map(|_| Reporter::default()).collect();
    let mut listed = (Vec::new(), Vec::new());
    let mut has_started = false;
    let mut reloads = ReloadDetector::default();
    let mut awaited_settings = if state.is_new { None } else { settings };
    let mut reported_credentials = BTreeSet::new();
    let mut hook_reported = vec![false; classes.len()];
    let mut keyless: Vec<_> = classes.iter().map(|_| keyless::Reporter::default()).collect();
    loop {
        let mut statuses =
            join_all(agents.iter().zip(&mut connections).map(|(agent, open)| poll(agent, open))).await;
        Box::pin(reloads.stop_edited(classes, &mut statuses)).await;
        // Before a halt is announced, so that the advised --skip finds it.
        let searches = agents.iter().zip(&mut statuses).map(|(agent, status)| wait_for_search(agent, status));
        let _ = timeout(SEARCH_TIMEOUT, join_all(searches)).await;
        let mut progress = updated_progress(state, agents.iter().copied().zip(&statuses));
        find_unaffected_classes(&mut progress, classes, &statuses, settings).await;
        let _ =
            timeout(STATUS_TIMEOUT, Box::pin(filtered::find(&mut progress, classes, &statuses, settings)))
                .await;
        save_progress(state, progress);
        let pids = agents.iter().flat_map(|agent| [agent.sidecar_pid.get(), agent.application_pid.get()]);
        let pids: Vec<_> = pids.chain(upstreams.iter().map(|upstream| upstream.pid.get())).collect();
        let differences = agents.iter().map(|agent| {
            (agent.diverged_at.get(), agent.state_diverged_at.get(), agent.state_difference.borrow().clone())
        });
        let current = (pids, differences.collect::<Vec<_>>());
        if current != listed {
            listed = current;
            state
                .list_processes(&agents, &upstreams)
                .unwrap_or_else(|error| announce(&format!("cannot list the processes: {error}")));
        }
        // Before the statuses are published, so that the front holds back clients too.
        let ready = |(index, status): (usize, &Option<Status>)| {
            Some((index, status.as_ref().filter(|status| status.ready)?.position()?))
        };
        if let Some((index, position)) = statuses.iter().enumerate().find_map(ready)
            && let Some(wanted) = awaited_settings.take()
        {
            settings::wait_until_current(agents[index], position, wanted).await;
        }
        let mut first = 0;
        for class in classes {
            class.filter(&mut statuses[first..first + class.agents.len()]);
            first += class.agents.len();
        }
        report_refusals(&statuses, &mut reported_credentials);
        for ((agent, reporter), status) in agents.iter().zip(&mut reporters).zip(&statuses) {
            reporter.update(agent, &status.clone().unwrap_or_default(), state, has_started);
            // An agent that does not respond may still have its problems.
            if status.is_some() {
                recap().update_troubles(
                    &agent.name,
                    &Vec::from_iter(reporter.problems.keys().map(String::as_str)),
                );
            }
        }
        if !has_started && are_ready(agents.iter().copied(), &statuses) {
            has_started = true;
            checks.start().await;
            announce_addresses(classes, upstreams);
        }
        let mut statuses = statuses.into_iter();
        for ((class, is_reported), keyless) in classes.iter().zip(&mut hook_reported).zip(&mut keyless) {
            let class_statuses: Statuses = statuses.by_ref().take(class.agents.len()).collect();
            if let Some(ready) = class_statuses.iter().flatten().find(|status| status.ready) {
                class.ready_at.get_or_init(|| ready.position().unwrap_or_default());
            }
            report_missing_hook(class, &class_statuses, is_reported).await;
            direct_calls::update(class, &class_statuses, spec);
            update_differences(class, &class_statuses);
            keyless.update(class, &class_statuses).await;
            class.publish(class_statuses);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Polls a blocked agent until it knows how subscriptions affect a skip.
async fn wait_for_search(agent: &Agent, status: &mut Option<Status>) {
    while status.as_ref().is_some_and(|status| status.blocked_at().is_some() && status.skip.command.is_none())
    {
        sleep(POLL_INTERVAL).await;
        *status = poll(agent, &mut None).await;
    }
}

fn updated_progress<'a>(
    state: &StateDir,
    statuses: impl Iterator<Item = (&'a Agent, &'a Option<Status>)>,
) -> Progress {
    let mut progress = state.progress();
    for (agent, status) in statuses {
        if status.as_ref().is_some_and(Status::has_applied_commands) {
            agent.has_applied_commands.set(true);
        }
        if status.as_ref().and_then(|status| status.snapshots.as_ref()?.restored).is_some() {
            agent.has_restored.set(true);
        }
        progress.update(&agent.name, &agent.class, status.as_ref().unwrap_or(&Status::default()));
    }
    progress
}

/// Finds out which classes have passed a blocking command only because they take nothing but HTTP requests.
async fn find_unaffected_classes(
    progress: &mut Progress,
    classes: &[Class<'_>],
    statuses: &Statuses,
    settings: Option<&Settings>,
) {
    for position in progress.blocking() {
        if progress.unaffected.contains_key(&position) {
            continue;
        }
        let mut agents = classes.iter().flat_map(|class| class.agents).zip(statuses);
        let past = agents.find(|(_, status)| status.as_ref().and_then(Status::position) >= Some(position));
        let Some((agent, _)) = past else { continue };
        let read = async { agent.connect().await?.entries(Some(position)).await?.next().await };
        if let Ok(Ok(entry)) = timeout(STATUS_TIMEOUT, Box::pin(read)).await {
            let launches = classes.iter().map(|class| class.launch);
            let unaffected =
                launches.filter(|launch| launch.apply_path.is_none() && !entry.may_be_request(settings));
            progress.unaffected.insert(position, unaffected.map(|launch| launch.class.clone()).collect());
        }
    }
}

fn save_progress(state: &StateDir, progress: Progress) {
    state.save_progress(progress).unwrap_or_else(|error| announce(&format!("{error:#}")));
}

/// Records the commands that were applied since the last poll.
pub(super) async fn save_last_progress(agents: &[Agent], state: &StateDir) {
    let statuses = join_all(agents.iter().map(async |agent| poll(agent, &mut None).await)).await;
    save_progress(state, updated_progress(state, agents.iter().zip(&statuses)));
}

/// Reports the direct calls of the commands that were applied since the last poll.
pub(super) async fn report_last_calls(classes: &[Class<'_>], spec: &DecisionEngineSpec) {
    for class in classes {
        let statuses = join_all(class.agents.iter().map(async |agent| poll(agent, &mut None).await)).await;
        direct_calls::update(class, &statuses, spec);
    }
}

fn are_ready<'a>(agents: impl Iterator<Item = &'a Agent>, statuses: &Statuses) -> bool {
    agents
        .zip(statuses)
        .all(|(agent, status)| agent.is_spare() || status.as_ref().is_some_and(|status| status.ready))
}

fn announce_addresses(classes: &[Class<'_>], upstreams: &[LocalUpstream]) {
    for agent in classes.iter().flat_map(|class| class.agents).filter(|agent| !agent.is_spare()) {
        announce(&format!(
            "{}: application on {}, sidecar API on {}",
            agent.name, agent.application, agent.api
        ));
    }
    for upstream in upstreams {
        announce(&format!("upstream {} on {}", upstream.name, upstream.address));
    }
    if classes.len() > 1 {
        for class in classes {
            announce(&format!("class {} on http://{}", class.launch.class, class.front));
        }
    }
    if let Some(first) = classes.first() {
        announce(&format!("ready on http://{} (Ctrl-C to stop)", first.front));
    }
}

/// Every agent of the class has the same problem, so it is reported once.
async fn report_missing_hook(class: &Class<'_>, statuses: &Statuses, is_reported: &mut bool) {
    let topic = || Topic::Hook(class.launch.class.clone());
    let mut troubles = statuses.iter().flatten().flat_map(|status| &status.troubles);
    if !*is_reported && let Some(trouble) = troubles.find(|trouble| trouble.reason == reason::HOOK_NOT_LOADED)
    {
        let running = runtime::detect(class.agents).await;
        let mut why = hook::explain(&trouble.message, class.launch.hook, running);
        // With the right hook, there is no flag to add.
        if class.launch.hook != running {
            why = class_flags::adapt(&class.launch.class, &why);
        }
        let text = format!("{}: {why}", trouble.reason);
        announce(&text);
        recap().add_reason(&trouble.reason, topic(), &text);
        *is_reported = true;
    }
    if *is_reported && are_ready(class.agents.iter(), statuses) {
        *is_reported = false;
        recap().set_current(&topic(), false);
    }
}

/// Ends the findings about a difference while all copies agree, as after a rebuild, and resumes them if it returns.
fn update_differences(class: &Class<'_>, statuses: &Statuses) {
    let mut digests = Vec::new();
    let mut states = Vec::new();
    for (_, status) in class.agents.iter().zip(statuses).filter(|(agent, _)| !agent.is_spare()) {
        let replica =
            status.as_ref().filter(|status| status.ready).and_then(|status| status.replica.as_ref());
        let digest = replica.and_then(|replica| replica.digest.as_ref());
        let state = replica.and_then(|replica| replica.state_check.as_ref());
        digests.push(digest.map(|digest| (digest.position.0, digest.hash.as_str())));
        states.push(state.map(|state| (state.position.0, state.hash.as_str())));
    }
    let checked = compare::differing_state_check(class.agents, statuses);
    for agent in class.agents {
        if differ(&states) == Some(false) {
            agent.state_diverged_at.take();
            agent.state_difference.take();
        }
        agent.state_diverged_at.set(agent.state_diverged_at.get().or(checked));
    }
    for (compared, hashes) in [(Compared::Digests, digests), (Compared::StateChecks, states)] {
        if let Some(is_different) = differ(&hashes) {
            recap().set_current(&Topic::Difference(class.launch.class.clone(), compared), is_different);
        }
    }
}

/// Whether the copies' hashes differ. Each comes with its position. `None` if they cannot all be compared.
fn differ(hashes: &[Option<(u64, &str)>]) -> Option<bool> {
    let known = || hashes.iter().flatten();
    if known().any(|(position, hash)| known().any(|other| other.0 == *position && other.1 != *hash)) {
        return Some(true);
    }
    let are_equal = hashes.len() > 1 && hashes.iter().all(|hash| hash.is_some() && *hash == hashes[0]);
    are_equal.then_some(false)
}

/// Waits until the next run can check its replay against every response that a client has received.
pub(super) async fn wait_for_history(agents: &[Agent]) {
    let recorded = |agent| async move {
        let mut connection = None;
        while poll(agent, &mut connection)
            .await
            .and_then(|status| status.proposals)
            .is_some_and(|proposals| proposals.unrecorded)
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    let _ = timeout(HISTORY_TIMEOUT, join_all(agents.iter().map(recorded))).await;
}

/// Reports each refusal and each set of dropped headers once for each class, whichever agents have seen it.
fn report_refusals(statuses: &Statuses, reported: &mut BTreeSet<(String, String)>) {
    for status in statuses.iter().flatten() {
        let class = status.class.as_deref().unwrap_or_default();
        for trouble in status.troubles.iter().filter(|trouble| REFUSALS.contains(&trouble.reason.as_str())) {
            let (what, advice) =
                refusals::explain(&trouble.message).unwrap_or((&trouble.message, String::new()));
            if reported.insert((class.into(), advice.clone())) {
                report(
                    Group::Advice,
                    &class_flags::adapt(class, &format!("{}: {what} {advice}", trouble.reason)),
                );
            }
        }
    }
}

async fn poll(agent: &Agent, open: &mut Option<Connection>) -> Option<Status> {
    let mut connection = match open.take() {
        Some(connection) => connection,
        None => agent.connect().await.ok()?,
    };
    let status = timeout(STATUS_TIMEOUT, connection.status()).await.ok()?.ok()?;
    *open = Some(connection);
    Some(status)
}

/// What has been reported about one agent.
#[derive(Default)]
struct Reporter {
    was_ready: bool,
    was_leader: bool,
    /// When each current problem began, by reason. `None` once it has been reported.
    problems: BTreeMap<String, Option<Instant>>,
}

impl Reporter {
    fn update(&mut self, agent: &Agent, status: &Status, state: &StateDir, has_started: bool) {
        let name = &agent.name;
        if status.is_leader() && !self.was_leader {
            announce(&format!("{name} is the leader"));
        }
        if status.ready && !self.was_ready && has_started {
            announce(&format!("{name} is ready again at position {}", status.position().unwrap_or_default()));
        }
        agent.restored.set(status.snapshots.as_ref().and_then(|snapshots| snapshots.restored));
        self.was_ready = status.ready;
        self.was_leader = status.is_leader();
        let troubles = status.troubles.iter().filter(|trouble| match trouble.reason.as_str() {
            _ if agent.is_spare() => false,
            reason::RETIRED | reason::WITHDRAWN | "Draining" => false,
            // `handover` reports on a candidate.
            reason::AWAITING_HANDOVER | reason::HANDOVER_FAILED => agent.duty.get() == Duty::Copy,
            reason::SNAPSHOTS_MOVED | reason::HOOK_NOT_LOADED => false,
            reason if REFUSALS.contains(&reason) => false,
            reason::IMPORT_PENDING | reason::WRITES_STOPPED | reason::DIRECT_CALL | reason::CALL_REFUSED => {
                false
            }
            // The supervisor reports an application that exceeds --start-timeout.
            "ApplicationUnreachable" | "CatchingUp" => !agent.is_starting.get(),
            _ => true,
        });
        self.problems.retain(|reason, _| troubles.clone().any(|trouble| trouble.reason == *reason));
        for trouble in troubles {
            let since = self.problems.entry(trouble.reason.clone()).or_insert(Some(Instant::now()));
            let is_final = reasons::has(&trouble.reason, Trait::Final);
            if since.take_if(|since| is_final || since.elapsed() >= PROBLEM_DELAY).is_none() {
                continue;
            }
            let text = explain(name, trouble, status, state);
            announce(&text);
            let topic = Topic::Trouble { agent: name.clone(), reason: trouble.reason.clone() };
            recap().add_reason(&trouble.reason, topic, &text);
        }
    }
}

/// Describes the trouble of the agent `name`. The sidecar's own advice is for Kubernetes.
fn explain(name: &str, trouble: &Trouble, status: &Status, state: &StateDir) -> String {
    match (status.blocked_at(), trouble.reason.as_str()) {
        (Some(position), reason::POISONED) => {
            let skip =
                if state.may_skip(position) { format!(", or add --skip {position}") } else { String::new() };
            format!(
                "{name} has halted: the command at position {position} keeps failing. Fix the application and run \
                 decree dev again{skip}."
            )
        }
        (Some(position), reason::APPLICATION_OVERDUE) if state.may_skip(position) => {
            format!("{name}: {} To skip it, run decree dev again with --skip {position}.", trouble.message)
        }
        (_, reason::HISTORY_MISMATCH) => {
            let explanation = explain_mismatch(&trouble.message, status);
            let text = format!("{name} has halted: {}: {explanation}", trouble.reason);
            // State that a snapshot lacks is the likelier cause.
            if explanation.contains("restored from the snapshot") {
                return text;
            }
            format!("{text}\nIf nothing has changed, a replay differs by itself. {}", compare::REPLAY_CAUSES)
        }
        (_, reason::AWAITING_HANDOVER) if is_first_start(status) => {
            format!("{name} waits for the state of the first copy")
        }
        (_, reason::AWAITING_HANDOVER) => format!("{name} waits for the state of the previous revision"),
        (_, reason::HANDOVER_FAILED) => {
            let failure = status.rollout.as_ref().and_then(|report| report.failure.as_ref());
            format!(
                "{name} cannot take over the state: {}. Fix the application and send SIGHUP, or run decree dev again \
                 with --reset to delete the log.",
                failure.map_or("the handover was aborted", |failure| failure.why.as_str())
            )
        }
        _ => format!("{name}: {}: {}", trouble.reason, trouble.message),
    }
}

/// Whether the class has had no state yet.
fn is_first_start(status: &Status) -> bool {
    status.rollout.as_ref().is_some_and(|report| report.active.revision.is_none())
}

/// Replaces the advice in a `HistoryMismatch`. Locally, earlier code comes back as a new revision.
fn explain_mismatch(message: &str, status: &Status) -> String {
    let (what, command) = message.rsplit_once(" run: ").unwrap_or_default();
    let accept = format!(
        "run decree dev again with --accept-replay {}.",
        command.rsplit('=').next().unwrap_or_default()
    );
    if status.rollout.as_ref().is_none_or(|report| report.step != Some(Step::Replaying)) {
        return format!("{what} {accept}");
    }
    let (difference, _) = what.split_once(". ").unwrap_or((what, ""));
    format!(
        "{difference}. Run decree dev again with the earlier code, secrets and variables, then change them and send \
         SIGHUP. To accept the difference, {accept}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_ends_only_when_every_copy_agrees_at_one_position() {
        let same = Some((4, "a"));
        assert_eq!(differ(&[same, same, same]), Some(false));
        assert_eq!(differ(&[same, None, Some((4, "b"))]), Some(true));
        for other in [None, Some((5, "b"))] {
            assert_eq!(differ(&[same, same, other]), None);
        }
        assert_eq!(differ(&[same]), None);
    }
}
