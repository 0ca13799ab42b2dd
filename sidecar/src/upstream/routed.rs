//! The connections for calls that the hook has routed. They follow the application's trust and its client's proxy.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::SystemTime;

use decree_tls::ProxyConnector;
use http::Uri;
use parking_lot::Mutex;

use super::client::Upstream;
use super::error::Error;
use super::pool::Pool;
use crate::hook::trust;
use crate::util::https::{self, HttpsClient};

/// Limit on the pools. Some applications use another proxy for each call.
const MAX_POOLS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct RoutedClients {
    /// The hook's status directory.
    pub(super) directory: OnceLock<PathBuf>,
    /// When the hook wrote the certificates that the pools trust, and the pools by upstream and proxy.
    pools: Mutex<(Option<SystemTime>, HashMap<PoolKey, Pool>)>,
}

type PoolKey = (String, Option<String>);

impl RoutedClients {
    /// The client for an `https` call with the settings of `upstream`.
    pub(super) fn client(
        &self,
        upstream: &Upstream,
        url: &Uri,
        proxy: Option<String>,
    ) -> Result<HttpsClient, Error> {
        let directory = self.directory.get();
        let written = directory.and_then(|directory| trust::written(directory));
        let (trusted_at, pools) = &mut *self.pools.lock();
        if std::mem::replace(trusted_at, written) != written || pools.len() > MAX_POOLS {
            pools.clear();
        }
        let key = (upstream.config.settings.name.clone(), proxy);
        if let Some(pool) = pools.get(&key) {
            return Ok(pool.client());
        }
        let tcp = match key.1.clone() {
            Some(proxy) if !upstream.config.egress.use_proxy => ProxyConnector::through(proxy),
            _ => upstream.config.tcp(),
        };
        // An upstream with a CA of its own trusts no other.
        let directory = directory.filter(|_| upstream.config.tls.ca.is_none());
        let further = directory.map(|directory| trust::certificates(directory)).unwrap_or_default();
        let connector = https::connector_trusting(url, &upstream.config.tls, further, tcp);
        Ok(pools.entry(key).or_insert(Pool::new(connector.map_err(Error::Failed)?)).client())
    }

    /// Call it when an upstream's settings have changed.
    pub(super) fn clear(&self) {
        self.pools.lock().1.clear();
    }
}
