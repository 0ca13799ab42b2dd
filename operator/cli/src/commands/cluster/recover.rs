//! `decree recover`: shows what a lost quorum has cost, asks, and has the operator start a new incarnation.

use anyhow::{Context, Result, bail};
use decree_crds::{ConsensusGroup, labels};
use serde_json::json;

use super::patch::annotate;
use crate::client::cluster::{Cluster, group_conditions, incarnation, message, recovery_offer};
use crate::commands::approval::{Confirmation, Wait};
use crate::util::object_name;
use crate::util::output::Output;

/// Accept the data loss of a Raft group that lost its quorum
///
/// It shows what is affected, and asks for confirmation, because this cannot be undone. It then makes the
/// request with an annotation that Flux preserves, and waits for its effect. A timeout does not withdraw the
/// request. See docs/how-to/raft.md#accept-the-loss.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The DecisionEngine's name
    #[arg(value_parser = object_name::name)]
    engine: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    output: Output,
}

pub(super) async fn run(cluster: &Cluster, options: &Options) -> Result<()> {
    let engine = cluster.engine(&options.engine).await?;
    let name = &options.engine;
    let group = cluster.group(&engine).await?.with_context(|| format!("engine {name} has no Raft group"))?;
    let lost =
        incarnation(&group).context("the group has not started yet, so there is nothing to recover")?;
    let Some(offer) = recovery_offer(&group) else {
        let quorum = group_conditions(&group).iter().find(|condition| condition.type_ == "Quorum");
        let state =
            message(group_conditions(&group), "QuorumLost").or(quorum.map(|quorum| quorum.message.as_str()));
        bail!("there is no loss to accept. {}", state.unwrap_or_default());
    };
    let consequence = format!(
        "The operator reports for engine {}/{name}:\n  {offer}\n\n\
         Recovery can permanently discard acknowledged commands, and rebuilds every application that has applied \
         them.\nFirst make sure that no process of the lost pods is still running, for example on a partitioned node.",
        cluster.namespace
    );
    options.confirmation.prompt(&consequence, "Accept the loss?")?;
    // The annotation names the incarnation that the user has seen, so it cannot approve a later loss.
    annotate(cluster, &group, labels::RECOVER, lost).await?;
    let recovered = async || {
        let has_recovered = |group: &ConsensusGroup| {
            incarnation(group) != Some(lost) && message(group_conditions(group), "Quorum").is_some()
        };
        Ok(cluster.group(&engine).await?.filter(has_recovered))
    };
    let group = options.wait.until("the group to have a quorum again", recovered).await?;
    let summary = message(group_conditions(&group), "Recovered").unwrap_or("The group has a quorum again.");
    let result = json!({"engine": name, "incarnation": incarnation(&group), "message": summary});
    options.output.print(&result, |_| summary.to_owned());
    Ok(())
}
