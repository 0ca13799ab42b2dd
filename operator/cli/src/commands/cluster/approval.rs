//! What the subcommands that change an object share: ask the user, patch it, and wait for the operator.

use std::fmt::Debug;
use std::io::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use k8s_openapi::NamespaceResourceScope;
use kube::api::{Patch, PatchParams};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::client::cluster::Cluster;
use crate::util::output;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Flux reverts changes to its objects, except those of this field manager.
const FLUX_LABEL: &str = "kustomize.toolkit.fluxcd.io/name";
const FLUX_FIELD_MANAGER: &str = "flux-client-side-apply";

#[derive(Debug, clap::Args)]
pub(super) struct Confirmation {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Confirmation {
    /// Shows the consequence, and fails unless the user agrees.
    pub(super) fn prompt(&self, consequence: &str, question: &str) -> Result<()> {
        output::note(consequence);
        if self.yes {
            return Ok(());
        }
        write!(std::io::stderr(), "\n{question} [y/N] ")?;
        let mut reply = String::new();
        if std::io::stdin().read_line(&mut reply)? == 0 {
            output::note("");
            bail!("nothing was changed, because there was no reply. Pass --yes in scripts.");
        }
        if !["y", "yes"].contains(&reply.trim().to_lowercase().as_str()) {
            bail!("canceled; nothing was changed");
        }
        Ok(())
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Wait {
    /// How long to wait for the result
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
}

impl Wait {
    /// Calls `poll` until it returns a value. The request stays in effect after a timeout.
    pub(super) async fn until<T>(
        &self,
        what: &str,
        mut poll: impl AsyncFnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        output::note(&format!("Waiting for {what}..."));
        let deadline = Instant::now() + Duration::from_secs(self.timeout.into());
        loop {
            if let Some(result) = Box::pin(poll()).await? {
                return Ok(result);
            }
            if Instant::now() >= deadline {
                bail!(
                    "timed out waiting for {what}. The request still stands; `decree check` shows what it waits for."
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Sets an annotation, unless the object was replaced since it was read.
pub(super) async fn annotate<K>(cluster: &Cluster, object: &K, key: &str, value: &str) -> Result<()>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    patch(cluster, object, json!({"metadata": {"uid": object.uid(), "annotations": {key: value}}})).await
}

/// Applies a merge patch.
pub(super) async fn patch<K>(cluster: &Cluster, object: &K, changes: Value) -> Result<()>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let manager = if object.labels().contains_key(FLUX_LABEL) { FLUX_FIELD_MANAGER } else { "decree-cli" };
    let params = PatchParams { field_manager: Some(manager.into()), ..PatchParams::default() };
    let patch = Patch::Merge(changes);
    cluster
        .call(cluster.api::<K>(&cluster.namespace).patch(&object.name_any(), &params, &patch))
        .await
        .map(drop)
}
