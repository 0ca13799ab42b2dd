//! `decree log`: prints an engine's commands, read through one of its sidecars.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use decree_crds::DecisionEngine;
use tokio::time::{Instant, sleep, timeout};

use super::client::{self, Cluster};
use super::{agents, skip};
use crate::output::{self, Output, excerpt};
use crate::sidecar::entry::Entry;
use crate::sidecar::status_code;

/// The log can end in entries that no reader sees. This much silence there means that the end is reached.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for an entry that is known to exist.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// With `--follow`: how long to look for another agent, and how often.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(120);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// With `--follow`, an idle stream is reopened, in case its agent is cut off from the log.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const ID_LENGTH: usize = 64;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The DecisionEngine's name
    #[arg(value_parser = client::name)]
    engine: String,
    /// The first position [default: the earliest that the log still has]
    #[arg(long, value_name = "POSITION")]
    from: Option<u64>,
    /// Keep printing new commands
    #[arg(short, long)]
    follow: bool,
    /// Also print Decree's own entries
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    output: Output,
}

struct Reader<'a> {
    cluster: &'a Cluster,
    options: &'a Options,
    engine: DecisionEngine,
    next: Option<u64>,
    /// When a stream was last open.
    connected: Option<Instant>,
}

enum End {
    Done,
    Idle,
}

pub(super) async fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let engine = cluster.engine(&options.engine).await?;
    let mut reader = Reader { cluster, options, engine, next: options.from, connected: None };
    loop {
        match Box::pin(reader.read()).await {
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

impl Reader<'_> {
    async fn read(&mut self) -> Result<End> {
        let agents = agents::list(self.cluster, &self.engine).await?;
        let (agent, status) = agents::furthest(agents.iter())?;
        // The replica of an agent that is not active does not follow the log.
        let head = status.replica.as_ref().and_then(|replica| replica.head).filter(|_| status.is_active());
        let mut entries = agents::connect(self.cluster, &agent.pod).await?.entries(self.next).await?;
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
            self.next = Some(entry.position + 1);
            if (self.options.all || !entry.is_control()) && !output::line(&self.format(&entry)) {
                break;
            }
        }
        Ok(End::Done)
    }

    fn format(&self, entry: &Entry) -> String {
        if self.options.output.is_json() {
            return entry.json.clone();
        }
        let id = excerpt(entry.id.as_deref().unwrap_or("-"), ID_LENGTH);
        let skipped = if skip::is_skipped(&self.engine, entry.position) { "(skipped) " } else { "" };
        format!("{:>6}  {}  {id}  {skipped}{}", entry.position, entry.time, entry.describe())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sidecar::Problem;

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
