//! Cache of the Secrets that engines reference. They are read individually, because a watch would require
//! RBAC permission to list all Secrets.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client};
use parking_lot::Mutex;

use crate::model::credentials::{self, Data};

/// How long a cached Secret is used.
const CACHE_TTL: Duration = Duration::from_secs(55);
/// Entries that have not been refreshed for this long are evicted.
const EVICT_AFTER: Duration = Duration::from_secs(600);

/// When a Secret was read, and its data if it existed.
type CachedSecret = (Instant, Option<Data>);

/// Recently read Secrets.
#[derive(Debug, Default)]
pub struct Secrets {
    /// Keyed by namespace and name.
    entries: Mutex<HashMap<(String, String), CachedSecret>>,
}

impl Secrets {
    /// Returns the named Secrets of a namespace. Set `refresh` to bypass the cache.
    ///
    /// # Errors
    /// Fails if a Secret cannot be read. A missing Secret is not an error.
    pub async fn get(
        &self,
        client: &Client,
        namespace: &str,
        names: BTreeSet<String>,
        refresh: bool,
    ) -> Result<credentials::Secrets, kube::Error> {
        let mut secrets = credentials::Secrets::new();
        for name in names {
            let key = (namespace.to_owned(), name.clone());
            let data = match self.cached(&key) {
                Some(data) if !refresh => data,
                _ => {
                    let secret = Api::<Secret>::namespaced(client.clone(), namespace).get_opt(&name).await?;
                    let data = secret.map(|secret| {
                        let data = secret.data.unwrap_or_default().into_iter();
                        data.map(|(key, value)| (key, value.0)).collect()
                    });
                    self.store(key, data, Instant::now())
                }
            };
            secrets.insert(name, data);
        }
        Ok(secrets)
    }

    fn cached(&self, key: &(String, String)) -> Option<Option<Data>> {
        let entries = self.entries.lock();
        let (at, data) = entries.get(key)?;
        // Treat a missing or empty Secret as a cache miss, because it may be about to be created or filled.
        let data = data.as_ref().filter(|data| !data.is_empty() && at.elapsed() < CACHE_TTL);
        data.map(|data| Some(data.clone()))
    }

    fn store(&self, key: (String, String), data: Option<Data>, now: Instant) -> Option<Data> {
        let mut entries = self.entries.lock();
        entries.retain(|_, (at, _)| now.saturating_duration_since(*at) < EVICT_AFTER);
        entries.insert(key, (now, data.clone()));
        data
    }
}
