//! The connections to one upstream, which are replaced regularly.
//!
//! A Kubernetes Service chooses a pod for each connection, not for each request. Under steady load no connection becomes
//! idle, so a pod that is added would otherwise get no calls.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::util::https::{self, Connector, HttpsClient};

/// How long a connection takes new calls. One that is under way is not interrupted.
const MAX_AGE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Pool {
    connector: Connector,
    /// The client for new calls, and when it was created.
    current: Mutex<(HttpsClient, Instant)>,
}

impl Pool {
    pub(super) fn new(connector: Connector) -> Self {
        let current = Mutex::new((https::pooled(connector.clone()), Instant::now()));
        Self { connector, current }
    }

    /// The client for one call.
    pub(super) fn client(&self) -> HttpsClient {
        let (client, created) = &mut *self.current.lock();
        if created.elapsed() >= MAX_AGE {
            *client = https::pooled(self.connector.clone());
            *created = Instant::now();
        }
        client.clone()
    }

    /// Replaces the connections, because one leads to a failed pod. Returns a client that opens a connection of its own.
    pub(super) fn renew(&self) -> HttpsClient {
        *self.current.lock() = (https::pooled(self.connector.clone()), Instant::now());
        https::pooled(self.connector.clone())
    }
}
