//! `decree resync`: shows what a class loses if it takes one pod's state, asks, and has the agents do it.

use anyhow::{Context, Result, bail, ensure};
use decree_operator::model::resync::obstacle;
use decree_wire::resync::Resync;
use serde::Serialize;

mod channel;
mod preview;
mod progress;

use super::approval::{Confirmation, Wait};
use crate::client::sidecar::status::Status;
use crate::client::source::{self, Agent, Engine, Source, Target};
use crate::util::object_name;
use crate::util::output::Output;
use preview::Preview;
use progress::Attempt;

/// Repair a diverged class by giving every pod the state of one
///
/// It shows what differs, and asks for confirmation. It then makes the request with an annotation that Flux
/// preserves, and waits for the result. If the resync fails, it withdraws the request and exits with 1. It
/// needs a running engine, so it cannot read an export. See docs/how-to/find-divergence.md#resync.
///
/// `-o json` prints the annotation's value as `request`, the `pods`, the `verifier`, every `contradicted`
/// response, and the resync's `position`.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The DecisionEngine's name [default: the `decree dev` in this directory]
    #[arg(value_parser = object_name::name, conflicts_with_all = source::LOCAL)]
    engine: Option<String>,
    /// The pod whose state, digest and outcomes its class keeps
    #[arg(long, value_name = "POD")]
    from: String,
    /// Wait for the next release, and hand this pod's state to it. The default while a rollout is pending
    ///
    /// The command returns at once, unless a rollout is pending.
    #[arg(long)]
    with_release: bool,
    /// Only show what differs, and the annotation's value
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    source: source::Options,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    /// The value of the annotation.
    request: String,
    #[serde(flatten)]
    preview: Preview,
    /// Where the class took the state. `None` if it has not done so yet.
    position: Option<u64>,
}

pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let (source, name) = Source::select(&options.source, target, options.engine.as_deref()).await?;
    ensure!(source.is_live(), "an export cannot be changed. Name a running engine.");
    let engine = source.engine(&name).await?;
    let (chosen, status) = find(&engine, &options.from)?;
    let class = status.class.as_deref().unwrap_or_default();
    let declared = Box::pin(channel::declared(&source, &name, class)).await?;
    let with_release = options.with_release || declared.has_pending_release;
    if let Some(why) = obstacle(&declared.agent, with_release) {
        bail!(why);
    }
    if with_release && let Some(why) = Box::pin(channel::release_obstacle(&source, &chosen.name)).await {
        bail!(why);
    }
    let request = request(&chosen.name, status, with_release)?;
    let preview = Box::pin(Preview::read(&engine, chosen, class, with_release)).await?;
    preview.check_verifier()?;
    let mut report = Report { request: request.to_string(), preview, position: None };
    if options.dry_run {
        let how = channel::describe(&source, &request);
        options
            .output
            .print(&report, |report| format!("{}\nNothing was changed. {how}", report.preview.describe()));
        return Ok(());
    }

    let consequence = format!(
        "{}\nIf the resync succeeds, the other pods of class {class} lose their state. This cannot be undone.",
        report.preview.describe()
    );
    options.confirmation.prompt(&consequence, &format!("Keep the state of {}?", chosen.name))?;
    let attempt = Attempt { source: &source, name: &name, request: &request, wait: &options.wait };
    Box::pin(attempt.start()).await?;
    if !with_release || declared.has_pending_release {
        report.position = Some(Box::pin(attempt.finish()).await?);
    }
    options.output.print(&report, |report| match report.position {
        Some(position) => {
            format!("Class {class} has the state that {} had at position {position}.", chosen.name)
        }
        None => format!(
            "The next release of class {class} takes the state of {}. Keep that pod running.",
            chosen.name
        ),
    });
    Ok(())
}

fn find<'a>(engine: &'a Engine, pod: &str) -> Result<(&'a Agent, &'a Status)> {
    let Some(agent) = engine.agents.iter().find(|agent| agent.name == pod) else {
        engine.furthest()?;
        let names: Vec<_> = engine.agents.iter().map(|agent| agent.name.as_str()).collect();
        bail!("there is no agent {pod}. Choose one of: {}", names.join(", "));
    };
    match &agent.status {
        Ok(status) => Ok((agent, status)),
        Err(why) => bail!("cannot query {pod}: {why}"),
    }
}

fn request(pod: &str, status: &Status, with_release: bool) -> Result<Resync> {
    ensure!(status.is_active(), "{pod} applies no commands, so its state is outdated. Choose an active pod.");
    if let Some(position) = status.blocked_at() {
        bail!("{pod} is blocked at position {position}. Skip that command first, or choose another pod.");
    }
    if let Some(obstacle) = &status.resync_obstacle {
        bail!("{pod} {obstacle}. Choose another pod, or run `decree reason ResyncRefused` for advice.");
    }
    let mut request = Resync { pod: pod.to_owned(), uid: status.uid.clone(), ..Resync::default() };
    request.instance = status
        .instance
        .with_context(|| format!("the application in {pod} is not running. Choose another pod."))?;
    request.activation = status.rollout.as_ref().map_or(0, |report| report.active.number);
    request.with_release = with_release;
    Ok(request)
}
