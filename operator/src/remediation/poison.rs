//! Detects poison commands that crash the application in successive pods.
//!
//! A sidecar's attempt count is lost with its pod. When recovery requires a new pod, the operator therefore
//! counts the attempts per position. Does no I/O; callers pass in the current time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use decree_crds::engine::status::AttemptsStatus;
use decree_crds::labels;
use decree_wire::heartbeat::{CallsFor, Trouble};
use decree_wire::position::{EngineName, Position};

use crate::model::spec::{Class, Engine};
use crate::remediation::detector::suspect::{AgentView, View};

/// A position is forgotten once no agent has been in doubt there for this long. A replacement pod may replay
/// for hours before it reaches the position.
const RETENTION: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of positions stored in the status. The highest ones are kept.
const MAX_STORED_POSITIONS: usize = 20;

/// The position of a delivery that an agent started but did not complete.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InDoubtDelivery {
    class: String,
    /// The log's incarnation.
    log: Option<String>,
    position: Position,
}

impl InDoubtDelivery {
    /// The in-doubt delivery for which this agent requests eviction, if any.
    pub fn of(agent: &AgentView) -> Option<Self> {
        let heartbeat = agent.heartbeat.as_ref()?;
        if agent.is_idle() || heartbeat.calls_for != Some(CallsFor::Eviction) {
            return None;
        }
        let position = heartbeat.in_doubt?;
        let log = heartbeat.incarnation.as_ref().map(|incarnation| incarnation.0.clone());
        Some(Self { class: agent.class.clone(), log, position })
    }
}

/// Delivery attempts per position, counted across successive pods.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attempts {
    counts: BTreeMap<InDoubtDelivery, AttemptCount>,
    /// Whether the previous operator's counts have been loaded.
    resumed: bool,
}

#[derive(Clone, Debug)]
struct AttemptCount {
    /// Consecutive attempts. Pods that existed at the same time count as one.
    times: u32,
    /// UIDs of the pods that existed at the last counted eviction. They are not replacements.
    existing: BTreeSet<String>,
    last: Instant,
}

impl Attempts {
    /// Loads the previous operator's counts. Only the first call has an effect.
    ///
    /// `existing` yields the UIDs of the existing pods. They are not counted as replacements, because one
    /// attempt too many does less harm than one too few.
    pub(crate) fn resume(
        &mut self,
        stored: &[AttemptsStatus],
        existing: impl Iterator<Item = String>,
        now: Instant,
    ) {
        if std::mem::replace(&mut self.resumed, true) || stored.is_empty() {
            return;
        }
        let existing: BTreeSet<String> = existing.collect();
        for AttemptsStatus { class, log, position, times } in stored {
            let log = (!log.is_empty()).then(|| log.clone());
            let position = Position(u64::try_from(*position).unwrap_or_default());
            let times = u32::try_from(*times).unwrap_or_default();
            let count = AttemptCount { times, existing: existing.clone(), last: now };
            self.counts.insert(InDoubtDelivery { class: class.clone(), log, position }, count);
        }
    }

    /// The counts to store in the status for the next operator.
    pub(crate) fn to_status(&self) -> Vec<AttemptsStatus> {
        let stored =
            self.counts.iter().map(|(InDoubtDelivery { class, log, position }, count)| AttemptsStatus {
                class: class.clone(),
                log: log.clone().unwrap_or_default(),
                position: i64::try_from(position.0).unwrap_or(i64::MAX),
                times: i32::try_from(count.times).unwrap_or(i32::MAX),
            });
        let mut stored: Vec<_> = stored.collect();
        stored.sort_by_key(|stored| std::cmp::Reverse(stored.position));
        stored.truncate(MAX_STORED_POSITIONS);
        stored
    }

    /// Records that `pod` was evicted because of `delivery`. `existing` holds the UIDs of the existing pods.
    pub(crate) fn record_eviction(
        &mut self,
        delivery: &InDoubtDelivery,
        pod: &str,
        existing: &BTreeSet<String>,
        now: Instant,
    ) {
        let none = || AttemptCount { times: 0, existing: BTreeSet::new(), last: now };
        let count = self.counts.entry(delivery.clone()).or_insert_with(none);
        if !count.existing.contains(pod) {
            count.times += 1;
            count.existing.clone_from(existing);
        }
        count.last = now;
    }

