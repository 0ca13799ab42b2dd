//! Follows the log and reports each command to which the replicas responded differently.
//!
//! Equal digests prove that the statuses and bodies up to their position were equal. They do not cover headers, such
//! as the ID of a new session, so the responses are fetched anyway unless the comparison is far behind.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, Result};
use decree_operator::model::reasons::Group;
use decree_wire::command::Command;
use decree_wire::heartbeat::Digest;
use decree_wire::settings::DigestOf;
use http::Method;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::advice::Source;
use super::report::{Finding, Reports, Subject};
use crate::client::sidecar::entry::Entry;
use crate::client::sidecar::{Connection, status_code};
use crate::dev::agent::Agent;
use crate::dev::class::Statuses;
use crate::dev::configuration::Launch;
use crate::dev::console::report;
use crate::render::compare::difference::{Place, between};
use crate::render::compare::response::Response;

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The log can end with an entry of Raft's own, which the stream leaves out.
const END_OF_LOG_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of positions by which the comparison may lag before it relies on equal digests.
const MAX_LAG: u64 = 1000;

#[derive(Deserialize)]
struct Lookup {
    position: Option<u64>,
    outcome: Option<Response>,
}

struct Comparison<'a> {
    agents: &'a [Agent],
    connections: Vec<Option<Connection>>,
    statuses: watch::Receiver<Statuses>,
    launch: &'a Launch,
    /// The position after the last entry that was compared.
    next: Option<u64>,
    reports: &'a Reports,
}

/// Runs until dropped, unless there is nothing to compare.
pub(super) async fn run(
    agents: &[Agent],
    launch: &Launch,
    mut statuses: watch::Receiver<Statuses>,
    reports: &Reports,
) {
    if !launch.settings.has_digest() || agents.len() < 2 {
        return;
    }
    // After a restart, let every replica replay the log first.
    drop(statuses.wait_for(|all| digests(all).len() == agents.len()).await);
    let connections = agents.iter().map(|_| None).collect();
    let mut comparison = Comparison { agents, connections, statuses, launch, next: None, reports };
    loop {
        // The stream ends with its sidecar, or when a snapshot has replaced the entries.
        let Err(error) = comparison.compare_entries().await;
        if status_code(&error) == Some(410) {
            comparison.next = None;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Compares the commands at `positions` once, and returns their positions. The caller limits the time.
pub(super) async fn compare_range(
    agents: &[Agent],
    launch: &Launch,
    statuses: watch::Receiver<Statuses>,
    reports: &Reports,
    positions: RangeInclusive<u64>,
) -> Result<Vec<u64>> {
    if positions.is_empty() {
        return Ok(Vec::new());
    }
    let connections = agents.iter().map(|_| None).collect();
    let mut comparison = Comparison { agents, connections, statuses, launch, next: None, reports };
    let source = agents.first().context("no agent runs")?;
    let mut entries = source.connect().await?.entries(None).await?;
    let mut compared = Vec::new();
    while let Ok(entry) = timeout(END_OF_LOG_TIMEOUT, entries.next()).await {
        let entry = entry?;
        if let Some(command) = launch.command(&entry)
            && positions.contains(&entry.position)
        {
            comparison.compare(&entry, &command).await?;
            compared.push(entry.position);
        }
        if entry.position >= *positions.end() {
            break;
        }
    }
    Ok(compared)
}

/// The ready agents' indexes and digests.
fn digests(statuses: &Statuses) -> Vec<(usize, Digest)> {
    let ready = statuses.iter().enumerate().filter_map(|(index, status)| Some((index, status.as_ref()?)));
    let ready = ready.filter(|(_, status)| status.ready);
    ready.filter_map(|(index, status)| Some((index, status.replica.as_ref()?.digest.clone()?))).collect()
}

impl Comparison<'_> {
    async fn compare_entries(&mut self) -> Result<std::convert::Infallible> {
        let (source, _) = digests(&self.statuses.borrow()).pop().context("no agent is ready")?;
        let mut entries = self.agents[source].connect().await?.entries(self.next).await?;
        loop {
            let entry = entries.next().await?;
            if let Some(command) = self.launch.command(&entry) {
                self.compare(&entry, &command).await?;
            }
            self.next = Some(entry.position + 1);
        }
    }

    async fn compare(&mut self, entry: &Entry, command: &Command) -> Result<()> {
        let position = entry.position;
        let digest = self.launch.settings.treatment(command).digest;
        if digest == DigestOf::None {
            return Ok(());
        }
        let have_applied = |statuses: &Statuses| {
            let ready = || statuses.iter().flatten().filter(|status| status.ready);
            ready().count() >= 2 && ready().all(|status| status.position() >= Some(entry.position))
        };
        let digests = digests(&*self.statuses.wait_for(have_applied).await?);
        let is_proven = digests.windows(2).all(|pair| pair[0].1 == pair[1].1);
        if is_proven {
            for (index, _) in &digests {
                self.agents[*index].diverged_at.set(None);
            }
        }
        let is_behind = digests.iter().any(|(_, digest)| digest.position.0 > position + MAX_LAG);
        if is_proven && (is_behind || digest != DigestOf::Outcome) {
            return Ok(());
        }
        let mut names = Vec::new();
        let mut responses = Vec::new();
        for (index, _) in digests {
            if let Some(response) = self.response(index, entry).await? {
                names.push(self.agents[index].name.as_str());
                responses.push(response.without(self.launch.settings.ignored_fields(command)));
            }
        }
        if let Some(advice) = self.launch.sessions.notice_mcp(&responses) {
            report(Group::Advice, advice);
        }
        let mut differences = between(&responses);
        differences.retain(|found| match found.place {
            Place::Status => !is_proven,
            ref place => digest == DigestOf::Outcome && (place.is_header() || !is_proven),
        });
        if differences.iter().any(|found| !found.place.is_header()) {
            for agent in self.agents.iter().filter(|agent| names.contains(&agent.name.as_str())) {
                agent.diverged_at.set(agent.diverged_at.get().or(Some(position)));
            }
        }
        if !differences.is_empty() {
            let request = command.request.as_ref().map(|request| (&*request.method, &*request.target));
            let (method, target) = request.unwrap_or_default();
            let subject = Subject::new(Source::Command, method, target, &entry.describe());
            self.reports.report(&subject, Finding { position, names, responses, differences });
        }
        Ok(())
    }

    /// `None` if the entry repeats an earlier command, or the response is no longer kept.
    async fn response(&mut self, index: usize, entry: &Entry) -> Result<Option<Response>> {
        let path = entry.lookup_path();
        let mut connection = match self.connections[index].take() {
            Some(connection) => connection,
            None => self.agents[index].connect().await?,
        };
        let lookup = match connection.json::<Lookup>(Method::GET, &path).await {
            // Retrying would block the comparison of all later commands.
            Err(error) if status_code(&error).is_some_and(|status| status < 500) => return Ok(None),
            lookup => lookup?,
        };
        self.connections[index] = Some(connection);
        Ok(if lookup.position == Some(entry.position) { lookup.outcome } else { None })
    }
}
