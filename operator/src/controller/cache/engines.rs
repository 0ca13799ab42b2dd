//! Per-engine state cached between reconciles. It lives in memory only and is safe to lose.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBuilder};
use decree_crds::engine::status::TopicStatus;
use decree_kafka::Connection;
use decree_wire::position::EngineName;
use decree_wire::settings::Settings;
use parking_lot::Mutex;

use super::writes::{PROGRESS_INTERVAL, Writes};
use crate::backend::kafka::concurrency::{Brokers, Permits, QueryLimiter};
use crate::backend::kafka::topics::Topics;
use crate::backend::log::{Config, Error, Scan, Topic};
use crate::remediation::history::EvictionHistory;

/// Interval between topic checks for a provisioned engine.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between checks while the engine has a problem.
const PROBLEM_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum backoff after a failed Kafka query.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
const QUERY_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_secs(2))
    .with_max_delay(MAX_BACKOFF)
    .with_max_times(5);
/// How long a transient status is suppressed. It is written if it lasts longer.
const TRANSIENT_STATUS_GRACE: Duration = Duration::from_secs(30);
/// How long an appended but unread settings entry blocks the next append.
const UNREAD_SETTINGS_GRACE: Duration = Duration::from_secs(60);

/// The observed state of an engine's topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedTopics {
    /// Number of brokers in the cluster.
    pub brokers: usize,
    /// The earliest position that the log retains.
    pub start: u64,
    /// The log topic, and the result of scanning it for its first settings entry.
    pub log: Option<(Topic, Scan)>,
    /// The heartbeats topic.
    pub heartbeats: Option<Topic>,
    /// All other topics, by name. `None` for a topic that does not exist.
    pub mirrored: BTreeMap<String, Option<Topic>>,
}

impl ObservedTopics {
    /// Whether any topic is missing.
    fn lacks(&self) -> bool {
        self.log.is_none() || self.heartbeats.is_none() || self.mirrored.values().any(Option::is_none)
    }

    /// Drops topic configuration that is not `wanted`. Brokers report about forty entries per topic, and this
    /// value is cached for every engine.
    #[must_use]
    pub fn retain_config(mut self, wanted: impl Fn(&str) -> bool) -> Self {
        for topic in self.topics() {
            Arc::make_mut(&mut topic.config).retain(|key, _| wanted(key));
        }
        self
    }

    fn topics(&mut self) -> impl Iterator<Item = &mut Topic> {
        let log = self.log.as_mut().map(|(topic, _)| topic);
        log.into_iter().chain(&mut self.heartbeats).chain(self.mirrored.values_mut().flatten())
    }
}

/// Progress of a scan for settings entries, starting from the one that the status records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SettingsScan {
    /// The last entry found, and its position.
    pub last: Option<(u64, Box<Settings>)>,
    /// The position at which to resume.
    pub next: u64,
    /// Whether the scan reached the end of the log.
    pub end: bool,
    /// The parse error, if an entry has a format that this build does not support.
    pub unreadable: Option<String>,
}

impl SettingsScan {
    fn take(&mut self, scan: Scan) {
        match scan {
            Scan::Settings { position, settings } => {
                self.last = Some((position, settings));
                (self.next, self.end) = (position + 1, false);
            }
            Scan::Unreadable(reason) => self.unreadable = Some(reason),
            Scan::None { next } => (self.next, self.end) = (next, true),
            Scan::Unfinished { next, .. } => (self.next, self.end) = (next, false),
        }
    }
}

/// The operator's recent attempts to trim the log topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrimAttempts {
    /// The time since it last tried to delete records.
    pub(crate) since_deletion: Option<Duration>,
    /// Why that failed, if it did.
    pub(crate) failure: Option<Error>,
    /// The time since it last tried to append the effective settings again.
    pub(crate) since_renewal: Option<Duration>,
}

/// A request to create the log topic. The brokers may have created it even if no response arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateRequest {
    servers: Vec<String>,
    /// The topic ID in the status at the time. The request is obsolete once the status records another.
    remembered: Option<String>,
}

impl CreateRequest {
    /// A request to these brokers by an engine whose status records `remembered`.
    #[must_use]
    pub fn new(connection: &Connection, remembered: Option<&TopicStatus>) -> Self {
        let servers = connection.bootstrap_servers.clone();
        Self { servers, remembered: remembered.map(|topic| topic.id.clone()) }
    }
}