    /// Agents that must not be evicted again, by pod UID, because their class has used up `maxAttempts` at
    /// their position.
    pub(crate) fn poisoned(
        &mut self,
        engine: &Engine,
        view: &View,
        now: Instant,
    ) -> BTreeMap<String, Trouble> {
        self.counts.retain(|_, count| now.saturating_duration_since(count.last) < RETENTION);
        let deliveries: Vec<(&String, InDoubtDelivery)> =
            view.agents.iter().filter_map(|(uid, agent)| Some((uid, InDoubtDelivery::of(agent)?))).collect();
        let mut highest: BTreeMap<&InDoubtDelivery, u32> = BTreeMap::new();
        for (uid, delivery) in &deliveries {
            let attempt = self.attempt(delivery, uid, now);
            let highest = highest.entry(delivery).or_default();
            *highest = attempt.max(*highest);
        }
        let poison = |delivery: &InDoubtDelivery| {
            let class = engine.classes.iter().find(|class| class.name == delivery.class)?;
            let times = highest.get(delivery).copied().unwrap_or_default();
            (times >= attempt_limit(class)).then(|| trouble(&engine.name, class, delivery, times))
        };
        deliveries.iter().filter_map(|(uid, delivery)| Some(((*uid).clone(), poison(delivery)?))).collect()
    }

    /// This pod's attempt number at the position.
    fn attempt(&mut self, delivery: &InDoubtDelivery, pod: &str, now: Instant) -> u32 {
        let Some(count) = self.counts.get_mut(delivery) else { return 1 };
        count.last = now;
        count.times + u32::from(!count.existing.contains(pod))
    }
}

/// The number of successive pods that must be in doubt at one position before its command counts as poison.
///
/// With keys, the first pods report the oldest command in flight, which need not have caused the crash. Only their
/// replacements deliver singly. An automatic skip begins one eviction before the limit, which is therefore at least 3.
pub(crate) fn attempt_limit(class: &Class) -> u32 {
    match class.settings.extensions.concurrency {
        Some(_) => class.settings.max_attempts.max(2).saturating_add(1),
        None => class.settings.max_attempts.max(1),
    }
}

/// User-facing instructions for skipping the command that halts the agents.
pub fn remedy(EngineName { namespace, name }: &EngineName, position: Position) -> String {
    format!(
        "If you cannot fix the application, permanently skip the command at position {position} for all \
         agents: `kubectl -n {namespace} annotate decisionengine {name} --overwrite {}={position}`.",
        labels::SKIP
    )
}

