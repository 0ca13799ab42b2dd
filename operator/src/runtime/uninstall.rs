//! Prepares for uninstallation: stops the leading operator and removes the finalizer from every engine.

use std::time::Duration;

use decree_crds::DecisionEngine;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};

use super::scope::Scope;
use crate::kubernetes::finalizers;
use crate::kubernetes::lease;

/// How long the Lease stays blocked afterward, giving time to delete the Deployment. If it is not deleted,
/// the operator resumes.
const LEASE_HOLD: Duration = Duration::from_secs(20);
/// Timeout for the whole operation.
const UNINSTALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Page size for listing engines.
const PAGE: u32 = 200;

/// Options of the `uninstall` command.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Config {
    /// Remove finalizers only from engines in these namespaces, separated by commas. Default: all namespaces.
    #[arg(long, env = "DECREE_WATCH_NAMESPACE")]
    pub namespace: Option<String>,
    /// Namespace that the operator runs in.
    #[arg(long, env = "DECREE_OPERATOR_NAMESPACE", default_value = "decree")]
    pub operator_namespace: String,
    /// Leader election options.
    #[command(flatten)]
    pub lease: lease::Config,
}

/// A failure after which some engines may still have the finalizer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An API request failed.
    #[error("cannot remove the engines' finalizers")]
    Api(#[from] kube::Error),
    /// The operation timed out.
    #[error("timed out after {UNINSTALL_TIMEOUT:?} while removing the engines' finalizers")]
    Late,
}

/// Takes over the Lease and removes the finalizer from every engine.
///
/// # Errors
/// Fails if an API request fails or the operation times out.
pub async fn uninstall(config: Config) -> Result<(), Error> {
    let work = async {
        let client = Client::try_default().await?;
        let hold_lease = async |duration| {
            lease::seize(client.clone(), &config.operator_namespace, &config.lease, duration).await
        };
        hold_lease(UNINSTALL_TIMEOUT).await?;
        // The previous leader may have just renewed and then lost its connection. Wait out its deadline.
        tokio::time::sleep(lease::RENEW_DEADLINE).await;
        match Scope::resolve(&client, config.namespace.as_deref()).await.namespaces {
            None => remove_finalizers(&client, Api::all(client.clone())).await?,
            Some(namespaces) => {
                for namespace in namespaces {
                    remove_finalizers(&client, Api::namespaced(client.clone(), &namespace)).await?;
                }
            }
        }
        Ok(hold_lease(LEASE_HOLD).await?)
    };
    tokio::time::timeout(UNINSTALL_TIMEOUT, work).await.map_err(|_| Error::Late)?
}

async fn remove_finalizers(client: &Client, engines: Api<DecisionEngine>) -> Result<(), kube::Error> {
    let mut page = ListParams::default().limit(PAGE);
    loop {
        let listed = match engines.list(&page).await {
            // The CRD is already deleted, so no engines remain.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            listed => listed?,
        };
        for engine in &listed.items {
            Box::pin(remove_finalizer(client, engine)).await?;
        }
        match listed.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => page = page.continue_token(&token),
            None => return Ok(()),
        }
    }
}

async fn remove_finalizer(client: &Client, engine: &DecisionEngine) -> Result<(), kube::Error> {
    let namespace = engine.namespace().unwrap_or_default();
    let name = engine.name_any();
    let api = Api::<DecisionEngine>::namespaced(client.clone(), &namespace);
    let mut found = Some(engine.clone());
    while let Some(patch) = found.as_ref().and_then(|engine| finalizers::patch(engine, false)) {
        match api.patch(&name, &PatchParams::default(), &Patch::Json::<()>(patch)).await {
            Ok(_) => {
                tracing::info!(
                    namespace,
                    name,
                    "removed the finalizer; deleting the engine will keep its topics"
                );
                return Ok(());
            }
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            // The engine was modified concurrently. Fetch it and retry.
            Err(kube::Error::Api(status)) if matches!(status.code, 409 | 422) => {
                found = api.get_opt(&name).await?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
