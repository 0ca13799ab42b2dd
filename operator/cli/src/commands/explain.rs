//! `decree explain`: prints one command's story, with each agent's response or that of a replay.

use anyhow::{Context, Result, anyhow};
use decree_sidecar::inspect::Lookup;
use serde::Serialize;

mod text;

use crate::client::source::{self, Explanation, Source, Target, until_indexed};
use crate::dev::replay::response::{self, ReplayOptions, Replayed};
use crate::render::secrets::{self, Secrets};
use crate::util::object_name;
use crate::util::output::Output;

const USAGE: &str = "decree explain [OPTIONS] [ENGINE] <ID|POSITION> [-- <COMMAND>...]";
const AFTER_HELP: &str = "\
Without an engine or an export, it reads from the decree dev in this directory.

Examples:
  decree explain payments pay-4711 -n shop
  decree explain 20412
  decree explain --export payments.decree pay-4711 -- python app.py";

/// Show one command's request, calls, outcomes and events
///
/// A number such as `42` means position 42. If the log has no such position, it means the ID `42`. An export
/// has no responses, unless you replay it to a program. See docs/how-to/backtest.md#explain-an-outcome.
///
/// `-o json` prints the local API's `Story`, with these further fields:
///
/// - `responses[].class` and `.agents`: a class, and each `agent` with its `response` or the reason why that is
///   `missing`.
/// - `responses[].agreement`: `equal`, `diverged` or `unknown`. Whatever the digest ignores is not compared. If
///   the responses are no longer stored whole, equal digests after the command count as `equal`.
/// - `responses[].differences`: up to 20 places in which the responses differ.
/// - `replayed`: after a replay, the `class` and its `response`. That is `null` if the program did not receive
///   the command.
#[derive(Debug, clap::Args)]
#[command(override_usage = USAGE, after_help = AFTER_HELP)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The command's ID or position. On a cluster, the DecisionEngine's name comes before it
    #[arg(value_name = "ID|POSITION")]
    first: String,
    #[arg(hide = true, value_name = "ENGINE", conflicts_with_all = source::LOCAL)]
    second: Option<String>,
    /// Treat the argument as an ID, even if it is a number
    #[arg(long)]
    id: bool,
    /// The ID's CloudEvents source, if several clients use the same ID
    #[arg(long, value_name = "SOURCE")]
    id_source: Option<String>,
    #[command(flatten)]
    source: source::Options,
    #[command(flatten)]
    secrets: Secrets,
    #[command(flatten)]
    output: Output,
    #[command(flatten, next_help_heading = "Replay options")]
    replay: ReplayOptions,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    explanation: Explanation,
    #[serde(skip_serializing_if = "Option::is_none")]
    replayed: Option<Replayed>,
}

pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let command = options.second.as_ref().unwrap_or(&options.first);
    let engine = options.second.is_some().then(|| object_name::name(&options.first)).transpose();
    let engine = engine.map_err(|why| anyhow!("{} is not an engine: {why}", options.first))?;
    let (source, name) = Source::select(&options.source, target, engine.as_deref()).await?;
    let export = (!options.replay.command.is_empty()).then(|| {
        source
            .export()
            .context("a replay needs an export. Create one with `decree export`, and pass --export FILE.")
    });
    let export = export.transpose()?;
    let engine = source.engine(&name).await?;
    let search = async || {
        if options.id || options.id_source.is_some() {
            let lookup =
                Lookup { position: None, id: Some(command.clone()), source: options.id_source.clone() };
            engine.explain(&lookup).await
        } else {
            engine.find(command).await
        }
    };
    let explanation =
        Box::pin(until_indexed(search, |found: &Explanation| found.story.is_indexing())).await?;
    let replayed = match export {
        Some(export) => {
            let replay = response::run(export.input.path(), explanation.story.position, &options.replay);
            Some(Box::pin(replay).await.context("cannot replay")?)
        }
        None => None,
    };
    let mut report = Report { explanation, replayed };
    if options.secrets.are_masked() {
        report.explanation.mask_secrets();
        if let Some(response) = report.replayed.as_mut().and_then(|replayed| replayed.response.as_mut()) {
            secrets::mask_response(response);
        }
    }
    options.output.print(&report, |report| text::describe(&report.explanation, report.replayed.as_ref()));
    Ok(())
}
