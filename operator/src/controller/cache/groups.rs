//! Per-group cache kept between reconciles. All of it can be lost safely.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use decree_wire::document::skips::SkipRecord;
use decree_wire::member::{Found, Surveyed};
use decree_wire::position::Incarnation;
use parking_lot::Mutex;

use super::writes::Writes;
use crate::backend::raft::facts::DecisionsTopic;
use crate::backend::raft::name::GroupName;

/// After the survey has failed for this long, the decisions topic may be permanently unreadable.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks of a decisions topic that holds another log.
const CONFLICT_RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The reconcile cache for all groups.
#[derive(Debug, Default)]
pub struct GroupCache(Mutex<HashMap<GroupName, CacheEntry>>);

#[derive(Debug, Default)]
struct CacheEntry {
    writes: Writes,
    /// The surveyed epoch, when the survey succeeded or first failed, and its result.
    survey: Option<(Incarnation, Instant, Option<Surveyed>)>,
    /// The last decisions topic lookup: group UID, topic, result and time.
    decisions: Option<(String, String, Result<Found, String>, Instant)>,
    /// The skips that the members have stored.
    skips: SkipRecord,
    /// Since when the dedicated voters have had obstacles.
    obstacle_since: Option<Instant>,
}

/// What is known about the entries that an epoch published.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The survey result, or `None` if it is not known yet.
    pub surveyed: Option<Surveyed>,
    /// The survey has been failing for a long time.
    pub unread: bool,
}

impl GroupCache {
    /// Whether positions and timestamps in the status are due for an update.
    pub(crate) fn is_progress_due(&self, name: &GroupName, now: Instant) -> bool {
        self.0.lock().get(name).is_none_or(|entry| entry.writes.is_progress_due(now))
    }

    /// Records that positions and timestamps were written.
    pub(crate) fn record_progress_write(&self, name: &GroupName, now: Instant) {
        self.0.lock().entry(name.clone()).or_default().writes.progress = Some(now);
    }

    /// Whether `version` is at least as new as our last write.
    pub fn is_current(&self, name: &GroupName, version: &str) -> bool {
        self.0.lock().get(name).is_none_or(|entry| entry.writes.is_current(version))
    }

    /// Records the resource version that a write produced.
    pub(crate) fn record_write(&self, name: &GroupName, version: &str) {
        self.0.lock().entry(name.clone()).or_default().writes.record(version);
    }

    /// The cached survey of this epoch.
    pub(crate) fn survey(&self, name: &GroupName, epoch: &Incarnation, now: Instant) -> Survey {
        let entries = self.0.lock();
        let survey =
            entries.get(name).and_then(|entry| entry.survey.as_ref()).filter(|survey| survey.0 == *epoch);
        survey.map_or_else(Survey::default, |(_, since, surveyed)| {
            let timed_out = now.saturating_duration_since(*since) >= SURVEY_TIMEOUT;
            // An incomplete result expires: lagging brokers or a new sidecar configuration may reveal the
            // missing entries later.
            let surveyed = surveyed.filter(|surveyed| surveyed.whole || !timed_out);
            Survey { surveyed, unread: surveyed.is_none() && timed_out }
        })
    }

    /// Records a survey of this epoch. `None` means that it failed.
    pub(crate) fn record_survey(
        &self,
        name: &GroupName,
        epoch: &Incarnation,
        surveyed: Option<Surveyed>,
        now: Instant,
    ) {
        let mut entries = self.0.lock();
        let survey = &mut entries.entry(name.clone()).or_default().survey;
        let since = survey.as_ref().filter(|survey| survey.0 == *epoch && surveyed.is_none());
        let since = since.map_or(now, |survey| survey.1);
        *survey = Some((epoch.clone(), since, surveyed));
    }

    /// The cached lookup of the group's decisions topic. It is only valid for the same group UID, because a
    /// deleted predecessor may have written to the topic since.
    pub fn decisions(&self, name: &GroupName, (uid, topic): (&str, String), now: Instant) -> DecisionsTopic {
        let entries = self.0.lock();
        let lookup = entries.get(name).and_then(|entry| entry.decisions.as_ref());
        let lookup = lookup.filter(|cached| cached.0 == uid && cached.1 == topic);
        let (found, error, due) = match lookup {
            None => (None, None, true),
            Some((_, _, Err(error), _)) => (None, Some(error.clone()), true),
            Some((_, _, Ok(found), at)) => {
                let is_conflict = matches!(found, Found::Other { .. });
                let is_stale = now.saturating_duration_since(*at) >= CONFLICT_RECHECK_INTERVAL;
                (Some(found.clone()), None, is_conflict && is_stale)
            }
        };
        DecisionsTopic { topic, found, due, why: error }
    }

