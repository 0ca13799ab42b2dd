//! `decree cancel`: cancels an unfinished command by its ID.

use anyhow::{Result, anyhow};

use crate::client::source::{self, Source, Target};
use crate::util::object_name;
use crate::util::output::Output;

const USAGE: &str = "decree cancel [OPTIONS] [ENGINE] <ID>";
const AFTER_HELP: &str = "\
Without an engine, it uses the decree dev in this directory.

Examples:
  decree cancel assistant turn-4711 -n shop
  decree cancel turn-4711";

/// Cancel a running or waiting command
///
/// Its calls to models end, and its later calls are refused, in every class that has not finished it. Other calls
/// that have begun go on, and so does the application's own work. See docs/how-to/stop.md.
#[derive(Debug, clap::Args)]
#[command(override_usage = USAGE, after_help = AFTER_HELP)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The command's ID. On a cluster, the DecisionEngine's name comes before it
    #[arg(value_name = "ID")]
    first: String,
    #[arg(hide = true, value_name = "ENGINE", conflicts_with_all = source::LOCAL)]
    second: Option<String>,
    /// The ID's CloudEvents source, if its client has set one
    #[arg(long, value_name = "SOURCE")]
    id_source: Option<String>,
    #[command(flatten)]
    source: source::Options,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let id = options.second.as_ref().unwrap_or(&options.first);
    let engine = options.second.is_some().then(|| object_name::name(&options.first)).transpose();
    let engine = engine.map_err(|why| anyhow!("{} is not an engine: {why}", options.first))?;
    let (source, name) = Source::select(&options.source, target, engine.as_deref()).await?;
    let engine = source.engine(&name).await?;
    engine
        .cancel(id, options.id_source.as_deref(), |canceled| {
            options.output.print(canceled, |canceled| {
                format!("Canceled the command at position {} in class {}.", canceled.position, canceled.class)
            });
        })
        .await
}
