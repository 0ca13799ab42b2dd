//! Does for `decree resync` what the operator does for its annotation: passes the request to the agents of its class.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use decree_crds::DecisionEngineSpec;
use decree_operator::model::sidecar_config::options::state_sharing;
use decree_wire::resync::{Resync, Resynced};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::class::{Class, latest_report};
use super::configuration::Configuration;
use super::console::{announce, recap};
use super::state::write;
use crate::util::input::read_json;
use crate::util::output::resync_command;

/// Holds a request until a running `decree dev` has taken it. It names a sidecar's UID, so no later run can use it.
const REQUEST_FILE: &str = "resync.json";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What `decree resync` asks for.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Message {
    Withdrawal { withdraw: Resync },
    Request(Resync),
}

/// Leaves `message` for the `decree dev` that runs in the state directory `root`.
pub(crate) fn send(root: &Path, message: &Message) -> Result<()> {
    write(root, REQUEST_FILE, message).with_context(|| format!("cannot write to {}", root.display()))
}

/// Runs until dropped.
pub(super) async fn run(
    root: &Path,
    classes: &[Class<'_>],
    spec: &DecisionEngineSpec,
    configuration: &Configuration,
) {
    let file = root.join(REQUEST_FILE);
    let _ = std::fs::remove_file(&file);
    let mut is_advised = false;
    loop {
        sleep(POLL_INTERVAL).await;
        if let Err(error) = take_request(&file, classes, spec, configuration).await {
            announce(&format!("cannot resync: {error:#}"));
        }
        for class in classes {
            is_advised &= !report_completion(class);
            if let Err(error) = withdraw_outdated(class, configuration) {
                announce(&format!("{error:#}"));
            }
        }
        let mut repairable =
            classes.iter().zip(&spec.agents).filter(|(_, declared)| declared.snapshot.is_some());
        if !is_advised && repairable.any(|(class, _)| has_diverged(class)) {
            is_advised = true;
            announce(&format!("to keep the state of one copy, run: {}", resync_command(root)));
        }
    }
}

async fn take_request(
    file: &Path,
    classes: &[Class<'_>],
    spec: &DecisionEngineSpec,
    configuration: &Configuration,
) -> Result<()> {
    let Some(message) = read_json::<Message>(file).transpose() else { return Ok(()) };
    std::fs::remove_file(file)?;
    let request = match message? {
        Message::Request(request) => request,
        Message::Withdrawal { withdraw: request } => return withdraw(&request, classes, configuration),
    };
    let pod = &request.pod;
    let has_pod = |class: &Class<'_>| class.agents.iter().any(|agent| agent.name == *pod);
    let found = classes.iter().zip(&spec.agents).find(|(class, _)| has_pod(class));
    let (class, declared) = found.with_context(|| format!("there is no agent {pod}"))?;
    if !request.with_release
        && let Some(edits) = class.code.edits().await
    {
        bail!(
            "the code has changed ({edits}), and a resync restarts the copies. Undo the edit, or run decree resync with \
             --with-release."
        );
    }
    let (_, sharing) = state_sharing(declared, Some(request.clone()));
    configuration.set_sharing(class.launch, class.agents, Some(sharing))?;
    if request.with_release {
        class.announce(&format!("the next revision takes the state of {pod}; send SIGHUP to start it"));
    }
    class.resync.replace(Some(request));
    Ok(())
}

fn withdraw(request: &Resync, classes: &[Class<'_>], configuration: &Configuration) -> Result<()> {
    for class in classes {
        if class.resync.borrow_mut().take_if(|pending| pending == request).is_some() {
            class.announce(&format!("the resync from {} has failed, and is withdrawn", request.pod));
            configuration.set_sharing(class.launch, class.agents, None)?;
        }
    }
    Ok(())
}

/// Returns whether the requested resync has just completed.
fn report_completion(class: &Class<'_>) -> bool {
    let statuses = class.statuses.borrow();
    let Some(Resynced { request, position, .. }) =
        latest_report(&statuses).and_then(|report| report.resynced.as_ref())
    else {
        return false;
    };
    let has_completed = class.resync.borrow_mut().take_if(|pending| pending == request).is_some();
    if has_completed {
        class.announce(&format!(
            "every copy continues from the state of {} at position {position}",
            request.pod
        ));
        for agent in class.agents {
            agent.diverged_at.set(None);
        }
        recap().end_differences(&class.launch.class);
    }
    has_completed
}

/// Withdraws a request whose state is gone, because it would make every handover fail.
fn withdraw_outdated(class: &Class<'_>, configuration: &Configuration) -> Result<()> {
    let statuses = class.statuses.borrow();
    // Once its snapshot is stored, a resync can succeed without the chosen copy.
    if latest_report(&statuses).is_some_and(|report| report.chosen.is_some()) {
        return Ok(());
    }
    let is_outdated = |request: &mut Resync| {
        let mut chosen =
            class.agents.iter().zip(statuses.iter()).filter(|(agent, _)| agent.name == request.pod);
        chosen.any(|(_, status)| status.as_ref().is_some_and(|status| status.has_restarted_since(request)))
    };
    let Some(request) = class.resync.borrow_mut().take_if(is_outdated) else { return Ok(()) };
    class.announce(&format!("the resync is canceled, because {} has restarted", request.pod));
    configuration.set_sharing(class.launch, class.agents, None)
}

/// Whether two copies have different responses or state checks.
fn has_diverged(class: &Class<'_>) -> bool {
    let statuses = class.statuses.borrow();
    let states =
        || statuses.iter().flatten().filter_map(|status| status.replica.as_ref()?.state_check.as_ref());
    class.agents.iter().any(|agent| agent.diverged_at.get().is_some())
        || states().any(|one| states().any(|other| one.position == other.position && one != other))
}
