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
pub type Permits = Vec<OwnedSemaphorePermit>;

/// The concurrency limiter for all engines.
#[derive(Debug)]
pub struct QueryLimiter {
    failed: Arc<Semaphore>,
    doubtful: Arc<Semaphore>,
    /// Keyed by bootstrap servers. An entry lives as long as an engine references it.
    brokers: Mutex<HashMap<Vec<String>, Weak<Brokers>>>,
}

/// The reachability of one Kafka cluster, shared by all engines regardless of their credentials.
#[derive(Debug)]
pub struct Brokers {
    turns: Arc<Semaphore>,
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
        let [failed, doubtful] = [MAX_RETRYING, MAX_PROBING].map(|turns| Arc::new(Semaphore::new(turns)));
        Self { failed, doubtful, brokers: Mutex::default() }
    }
}

impl QueryLimiter {
    /// The shared state for the connection's bootstrap servers.
    pub fn brokers(&self, connection: &Connection) -> Arc<Brokers> {
        self.brokers_at(connection.bootstrap_servers.clone())
    }

    pub(crate) fn brokers_at(&self, mut servers: Vec<String>) -> Arc<Brokers> {
        servers.sort_unstable();
        let mut known = self.brokers.lock();
        if let Some(brokers) = known.get(&servers).and_then(Weak::upgrade) {
            return brokers;
        }
        known.retain(|_, brokers| brokers.strong_count() > 0);
        let (turns, reachability) =
            (Arc::new(Semaphore::new(MAX_PROBING_PER_CLUSTER)), Mutex::new(Reachability::Untested));
        let brokers = Arc::new(Brokers { turns, reachability });
        known.insert(servers, Arc::downgrade(&brokers));
        brokers
    }

    /// Tries to acquire permits to query these brokers. Set `failed` if the engine's last query failed.
    pub fn try_acquire(&self, brokers: &Brokers, failed: bool) -> Option<Permits> {
        let permits = |of: &[&Arc<Semaphore>]| {
            of.iter().map(|turns| Arc::clone(turns).try_acquire_owned().ok()).collect::<Option<Permits>>()
        };
        match (failed, &*brokers.reachability.lock()) {
            (true, _) => permits(&[&self.failed]),
            (false, Reachability::Responded) => permits(&[]),
            (false, Reachability::Untested | Reachability::Unreachable(_)) => {
                permits(&[&brokers.turns, &self.doubtful])
            }
        }
    }
}

impl Brokers {
    /// Records a query's result: the error if the brokers were unreachable, or `None` if they responded.
    pub fn record_reachability(&self, silence: Option<&topics::Error>) {
        *self.reachability.lock() =
            silence.map_or(Reachability::Responded, |error| Reachability::Unreachable(error.clone()));
    }

    /// The error from the last query, if the brokers were unreachable.
    #[must_use]
    pub fn unreachable_error(&self) -> Option<topics::Error> {
        match &*self.reachability.lock() {
            Reachability::Unreachable(error) => Some(error.clone()),
            Reachability::Untested | Reachability::Responded => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(server: &str, user: &str) -> Connection {
        Connection::plain([server], user)
    }

    #[test]
    fn one_answer_opens_the_way_for_all_and_a_silence_closes_it() {
        let turns = QueryLimiter::default();
        let brokers = turns.brokers(&at("a:1", "x"));
        assert!(Arc::ptr_eq(&brokers, &turns.brokers(&at("a:1", "y"))), "with whatever credentials");
        let first: Vec<_> = (0..5).map(|_| turns.try_acquire(&brokers, false)).collect();
        assert_eq!(first.iter().flatten().count(), MAX_PROBING_PER_CLUSTER);
        let other = turns.brokers(&at("b:1", "x"));
        assert!(turns.try_acquire(&other, false).is_some(), "others have turns of their own");
        brokers.record_reachability(None);
        assert_eq!(turns.try_acquire(&brokers, false).map(|permits| permits.len()), Some(0));
        brokers.record_reachability(Some(&topics::Error::Unreachable("away".into())));
        assert!(turns.try_acquire(&brokers, false).is_none() && brokers.unreachable_error().is_some());
        drop(first);
        assert!(turns.try_acquire(&brokers, false).is_some(), "somebody has to find out that they are back");
    }

    #[test]
    fn many_silent_clusters_leave_workers_to_others() {
        let turns = QueryLimiter::default();
        let brokers: Vec<_> = (0..100).map(|n| turns.brokers(&at(&format!("silent-{n}:1"), "x"))).collect();
        let asking: Vec<_> = brokers.iter().filter_map(|brokers| turns.try_acquire(brokers, false)).collect();
        let again: Vec<_> = brokers.iter().filter_map(|brokers| turns.try_acquire(brokers, true)).collect();
        assert_eq!((asking.len(), again.len()), (MAX_PROBING, MAX_RETRYING));
        let good = turns.brokers(&at("good:1", "x"));
        good.record_reachability(None);
        assert!(turns.try_acquire(&good, false).is_some());
        drop(brokers);
        turns.brokers(&at("new:1", "x"));
        assert_eq!(turns.brokers.lock().len(), 2, "what nobody names is forgotten");
    }
}
