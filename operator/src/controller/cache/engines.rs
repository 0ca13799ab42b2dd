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
    fn lacks_topic(&self) -> bool {
        self.log.is_none() || self.heartbeats.is_none() || self.mirrored.values().any(Option::is_none)
    }

    /// Drops topic configuration that is not `wanted`. Brokers report about forty entries per topic, and this
    /// value is cached for every engine.
    #[must_use]
    pub(crate) fn retain_config(mut self, wanted: impl Fn(&str) -> bool) -> Self {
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
    fn advance(&mut self, scan: Scan) {
        match scan {
            Scan::Settings { position, settings } => {
                self.last = Some((position, settings));
                self.next = position + 1;
                self.end = false;
            }
            Scan::Unreadable(reason) => self.unreadable = Some(reason),
            Scan::None { next } => {
                self.next = next;
                self.end = true;
            }
            Scan::Unfinished { next, .. } => {
                self.next = next;
                self.end = false;
            }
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
pub(crate) struct CreateRequest {
    servers: Vec<String>,
    /// The topic ID in the status at the time. The request is obsolete once the status records another.
    recorded_id: Option<String>,
}

impl CreateRequest {
    /// A request to these brokers by an engine whose status records `recorded`.
    pub(crate) fn new(connection: &Connection, recorded: Option<&TopicStatus>) -> Self {
        let servers = connection.bootstrap_servers.clone();
        Self { servers, recorded_id: recorded.map(|topic| topic.id.clone()) }
    }
}

/// The result of inspecting an engine's topics.
pub type TopicsResult = Result<ObservedTopics, Error>;

/// Retry delay when the concurrency limit is reached.
const PERMIT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Whether an engine may query Kafka now.
#[derive(Debug)]
pub(crate) enum QueryPermit {
    /// It may, for as long as it holds these permits.
    Ask(Permits),
    /// The concurrency limit is reached. Holds the last response, if any.
    Later(Option<TopicsResult>),
}

/// The reconcile cache for all engines. Entries are boxed because about half of a hash table's slots are
/// empty.
#[derive(Debug, Default)]
pub struct EngineCache {
    limiter: QueryLimiter,
    engines: Mutex<HashMap<EngineName, Box<CacheEntry>>>,
    /// Kept separately because eviction history must survive a new spec generation.
    evictions: Mutex<HashMap<EngineName, Box<EvictionHistory>>>,
    configs: ConfigInterner,
}

/// Interns topic configurations. Most topics share one of a few, and a thousand copies would take 2 MB.
#[derive(Debug, Default)]
struct ConfigInterner(Mutex<Vec<Arc<Config>>>);

impl ConfigInterner {
    /// Returns the shared instance that equals `config`.
    fn intern(&self, config: &Arc<Config>) -> Arc<Config> {
        let mut all = self.0.lock();
        if let Some(existing) = all.iter().find(|existing| *existing == config) {
            return existing.clone();
        }
        all.retain(|existing| Arc::strong_count(existing) > 1);
        all.push(config.clone());
        config.clone()
    }
}

#[derive(Debug, Default)]
struct CacheEntry {
    /// The UID and generation that this entry describes. A change resets the entry.
    generation: (String, i64),
    connection: Option<Connection>,
    brokers: Option<Arc<Brokers>>,
    cluster: Option<Arc<dyn Topics>>,
    response: Option<TopicsResult>,
    next: Option<Instant>,
    failures: usize,
    /// Whether the last reconcile failed.
    failed: bool,
    /// When the status became transient.
    transient_since: Option<Instant>,
    writes: Writes,
    /// The settings scan, and the log epoch that it belongs to.
    scan: Option<(String, SettingsScan)>,
    /// The scan for a group's first settings entry, and the log epoch that it belongs to.
    first: Option<(String, Scan)>,
    /// When a settings entry was appended that has not been read back yet.
    unread_since: Option<Instant>,
    /// The last request to create the log topic. If this is lost, the topic counts as preexisting and is not
    /// deleted with the engine.
    create_request: Option<CreateRequest>,
    /// When records were last to be deleted from the log topic, and the error if that failed.
    trimmed: Option<(Instant, Option<Error>)>,
    /// When the effective settings were last to be appended again.
    renewed_at: Option<Instant>,
    /// The topics and keys of preferred settings that the brokers do not support.
    unsupported: Vec<(String, String)>,
}

impl EngineCache {
    /// Tries to acquire permits for a Kafka query.
    pub(crate) fn try_acquire_query(&self, name: &EngineName, now: Instant) -> QueryPermit {
        let mut engines = self.engines.lock();
        let engine = engines.entry(name.clone()).or_default();
        let Some(brokers) = engine.brokers.clone() else { return QueryPermit::Ask(Permits::new()) };
        if let Some(permits) = self.limiter.try_acquire(&brokers, engine.failures > 0) {
            return QueryPermit::Ask(permits);
        }
        match brokers.unreachable_error() {
            // These brokers did not respond to other engines, so assume the same for this one.
            Some(error) if engine.failures == 0 => engine.record_response(Err(error), now),
            _ => engine.next = Some(now + PERMIT_RETRY_DELAY),
        }
        QueryPermit::Later(engine.response.clone())
    }

    /// Returns whether this UID and generation are new, and resets the entry if so.
    pub(crate) fn observe_generation(&self, name: &EngineName, generation: &(String, i64)) -> bool {
        let mut engines = self.engines.lock();
        let engine = engines.entry(name.clone()).or_default();
        if engine.generation == *generation {
            return false;
        }
        let is_recreated = engine.generation.0 != generation.0;
        // Keep the client open until the next query, which probably goes to the same cluster.
        **engine = CacheEntry {
            generation: generation.clone(),
            brokers: engine.brokers.take(),
            cluster: engine.cluster.take(),
            writes: engine.writes,
            // A create request survives a spec change, but does not carry over to a recreated engine.
            create_request: if is_recreated { None } else { engine.create_request.take() },
            ..CacheEntry::default()
        };
        engine.writes.progress = None;
        true
    }

    /// Records a failed reconcile, and returns whether the previous one also failed.
    pub(crate) fn record_failure(&self, name: &EngineName) -> bool {
        std::mem::replace(&mut self.engines.lock().entry(name.clone()).or_default().failed, true)
    }

    /// Records a successful reconcile.
    pub(crate) fn record_success(&self, name: &EngineName) {
        self.update(name, |engine| engine.failed = false);
    }

    /// Records the engine's Kafka connection settings. A change makes the next query due immediately.
    pub(crate) fn set_connection(&self, name: &EngineName, connection: &Connection) {
        let mut engines = self.engines.lock();
        let engine = engines.entry(name.clone()).or_default();
        if engine.connection.as_ref() != Some(connection) {
            engine.brokers = Some(self.limiter.brokers(connection));
            let had_connection = engine.connection.replace(connection.clone()).is_some();
            if had_connection {
                engine.next = None;
                engine.failures = 0;
            }
        }
    }

    /// Makes a Pulsar engine's queries subject to the concurrency limit.
    pub(crate) fn uses_brokers(&self, name: &EngineName, url: &str) {
        self.engines.lock().entry(name.clone()).or_default().brokers =
            Some(self.limiter.brokers_at(vec![url.to_owned()]));
    }

    /// Whether Kafka rejected the operator's credentials, in which case they should be read again.
    pub(crate) fn has_credential_error(&self, name: &EngineName) -> bool {
        let engines = self.engines.lock();
        let response = engines.get(name).and_then(|engine| engine.response.as_ref());
        matches!(response, Some(Err(error)) if error.is_credential_error())
    }

    /// The cached Kafka response, unless the next query is due.
    pub(crate) fn cached_topics(&self, name: &EngineName, now: Instant) -> Option<TopicsResult> {
        let engines = self.engines.lock();
        let engine = engines.get(name)?;
        let fresh = engine.next.is_some_and(|next| now < next);
        if fresh { engine.response.clone() } else { None }
    }

    /// The cached scan for the first settings entry of this topic ID. Trimming may delete that entry, but it
    /// still identifies the log's owner.
    pub(crate) fn cached_scan(&self, name: &EngineName, id: &str) -> Option<Scan> {
        match self.engines.lock().get(name)?.response.as_ref()? {
            Ok(ObservedTopics { log: Some((topic, scan)), .. }) if topic.id == id => Some(scan.clone()),
            Ok(_) | Err(_) => None,
        }
    }

    /// Whether `version` is at least as recent as our last write.
    pub fn is_current(&self, name: &EngineName, version: &str) -> bool {
        self.engines.lock().get(name).is_none_or(|entry| entry.writes.is_current(version))
    }

    /// Records the resource version that a write to the engine produced.
    pub(crate) fn record_write(&self, name: &EngineName, version: &str) {
        self.update(name, |engine| engine.writes.record(version));
    }

    /// The scan so far for the first settings entry of a group's log in epoch `id`.
    pub(crate) fn first_settings_scan(&self, name: &EngineName, id: &str) -> Option<Scan> {
        let engines = self.engines.lock();
        let (epoch, first) = engines.get(name)?.first.as_ref()?;
        (epoch == id).then(|| first.clone())
    }

    /// Records a scan for the first settings entry of a group's log.
    pub(crate) fn record_first_settings_scan(&self, name: &EngineName, id: &str, first: Scan) {
        self.update(name, |engine| engine.first = Some((id.to_owned(), first)));
    }

    /// Schedules the next periodic check for a Raft engine that does not query Kafka.
    pub(crate) fn schedule_resync(&self, name: &EngineName, now: Instant) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.next = engine.next.filter(|next| *next > now).or(Some(now + RESYNC_INTERVAL));
        }
    }

    /// Progress of the settings scan in epoch `id`.
    pub(crate) fn settings_scan(&self, name: &EngineName, id: &str) -> Option<SettingsScan> {
        let engines = self.engines.lock();
        let (epoch, progress) = engines.get(name)?.scan.as_ref()?;
        (epoch == id).then(|| progress.clone())
    }

    /// Advances the settings scan.
    pub(crate) fn advance_settings_scan(&self, name: &EngineName, id: &str, scan: Scan) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            if matches!(scan, Scan::Settings { .. }) {
                engine.unread_since = None;
            }
            let (_, mut progress) = engine.scan.take().filter(|(epoch, _)| epoch == id).unwrap_or_default();
            progress.advance(scan);
            engine.scan = Some((id.to_owned(), progress));
        }
    }

    /// Whether a recently appended settings entry has not been read back yet. Another producer's open
    /// transaction can hide it, and without this check every reconcile would append a duplicate.
    pub(crate) fn has_unread_settings(&self, name: &EngineName, now: Instant) -> bool {
        let unread_since = self.engines.lock().get(name).and_then(|engine| engine.unread_since);
        unread_since.is_some_and(|since| now.saturating_duration_since(since) < UNREAD_SETTINGS_GRACE)
    }

    /// Records that the brokers acknowledged a settings entry.
    pub(crate) fn record_append_acknowledged(&self, name: &EngineName, now: Instant) {
        self.update(name, |engine| engine.unread_since = Some(now));
    }

    /// Records that a settings entry may have been appended, so the scan has not reached the end of the log.
    pub(crate) fn record_append_attempt(&self, name: &EngineName) {
        let mut engines = self.engines.lock();
        let Some(engine) = engines.get_mut(name) else { return };
        if let Some((_, progress)) = &mut engine.scan {
            progress.end = false;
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
            since_renewal: engine.renewed_at.map(since),
        }
    }

    /// Records an attempt to append the effective settings again.
    pub(crate) fn record_renewal(&self, name: &EngineName, now: Instant) {
        self.update(name, |engine| engine.renewed_at = Some(now));
    }

    /// Records an attempt to delete records. A success holds the topic's new start, which is cached so that
    /// the deletion is not repeated before the next query.
    pub(crate) fn record_trim(&self, name: &EngineName, result: Result<u64, Error>, now: Instant) {
        let mut engines = self.engines.lock();
        let Some(engine) = engines.get_mut(name) else { return };
        if let Ok(start) = &result
            && let Some(Ok(observed)) = &mut engine.response
        {
            observed.start = observed.start.max(*start);
        }
        engine.trimmed = Some((now, result.err()));
    }

    pub(crate) fn record_unsupported(&self, name: &EngineName, topic: &str, key: String) {
        self.update(name, |engine| engine.unsupported.push((topic.to_owned(), key)));
    }

    pub(crate) fn is_unsupported(&self, name: &EngineName, topic: &str, key: &str) -> bool {
        let matches = |entry: &(String, String)| entry.0 == topic && entry.1 == key;
        self.engines.lock().get(name).is_some_and(|engine| engine.unsupported.iter().any(matches))
    }

    /// Records that the log topic is about to be created.
    pub(crate) fn record_create_request(&self, name: &EngineName, create_request: CreateRequest) {
        self.update(name, |engine| engine.create_request = Some(create_request));
    }

    /// Clears the create request after it definitely failed.
    pub(crate) fn clear_create_request(&self, name: &EngineName) {
        self.update(name, |engine| engine.create_request = None);
    }

    /// Whether this create request was sent and may have succeeded.
    pub(crate) fn has_create_request(&self, name: &EngineName, create_request: &CreateRequest) -> bool {
        let engines = self.engines.lock();
        engines.get(name).is_some_and(|engine| engine.create_request.as_ref() == Some(create_request))
    }

    /// Caches a Kafka response and schedules the next query.
    pub(crate) fn record_topics(
        &self,
        name: &EngineName,
        cluster: Option<Arc<dyn Topics>>,
        mut response: TopicsResult,
        now: Instant,
    ) {
        for topic in response.iter_mut().flat_map(ObservedTopics::topics) {
            topic.config = self.configs.intern(&topic.config);
        }
        let mut engines = self.engines.lock();
        let engine = engines.entry(name.clone()).or_default();
        engine.cluster = cluster.or(engine.cluster.take());
        if let Some(brokers) = &engine.brokers {
            brokers.record_reachability(unreachable_error(&response));
        }
        engine.record_response(response, now);
    }

    /// Makes the next query due immediately after the topics were changed.
    ///
    /// Also drops a cached response in which a topic is missing. Otherwise a newly created topic would appear
    /// lost if the next query is deferred or fails.
    pub(crate) fn invalidate_topics(&self, name: &EngineName) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.next = None;
            engine.response.take_if(|response| response.as_ref().is_ok_and(ObservedTopics::lacks_topic));
        }
    }

    /// Brings the next check forward because the engine has a problem.
    pub(crate) fn schedule_recheck(&self, name: &EngineName, now: Instant) {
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
    pub(crate) fn requeue_delay(&self, name: &EngineName, has_agents: bool, now: Instant) -> Duration {
        let next = self.engines.lock().get(name).and_then(|engine| engine.next);
        let due = next.map_or(Duration::ZERO, |next| next.saturating_duration_since(now));
        due.min(if has_agents { PROGRESS_INTERVAL } else { RESYNC_INTERVAL }).max(Duration::from_millis(100))
    }

    /// Whether the fast-changing numbers in the status may be updated.
    pub(crate) fn is_progress_due(&self, name: &EngineName, now: Instant) -> bool {
        self.engines.lock().get(name).is_none_or(|entry| entry.writes.is_progress_due(now))
    }

    /// Records that the fast-changing numbers were written.
    pub(crate) fn record_progress_write(&self, name: &EngineName, now: Instant) {
        self.update(name, |engine| engine.writes.progress = Some(now));
    }

    /// Whether to suppress a transient status. Returns `false` once it has lasted too long.
    pub(crate) fn suppresses_status(&self, name: &EngineName, is_transient: bool, now: Instant) -> bool {
        let mut engines = self.engines.lock();
        let Some(engine) = engines.get_mut(name) else { return is_transient };
        engine.transient_since = if is_transient { engine.transient_since.or(Some(now)) } else { None };
        engine
            .transient_since
            .is_some_and(|since| now.saturating_duration_since(since) < TRANSIENT_STATUS_GRACE)
    }

    /// Runs `update` on the engine's remediation state.
    pub(crate) fn with_eviction_history<T>(
        &self,
        name: &EngineName,
        update: impl FnOnce(&mut EvictionHistory) -> T,
    ) -> T {
        let mut evictions = self.evictions.lock();
        update(evictions.entry(name.clone()).or_default())
    }

    /// The Kafka client that the engine used last.
    pub(crate) fn kafka_client(&self, name: &EngineName) -> Option<Arc<dyn Topics>> {
        self.engines.lock().get(name)?.cluster.clone()
    }

    /// Drops all state of a deleted engine.
    pub fn forget(&self, name: &EngineName) {
        self.engines.lock().remove(name);
        self.evictions.lock().remove(name);
    }

    /// Changes the engine's entry, if it has one.
    fn update(&self, name: &EngineName, change: impl FnOnce(&mut CacheEntry)) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            change(engine);
        }
    }
}

