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

#[doc(hidden)]
pub use crate::compat::controller_names::in_cache_acls::*;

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
    questions: mpsc::Sender<QueuedCheck>,
}

#[derive(Debug)]
struct CheckState {
    /// A hash of the check. The check itself contains certificates, too large to keep for a thousand engines.
    of: u64,
    /// Whether agents were unhealthy when the check was queued.
    doubted: bool,
    /// When the check finished. `None` while it is pending.
    since: Option<Instant>,
    /// The latest result, which may belong to the previous check.
    answer: CheckResult,
    /// The backoff while the brokers are unreachable.
    silence: Option<Backoff>,
}

impl AclChecker {
    /// Returns the checker and the receiver to pass to [`AclChecker::run`].
    #[must_use]
    pub fn new() -> (Self, mpsc::Receiver<QueuedCheck>) {
        let (questions, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self { engines: Arc::default(), questions }, receiver)
    }

    /// Queues the check if it is due. Returns a requeue delay if one shorter than the default is needed.
    pub fn schedule(
        &self,
        name: &EngineName,
        question: &AclCheck,
        doubted: bool,
        now: Instant,
    ) -> Option<Duration> {
        let (mut engines, of) = (self.engines.lock(), fingerprint(question));
        let known = engines.get_mut(name);
        let due = known.as_ref().is_none_or(|known| known.is_due(of, doubted, now));
        if due && self.questions.try_send((name.clone(), question.clone())).is_ok() {
            let silence = known.as_ref().and_then(|known| known.silence.filter(|_| known.of == of));
            let answer = known.map_or(Ok(()), |known| std::mem::replace(&mut known.answer, Ok(())));
            let refused = answer.is_err();
            engines.insert(name.clone(), CheckState { of, doubted, since: None, answer, silence });
            return refused.then_some(RECHECK_DELAY);
        }
        let Some(known) = known else { return Some(RECHECK_DELAY) };
        // Clear the flag on recovery, so that a relapse triggers an early check again.
        known.doubted &= doubted || known.silence.is_some();
        (due || known.answer.is_err()).then_some(RECHECK_DELAY)
    }

    /// The error from the engine's latest check, if it failed.
    #[must_use]
    pub fn last_error(&self, name: &EngineName) -> Option<topics::Error> {
        self.engines.lock().get(name)?.answer.clone().err()
    }

    /// Drops the state of an engine that is gone or whose agents have no credentials to check.
    pub fn forget(&self, name: &EngineName) {
        self.engines.lock().remove(name);
    }

    /// Runs queued checks until `stop`, and sends an engine's name to `changed` when its result changes.
    pub async fn run(
        &self,
        questions: mpsc::Receiver<QueuedCheck>,
        clusters: Arc<dyn Clusters>,
        changed: mpsc::Sender<EngineName>,
        stop: CancellationToken,
    ) {
        let answers = ReceiverStream::new(questions).map(|(name, question)| {
            let (clusters, tries) = (clusters.clone(), self.tries(&name));
            async move {
                (name, fingerprint(&question), check_with_retries(&question, tries, clusters.as_ref()).await)
            }
        });
        let mut answers =
            Box::pin(answers.buffer_unordered(MAX_CONCURRENT_CHECKS).take_until(stop.cancelled()));
        while let Some((name, of, answer)) = answers.next().await {
            let news = self.answered(&name, of, answer, Instant::now());
            if news && changed.try_send(name).is_err() {
                tracing::debug!("reconcile queue is full; dropping the trigger");
            }
        }
    }

    /// The number of attempts for the engine's check: only one if the brokers were already unreachable.
    fn tries(&self, name: &EngineName) -> u32 {
        let silence = self.engines.lock().get(name).and_then(|known| known.silence);
        if silence.is_some() { 1 } else { MAX_ATTEMPTS }
    }

