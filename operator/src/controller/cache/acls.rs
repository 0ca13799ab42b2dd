//! Verifies that the agents' Kafka credentials work and have the required ACLs.
//!
//! Checks run in the background, outside of reconciles: immediately when the credentials or topics change,
//! and periodically otherwise.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_kafka::{Connection, Right};
use decree_wire::position::EngineName;
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::backend::kafka::topics::{self, Clusters, Topics};
use crate::model::conditions::Alert;
use crate::remediation::backoff::Backoff;
use crate::remediation::detector::suspect::{Liveness, View};

/// Interval between checks after a success. ACLs can be revoked.
const HEALTHY_INTERVAL: Duration = Duration::from_secs(600);
/// Interval between checks while agents are unhealthy.
const UNHEALTHY_INTERVAL: Duration = Duration::from_secs(60);
/// Interval after a failed check, or when agents have just become unhealthy.
const RECHECK_DELAY: Duration = Duration::from_secs(10);
/// Maximum concurrent checks. Each opens its own Kafka client and closes it afterward.
const MAX_CONCURRENT_CHECKS: usize = 4;
/// Queue capacity. An engine that finds the queue full retries later.
const QUEUE_CAPACITY: usize = 64;
/// Attempts before brokers count as unreachable. A new connection to busy brokers can be slow, and they learn
/// of a new topic at different times.
const MAX_ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// An ACL check: the agents' credentials and the permissions that they need.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AclCheck {
    /// The agents' Kafka connection settings.
    pub connection: Connection,
    /// Existing topics, each with the required permissions.
    pub needs: Vec<(String, Vec<Right>)>,
}

/// The result of a check.
type CheckResult = Result<(), topics::Error>;
/// A queued check and its engine.
pub type QueuedCheck = (EngineName, AclCheck);

/// Schedules ACL checks and caches their results. Clones share state. Checks execute only while
/// [`AclChecker::run`] is running.
#[derive(Clone, Debug)]
pub struct AclChecker {
    engines: Arc<Mutex<HashMap<EngineName, CheckState>>>,
    queue: mpsc::Sender<QueuedCheck>,
}

#[derive(Debug)]
struct CheckState {
    /// A hash of the check. The check itself contains certificates, too large to keep for a thousand engines.
    hash: u64,
    /// Whether agents were unhealthy when the check was queued.
    unhealthy: bool,
    /// When the check finished. `None` while it is pending.
    since: Option<Instant>,
    /// The latest result, which may belong to the previous check.
    result: CheckResult,
    /// The backoff while the brokers are unreachable.
    backoff: Option<Backoff>,
}

impl AclChecker {
    /// Returns the checker and the receiver to pass to [`AclChecker::run`].
    pub fn new() -> (Self, mpsc::Receiver<QueuedCheck>) {
        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self { engines: Arc::default(), queue }, receiver)
    }

    /// Queues the check if it is due. Returns a requeue delay if one shorter than the default is needed.
    pub fn schedule(
        &self,
        name: &EngineName,
        check: &AclCheck,
        unhealthy: bool,
        now: Instant,
    ) -> Option<Duration> {
        let mut engines = self.engines.lock();
        let hash = fingerprint(check);
        let state = engines.get_mut(name);
        let due = state.as_ref().is_none_or(|state| state.is_due(hash, unhealthy, now));
        if due && self.queue.try_send((name.clone(), check.clone())).is_ok() {
            let backoff = state.as_ref().filter(|state| state.hash == hash).and_then(|state| state.backoff);
            let result = state.map_or(Ok(()), |state| std::mem::replace(&mut state.result, Ok(())));
            let denied = result.is_err();
            engines.insert(name.clone(), CheckState { hash, unhealthy, since: None, result, backoff });
            return denied.then_some(RECHECK_DELAY);
        }
        let Some(state) = state else { return Some(RECHECK_DELAY) };
        // Clear the flag on recovery, so that a relapse triggers an early check again.
        state.unhealthy &= unhealthy || state.backoff.is_some();
        (due || state.result.is_err()).then_some(RECHECK_DELAY)
    }

    /// The error from the engine's latest check, if it failed.
    pub(crate) fn last_error(&self, name: &EngineName) -> Option<topics::Error> {
        self.engines.lock().get(name)?.result.clone().err()
    }

    /// Drops the state of an engine that is gone or whose agents have no credentials to check.
    pub fn forget(&self, name: &EngineName) {
        self.engines.lock().remove(name);
    }

    /// Runs queued checks until `stop`, and sends an engine's name to `changed` when its result changes.
    pub async fn run(
        &self,
        queue: mpsc::Receiver<QueuedCheck>,
        clusters: Arc<dyn Clusters>,
        changed: mpsc::Sender<EngineName>,
        stop: CancellationToken,
    ) {
        let results = ReceiverStream::new(queue).map(|(name, check)| {
            let clusters = clusters.clone();
            let attempts = self.attempts(&name);
            async move {
                (name, fingerprint(&check), check_with_retries(&check, attempts, clusters.as_ref()).await)
            }
        });
        let mut results =
            Box::pin(results.buffer_unordered(MAX_CONCURRENT_CHECKS).take_until(stop.cancelled()));
        while let Some((name, hash, result)) = results.next().await {
            let is_changed = self.record_result(&name, hash, result, Instant::now());
            if is_changed && changed.try_send(name).is_err() {
                tracing::debug!("reconcile queue is full; dropping the trigger");
            }
        }
    }

    /// The number of attempts for the engine's check: only one if the brokers were already unreachable.
    fn attempts(&self, name: &EngineName) -> u32 {
        let backoff = self.engines.lock().get(name).and_then(|state| state.backoff);
        if backoff.is_some() { 1 } else { MAX_ATTEMPTS }
    }

    /// Stores a result and returns whether it changed.
    fn record_result(&self, name: &EngineName, hash: u64, result: CheckResult, now: Instant) -> bool {
        let mut engines = self.engines.lock();
        // Ignore the result of a superseded check.
        let Some(state) = engines.get_mut(name).filter(|state| state.hash == hash) else { return false };
        state.since = Some(now);
        let is_unreachable = matches!(result, Err(topics::Error::Unreachable(_)));
        state.backoff = is_unreachable.then(|| Backoff::after(state.backoff, now));
        let is_changed = !is_same(&state.result, &result);
        if is_changed {
            state.result = result;
        }
        is_changed
    }
}