impl CacheEntry {
    /// Stores a response, with exponential backoff on consecutive failures. The first timeout after a success
    /// keeps the cached response: one restarting broker is not an outage, and the next query goes to another.
    fn record_response(&mut self, response: TopicsResult, now: Instant) {
        let has_settings = |response: &TopicsResult| {
            Some(matches!(response.as_ref().ok()?.log.as_ref()?.1, Scan::Settings { .. }))
        };
        // The log's first settings entry is read back here, not by the scan for later ones.
        if self.response.as_ref().and_then(has_settings) == Some(false)
            && has_settings(&response) == Some(true)
        {
            self.unread_since = None;
        }
        self.failures = if response.is_ok() { 0 } else { self.failures.saturating_add(1) };
        self.next = Some(now + next_query_delay(&response, self.failures));
        let first = self.failures == 1 && matches!(self.response, Some(Ok(_)));
        if !(first && unreachable_error(&response).is_some()) {
            self.response = Some(response);
        }
    }
}

fn unreachable_error(response: &TopicsResult) -> Option<&Error> {
    response.as_ref().err().filter(|error| matches!(error, Error::Unreachable(_)))
}

fn next_query_delay(response: &TopicsResult, failures: usize) -> Duration {
    match response {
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

    fn observed() -> ObservedTopics {
        ObservedTopics { brokers: 3, start: 0, log: None, heartbeats: None, mirrored: BTreeMap::new() }
    }

    fn unreachable() -> TopicsResult {
        Err(Error::Unreachable("timed out".into()))
    }

    #[test]
    fn failed_queries_back_off_and_a_success_resets_the_backoff() {
        let cache = EngineCache::default();
        let now = Instant::now();
        let delays: Vec<u64> = (0..6)
            .map(|_| {
                cache.record_topics(&name(), None, unreachable(), now);
                cache.requeue_delay(&name(), true, now).as_secs()
            })
            .collect();
        assert_eq!(delays, [2, 4, 8, 16, 30, 30]);
        cache.record_topics(&name(), None, Ok(observed()), now);
        assert_eq!(cache.requeue_delay(&name(), false, now), RESYNC_INTERVAL);
        cache.record_topics(&name(), None, unreachable(), now);
        assert_eq!(cache.requeue_delay(&name(), false, now).as_secs(), 2);
    }

    #[test]
    fn an_engine_with_a_problem_and_no_query_is_requeued_after_a_delay() {
        let cache = EngineCache::default();
        let now = Instant::now();
        cache.observe_generation(&name(), &("uid".into(), 1));
        cache.schedule_recheck(&name(), now);
        assert_eq!(cache.requeue_delay(&name(), false, now), PROBLEM_INTERVAL);
        let later = now + PROBLEM_INTERVAL;
        cache.schedule_recheck(&name(), later);
        assert_eq!(cache.requeue_delay(&name(), false, later), PROBLEM_INTERVAL);
    }

    #[test]
    fn the_first_timeout_after_a_success_keeps_the_cached_response() {
        let cache = EngineCache::default();
        let now = Instant::now();
        let success = Ok(observed());
        cache.record_topics(&name(), None, success.clone(), now);
        cache.record_topics(&name(), None, unreachable(), now);
        assert_eq!(cache.cached_topics(&name(), now), Some(success));
        assert_eq!(cache.requeue_delay(&name(), false, now).as_secs(), 2, "the query is retried soon");
        cache.record_topics(&name(), None, unreachable(), now);
        assert_eq!(cache.cached_topics(&name(), now), Some(unreachable()));
    }

    #[test]
    fn topics_with_the_same_configuration_share_it() {
        let cache = EngineCache::default();
        let now = Instant::now();
        let engine = |name: &str| EngineName { namespace: "a".into(), name: name.into() };
        let record_response = |name: &str, value: &str| {
            let config = Arc::new(Config::from([("retention.ms".into(), value.into())]));
            let topic = Topic { id: name.into(), partitions: 1, replication: 1, config };
            cache.record_topics(
                &engine(name),
                None,
                Ok(ObservedTopics { heartbeats: Some(topic), ..observed() }),
                now,
            );
        };
        let config =
            |name| cache.cached_topics(&engine(name), now).unwrap().unwrap().heartbeats.unwrap().config;
        for (name, value) in [("b", "1"), ("c", "1"), ("d", "2")] {
            record_response(name, value);
        }
        assert!(Arc::ptr_eq(&config("b"), &config("c")) && config("b") != config("d"));
        cache.forget(&engine("b"));
        cache.forget(&engine("c"));
        record_response("e", "3");
        assert_eq!(cache.configs.0.lock().len(), 2, "unused configurations are dropped");
    }

    #[test]
    fn a_newly_created_topic_is_not_reported_as_missing() {
        let cache = EngineCache::default();
        let now = Instant::now();
        cache.record_topics(&name(), None, Ok(observed()), now);
        cache.invalidate_topics(&name());
        cache.record_topics(&name(), None, unreachable(), now);
        assert_eq!(
            cache.cached_topics(&name(), now),
            Some(unreachable()),
            "the response without the topic is dropped"
        );
    }

    #[test]
    fn an_unread_settings_entry_blocks_the_next_append() {
        let cache = EngineCache::default();
        let now = Instant::now();
        cache.observe_generation(&name(), &("uid".into(), 1));
        assert!(!cache.has_unread_settings(&name(), now));
        cache.record_append_acknowledged(&name(), now);
        cache.advance_settings_scan(&name(), "id", Scan::None { next: 7 });
        assert!(
            cache.has_unread_settings(&name(), now)
                && !cache.has_unread_settings(&name(), now + UNREAD_SETTINGS_GRACE)
        );
        let settings = Box::new(crate::model::spec::example().settings("cluster"));
        cache.advance_settings_scan(&name(), "id", Scan::Settings { position: 7, settings });
        assert!(!cache.has_unread_settings(&name(), now));
    }

    #[test]
    fn reading_back_the_first_settings_entry_allows_the_next_one() {
        let cache = EngineCache::default();
        let now = Instant::now();
        let observe = |scan| {
            let topic = Topic { id: "id".into(), partitions: 1, replication: 3, config: Arc::default() };
            cache.record_topics(
                &name(),
                None,
                Ok(ObservedTopics { log: Some((topic, scan)), ..observed() }),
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
    fn a_create_request_is_kept_until_the_log_or_the_engine_changes() {
        let cache = EngineCache::default();
        let create_request = |server: &str, recorded: Option<&str>| {
            let recorded = recorded.map(|id| TopicStatus { id: id.into(), ..TopicStatus::default() });
            CreateRequest::new(&Connection::plain([server], "test"), recorded.as_ref())
        };
        cache.observe_generation(&name(), &("uid".into(), 1));
        cache.record_create_request(&name(), create_request("a:1", None));
        cache.observe_generation(&name(), &("uid".into(), 2));
        assert!(
            cache.has_create_request(&name(), &create_request("a:1", None)),
            "a new generation does not reset it"
        );
        assert!(!cache.has_create_request(&name(), &create_request("a:1", Some("one"))));
        assert!(
            !cache.has_create_request(&name(), &create_request("b:1", None)),
            "the request went to other brokers"
        );
        cache.observe_generation(&name(), &("another".into(), 1));
        assert!(!cache.has_create_request(&name(), &create_request("a:1", None)));
    }

    #[test]
    fn only_the_second_consecutive_failure_is_reported() {
        let cache = EngineCache::default();
        cache.record_success(&name());
        assert!(!cache.record_failure(&name()) && cache.record_failure(&name()));
        cache.record_success(&name());
        assert!(!cache.record_failure(&name()));
    }

    #[test]
    fn a_resource_version_before_the_last_write_is_stale() {
        let cache = EngineCache::default();
        assert!(cache.is_current(&name(), "7"));
        cache.observe_generation(&name(), &("uid".into(), 1));
        cache.record_write(&name(), "9");
        assert!(!cache.is_current(&name(), "8"));
        assert!(cache.is_current(&name(), "9") && cache.is_current(&name(), "10"));
        cache.observe_generation(&name(), &("uid".into(), 2));
        assert!(!cache.is_current(&name(), "8"), "a new generation does not reset it");
        cache.record_write(&name(), "no number");
        assert!(!cache.is_current(&name(), "no number"));
    }

    #[test]
    fn a_cached_response_expires_when_it_is_due_or_the_generation_changes() {
        let cache = EngineCache::default();
        let now = Instant::now();
        assert!(cache.observe_generation(&name(), &("uid".into(), 1)));
        cache.record_topics(&name(), None, unreachable(), now);
        assert!(!cache.observe_generation(&name(), &("uid".into(), 1)));
        assert_eq!(cache.cached_topics(&name(), now), Some(unreachable()));
        assert_eq!(cache.cached_topics(&name(), now + MAX_BACKOFF), None);
        assert!(cache.observe_generation(&name(), &("uid".into(), 2)));
        assert_eq!(cache.cached_topics(&name(), now), None);
    }
}
