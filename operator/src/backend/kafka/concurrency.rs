//! Concurrency limits for Kafka queries.
//!
//! Queries to unresponsive brokers must not occupy every reconcile worker, or an outage of one Kafka cluster
//! would delay the engines of all others.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use decree_kafka::Connection;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::backend::kafka::topics;

/// Maximum concurrent queries by engines whose last query failed.
const MAX_RETRYING: usize = 16;
/// Maximum concurrent queries by other engines to brokers that are untested or were last unreachable.
const MAX_PROBING: usize = 16;
/// How many of those may go to the same brokers. The result is shared among their engines.
const MAX_PROBING_PER_CLUSTER: usize = 4;

/// Permission to query Kafka, released on drop.
pub(crate) type Permits = Vec<OwnedSemaphorePermit>;

/// The concurrency limiter for all engines.
#[derive(Debug)]
pub(crate) struct QueryLimiter {
    retrying: Arc<Semaphore>,
    probing: Arc<Semaphore>,
    /// Keyed by bootstrap servers. An entry lives as long as an engine references it.
    brokers: Mutex<HashMap<Vec<String>, Weak<Brokers>>>,
}

/// The reachability of one Kafka cluster, shared by all engines regardless of their credentials.
#[derive(Debug)]
pub(crate) struct Brokers {
    probes: Arc<Semaphore>,
    reachability: Mutex<Reachability>,
}

/// The result of the last query by any engine.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Reachability {
    /// There has been no query since the operator started.
    Untested,
    /// The brokers responded, possibly with an error.
    Responded,
    /// The brokers did not respond.
    Unreachable(topics::Error),
}

impl Default for QueryLimiter {
    fn default() -> Self {
        let [retrying, probing] = [MAX_RETRYING, MAX_PROBING].map(|max| Arc::new(Semaphore::new(max)));
        Self { retrying, probing, brokers: Mutex::default() }
    }
}

impl QueryLimiter {
    /// The shared state for the connection's bootstrap servers.
    pub(crate) fn brokers(&self, connection: &Connection) -> Arc<Brokers> {
        self.brokers_at(connection.bootstrap_servers.clone())
    }

    pub(crate) fn brokers_at(&self, mut servers: Vec<String>) -> Arc<Brokers> {
        servers.sort_unstable();
        let mut clusters = self.brokers.lock();
        if let Some(brokers) = clusters.get(&servers).and_then(Weak::upgrade) {
            return brokers;
        }
        clusters.retain(|_, brokers| brokers.strong_count() > 0);
        let probes = Arc::new(Semaphore::new(MAX_PROBING_PER_CLUSTER));
        let reachability = Mutex::new(Reachability::Untested);
        let brokers = Arc::new(Brokers { probes, reachability });
        clusters.insert(servers, Arc::downgrade(&brokers));
        brokers
    }

    /// Tries to acquire permits to query these brokers. Set `failed` if the engine's last query failed.
    pub(crate) fn try_acquire(&self, brokers: &Brokers, failed: bool) -> Option<Permits> {
        let permits = |semaphores: &[&Arc<Semaphore>]| {
            semaphores
                .iter()
                .map(|semaphore| Arc::clone(semaphore).try_acquire_owned().ok())
                .collect::<Option<Permits>>()
        };
        match (failed, &*brokers.reachability.lock()) {
            (true, _) => permits(&[&self.retrying]),
            (false, Reachability::Responded) => permits(&[]),
            (false, Reachability::Untested | Reachability::Unreachable(_)) => {
                permits(&[&brokers.probes, &self.probing])
            }
        }
    }
}

impl Brokers {
    /// Records a query's result: the error if the brokers were unreachable, or `None` if they responded.
    pub(crate) fn record_reachability(&self, error: Option<&topics::Error>) {
        *self.reachability.lock() =
            error.map_or(Reachability::Responded, |error| Reachability::Unreachable(error.clone()));
    }

    /// The error from the last query, if the brokers were unreachable.
    pub(crate) fn unreachable_error(&self) -> Option<topics::Error> {
        match &*self.reachability.lock() {
            Reachability::Unreachable(error) => Some(error.clone()),
            Reachability::Untested | Reachability::Responded => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(server: &str, user: &str) -> Connection {
        Connection::plain([server], user)
    }

    #[test]
    fn a_response_lifts_the_probing_limit_and_a_timeout_restores_it() {
        let limiter = QueryLimiter::default();
        let brokers = limiter.brokers(&connection("a:1", "x"));
        assert!(
            Arc::ptr_eq(&brokers, &limiter.brokers(&connection("a:1", "y"))),
            "credentials do not matter"
        );
        let first: Vec<_> = (0..5).map(|_| limiter.try_acquire(&brokers, false)).collect();
        assert_eq!(first.iter().flatten().count(), MAX_PROBING_PER_CLUSTER);
        let other = limiter.brokers(&connection("b:1", "x"));
        assert!(limiter.try_acquire(&other, false).is_some(), "each cluster has its own permits");
        brokers.record_reachability(None);
        assert_eq!(limiter.try_acquire(&brokers, false).map(|permits| permits.len()), Some(0));
        brokers.record_reachability(Some(&topics::Error::Unreachable("timed out".into())));
        assert!(limiter.try_acquire(&brokers, false).is_none() && brokers.unreachable_error().is_some());
        drop(first);
        assert!(limiter.try_acquire(&brokers, false).is_some(), "released permits allow new probes");
    }

    #[test]
    fn many_unreachable_clusters_do_not_block_a_reachable_one() {
        let limiter = QueryLimiter::default();
        let brokers: Vec<_> =
            (0..100).map(|n| limiter.brokers(&connection(&format!("silent-{n}:1"), "x"))).collect();
        let probing: Vec<_> =
            brokers.iter().filter_map(|brokers| limiter.try_acquire(brokers, false)).collect();
        let retrying: Vec<_> =
            brokers.iter().filter_map(|brokers| limiter.try_acquire(brokers, true)).collect();
        assert_eq!((probing.len(), retrying.len()), (MAX_PROBING, MAX_RETRYING));
        let good = limiter.brokers(&connection("good:1", "x"));
        good.record_reachability(None);
        assert!(limiter.try_acquire(&good, false).is_some());
        drop(brokers);
        limiter.brokers(&connection("new:1", "x"));
        assert_eq!(limiter.brokers.lock().len(), 2, "unreferenced clusters are dropped");
    }
}
