//! Finds data that an application saves only when it exits, by comparing its files before and after SIGTERM.
//!
//! A snapshot has the files of a running application, so every restore and handover loses such data. No comparison of
//! copies shows that, because they all lose the same.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use decree_sidecar::inspect::hash_files;
use decree_wire::file_state::{self, Part};
use decree_wire::heartbeat::reason;
use decree_wire::rollout::Role;
use tokio::time::timeout;

use super::agent::Agent;
use super::class::Class;
use super::configuration::Launch;
use super::console::announce;
use super::process::{Process, TERMINATION_GRACE};
use super::{class_flags, correction};
use crate::client::sidecar::status::Status;

const HASH_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_ADVISED_PARTS: usize = 5;
/// What stores add to a database's name for its write-ahead log.
const LOG_SUFFIXES: [&str; 2] = ["-wal", ".wal"];

/// Requests the check for the copy at `index` if it applies no more commands, and returns whether it did.
pub(super) fn request_if_retired(class: &Class<'_>, index: usize) -> bool {
    let statuses = class.statuses.borrow();
    let report = statuses[index].as_ref().and_then(|status| status.rollout.as_ref());
    let agent = &class.agents[index];
    let is_retired = !agent.is_spare() && report.is_some_and(|report| report.role == Role::Retired);
    agent.checks_exit.set(is_retired);
    is_retired
}

/// Requests the check for one copy at the end of a run, unless a command may still be writing in each.
pub(super) fn request_at_stop(class: &Class<'_>) {
    if (0..class.agents.len()).any(|index| request_if_retired(class, index)) {
        return;
    }
    let statuses = class.statuses.borrow();
    if let Some(index) = statuses.iter().position(|status| status.as_ref().is_some_and(is_idle)) {
        class.agents[index].checks_exit.set(true);
    }
}

/// A state check waits for the handlers of earlier commands.
fn is_idle(status: &Status) -> bool {
    let checked = status.replica.as_ref().and_then(|replica| replica.state_check.as_ref());
    status.ready
        && checked.is_some_and(|state| Some(state.position.0) >= status.furthest())
        && status.replica.as_ref().is_some_and(|replica| replica.lag == Some(0))
        && status.troubles.iter().all(|trouble| trouble.reason != reason::HANDLER_OVERDUE)
}

/// Stops an idle application. If it saves data then, this warns and moves its directory aside.
pub(super) async fn stop_and_compare(application: Process, agent: &Agent, launch: &Launch) {
    let root = agent.files_dir();
    let before = hash(&root, launch).await;
    let logged = before.as_ref().map(|hash| with_write_ahead_log(&root, hash)).unwrap_or_default();
    application.stop(TERMINATION_GRACE).await;
    match (before, hash(&root, launch).await) {
        (Ok(before), Ok(after)) => {
            if let Some(parts) = saved_parts(&root, [&before, &after], &logged) {
                agent.saved_at_exit.set(true);
                report(agent, &parts);
            }
        }
        (Err(error), _) | (_, Err(error)) => {
            announce(&format!("cannot check whether {} saves data at SIGTERM: {error:#}", agent.name));
        }
    }
}

async fn hash(root: &Path, launch: &Launch) -> Result<String> {
    let root = root.to_owned();
    let ignored = launch.settings.extensions.state_ignore.clone();
    let excluded = launch.settings.extensions.snapshot_exclude.clone();
    let hashing = tokio::task::spawn_blocking(move || hash_files(&root, &ignored, &excluded));
    Ok(timeout(HASH_TIMEOUT, hashing).await.context("reading its files timed out")???)
}

/// The files that are compared by their bytes, and change at a checkpoint although they gain no data.
fn with_write_ahead_log(root: &Path, hash: &str) -> Vec<Part> {
    let has_log =
        |file: &str| LOG_SUFFIXES.iter().any(|suffix| root.join(format!("{file}{suffix}")).exists());
    let mut parts = file_state::differing_parts(&[hash, ""]);
    parts.retain(|part| part.table.is_none() && has_log(&part.file));
    parts
}

/// `None` if nothing was saved. The list is empty if the hashes have no room to name the part.
fn saved_parts(root: &Path, hashes: [&str; 2], logged: &[Part]) -> Option<Vec<Part>> {
    let mut parts = file_state::differing_parts(&hashes);
    if parts.is_empty() {
        return (hashes[0] != hashes[1]).then_some(parts);
    }
    // A file that an exit deletes is a marker or a temporary one.
    parts.retain(|part| !logged.contains(part) && root.join(&part.file).exists());
    (!parts.is_empty()).then_some(parts)
}

fn report(agent: &Agent, parts: &[Part]) {
    announce(&format!(
        "warning: {} changed {} after SIGTERM. Snapshots lack what an application saves on a timer or at exit, so a \
         restore or a handover loses it. Save each change before responding.",
        agent.name,
        file_state::describe(parts)
    ));
    match move_aside(&agent.files_dir()) {
        Ok(kept) => announce(&format!("Its files are kept in {} until --reset.", kept.display())),
        Err(error) => announce(&format!("cannot keep its files: {error:#}")),
    }
    let flag = |part: &Part| ["--state-check-ignore".to_owned(), part.pointer(None)];
    let words: Vec<String> = parts.iter().take(MAX_ADVISED_PARTS).flat_map(flag).collect();
    if let Some(flags) = correction::join(&words).filter(|flags| !flags.is_empty()) {
        let advice = format!("Only if that data is not state, leave it out with {flags}");
        announce(&class_flags::adapt(&agent.class, &advice));
    }
}

/// Never replaces an earlier directory, which may have the only copy of other data.
fn move_aside(root: &Path) -> Result<PathBuf> {
    let mut names = (1..=u16::MAX).map(|number| root.with_file_name(format!("files-at-exit-{number}")));
    let kept = names.find(|path| !path.exists()).context("too many are kept already")?;
    std::fs::rename(root, &kept)?;
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_checkpoint_a_removed_marker_and_an_ignored_file_are_no_saved_data() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let hash = || hash_files(root, &["/notes".into()], &[]).unwrap();
        for name in ["secret.db", "secret.db-wal", "running", "notes"] {
            fs::write(root.join(name), "before").unwrap();
        }
        let before = hash();
        let logged = with_write_ahead_log(root, &before);
        for name in ["secret.db-wal", "running"] {
            fs::remove_file(root.join(name)).unwrap();
        }
        for name in ["secret.db", "notes"] {
            fs::write(root.join(name), "after").unwrap();
        }
        assert_eq!(saved_parts(root, [&before, &hash()], &logged), None);
        fs::write(root.join("orders"), "after").unwrap();
        assert_eq!(
            saved_parts(root, [&before, &hash()], &logged),
            Some(vec![Part::new("orders".into(), None)])
        );
    }
}