    /// Stores a result and returns whether it changed.
    fn answered(&self, name: &EngineName, of: u64, answer: CheckResult, now: Instant) -> bool {
        let mut engines = self.engines.lock();
        // Ignore the result of a superseded check.
        let Some(known) = engines.get_mut(name).filter(|known| known.of == of) else { return false };
        known.since = Some(now);
        let silent = matches!(answer, Err(topics::Error::Unreachable(_)));
        known.silence = silent.then(|| Backoff::after(known.silence, now));
        let news = !is_same(&known.answer, &answer);
        if news {
            known.answer = answer;
        }
        news
    }
}

impl CheckState {
    fn is_due(&self, of: u64, doubted: bool, now: Instant) -> bool {
        let wait = match (&self.answer, doubted, self.doubted) {
            (Err(_), ..) | (Ok(()), true, false) => RECHECK_DELAY,
            (Ok(()), true, true) => UNHEALTHY_INTERVAL,
            (Ok(()), false, _) => HEALTHY_INTERVAL,
        };
        // Back off from unreachable brokers, because those checks occupy slots that others need. Agents that
        // recover show that the outage is over.
        let over = self.doubted && !doubted;
        let rests = !over && self.silence.is_some_and(|silence| silence.left(now).is_some());
        let waited = self.since.is_some_and(|since| now.saturating_duration_since(since) >= wait);
        self.of != of || (waited && !rests)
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

fn fingerprint(question: &AclCheck) -> u64 {
    let mut hasher = DefaultHasher::new();
    question.hash(&mut hasher);
    hasher.finish()
}

/// Whether any agent is not live or reports a persistent problem.
#[must_use]
pub fn has_unhealthy_agents(view: &View) -> bool {
    view.agents.values().any(|agent| agent.liveness != Liveness::Live || !agent.lasting.is_empty())
}

async fn check_with_retries(question: &AclCheck, mut tries: u32, clusters: &dyn Clusters) -> CheckResult {
    let cluster = clusters.at(&question.connection)?;
    loop {
        match check_topics(question, cluster.as_ref()).await {
            Err(topics::Error::Unreachable(_) | topics::Error::Missing(_)) if tries > 1 => tries -= 1,
            Err(error) if Alert::agents(&error).is_none() => {
                tracing::debug!(%error, "ACL check for the agents was inconclusive");
                return Ok(());
            }
            answer => return answer,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn check_topics(question: &AclCheck, cluster: &dyn Topics) -> CheckResult {
    for (topic, rights) in &question.needs {
        cluster.may(topic, rights).await?;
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

    fn question(user: &str) -> AclCheck {
        let connection = Connection::plain(["a:1"], user);
        AclCheck { connection, needs: vec![("t".into(), vec![Right::Read, Right::Write])] }
    }

    /// Requests a check at each of these seconds and completes it immediately. Returns the seconds at which
    /// one was due.
    fn due(
        rights: &AclChecker,
        asked: &mut mpsc::Receiver<QueuedCheck>,
        answer: &CheckResult,
        at: &[(u64, bool)],
    ) -> Vec<u64> {
        let start = Instant::now();
        let due = at.iter().filter(|(second, doubted)| {
            let now = start + Duration::from_secs(*second);
            rights.schedule(&name(), &question("x"), *doubted, now);
            let sent = asked.try_recv().is_ok();
            if sent {
                rights.answered(&name(), fingerprint(&question("x")), answer.clone(), now);
            }
            sent
        });
        due.map(|(second, _)| *second).collect()
    }

    #[test]
    fn what_is_good_is_asked_seldom_and_what_is_doubted_sooner() {
        let (rights, mut asked) = AclChecker::new();
        let well = [0, 5, 599, 600, 700].map(|second| (second, false));
        assert_eq!(due(&rights, &mut asked, &Ok(()), &well), [0, 600]);
        let (rights, mut asked) = AclChecker::new();
        let doubted = [(0, false), (9, true), (10, true), (69, true), (70, true), (80, false), (81, true)];
        assert_eq!(due(&rights, &mut asked, &Ok(()), &doubted), [0, 10, 70, 81]);
        let (rights, mut asked) = AclChecker::new();
        let refused = Err(Error::Unauthenticated("wrong".into()));
        assert_eq!(due(&rights, &mut asked, &refused, &[(0, false), (9, false), (10, false)]), [0, 10]);
    }

    #[test]
    fn brokers_that_are_silent_are_asked_ever_more_seldom_until_agents_are_well() {
        let (rights, mut asked) = AclChecker::new();
        let silent = Err(Error::Unreachable("no answer".into()));
        assert_eq!(rights.tries(&name()), MAX_ATTEMPTS);
        let doubted = [0, 9, 10, 29, 30, 69, 70].map(|second| (second, true));
        let at = [doubted.as_slice(), &[(80, false)]].concat();
        assert_eq!(due(&rights, &mut asked, &silent, &at), [0, 10, 30, 70, 80]);
        assert_eq!(rights.tries(&name()), 1);
        rights.schedule(&name(), &question("y"), false, Instant::now());
        assert!(asked.try_recv().is_ok(), "other credentials are asked about at once");
        assert_eq!(rights.tries(&name()), MAX_ATTEMPTS);
    }

    #[test]
    fn other_credentials_are_asked_about_at_once_and_the_answer_of_before_stays_until_then() {
        let ((rights, mut asked), now) = (AclChecker::new(), Instant::now());
        let refused = || Err(Error::Unauthenticated("wrong, after 312 ms".into()));
        assert_eq!(rights.schedule(&name(), &question("x"), false, now), None);
        assert!(rights.answered(&name(), fingerprint(&question("x")), refused(), now));
        let again = Err(Error::Unauthenticated("wrong, after 7 ms".into()));
        assert!(!rights.answered(&name(), fingerprint(&question("x")), again, now), "in other words");
        assert_eq!(
            rights.schedule(&name(), &question("x"), false, now),
            Some(RECHECK_DELAY),
            "a person mends it"
        );
        rights.schedule(&name(), &question("y"), false, now);
        assert_eq!(rights.last_error(&name()), refused().err());
        assert!(
            !rights.answered(&name(), fingerprint(&question("x")), refused(), now),
            "nobody asks that any more"
        );
        assert!(rights.answered(&name(), fingerprint(&question("y")), Ok(()), now));
        assert_eq!(rights.last_error(&name()), None);
        assert_eq!(
            [asked.try_recv(), asked.try_recv()].map(|asked| asked.unwrap().1),
            ["x", "y"].map(question)
        );
    }

    #[derive(Debug)]
    struct One(Arc<MemoryTopics>);

    impl Clusters for One {
        fn at(&self, _: &Connection) -> Result<Arc<dyn Topics>, Error> {
            Ok(self.0.clone())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_missing_right_is_told_and_so_is_its_return() {
        let topics = Arc::new(MemoryTopics::default());
        topics.create("t", &NewTopic { replication: 1, config: BTreeMap::new() }).await.unwrap();
        topics.set_forbidden("t", Right::Write, true);
        let (rights, asked) = AclChecker::new();
        let (changed, mut news) = mpsc::channel(8);
        let stop = CancellationToken::new();
        let running = tokio::spawn({
            let (rights, clusters, stop) = (rights.clone(), Arc::new(One(topics.clone())), stop.clone());
            async move { rights.run(asked, clusters, changed, stop).await }
        });
        rights.schedule(&name(), &question("x"), false, Instant::now());
        assert_eq!(news.recv().await, Some(name()));
        assert!(
            matches!(rights.last_error(&name()), Some(Error::Unauthorized(why)) if why.contains("WRITE on topic t"))
        );
        topics.set_forbidden("t", Right::Write, false);
        rights.schedule(&name(), &question("x"), false, Instant::now() + RECHECK_DELAY);
        assert_eq!(news.recv().await, Some(name()));
        assert_eq!(rights.last_error(&name()), None);
        stop.cancel();
        running.await.unwrap();
    }
}
