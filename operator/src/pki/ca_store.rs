//! Stores a CA in a Secret shared by all operator replicas. The leader performs renewals and rotations.

use std::time::{Duration, SystemTime};

use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::time::timeout;

use super::ca::{self, Material};
use super::profile::Profile;
use super::rotation::{self, Plan, PlanInputs};
use super::secret;
use crate::kubernetes::lease::Leadership;

/// Timeout for one API request. The client's own retries would take much longer.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A failure to read or update the certificate Secret.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API request failed.
    #[error("cannot read or update certificate Secret {0}")]
    Secret(String, #[source] kube::Error),
    /// The Secret was deleted.
    #[error("certificate Secret {0} does not exist; reinstall the chart with helm upgrade")]
    Gone(String),
    /// Certificate generation failed.
    #[error(transparent)]
    Authority(#[from] ca::Error),
    /// The request to the API server timed out.
    #[error("cannot read or update certificate Secret {0}: no response within {REQUEST_TIMEOUT:?}")]
    TooSlow(String),
}

/// A CA stored in a Secret.
#[derive(Clone)]
pub(crate) struct CaStore {
    client: Client,
    namespace: String,
    name: String,
    profile: Profile,
    leadership: Leadership,
}

impl CaStore {
    /// Uses the existing Secret `name`. The operator never creates it.
    pub(crate) fn new(
        client: Client,
        namespace: String,
        name: String,
        profile: Profile,
        leadership: Leadership,
    ) -> Self {
        Self { client, namespace, name, profile, leadership }
    }

    /// The Secrets API for the Secret's namespace.
    pub(crate) fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// The Secret's name.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Fetches the Secret from the API server.
    ///
    /// # Errors
    /// Fails if the Secret does not exist, or the request fails or times out.
    pub(crate) async fn fetch(&self) -> Result<Secret, Error> {
        let found = timeout(REQUEST_TIMEOUT, self.secrets().get(&self.name)).await;
        let found = found.map_err(|_| Error::TooSlow(self.name.clone()))?;
        found.map_err(|source| match source {
            kube::Error::Api(status) if status.is_not_found() => Error::Gone(self.name.clone()),
            source => Error::Secret(self.name.clone(), source),
        })
    }

    /// Returns the Secret's certificates. The leader first performs any due renewal or rotation step.
    ///
    /// Returns `None` if another replica is about to write them. `in_use` is the material currently in use, and
    /// `trusted` is how long the complete CA bundle has been trusted.
    ///
    /// # Errors
    /// Fails if certificates cannot be generated or stored.
    pub(crate) async fn reconcile(
        &self,
        stored: Secret,
        in_use: Option<&Material>,
        trusted: Option<Duration>,
    ) -> Result<Option<Material>, Error> {
        // Refill an emptied Secret with the material in use, which clients already trust.
        let read = secret::read(&stored);
        let emptied = read.is_none();
        let Some(found) = read.or_else(|| in_use.cloned()) else {
            return if self.leadership.is_leader() {
                self.write(stored, self.generate(None, &Plan::Found("no CA exists"))?).await
            } else {
                Ok(None)
            };
        };
        if !self.leadership.is_leader() {
            return Ok(Some(found));
        }
        let now = SystemTime::now();
        let rotation_requested = secret::rotation_requested(&stored);
        let inputs = PlanInputs { profile: &self.profile, asked: rotation_requested, trusted, now };
        match rotation::plan(Some(&found), &inputs) {
            Plan::Keep if emptied => self.write(stored, found).await,
            Plan::Keep => Ok(Some(found)),
            plan => self.write(stored, self.generate(Some(&found), &plan)?).await,
        }
    }

    fn generate(&self, old: Option<&Material>, plan: &Plan) -> Result<Material, Error> {
        tracing::info!(secret = self.name, ?plan, "updating certificates");
        Ok(plan.apply(old, &self.profile, SystemTime::now())?)
    }

    /// Writes `material` to the Secret. Returns `None` on a write conflict.
    async fn write(&self, stored: Secret, material: Material) -> Result<Option<Material>, Error> {
        let api = self.secrets();
        let filled = secret::with_material(stored, &material);
        let parameters = PostParams::default();
        let replaced = timeout(REQUEST_TIMEOUT, api.replace(&self.name, &parameters, &filled));
        match replaced.await.map_err(|_| Error::TooSlow(self.name.clone()))? {
            Ok(_) => Ok(Some(material)),
            // Another writer won. The watch will deliver its version.
            Err(kube::Error::Api(status)) if status.is_conflict() => Ok(None),
            Err(error) => Err(Error::Secret(self.name.clone(), error)),
        }
    }
}