    /// Records a decisions topic lookup.
    pub(crate) fn record_decisions(
        &self,
        name: &GroupName,
        (uid, topic): (String, String),
        found: Result<Found, String>,
        now: Instant,
    ) {
        self.0.lock().entry(name.clone()).or_default().decisions = Some((uid, topic, found, now));
    }

    /// The skips that the members reported last.
    pub(crate) fn skips(&self, name: &GroupName) -> SkipRecord {
        self.0.lock().get(name).map(|entry| entry.skips.clone()).unwrap_or_default()
    }

    /// Records the members' skips, and returns whether they have changed.
    pub(crate) fn record_skips(&self, name: &GroupName, skips: &SkipRecord) -> bool {
        std::mem::replace(&mut self.0.lock().entry(name.clone()).or_default().skips, skips.clone()) != *skips
    }

    /// Records whether the dedicated voters have an obstacle, and returns for how long they have had any.
    pub(crate) fn track_obstacle(&self, name: &GroupName, has_obstacle: bool, now: Instant) -> Duration {
        let mut entries = self.0.lock();
        let since = &mut entries.entry(name.clone()).or_default().obstacle_since;
        *since = has_obstacle.then(|| since.unwrap_or(now));
        since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Drops the cached topic state, because the group has a leader that may publish more.
    pub(crate) fn clear_topic_state(&self, name: &GroupName) {
        if let Some(entry) = self.0.lock().get_mut(name) {
            entry.survey = None;
            entry.decisions = None;
        }
    }

    /// Drops the cache entry of a deleted group.
    pub fn forget(&self, name: &GroupName) {
        self.0.lock().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::cache::writes::PROGRESS_INTERVAL;

    #[test]
    fn progress_writes_are_rate_limited_and_older_versions_are_stale() {
        let cache = GroupCache::default();
        let now = Instant::now();
        let name = GroupName { namespace: "a".into(), name: "b".into() };
        assert!(cache.is_progress_due(&name, now) && cache.is_current(&name, "7"));
        cache.record_progress_write(&name, now);
        cache.record_write(&name, "9");
        assert!(
            !cache.is_progress_due(&name, now + PROGRESS_INTERVAL / 2)
                && cache.is_progress_due(&name, now + PROGRESS_INTERVAL)
        );
        assert!(!cache.is_current(&name, "8") && cache.is_current(&name, "9"));
        cache.forget(&name);
        assert!(cache.is_current(&name, "1"));
    }

    #[test]
    fn a_decisions_lookup_is_cached_for_one_group_uid_and_one_topic() {
        let cache = GroupCache::default();
        let now = Instant::now();
        let name = GroupName { namespace: "a".into(), name: "b".into() };
        let cached = |uid: &str, topic: &str, now| {
            let DecisionsTopic { found, due, .. } = cache.decisions(&name, (uid, topic.to_owned()), now);
            (found.is_some(), due)
        };
        assert_eq!(cached("u", "t", now), (false, true));
        cache.record_decisions(&name, ("u".into(), "t".into()), Ok(Found::Nothing), now);
        assert_eq!(
            (cached("u", "t", now + CONFLICT_RECHECK_INTERVAL), cached("v", "t", now)),
            ((true, false), (false, true))
        );
        assert_eq!(cached("u", "other", now), (false, true));
        cache.record_decisions(&name, ("u".into(), "t".into()), Ok(Found::Other { why: String::new() }), now);
        assert_eq!(
            (cached("u", "t", now), cached("u", "t", now + CONFLICT_RECHECK_INTERVAL)),
            ((true, false), (true, true))
        );
        cache.record_decisions(&name, ("u".into(), "t".into()), Err("timed out".into()), now);
        assert_eq!(cached("u", "t", now), (false, true));
    }

    #[test]
    fn a_survey_is_cached_for_one_epoch_until_the_group_has_a_leader() {
        let cache = GroupCache::default();
        let now = Instant::now();
        let name = GroupName { namespace: "a".into(), name: "b".into() };
        let one = Incarnation("one".into());
        let two = Incarnation("two".into());
        let cached = |epoch: &Incarnation, now| {
            let Survey { surveyed, unread } = cache.survey(&name, epoch, now);
            (surveyed.is_some(), unread)
        };
        cache.record_survey(&name, &one, None, now);
        cache.record_survey(&name, &one, None, now + SURVEY_TIMEOUT / 2);
        assert_eq!(
            (cached(&one, now + SURVEY_TIMEOUT / 2), cached(&one, now + SURVEY_TIMEOUT)),
            ((false, false), (false, true))
        );
        assert_eq!(cached(&two, now + SURVEY_TIMEOUT), (false, false));
        cache.record_survey(&name, &one, Some(Surveyed { last: None, whole: true }), now);
        assert_eq!((cached(&one, now + SURVEY_TIMEOUT), cached(&two, now)), ((true, false), (false, false)));
        cache.clear_topic_state(&name);
        assert_eq!(cached(&one, now), (false, false));
    }
}
