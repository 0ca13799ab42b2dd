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

/// Why a release cannot carry a resync from `pod`. If its StatefulSet cannot be read, the operator still checks that.
#[cfg_attr(decree_quickstart, expect(unused_variables, clippy::unused_async))]
pub(super) async fn release_obstacle(source: &Source, pod: &str) -> Option<String> {
    match source {
        #[cfg(not(decree_quickstart))]
        Source::Cluster(cluster) => {
            let (name, _) = pod.rsplit_once('-')?;
            let sets = cluster.api::<k8s_openapi::api::apps::v1::StatefulSet>(&cluster.namespace);
            let set = cluster.call(sets.get(name)).await.ok()?;
            decree_operator::model::resync::release_obstacle(&set, pod)
        }
        Source::Dev(_) | Source::Export(_) => None,
    }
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
        Source::Dev(root) => dev::resync::send(root, &dev::resync::Message::Request(request.clone())),
        Source::Export(_) => bail!("an export has no running agents"),
    }
}

/// Removes `request`, unless another has replaced it.
#[cfg_attr(decree_quickstart, expect(unused_variables, clippy::unused_async))]
pub(super) async fn withdraw(source: &Source, name: &EngineName, request: &Resync) -> Result<()> {
    match source {
        #[cfg(not(decree_quickstart))]
        Source::Cluster(cluster) => {
            let engine = cluster.engine(&name.name).await?;
            let text = engine.metadata.annotations.as_ref().and_then(|all| all.get(labels::RESYNC));
            if text.is_none_or(|text| text.parse::<Resync>().as_ref() != Ok(request)) {
                return Ok(());
            }
            let removal = serde_json::json!({"metadata": {"annotations": {labels::RESYNC: null}}});
            crate::commands::cluster::patch::merge(cluster, &engine, removal).await
        }
        Source::Dev(root) => {
            dev::resync::send(root, &dev::resync::Message::Withdrawal { withdraw: request.clone() })
        }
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
