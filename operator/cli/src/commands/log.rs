//! `decree log`: prints an engine's commands, read through one of its sidecars or from an export.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use decree_sidecar::inspect::{Page, Query, Row};
use decree_wire::position::Position;
use tokio::time::{Instant, sleep, timeout};

mod filter;

use crate::client::sidecar::entry::{Entries, Entry};
use crate::client::sidecar::status_code;
use crate::client::source::{self, Agent, Engine, Source, Target, until_indexed};
use crate::render::secrets::Secrets;
use crate::util::object_name;
use crate::util::output::{self, Output, excerpt};
use filter::Filter;

/// The log can end in entries that no reader sees. This much silence there means that the end is reached.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for an entry that is known to exist.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// With `--follow`: how long to look for another agent, and how often.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// With `--follow`, an idle stream is reopened, in case its agent is cut off from the log.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// With `--follow` and a filter: the interval between queries.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Selected commands that are at most this many positions apart are read from one stream.
const MAX_GAP: u64 = 5000;
const ID_LENGTH: usize = 64;

/// Print the commands in an engine's log
///
/// Each line has a command's position, log time, ID and request, with 200 characters of its body. `-o json`
/// prints whole entries, as the local API's `GET /v1/decisions` does. A retried command can appear twice,
/// although it is applied once.
///
/// A command must match every filter. `--all` takes no filters, and `--follow` takes neither `--until` nor
/// `--status`. For the accepted times, see docs/reference/cli-usage.md#times.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The DecisionEngine's name [default: the `decree dev` in this directory]
    #[arg(value_parser = object_name::name, conflicts_with_all = source::LOCAL)]
    engine: Option<String>,
    #[command(flatten)]
    source: source::Options,
    /// The first position [default: the earliest that the log still has]
    #[arg(long, value_name = "POSITION")]
    from: Option<u64>,
    /// Keep printing new commands
    ///
    /// It switches to another pod if necessary.
    #[arg(short, long, conflicts_with = "export")]
    follow: bool,
    /// Also print Decree's own entries
    ///
    /// These are control entries, the progress of subscriptions, and each step of a handover.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    secrets: Secrets,
    #[command(flatten)]
    output: Output,
}

struct Reader<'a> {
    options: &'a Options,
    next: Option<u64>,
    /// When a stream was last open.
    connected: Option<Instant>,
}

enum End {
    Done,
    Idle,
}

pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let (source, name) = Source::select(&options.source, target, options.engine.as_deref()).await?;
    let mut reader = Reader { options, next: options.from, connected: None };
    loop {
        let result = match source.engine(&name).await {
            Ok(engine) => Box::pin(reader.read(&engine)).await,
            Err(error) if reader.connected.is_none() => return Err(error),
            Err(error) => Err(error),
        };
        match result {
            Ok(End::Done) => return Ok(()),
            Ok(End::Idle) => {}
            Err(error) => {
                let is_final = status_code(&error).is_some_and(|status| status < 500 && status != 429);
                let is_recent =
                    reader.connected.is_some_and(|connected| connected.elapsed() < RECONNECT_TIMEOUT);
                if !options.follow || is_final || !is_recent {
                    return Err(with_advice(error).context("cannot read the log"));
                }
                sleep(RECONNECT_DELAY).await;
            }
        }
    }
}

/// Says what to do about a position that the log does not have.
fn with_advice(error: anyhow::Error) -> anyhow::Error {
    match status_code(&error) {
        Some(410 | 416) => anyhow!("{error}. Run without --from to start at the earliest position."),
        _ => error,
    }
}

/// Returns where the retained log starts. Says so if it is trimmed, unless `from` is within it.
async fn note_start(engine: &Engine, from: Option<Position>) -> Result<u64> {
    let page = Box::pin(engine.start(from)).await?;
    print_notes(&page);
    Ok(page.earliest.0)
}

fn print_notes(page: &Page) {
    for note in &page.notes {
        output::note(&format!("note: {note}"));
    }
}

/// Streams the retained log. A stream from `earliest` would leave out the entries that only S3 has.
async fn open_at_start(engine: &Engine, agent: &Agent) -> Result<Entries> {
    let start = note_start(engine, None).await.inspect_err(|error| {
        output::note(&format!("note: cannot find the start of the retained log: {error:#}"));
    });
    match agent.connect().await?.entries(start.ok()).await {
        // The log was trimmed meanwhile.
        Err(error) if status_code(&error) == Some(410) => {
            let start = note_start(engine, None).await?;
            agent.connect().await?.entries(Some(start)).await
        }
        opened => opened,
    }
}