impl CheckState {
    fn is_due(&self, hash: u64, unhealthy: bool, now: Instant) -> bool {
        let wait = match (&self.result, unhealthy, self.unhealthy) {
            (Err(_), ..) | (Ok(()), true, false) => RECHECK_DELAY,
            (Ok(()), true, true) => UNHEALTHY_INTERVAL,
            (Ok(()), false, _) => HEALTHY_INTERVAL,
        };
        // Back off from unreachable brokers, because those checks occupy slots that others need. Agents that
        // recover show that the outage is over.
        let has_recovered = self.unhealthy && !unhealthy;
        let is_backing_off =
            !has_recovered && self.backoff.is_some_and(|backoff| backoff.remaining(now).is_some());
        let waited = self.since.is_some_and(|since| now.saturating_duration_since(since) >= wait);
        self.hash != hash || (waited && !is_backing_off)
    }
}

/// Compares results by reason, because error texts vary by broker and include timings. The text for a missing
/// ACL is stable, so it is compared in full.
fn is_same(one: &CheckResult, other: &CheckResult) -> bool {
    match (one, other) {
        (Err(one), Err(other)) => {
            one == other || one.reason() == other.reason() && !matches!(other, topics::Error::Unauthorized(_))
        }
        (Ok(()), Ok(())) => true,
        (Ok(()), Err(_)) | (Err(_), Ok(())) => false,
    }
}

fn fingerprint(check: &AclCheck) -> u64 {
    let mut hasher = DefaultHasher::new();
    check.hash(&mut hasher);
    hasher.finish()
}

/// Whether any agent is not live or reports a persistent problem.
pub(crate) fn has_unhealthy_agents(view: &View) -> bool {
    view.agents.values().any(|agent| agent.liveness != Liveness::Live || !agent.lasting.is_empty())
}

