//! `decree erase`: begins an erasure, and waits until every agent reports its end.

use anyhow::Result;
use jiff::Timestamp;
use serde_json::json;

use super::approval::{Confirmation, Wait};
use crate::client::source::{self, Source, Target};
use crate::util::object_name;
use crate::util::output::{self, Output};

const CONSEQUENCE: &str = "\
This deletes the engine's history up to now, whatever snapshots.retain says. The application's state stays.
You can then no longer explain, export or restore anything earlier, and a retry of an earlier command gets 410.";

/// Erase deleted data from the engine's storage now
///
/// It takes two whole snapshots of each class, reads them back, and deletes the log, the stored responses and the
/// snapshots before them. It needs `snapshots.eraseAfter`. See docs/how-to/erase.md.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The DecisionEngine's name [default: the `decree dev` in this directory]
    #[arg(value_parser = object_name::name, conflicts_with_all = source::LOCAL)]
    engine: Option<String>,
    #[command(flatten)]
    source: source::Options,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let (source, name) = Source::select(&options.source, target, options.engine.as_deref()).await?;
    let engine = source.engine(&name).await?;
    engine.check_erasure()?;
    options.confirmation.prompt(CONSEQUENCE, "Erase it?")?;
    let position = engine.begin_erasure().await?;
    let mut shown = None;
    let poll = async || match source.engine(&name).await?.erased_before(position) {
        Ok(time) => Ok(Some(time)),
        Err(obstacle) => {
            if obstacle.is_some() && obstacle != shown {
                output::note(&format!("Waiting for {}.", obstacle.as_deref().unwrap_or_default()));
                shown = obstacle;
            }
            Ok(None)
        }
    };
    let time = Timestamp::from_millisecond(options.wait.until("the erasure", poll).await?)?;
    options.output.print(&json!({"erasedBefore": time}), |_| {
        format!("Nothing that was deleted before {time} is still stored.")
    });
    Ok(())
}