/// The result of inspecting an engine's topics.
pub type TopicsResult = Result<ObservedTopics, Error>;

/// Retry delay when the concurrency limit is reached.
const PERMIT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Whether an engine may query Kafka now.
#[derive(Debug)]
pub enum QueryPermit {
    /// It may, for as long as it holds these permits.
    Ask(Permits),
    /// The concurrency limit is reached. Holds the last response, if any.
    Later(Option<TopicsResult>),
}

/// The reconcile cache for all engines. Entries are boxed because about half of a hash table's slots are
/// empty.
#[derive(Debug, Default)]
pub struct EngineCache {
    turns: QueryLimiter,
    engines: Mutex<HashMap<EngineName, Box<CacheEntry>>>,
    /// Kept separately because eviction history must survive a new spec generation.
    care: Mutex<HashMap<EngineName, Box<EvictionHistory>>>,
    configs: ConfigInterner,
}

/// Interns topic configurations. Most topics share one of a few, and a thousand copies would take 2 MB.
#[derive(Debug, Default)]
struct ConfigInterner(Mutex<Vec<Arc<Config>>>);

impl ConfigInterner {
    /// Returns the shared instance that equals `config`.
    fn one(&self, config: &Arc<Config>) -> Arc<Config> {
        let mut all = self.0.lock();
        if let Some(known) = all.iter().find(|known| *known == config) {
            return known.clone();
        }
        all.retain(|known| Arc::strong_count(known) > 1);
        all.push(config.clone());
        config.clone()
    }
}

#[derive(Debug, Default)]
struct CacheEntry {
    /// The UID and generation that this entry describes. A change resets the entry.
    of: (String, i64),
    connection: Option<Connection>,
    brokers: Option<Arc<Brokers>>,
    cluster: Option<Arc<dyn Topics>>,
    answer: Option<TopicsResult>,
    next: Option<Instant>,
    failures: usize,
    /// Whether the last reconcile failed.
    failed: bool,
    /// When the status became transient.
    passes: Option<Instant>,
    writes: Writes,
    /// The settings scan, and the log epoch that it belongs to.
    read: Option<(String, SettingsScan)>,
    /// The scan for a group's first settings entry, and the log epoch that it belongs to.
    first: Option<(String, Scan)>,
    /// When a settings entry was appended that has not been read back yet.
    unread: Option<Instant>,
    /// The last request to create the log topic. If this is lost, the topic counts as preexisting and is not
    /// deleted with the engine.
    asked: Option<CreateRequest>,
    /// When records were last to be deleted from the log topic, and the error if that failed.
    trimmed: Option<(Instant, Option<Error>)>,
    /// When the effective settings were last to be appended again.
    renewed: Option<Instant>,
    /// The topics and keys of preferred settings that the brokers do not support.
    unsupported: Vec<(String, String)>,
}

impl EngineCache {
    /// Tries to acquire permits for a Kafka query.
    pub fn try_acquire_query(&self, name: &EngineName, now: Instant) -> QueryPermit {
        let mut engines = self.engines.lock();
        let engine = engines.entry(name.clone()).or_default();
        let Some(brokers) = engine.brokers.clone() else { return QueryPermit::Ask(Permits::new()) };
        if let Some(permits) = self.turns.try_acquire(&brokers, engine.failures > 0) {
            return QueryPermit::Ask(permits);
        }
        match brokers.unreachable_error().filter(|_| engine.failures == 0) {
            // These brokers did not respond to other engines, so assume the same for this one.
            Some(silence) => engine.answered(Err(silence), now),
            None => engine.next = Some(now + PERMIT_RETRY_DELAY),
        }
        QueryPermit::Later(engine.answer.clone())
    }

    /// Returns whether this UID and generation are new, and resets the entry if so.
    pub fn observe_generation(&self, name: &EngineName, of: &(String, i64)) -> bool {
        let mut engines = self.engines.lock();
        let engine = engines.entry(name.clone()).or_default();
        if engine.of == *of {
            return false;
        }
        // Keep the client open until the next query, which probably goes to the same cluster.
        **engine = CacheEntry {
            of: of.clone(),
            brokers: engine.brokers.take(),
            cluster: engine.cluster.take(),
            writes: engine.writes,
            // A create request survives a spec change, but does not carry over to a recreated engine.
            asked: engine.asked.take().filter(|_| engine.of.0 == of.0),
            ..CacheEntry::default()
        };
        engine.writes.progress = None;
        true
    }