fn trouble(engine: &EngineName, class: &Class, delivery: &InDoubtDelivery, times: u32) -> Trouble {
    // These pods have no known state to hand over, and keep another revision from replaying.
    let release = if class.hands_over { "release a fix with rollout.strategy: Replay" } else { "fix it" };
    let message = format!(
        "The application exited or disconnected on the command at position {} in successive pods \
         ({times} times), so class {} reached agents[].app.maxAttempts and is halted. Check the \
         application's logs, {release}, and delete the halted pods one at a time. {}",
        delivery.position,
        delivery.class,
        remedy(engine, delivery.position)
    );
    Trouble { reason: "Poisoned".into(), message }
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::Heartbeat;
    use decree_wire::position::Incarnation;

    use super::*;
    use crate::model::spec::example as engine_of;
    use crate::remediation::detector::suspect::{example, example_view};

    fn engine(max_attempts: u32) -> Engine {
        let mut engine = engine_of();
        engine.classes[0].settings.max_attempts = max_attempts;
        engine
    }

    /// Agents that request eviction, each in doubt at the given position.
    fn view(agents: &[(&str, u64)]) -> View {
        example_view(agents.iter().map(|(uid, position)| Heartbeat {
            incarnation: Some(Incarnation("log".into())),
            in_doubt: Some(Position(*position)),
            calls_for: Some(CallsFor::Eviction),
            ..example(uid)
        }))
    }

    fn delivery(position: u64) -> InDoubtDelivery {
        InDoubtDelivery::of(&view(&[("x", position)]).agents["x"]).unwrap()
    }

    fn uids(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn names(poisoned: &BTreeMap<String, Trouble>) -> Vec<&str> {
        poisoned.keys().map(String::as_str).collect()
    }

    #[test]
    fn attempts_in_successive_pods_add_up_and_then_stop_evictions() {
        let engine = engine(2);
        let now = Instant::now();
        let mut attempts = Attempts::default();
        let all = [("a", 7), ("b", 7), ("c", 7)];
        assert!(attempts.poisoned(&engine, &view(&all), now).is_empty(), "each has tried once");
        attempts.record_eviction(&delivery(7), "a", &uids(&["a", "b", "c"]), now);
        let during_eviction = attempts.poisoned(&engine, &view(&all), now);
        assert!(during_eviction.is_empty(), "concurrent pods count as one attempt: {during_eviction:?}");
        attempts.record_eviction(&delivery(7), "b", &uids(&["b", "c", "a2"]), now);
        let next = attempts.poisoned(&engine, &view(&[("a2", 7), ("c", 7), ("d", 9)]), now);
        assert_eq!(names(&next), ["a2", "c"], "an agent in doubt at another position is unaffected");
        let trouble = &next["a2"];
        assert_eq!(trouble.reason, "Poisoned");
        assert!(
            trouble.message.contains("position 7 ") && trouble.message.contains("2 times"),
            "{}",
            trouble.message
        );
    }

    #[test]
    fn max_attempts_sets_the_limit_and_is_at_least_one() {
        let now = Instant::now();
        let first =
            |max_attempts| Attempts::default().poisoned(&engine(max_attempts), &view(&[("a", 7)]), now).len();
        assert_eq!((first(0), first(1), first(2)), (1, 1, 0));
        let mut attempts = Attempts::default();
        for (pod, next) in [("a", "b"), ("b", "c"), ("c", "d")] {
            assert!(attempts.poisoned(&engine(4), &view(&[(pod, 7)]), now).is_empty());
            attempts.record_eviction(&delivery(7), pod, &uids(&[pod]), now);
            assert!(attempts.poisoned(&engine(4), &view(&[(next, 8)]), now).is_empty());
        }
        assert_eq!(attempts.poisoned(&engine(4), &view(&[("d", 7)]), now).len(), 1);
        assert!(
            attempts.poisoned(&engine(5), &view(&[("d", 7)]), now).is_empty(),
            "raising the limit resumes evictions"
        );
    }

    #[test]
    fn the_next_operator_resumes_the_stored_counts() {
        let engine = engine(3);
        let now = Instant::now();
        let mut attempts = Attempts::default();
        attempts.record_eviction(&delivery(7), "a", &uids(&["a"]), now);
        attempts.record_eviction(&delivery(7), "b", &uids(&["b"]), now);
        let mut next = Attempts::default();
        next.resume(&attempts.to_status(), uids(&["c"]).into_iter(), now);
        assert_eq!(next.to_status(), attempts.to_status());
        assert!(
            next.poisoned(&engine, &view(&[("c", 7)]), now).is_empty(),
            "the pod may predate the last eviction"
        );
        next.record_eviction(&delivery(7), "c", &uids(&["c"]), now);
        assert_eq!(names(&next.poisoned(&engine, &view(&[("d", 7)]), now)), ["d"]);
        next.resume(&[], std::iter::empty(), now);
        assert_eq!(next.to_status().len(), 1, "only the first resume has an effect");
    }

    #[test]
    fn attempts_count_per_log_and_only_for_eviction_requests() {
        let engine = engine(2);
        let now = Instant::now();
        let mut attempts = Attempts::default();
        attempts.record_eviction(&delivery(7), "a", &uids(&["a"]), now);
        let mut other = view(&[("b", 7)]);
        let heartbeat = other.agents.get_mut("b").unwrap().heartbeat.as_mut().unwrap();
        heartbeat.incarnation = Some(Incarnation("another".into()));
        assert!(attempts.poisoned(&engine, &other, now).is_empty());
        let mut restarting = view(&[("b", 7)]);
        let heartbeat = restarting.agents.get_mut("b").unwrap().heartbeat.as_mut().unwrap();
        heartbeat.calls_for = Some(CallsFor::ContainerRestart);
        assert!(attempts.poisoned(&engine, &restarting, now).is_empty());
    }

    #[test]
    fn a_position_is_forgotten_unless_an_agent_is_in_doubt_there() {
        let engine = engine(2);
        let now = Instant::now();
        let mut attempts = Attempts::default();
        attempts.record_eviction(&delivery(7), "a", &uids(&["a"]), now);
        let in_doubt = view(&[("b", 7)]);
        let day = RETENTION - Duration::from_secs(1);
        assert_eq!(attempts.poisoned(&engine, &in_doubt, now + day).len(), 1);
        assert_eq!(attempts.poisoned(&engine, &in_doubt, now + 2 * day).len(), 1);
        assert!(attempts.poisoned(&engine, &view(&[]), now + 4 * day).is_empty());
        assert!(attempts.poisoned(&engine, &in_doubt, now + 4 * day).is_empty(), "the count restarts");
    }

    #[test]
    fn a_crash_among_overlapping_commands_is_not_an_attempt() {
        let mut engine = engine(2);
        let now = Instant::now();
        let mut attempts = Attempts::default();
        engine.classes[0].settings.extensions.concurrency = Some(decree_wire::key::Concurrency::new(8));
        for pod in ["a", "b"] {
            assert!(attempts.poisoned(&engine, &view(&[(pod, 7)]), now).is_empty());
            attempts.record_eviction(&delivery(7), pod, &uids(&[pod]), now);
        }
        assert_eq!(names(&attempts.poisoned(&engine, &view(&[("c", 7)]), now)), ["c"]);
    }
}
