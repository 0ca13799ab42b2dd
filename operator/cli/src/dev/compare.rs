//! Follows the log and reports each command to which the replicas responded differently.
//!
//! Equal digests prove that everything up to their position was equal. Responses are fetched only for commands
//! that no such digests cover yet.

use std::time::Duration;

use anyhow::{Context, Result};
use decree_wire::heartbeat::Digest;
use decree_wire::settings::{ClassSettings, DigestOf};
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::agent::Agent;
use super::console::announce;
use super::monitor::Statuses;
use crate::output::excerpt;
use crate::sidecar::entry::Entry;
use crate::sidecar::{Connection, status_code};

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// At most this many commands are reported per [`REPORT_PERIOD`].
const MAX_REPORTS: u32 = 5;
const REPORT_PERIOD: Duration = Duration::from_secs(10);
/// Characters shown of each body, and how many of them come before the first difference.
const EXCERPT_LENGTH: usize = 200;
const EXCERPT_LEAD: usize = 80;
const ADVICE: &str = "The application is not deterministic. Replace its clock and random numbers with the request \
    headers decree-time and decree-seed. If only its responses differ and not its state, set the digest to Status.";

#[derive(Deserialize)]
struct Lookup {
    position: Option<u64>,
    outcome: Option<Response>,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Response {
    status: u16,
    #[serde(alias = "data_base64")]
    data: String,
    omitted_bytes: Option<u64>,
}

struct Comparison<'a> {
    agents: &'a [Agent],
    connections: Vec<Option<Connection>>,
    statuses: watch::Receiver<Statuses>,
    class: &'a ClassSettings,
    /// The position after the last entry that was compared.
    next: Option<u64>,
    /// The start of the current period, and the differences in it.
    period: Option<(Instant, u32)>,
}

/// Runs until dropped.
pub(super) async fn run(agents: &[Agent], class: &ClassSettings, mut statuses: watch::Receiver<Statuses>) {
    if !class.has_digest() || agents.len() < 2 {
        return std::future::pending().await;
    }
    // After a restart, let every replica replay the log first.
    drop(statuses.wait_for(|all| digests(all).len() == agents.len()).await);
    let connections = agents.iter().map(|_| None).collect();
    let mut comparison = Comparison { agents, connections, statuses, class, next: None, period: None };
    loop {
        // The stream ends with its sidecar, or when a snapshot has replaced the entries.
        let Err(error) = comparison.compare_entries().await;
        comparison.next.take_if(|_| status_code(&error) == Some(410));
        sleep(RETRY_DELAY).await;
    }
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
        let mut entries = Connection::to(self.agents[source].api).await?.entries(self.next).await?;
        loop {
            let entry = entries.next().await?;
            if entry.id.is_some() {
                self.compare(&entry).await?;
            }
            self.next = Some(entry.position + 1);
        }
    }

    async fn compare(&mut self, entry: &Entry) -> Result<()> {
        let digest = self.class.treatment(&entry.command()).digest;
        if digest == DigestOf::None {
            return Ok(());
        }
        let have_applied = |statuses: &Statuses| {
            let ready = || statuses.iter().flatten().filter(|status| status.ready);
            ready().count() >= 2 && ready().all(|status| status.position() >= Some(entry.position))
        };
        let digests = digests(&*self.statuses.wait_for(have_applied).await?);
        if digests.windows(2).all(|pair| pair[0].1 == pair[1].1) {
            return Ok(());
        }
        let mut responses = Vec::new();
        for (index, _) in digests {
            let response = self.response(index, entry).await?;
            responses.extend(response.map(|response| (self.agents[index].name.as_str(), response)));
        }
        let differ =
            |a: &Response, b: &Response| a.status != b.status || (digest == DigestOf::Outcome && a != b);
        if responses.windows(2).any(|pair| differ(&pair[0].1, &pair[1].1)) {
            self.report(entry, &responses);
        }
        Ok(())
    }

    /// `None` if the entry repeats an earlier command, or the response is no longer kept.
    async fn response(&mut self, index: usize, entry: &Entry) -> Result<Option<Response>> {
        let encode = |text: &Option<String>| {
            utf8_percent_encode(text.as_deref().unwrap_or_default(), NON_ALPHANUMERIC).to_string()
        };
        let path = format!("/v1/commands/{}?source={}", encode(&entry.id), encode(&entry.source));
        let mut connection = match self.connections[index].take() {
            Some(connection) => connection,
            None => Connection::to(self.agents[index].api).await?,
        };
        let lookup = match connection.json::<Lookup>(Method::GET, &path).await {
            // Retrying would block the comparison of all later commands.
            Err(error) if status_code(&error).is_some_and(|status| status < 500) => return Ok(None),
            lookup => lookup?,
        };
        self.connections[index] = Some(connection);
        Ok(lookup.outcome.filter(|_| lookup.position == Some(entry.position)))
    }

    fn report(&mut self, entry: &Entry, responses: &[(&str, Response)]) {
        let is_first = self.period.is_none();
        self.period.take_if(|(start, _)| start.elapsed() > REPORT_PERIOD);
        let (_, count) = self.period.get_or_insert((Instant::now(), 0));
        *count += 1;
        if *count <= MAX_REPORTS {
            let (position, command) = (entry.position, entry.describe());
            announce(&format!("DIVERGED at position {position}: {command}\n{}", side_by_side(responses)));
        } else if *count == MAX_REPORTS + 1 {
            announce(&format!("more responses differ; showing at most {MAX_REPORTS} per {REPORT_PERIOD:?}"));
        }
        if is_first {
            announce(ADVICE);
        }
    }
}

/// One line per response. Long bodies are shown from shortly before their first difference.
fn side_by_side(responses: &[(&str, Response)]) -> String {
    let common =
        |a: &Response, b: &Response| a.data.chars().zip(b.data.chars()).take_while(|(a, b)| a == b).count();
    let common = responses.windows(2).map(|pair| common(&pair[0].1, &pair[1].1)).min().unwrap_or(0);
    let start = if common > EXCERPT_LENGTH - EXCERPT_LEAD { common - EXCERPT_LEAD } else { 0 };
    let line = |(name, Response { status, data, omitted_bytes }): &(&str, Response)| {
        let rest: String = data.trim_end().chars().skip(start).collect();
        let body = omitted_bytes.map_or(excerpt(&rest, EXCERPT_LENGTH), |bytes| format!("({bytes} bytes)"));
        format!("  {name}: {status} {}{body}\n", if start > 0 { "..." } else { "" })
    };
    responses.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_late_in_a_long_body_is_shown() {
        let response =
            |end| Response { status: 200, data: format!("{}{end}", "é".repeat(900)), omitted_bytes: None };
        let lead = "é".repeat(EXCERPT_LEAD);
        assert_eq!(
            side_by_side(&[("a", response("1")), ("b", response("2"))]),
            format!("  a: 200 ...{lead}1\n  b: 200 ...{lead}2\n")
        );
    }
}