impl Reader<'_> {
    async fn read(&mut self, engine: &Engine) -> Result<End> {
        let query = self.options.filter.query(self.next);
        if self.connected.is_none() && (query.is_some() || self.next.is_some()) {
            let from = query.as_ref().map_or(self.next.map(Position), |query| query.from);
            // If this fails, the read below says why.
            note_start(engine, from).await.ok();
        }
        match (query, &engine.export) {
            (Some(query), _) => Box::pin(self.read_pages(engine, query)).await,
            (None, Some(export)) => {
                let positions = Position(self.next.unwrap_or_default())..export.summary().last.next();
                engine.entries(positions, |entry| self.print(engine, entry)).await.map(|()| End::Done)
            }
            (None, None) => Box::pin(self.read_stream(engine)).await,
        }
    }

    /// Lets the source select the commands, and prints their entries.
    async fn read_pages(&mut self, engine: &Engine, mut query: Query) -> Result<End> {
        let started = Instant::now();
        loop {
            let page = Box::pin(until_indexed(async || engine.page(&query).await, Page::is_indexing)).await?;
            self.connected = Some(Instant::now());
            if !self.print_rows(engine, &page.commands).await? {
                return Ok(End::Done);
            }
            let next = Some(page.next.unwrap_or(page.head));
            let is_stuck = page.next.is_some() && next <= query.from;
            ensure!(!is_stuck, "the search makes no progress. {}", page.notes.join(" "));
            query.from = query.from.max(next);
            self.next = query.from.map(|position| position.0);
            if page.is_indexing() || page.next.is_none() && !self.options.follow {
                print_notes(&page);
            }
            match (self.options.follow, page.next) {
                (false, None) => return Ok(End::Done),
                // A busy log would otherwise never end.
                (false, Some(_)) => query.before = query.before.or(Some(page.head)),
                (true, None) if started.elapsed() > IDLE_TIMEOUT => return Ok(End::Idle),
                (true, None) => sleep(POLL_INTERVAL).await,
                (true, Some(_)) => {}
            }
        }
    }

    /// Returns `false` if nobody reads the output.
    async fn print_rows(&mut self, engine: &Engine, rows: &[Row]) -> Result<bool> {
        let mut is_read = true;
        for run in rows.chunk_by(|one, next| one.position.0.abs_diff(next.position.0) <= MAX_GAP) {
            if !is_read {
                break;
            }
            let Some((first, last)) = run.first().zip(run.last()) else { break };
            let print = |entry: &Entry| {
                let is_selected = run.binary_search_by_key(&entry.position, |row| row.position.0).is_ok();
                is_read = !is_selected || self.print(engine, entry);
                is_read
            };
            engine.entries(first.position..last.position.next(), print).await?;
        }
        Ok(is_read)
    }

    async fn read_stream(&mut self, engine: &Engine) -> Result<End> {
        let (agent, status) = engine.furthest()?;
        // The replica of an agent that is not active does not follow the log.
        let head = match &status.replica {
            Some(replica) if status.is_active() => replica.head,
            _ => None,
        };
        let mut entries = match self.next {
            Some(next) => agent.connect().await?.entries(Some(next)).await?,
            None => Box::pin(open_at_start(engine, agent)).await?,
        };
        while self.options.follow || head.is_none() || self.next < head {
            let is_behind = status.furthest().is_some_and(|position| self.next <= Some(position));
            let limit = match (self.options.follow, is_behind) {
                (true, _) => IDLE_TIMEOUT,
                (false, true) => READ_TIMEOUT,
                (false, false) => END_TIMEOUT,
            };
            let entry = timeout(limit, entries.next()).await;
            self.connected = Some(Instant::now());
            let Ok(entry) = entry else {
                ensure!(
                    self.options.follow || !is_behind,
                    "pod {} sent no entry within {limit:?}",
                    agent.name
                );
                return Ok(if self.options.follow { End::Idle } else { End::Done });
            };
            let entry = entry.with_context(|| format!("pod {}", agent.name))?;
            if !self.print(engine, &entry) {
                break;
            }
        }
        Ok(End::Done)
    }

    /// Returns `false` if nobody reads the output.
    fn print(&mut self, engine: &Engine, entry: &Entry) -> bool {
        self.next = Some(entry.position + 1);
        if entry.is_control() && !self.options.all {
            return true;
        }
        let masked = match self.options.secrets.are_masked().then(|| entry.masked()).transpose() {
            Ok(masked) => masked,
            Err(error) => {
                output::note(&format!(
                    "note: position {} is left out: {error:#}. Pass --reveal.",
                    entry.position
                ));
                return true;
            }
        };
        let entry = masked.as_ref().unwrap_or(entry);
        if self.options.output.is_json() {
            return output::json_line(&entry.json);
        }
        let id = excerpt(entry.id.as_deref().unwrap_or("-"), ID_LENGTH);
        let skipped = if engine.skipped.contains(&entry.position) { "(skipped) " } else { "" };
        output::line(&format!("{:>6}  {}  {id}  {skipped}{}", entry.position, entry.time, entry.describe()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::sidecar::Problem;

    #[test]
    fn advice_about_a_missing_position_uses_the_commands_syntax() {
        let shown = |status: u16, detail: &str| {
            format!("{:#}", with_advice(Problem { status, detail: detail.to_owned() }.into()))
        };
        let advice = "Run without --from to start at the earliest position.";
        assert_eq!(
            shown(410, "trimmed; starts at 9; use from=earliest"),
            format!("trimmed; starts at 9. {advice}")
        );
        assert_eq!(shown(416, "past the end; use from=now"), format!("past the end. {advice}"));
        assert_eq!(shown(503, "unreachable"), "unreachable");
    }
}