    /// Records a failed reconcile, and returns whether the previous one also failed.
    pub fn record_failure(&self, name: &EngineName) -> bool {
        std::mem::replace(&mut self.engines.lock().entry(name.clone()).or_default().failed, true)
    }

    /// Records a successful reconcile.
    pub fn record_success(&self, name: &EngineName) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.failed = false;
        }
    }

    /// Records the engine's Kafka connection settings. A change makes the next query due immediately.
    pub fn set_connection(&self, name: &EngineName, connection: &Connection) {
        let mut engines = self.engines.lock();
        let engine = engines.entry(name.clone()).or_default();
        if engine.connection.as_ref() != Some(connection) {
            engine.brokers = Some(self.turns.brokers(connection));
            let known = engine.connection.replace(connection.clone()).is_some();
            if known {
                (engine.next, engine.failures) = (None, 0);
            }
        }
    }

    /// Makes a Pulsar engine's queries subject to the concurrency limit.
    pub(crate) fn uses_brokers(&self, name: &EngineName, url: &str) {
        self.engines.lock().entry(name.clone()).or_default().brokers =
            Some(self.turns.brokers_at(vec![url.to_owned()]));
    }

    /// Whether Kafka rejected the operator's credentials, in which case they should be read again.
    pub fn has_credential_error(&self, name: &EngineName) -> bool {
        let engines = self.engines.lock();
        let answer = engines.get(name).and_then(|engine| engine.answer.as_ref());
        matches!(answer, Some(Err(error)) if error.is_credential_error())
    }

    /// The cached Kafka response, unless the next query is due.
    pub fn cached_topics(&self, name: &EngineName, now: Instant) -> Option<TopicsResult> {
        let engines = self.engines.lock();
        let engine = engines.get(name)?;
        let fresh = engine.next.is_some_and(|next| now < next);
        engine.answer.clone().filter(|_| fresh)
    }

    /// The cached scan for the first settings entry of this topic ID. Trimming may delete that entry, but it
    /// still identifies the log's owner.
    pub fn cached_scan(&self, name: &EngineName, id: &str) -> Option<Scan> {
        match self.engines.lock().get(name)?.answer.as_ref()? {
            Ok(ObservedTopics { log: Some((topic, scan)), .. }) if topic.id == id => Some(scan.clone()),
            Ok(_) | Err(_) => None,
        }
    }

    /// Whether `version` is at least as recent as our last write.
    pub fn is_current(&self, name: &EngineName, version: &str) -> bool {
        self.engines.lock().get(name).is_none_or(|entry| entry.writes.is_current(version))
    }

    /// Records the resource version that a write to the engine produced.
    pub fn record_write(&self, name: &EngineName, version: &str) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.writes.record(version);
        }
    }

    /// The scan so far for the first settings entry of a group's log in epoch `id`.
    pub fn first_settings_scan(&self, name: &EngineName, id: &str) -> Option<Scan> {
        let engines = self.engines.lock();
        let (of, first) = engines.get(name)?.first.as_ref()?;
        (of == id).then(|| first.clone())
    }

    /// Records a scan for the first settings entry of a group's log.
    pub fn record_first_settings_scan(&self, name: &EngineName, id: &str, first: Scan) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.first = Some((id.to_owned(), first));
        }
    }

    /// Schedules the next periodic check for a Raft engine that does not query Kafka.
    pub fn schedule_resync(&self, name: &EngineName, now: Instant) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.next = engine.next.filter(|next| *next > now).or(Some(now + RESYNC_INTERVAL));
        }
    }

    /// Progress of the settings scan in epoch `id`.
    pub fn settings_scan(&self, name: &EngineName, id: &str) -> Option<SettingsScan> {
        let engines = self.engines.lock();
        let (of, read) = engines.get(name)?.read.as_ref()?;
        (of == id).then(|| read.clone())
    }

    /// Advances the settings scan.
    pub fn advance_settings_scan(&self, name: &EngineName, id: &str, scan: Scan) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.unread = engine.unread.filter(|_| !matches!(scan, Scan::Settings { .. }));
            let mut read =
                engine.read.take().filter(|(of, _)| of == id).map(|(_, read)| read).unwrap_or_default();
            read.take(scan);
            engine.read = Some((id.to_owned(), read));
        }
    }

    /// Whether a recently appended settings entry has not been read back yet. Another producer's open
    /// transaction can hide it, and without this check every reconcile would append a duplicate.
    pub fn has_unread_settings(&self, name: &EngineName, now: Instant) -> bool {
        let unread = self.engines.lock().get(name).and_then(|engine| engine.unread);
        unread.is_some_and(|since| now.saturating_duration_since(since) < UNREAD_SETTINGS_GRACE)
    }

    /// Records that the brokers acknowledged a settings entry.
    pub fn record_append_acknowledged(&self, name: &EngineName, now: Instant) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.unread = Some(now);
        }
    }

    /// Records that a settings entry may have been appended, so the scan has not reached the end of the log.
    pub fn record_append_attempt(&self, name: &EngineName) {
        let mut engines = self.engines.lock();
        let Some(engine) = engines.get_mut(name) else { return };
        if let Some((_, read)) = &mut engine.read {
            read.end = false;
        }
        engine.first = engine.first.take().filter(|(_, first)| matches!(first, Scan::Settings { .. }));
    }

    /// The recent attempts to trim the log topic.
    pub(crate) fn trims(&self, name: &EngineName, now: Instant) -> TrimAttempts {
        let engines = self.engines.lock();
        let Some(engine) = engines.get(name) else { return TrimAttempts::default() };
        let (deleted, failure) = engine.trimmed.clone().unzip();
        let since = |at: Instant| now.saturating_duration_since(at);
        TrimAttempts {
            since_deletion: deleted.map(since),
            failure: failure.flatten(),
            since_renewal: engine.renewed.map(since),
        }
    }

    /// Records an attempt to append the effective settings again.
    pub(crate) fn record_renewal(&self, name: &EngineName, now: Instant) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.renewed = Some(now);
        }
    }

    /// Records an attempt to delete records. A success holds the topic's new start, which is cached so that
    /// the deletion is not repeated before the next query.
    pub(crate) fn record_trim(&self, name: &EngineName, result: Result<u64, Error>, now: Instant) {
        let mut engines = self.engines.lock();
        let Some(engine) = engines.get_mut(name) else { return };
        if let (Ok(start), Some(Ok(found))) = (&result, &mut engine.answer) {
            found.start = found.start.max(*start);
        }
        engine.trimmed = Some((now, result.err()));
    }

    pub(crate) fn record_unsupported(&self, name: &EngineName, topic: &str, key: String) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.unsupported.push((topic.to_owned(), key));
        }
    }

    pub(crate) fn is_unsupported(&self, name: &EngineName, topic: &str, key: &str) -> bool {
        let is_it = |(of, setting): &(String, String)| of == topic && setting == key;
        self.engines.lock().get(name).is_some_and(|engine| engine.unsupported.iter().any(is_it))
    }

    /// Records that the log topic is about to be created.
    pub fn record_create_request(&self, name: &EngineName, asked: CreateRequest) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.asked = Some(asked);
        }
    }

    /// Clears the create request after it definitely failed.
    pub fn clear_create_request(&self, name: &EngineName) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.asked = None;
        }
    }

    /// Whether this create request was sent and may have succeeded.
    pub fn has_create_request(&self, name: &EngineName, asked: &CreateRequest) -> bool {
        self.engines.lock().get(name).is_some_and(|engine| engine.asked.as_ref() == Some(asked))
    }

    /// Caches a Kafka response and schedules the next query.
    pub fn record_topics(
        &self,
        name: &EngineName,
        cluster: Option<Arc<dyn Topics>>,
        mut answer: TopicsResult,
        now: Instant,
    ) {
        for topic in answer.iter_mut().flat_map(ObservedTopics::topics) {
            topic.config = self.configs.one(&topic.config);
        }
        let mut engines = self.engines.lock();
        let engine = engines.entry(name.clone()).or_default();
        engine.cluster = cluster.or(engine.cluster.take());
        if let Some(brokers) = &engine.brokers {
            brokers.record_reachability(unreachable_error(&answer));
        }
        engine.answered(answer, now);
    }

    /// Makes the next query due immediately after the topics were changed.
    ///
    /// Also drops a cached response in which a topic is missing. Otherwise a newly created topic would appear
    /// lost if the next query is deferred or fails.
    pub fn invalidate_topics(&self, name: &EngineName) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.next = None;
            engine.answer =
                engine.answer.take().filter(|answer| !answer.as_ref().is_ok_and(ObservedTopics::lacks));
        }
    }

    /// Brings the next check forward because the engine has a problem.
    pub fn schedule_recheck(&self, name: &EngineName, now: Instant) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            // Set a time even if Kafka was never queried, or an engine without credentials would requeue in a
            // tight loop.
            let soon = now + PROBLEM_INTERVAL;
            engine.next = Some(engine.next.filter(|next| *next > now).map_or(soon, |next| next.min(soon)));
        }
    }

    /// Whether the next Kafka query is due.
    pub fn is_due(&self, name: &EngineName, now: Instant) -> bool {
        let next = self.engines.lock().get(name).and_then(|engine| engine.next);
        next.is_none_or(|next| next <= now)
    }

    /// The delay until the next periodic reconcile.
    pub fn requeue_delay(&self, name: &EngineName, agents: bool, now: Instant) -> Duration {
        let next = self.engines.lock().get(name).and_then(|engine| engine.next);
        let due = next.map_or(Duration::ZERO, |next| next.saturating_duration_since(now));
        due.min(if agents { PROGRESS_INTERVAL } else { RESYNC_INTERVAL }).max(Duration::from_millis(100))
    }

    /// Whether the fast-changing numbers in the status may be updated.
    pub fn is_progress_due(&self, name: &EngineName, now: Instant) -> bool {
        self.engines.lock().get(name).is_none_or(|entry| entry.writes.is_progress_due(now))
    }

    /// Records that the fast-changing numbers were written.
    pub fn record_progress_write(&self, name: &EngineName, now: Instant) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.writes.progress = Some(now);
        }
    }

    /// Whether to suppress a transient status. Returns `false` once it has lasted too long.
    pub fn suppresses_status(&self, name: &EngineName, passes: bool, now: Instant) -> bool {
        let mut engines = self.engines.lock();
        let Some(engine) = engines.get_mut(name) else { return passes };
        engine.passes = if passes { engine.passes.or(Some(now)) } else { None };
        engine.passes.is_some_and(|since| now.saturating_duration_since(since) < TRANSIENT_STATUS_GRACE)
    }

    /// Runs `with` on the engine's remediation state.
    pub fn with_eviction_history<T>(
        &self,
        name: &EngineName,
        with: impl FnOnce(&mut EvictionHistory) -> T,
    ) -> T {
        let mut care = self.care.lock();
        with(care.entry(name.clone()).or_default())
    }

    /// The Kafka client that the engine used last.
    pub fn kafka_client(&self, name: &EngineName) -> Option<Arc<dyn Topics>> {
        self.engines.lock().get(name)?.cluster.clone()
    }

    /// Drops all state of a deleted engine.
    pub fn forget(&self, name: &EngineName) {
        self.engines.lock().remove(name);
        self.care.lock().remove(name);
    }
}