async fn check_with_retries(check: &AclCheck, mut attempts: u32, clusters: &dyn Clusters) -> CheckResult {
    let cluster = clusters.at(&check.connection)?;
    loop {
        match check_topics(check, cluster.as_ref()).await {
            Err(topics::Error::Unreachable(_) | topics::Error::Missing(_)) if attempts > 1 => attempts -= 1,
            Err(error) if Alert::agents(&error).is_none() => {
                tracing::debug!(%error, "ACL check for the agents was inconclusive");
                return Ok(());
            }
            result => return result,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn check_topics(check: &AclCheck, cluster: &dyn Topics) -> CheckResult {
    for (topic, needed) in &check.needs {
        cluster.may(topic, needed).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::backend::kafka::topics::memory::MemoryTopics;
    use crate::backend::kafka::topics::{Error, NewTopic};

    fn name() -> EngineName {
        EngineName { namespace: "a".into(), name: "b".into() }
    }

    fn check(user: &str) -> AclCheck {
        let connection = Connection::plain(["a:1"], user);
        AclCheck { connection, needs: vec![("t".into(), vec![Right::Read, Right::Write])] }
    }

    /// Requests a check at each of these seconds and completes it immediately. Returns the seconds at which
    /// one was due.
    fn due(
        checker: &AclChecker,
        queued: &mut mpsc::Receiver<QueuedCheck>,
        result: &CheckResult,
        at: &[(u64, bool)],
    ) -> Vec<u64> {
        let start = Instant::now();
        let due = at.iter().filter(|(second, unhealthy)| {
            let now = start + Duration::from_secs(*second);
            checker.schedule(&name(), &check("x"), *unhealthy, now);
            let sent = queued.try_recv().is_ok();
            if sent {
                checker.record_result(&name(), fingerprint(&check("x")), result.clone(), now);
            }
            sent
        });
        due.map(|(second, _)| *second).collect()
    }

    #[test]
    fn checks_are_more_frequent_after_a_failure_or_while_agents_are_unhealthy() {
        let (checker, mut queued) = AclChecker::new();
        let healthy = [0, 5, 599, 600, 700].map(|second| (second, false));
        assert_eq!(due(&checker, &mut queued, &Ok(()), &healthy), [0, 600]);
        let (checker, mut queued) = AclChecker::new();
        let unhealthy = [(0, false), (9, true), (10, true), (69, true), (70, true), (80, false), (81, true)];
        assert_eq!(due(&checker, &mut queued, &Ok(()), &unhealthy), [0, 10, 70, 81]);
        let (checker, mut queued) = AclChecker::new();
        let denied = Err(Error::Unauthenticated("wrong".into()));
        assert_eq!(due(&checker, &mut queued, &denied, &[(0, false), (9, false), (10, false)]), [0, 10]);
    }

    #[test]
    fn checks_of_unreachable_brokers_back_off_until_the_agents_recover() {
        let (checker, mut queued) = AclChecker::new();
        let unreachable = Err(Error::Unreachable("no response".into()));
        assert_eq!(checker.attempts(&name()), MAX_ATTEMPTS);
        let unhealthy = [0, 9, 10, 29, 30, 69, 70].map(|second| (second, true));
        let at = [unhealthy.as_slice(), &[(80, false)]].concat();
        assert_eq!(due(&checker, &mut queued, &unreachable, &at), [0, 10, 30, 70, 80]);
        assert_eq!(checker.attempts(&name()), 1);
        checker.schedule(&name(), &check("y"), false, Instant::now());
        assert!(queued.try_recv().is_ok(), "new credentials are checked at once");
        assert_eq!(checker.attempts(&name()), MAX_ATTEMPTS);
    }

    #[test]
    fn new_credentials_are_checked_at_once_and_the_old_result_stays_meanwhile() {
        let (checker, mut queued) = AclChecker::new();
        let now = Instant::now();
        let denied = || Err(Error::Unauthenticated("wrong, after 312 ms".into()));
        assert_eq!(checker.schedule(&name(), &check("x"), false, now), None);
        assert!(checker.record_result(&name(), fingerprint(&check("x")), denied(), now));
        let repeated = Err(Error::Unauthenticated("wrong, after 7 ms".into()));
        assert!(
            !checker.record_result(&name(), fingerprint(&check("x")), repeated, now),
            "only the error text differs"
        );
        assert_eq!(
            checker.schedule(&name(), &check("x"), false, now),
            Some(RECHECK_DELAY),
            "a failed check is repeated soon"
        );
        checker.schedule(&name(), &check("y"), false, now);
        assert_eq!(checker.last_error(&name()), denied().err());
        assert!(
            !checker.record_result(&name(), fingerprint(&check("x")), denied(), now),
            "the check was superseded"
        );
        assert!(checker.record_result(&name(), fingerprint(&check("y")), Ok(()), now));
        assert_eq!(checker.last_error(&name()), None);
        assert_eq!(
            [queued.try_recv(), queued.try_recv()].map(|queued| queued.unwrap().1),
            ["x", "y"].map(check)
        );
    }

    #[derive(Debug)]
    struct SingleCluster(Arc<MemoryTopics>);

    impl Clusters for SingleCluster {
        fn at(&self, _: &Connection) -> Result<Arc<dyn Topics>, Error> {
            Ok(self.0.clone())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_missing_acl_and_its_restoration_each_trigger_a_reconcile() {
        let topics = Arc::new(MemoryTopics::default());
        topics.create("t", &NewTopic { replication: 1, config: BTreeMap::new() }).await.unwrap();
        topics.set_forbidden("t", Right::Write, true);
        let (checker, queued) = AclChecker::new();
        let (changed, mut triggers) = mpsc::channel(8);
        let stop = CancellationToken::new();
        let running = tokio::spawn({
            let checker = checker.clone();
            let clusters = Arc::new(SingleCluster(topics.clone()));
            let stop = stop.clone();
            async move { checker.run(queued, clusters, changed, stop).await }
        });
        checker.schedule(&name(), &check("x"), false, Instant::now());
        assert_eq!(triggers.recv().await, Some(name()));
        assert!(
            matches!(checker.last_error(&name()), Some(Error::Unauthorized(detail)) if detail.contains("WRITE on topic t"))
        );
        topics.set_forbidden("t", Right::Write, false);
        checker.schedule(&name(), &check("x"), false, Instant::now() + RECHECK_DELAY);
        assert_eq!(triggers.recv().await, Some(name()));
        assert_eq!(checker.last_error(&name()), None);
        stop.cancel();
        running.await.unwrap();
    }
}
