//! Passes a request to the operator, or to a running `decree dev`.

use std::path::Path;

use anyhow::{Context, Result, bail};
use decree_crds::engine::agents::Agent;
use decree_crds::{DecisionEngineSpec, labels};
use decree_wire::position::EngineName;
use decree_wire::resync::Resync;

use crate::client::source::Source;
use crate::dev;
use crate::util::input::read_json;

/// What the engine's manifest says about a class.
pub(super) struct Declared {
    pub(super) agent: Agent,
    /// Another revision than the active one is wanted.
    pub(super) has_pending_release: bool,
}

#[cfg_attr(decree_quickstart, expect(unused_variables, clippy::unused_async))]
pub(super) async fn declared(source: &Source, name: &EngineName, class: &str) -> Result<Declared> {
    let (spec, has_pending_release) = match source {
        #[cfg(not(decree_quickstart))]
        Source::Cluster(cluster) => {
            let engine = cluster.engine(&name.name).await?;
            let mut rollouts = engine.status.iter().flat_map(|status| &status.rollouts);
            let is_pending = rollouts.any(|rollout| {
                rollout.class == class
                    && rollout.wanted.is_some()
                    && rollout.active.is_some()
                    && rollout.wanted != rollout.active
            });
            (engine.spec, is_pending)
        }
        Source::Dev(root) => (local_spec(root)?, false),
        Source::Export(_) => bail!("an export has no running agents"),
    };
    let agent = spec.agents.into_iter().find(|agent| agent.class == class);
    Ok(Declared {
        agent: agent.with_context(|| format!("the engine has no class {class}"))?,
        has_pending_release,
    })
}

fn local_spec(root: &Path) -> Result<DecisionEngineSpec> {
    read_json(&root.join("spec.json"))?
        .with_context(|| format!("decree dev is not running in {}", root.display()))
}

#[cfg_attr(decree_quickstart, expect(unused_variables, clippy::unused_async))]
pub(super) async fn send(source: &Source, name: &EngineName, request: &Resync) -> Result<()> {
    match source {
        #[cfg(not(decree_quickstart))]
        Source::Cluster(cluster) => {
            let engine = cluster.engine(&name.name).await?;
            crate::commands::cluster::patch::annotate(cluster, &engine, labels::RESYNC, &request.to_string())
                .await
        }
        Source::Dev(root) => dev::resync::request(root, request),
        Source::Export(_) => bail!("an export has no running agents"),
    }
}

/// How to make the request after a dry run.
pub(super) fn describe(source: &Source, request: &Resync) -> String {
    let again = "To resync, run this again without --dry-run";
    if matches!(source, Source::Dev(_)) {
        format!("{again}.")
    } else {
        format!("{again}, or give the engine this annotation:\n  {}: {request}", labels::RESYNC)
    }
}