impl CacheEntry {
    /// Stores a response, with exponential backoff on consecutive failures. The first timeout after a success
    /// keeps the cached response: one restarting broker is not an outage, and the next query goes to another.
    fn answered(&mut self, answer: TopicsResult, now: Instant) {
        let has_settings = |answer: &TopicsResult| {
            Some(matches!(answer.as_ref().ok()?.log.as_ref()?.1, Scan::Settings { .. }))
        };
        // The log's first settings entry is read back here, not by the scan for later ones.
        if self.answer.as_ref().and_then(has_settings) == Some(false) && has_settings(&answer) == Some(true) {
            self.unread = None;
        }
        self.failures = if answer.is_ok() { 0 } else { self.failures.saturating_add(1) };
        self.next = Some(now + next_query_delay(&answer, self.failures));
        let first = self.failures == 1 && matches!(self.answer, Some(Ok(_)));
        if !(first && unreachable_error(&answer).is_some()) {
            self.answer = Some(answer);
        }
    }
}

fn unreachable_error(answer: &TopicsResult) -> Option<&Error> {
    answer.as_ref().err().filter(|error| matches!(error, Error::Unreachable(_)))
}

fn next_query_delay(answer: &TopicsResult, failures: usize) -> Duration {
    match answer {
        Ok(ObservedTopics { log: Some((_, Scan::Unfinished { .. })), .. }) => Duration::ZERO,
        Ok(_) => RESYNC_INTERVAL,
        Err(_) => QUERY_BACKOFF.build().nth(failures.saturating_sub(1)).unwrap_or(MAX_BACKOFF),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name() -> EngineName {
        EngineName { namespace: "a".into(), name: "b".into() }
    }

    fn found() -> ObservedTopics {
        ObservedTopics { brokers: 3, start: 0, log: None, heartbeats: None, mirrored: BTreeMap::new() }
    }

    fn away() -> TopicsResult {
        Err(Error::Unreachable("away".into()))
    }

    #[test]
    fn failures_are_asked_about_less_and_less_often_and_a_success_forgets_them() {
        let (notes, now) = (EngineCache::default(), Instant::now());
        let waits: Vec<u64> = (0..6)
            .map(|_| {
                notes.record_topics(&name(), None, away(), now);
                notes.requeue_delay(&name(), true, now).as_secs()
            })
            .collect();
        assert_eq!(waits, [2, 4, 8, 16, 30, 30]);
        notes.record_topics(&name(), None, Ok(found()), now);
        assert_eq!(notes.requeue_delay(&name(), false, now), RESYNC_INTERVAL);
        notes.record_topics(&name(), None, away(), now);
        assert_eq!(notes.requeue_delay(&name(), false, now).as_secs(), 2);
    }

    #[test]
    fn an_engine_that_nothing_was_asked_for_comes_back_later_and_not_at_once() {
        let (notes, now) = (EngineCache::default(), Instant::now());
        notes.observe_generation(&name(), &("uid".into(), 1));
        notes.schedule_recheck(&name(), now);
        assert_eq!(notes.requeue_delay(&name(), false, now), PROBLEM_INTERVAL);
        let later = now + PROBLEM_INTERVAL;
        notes.schedule_recheck(&name(), later);
        assert_eq!(notes.requeue_delay(&name(), false, later), PROBLEM_INTERVAL);
    }

    #[test]
    fn the_first_silence_after_a_good_answer_is_none_yet() {
        let (notes, now) = (EngineCache::default(), Instant::now());
        let good = Ok(found());
        notes.record_topics(&name(), None, good.clone(), now);
        notes.record_topics(&name(), None, away(), now);
        assert_eq!(notes.cached_topics(&name(), now), Some(good));
        assert_eq!(notes.requeue_delay(&name(), false, now).as_secs(), 2, "but it is asked again soon");
        notes.record_topics(&name(), None, away(), now);
        assert_eq!(notes.cached_topics(&name(), now), Some(away()));
    }

    #[test]
    fn topics_with_the_same_configuration_share_it() {
        let (notes, now) = (EngineCache::default(), Instant::now());
        let engine = |name: &str| EngineName { namespace: "a".into(), name: name.into() };
        let answered = |name: &str, value: &str| {
            let config = Arc::new(Config::from([("retention.ms".into(), value.into())]));
            let topic = Topic { id: name.into(), partitions: 1, replication: 1, config };
            notes.record_topics(
                &engine(name),
                None,
                Ok(ObservedTopics { heartbeats: Some(topic), ..found() }),
                now,
            );
        };
        let config =
            |name| notes.cached_topics(&engine(name), now).unwrap().unwrap().heartbeats.unwrap().config;
        for (name, value) in [("b", "1"), ("c", "1"), ("d", "2")] {
            answered(name, value);
        }
        assert!(Arc::ptr_eq(&config("b"), &config("c")) && config("b") != config("d"));
        notes.forget(&engine("b"));
        notes.forget(&engine("c"));
        answered("e", "3");
        assert_eq!(notes.configs.0.lock().len(), 2, "none is kept that no topic has");
    }

    #[test]
    fn a_topic_that_was_just_made_does_not_pass_for_lost() {
        let (notes, now) = (EngineCache::default(), Instant::now());
        notes.record_topics(&name(), None, Ok(found()), now);
        notes.invalidate_topics(&name());
        notes.record_topics(&name(), None, away(), now);
        assert_eq!(notes.cached_topics(&name(), now), Some(away()), "and not that there is none");
    }

    #[test]
    fn a_settings_entry_that_cant_be_read_yet_is_followed_by_none_at_once() {
        let (notes, now) = (EngineCache::default(), Instant::now());
        notes.observe_generation(&name(), &("uid".into(), 1));
        assert!(!notes.has_unread_settings(&name(), now));
        notes.record_append_acknowledged(&name(), now);
        notes.advance_settings_scan(&name(), "id", Scan::None { next: 7 });
        assert!(
            notes.has_unread_settings(&name(), now)
                && !notes.has_unread_settings(&name(), now + UNREAD_SETTINGS_GRACE)
        );
        let settings = Box::new(crate::model::spec::example().settings("cluster"));
        notes.advance_settings_scan(&name(), "id", Scan::Settings { position: 7, settings });
        assert!(!notes.has_unread_settings(&name(), now));
    }

    #[test]
    fn reading_back_the_first_settings_entry_allows_the_next_one() {
        let (cache, now) = (EngineCache::default(), Instant::now());
        let observe = |scan| {
            let topic = Topic { id: "id".into(), partitions: 1, replication: 3, config: Arc::default() };
            cache.record_topics(
                &name(),
                None,
                Ok(ObservedTopics { log: Some((topic, scan)), ..found() }),
                now,
            );
        };
        observe(Scan::None { next: 0 });
        cache.record_append_acknowledged(&name(), now);
        observe(Scan::None { next: 0 });
        assert!(cache.has_unread_settings(&name(), now));
        let settings = Box::new(crate::model::spec::example().settings("cluster"));
        observe(Scan::Settings { position: 0, settings: settings.clone() });
        assert!(!cache.has_unread_settings(&name(), now));
        cache.record_append_acknowledged(&name(), now);
        observe(Scan::Settings { position: 0, settings });
        assert!(cache.has_unread_settings(&name(), now), "the first entry says nothing about a later one");
    }

    #[test]
    fn what_was_asked_for_is_known_until_the_status_has_another_log() {
        let notes = EngineCache::default();
        let asked = |server: &str, remembered: Option<&str>| {
            let remembered = remembered.map(|id| TopicStatus { id: id.into(), ..TopicStatus::default() });
            CreateRequest::new(&Connection::plain([server], "test"), remembered.as_ref())
        };
        notes.observe_generation(&name(), &("uid".into(), 1));
        notes.record_create_request(&name(), asked("a:1", None));
        notes.observe_generation(&name(), &("uid".into(), 2));
        assert!(notes.has_create_request(&name(), &asked("a:1", None)), "whatever generation is looked at");
        assert!(!notes.has_create_request(&name(), &asked("a:1", Some("one"))));
        assert!(
            !notes.has_create_request(&name(), &asked("b:1", None)),
            "other brokers were asked for nothing"
        );
        notes.observe_generation(&name(), &("another".into(), 1));
        assert!(!notes.has_create_request(&name(), &asked("a:1", None)));
    }

    #[test]
    fn only_the_second_failure_in_a_row_is_told() {
        let notes = EngineCache::default();
        notes.record_success(&name());
        assert!(!notes.record_failure(&name()) && notes.record_failure(&name()));
        notes.record_success(&name());
        assert!(!notes.record_failure(&name()));
    }

    #[test]
    fn what_the_watch_saw_before_our_own_write_is_old() {
        let notes = EngineCache::default();
        assert!(notes.is_current(&name(), "7"));
        notes.observe_generation(&name(), &("uid".into(), 1));
        notes.record_write(&name(), "9");
        assert!(!notes.is_current(&name(), "8"));
        assert!(notes.is_current(&name(), "9") && notes.is_current(&name(), "10"));
        notes.observe_generation(&name(), &("uid".into(), 2));
        assert!(!notes.is_current(&name(), "8"), "whatever generation is looked at");
        notes.record_write(&name(), "no number");
        assert!(!notes.is_current(&name(), "no number"));
    }

    #[test]
    fn an_answer_holds_until_it_is_due_or_the_engine_is_another() {
        let (notes, now) = (EngineCache::default(), Instant::now());
        assert!(notes.observe_generation(&name(), &("uid".into(), 1)));
        notes.record_topics(&name(), None, away(), now);
        assert!(!notes.observe_generation(&name(), &("uid".into(), 1)));
        assert_eq!(notes.cached_topics(&name(), now), Some(away()));
        assert_eq!(notes.cached_topics(&name(), now + MAX_BACKOFF), None);
        assert!(notes.observe_generation(&name(), &("uid".into(), 2)));
        assert_eq!(notes.cached_topics(&name(), now), None);
    }
}
