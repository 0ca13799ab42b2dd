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

use crate::model::spec::Engine;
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
    #[must_use]
    pub fn of(agent: &AgentView) -> Option<Self> {
        let heartbeat = agent.heartbeat.as_ref()?;
        let position = heartbeat.in_doubt.filter(|_| heartbeat.calls_for == Some(CallsFor::Eviction))?;
        let log = heartbeat.incarnation.as_ref().map(|incarnation| incarnation.0.clone());
        Some(Self { class: agent.class.clone(), log, position })
    }
}

/// Delivery attempts per position, counted across successive pods.
#[derive(Clone, Debug, Default)]
pub struct Attempts {
    tried: BTreeMap<InDoubtDelivery, AttemptCount>,
    /// Whether the previous operator's counts have been loaded.
    resumed: bool,
}

#[derive(Clone, Debug)]
struct AttemptCount {
    /// Consecutive attempts. Pods that existed at the same time count as one.
    times: u32,
    /// UIDs of the pods that existed at the last counted eviction. They are not replacements.
    there: BTreeSet<String>,
    last: Instant,
}

impl Attempts {
    /// Loads the previous operator's counts. Only the first call has an effect.
    ///
    /// `there` yields the UIDs of the existing pods. They are not counted as replacements, because one
    /// attempt too many does less harm than one too few.
    pub fn resume(&mut self, counted: &[AttemptsStatus], there: impl Iterator<Item = String>, now: Instant) {
        if std::mem::replace(&mut self.resumed, true) || counted.is_empty() {
            return;
        }
        let there: BTreeSet<String> = there.collect();
        for AttemptsStatus { class, log, position, times } in counted {
            let log = Some(log.clone()).filter(|log| !log.is_empty());
            let position = Position(u64::try_from(*position).unwrap_or_default());
            let times = u32::try_from(*times).unwrap_or_default();
            let tried = AttemptCount { times, there: there.clone(), last: now };
            self.tried.insert(InDoubtDelivery { class: class.clone(), log, position }, tried);
        }
    }

    /// The counts to store in the status for the next operator.
    #[must_use]
    pub fn counted(&self) -> Vec<AttemptsStatus> {
        let counted =
            self.tried.iter().map(|(InDoubtDelivery { class, log, position }, tried)| AttemptsStatus {
                class: class.clone(),
                log: log.clone().unwrap_or_default(),
                position: i64::try_from(position.0).unwrap_or(i64::MAX),
                times: i32::try_from(tried.times).unwrap_or(i32::MAX),
            });
        let mut counted: Vec<_> = counted.collect();
        counted.sort_by_key(|counted| std::cmp::Reverse(counted.position));
        counted.truncate(MAX_STORED_POSITIONS);
        counted
    }

    /// Records that `pod` was evicted because of `doubt`. `there` holds the UIDs of the existing pods.
    pub fn evicted(&mut self, doubt: &InDoubtDelivery, pod: &str, there: &BTreeSet<String>, now: Instant) {
        let none = || AttemptCount { times: 0, there: BTreeSet::new(), last: now };
        let tried = self.tried.entry(doubt.clone()).or_insert_with(none);
        if !tried.there.contains(pod) {
            tried.times += 1;
            tried.there.clone_from(there);
        }
        tried.last = now;
    }

    /// Agents that must not be evicted again, by pod UID, because their class has used up `maxAttempts` at
    /// their position.
    pub fn poisoned(&mut self, engine: &Engine, view: &View, now: Instant) -> BTreeMap<String, Trouble> {
        self.tried.retain(|_, tried| now.saturating_duration_since(tried.last) < RETENTION);
        let doubts: Vec<(&String, InDoubtDelivery)> =
            view.agents.iter().filter_map(|(uid, agent)| Some((uid, InDoubtDelivery::of(agent)?))).collect();
        let mut most: BTreeMap<&InDoubtDelivery, u32> = BTreeMap::new();
        for (uid, doubt) in &doubts {
            let attempt = self.attempt(doubt, uid, now);
            let most = most.entry(doubt).or_default();
            *most = attempt.max(*most);
        }
        let poison = |doubt: &InDoubtDelivery| {
            let class = engine.classes.iter().find(|class| class.name == doubt.class)?;
            let times = most.get(doubt).copied().unwrap_or_default();
            (times >= class.settings.max_attempts.max(1)).then(|| trouble(&engine.name, doubt, times))
        };
        doubts.iter().filter_map(|(uid, doubt)| Some(((*uid).clone(), poison(doubt)?))).collect()
    }

    /// This pod's attempt number at the position.
    fn attempt(&mut self, doubt: &InDoubtDelivery, pod: &str, now: Instant) -> u32 {
        let Some(tried) = self.tried.get_mut(doubt) else { return 1 };
        tried.last = now;
        tried.times + u32::from(!tried.there.contains(pod))
    }
}

/// User-facing instructions for skipping the command that halts the agents.
#[must_use]
pub fn remedy(EngineName { namespace, name }: &EngineName, position: Position) -> String {
    format!(
        "If you cannot fix the application, permanently skip the command at position {position} for all \
         agents: `kubectl -n {namespace} annotate decisionengine {name} --overwrite {}={position}`.",
        labels::SKIP
    )
}

fn trouble(engine: &EngineName, doubt: &InDoubtDelivery, times: u32) -> Trouble {
    let message = format!(
        "The application exited or disconnected on the command at position {} in successive pods \
         ({times} times), so class {} reached agents[].app.maxAttempts and is halted. Check the \
         application's logs, fix it, and delete the halted pods one at a time. {}",
        doubt.position,
        doubt.class,
        remedy(engine, doubt.position)
    );
    Trouble { reason: "Poisoned".into(), message }
}

#[cfg(test)]
mod tests {
    use decree_wire::position::Incarnation;

    use super::*;
    use crate::model::spec::example as engine_of;
    use crate::remediation::detector::suspect::{Liveness, example};

    fn engine(max_attempts: u32) -> Engine {
        let mut engine = engine_of();
        engine.classes[0].settings.max_attempts = max_attempts;
        engine
    }

    /// Agents that request eviction, each in doubt at the given position.
    fn view(agents: &[(&str, u64)]) -> View {
        let agent = |(uid, position): &(&str, u64)| {
            let mut heartbeat = example(uid);
            heartbeat.incarnation = Some(Incarnation("log".into()));
            heartbeat.in_doubt = Some(Position(*position));
            heartbeat.calls_for = Some(CallsFor::Eviction);
            let (pod, class) = (heartbeat.pod.clone(), heartbeat.class.clone());
            let agent = AgentView {
                pod,
                class,
                liveness: Liveness::Live,
                heartbeat: Some(heartbeat),
                lasting: vec![],
            };
            ((*uid).to_owned(), agent)
        };
        View { agents: agents.iter().map(agent).collect(), ..View::default() }
    }

    fn doubt(position: u64) -> InDoubtDelivery {
        InDoubtDelivery::of(&view(&[("x", position)]).agents["x"]).unwrap()
    }

    fn uids(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn names(poisoned: &BTreeMap<String, Trouble>) -> Vec<&str> {
        poisoned.keys().map(String::as_str).collect()
    }

    #[test]
    fn attempts_of_one_pod_after_the_other_add_up_and_then_all_stay() {
        let (engine, now, mut attempts) = (engine(2), Instant::now(), Attempts::default());
        let all = [("a", 7), ("b", 7), ("c", 7)];
        assert!(attempts.poisoned(&engine, &view(&all), now).is_empty(), "each has tried once");
        attempts.evicted(&doubt(7), "a", &uids(&["a", "b", "c"]), now);
        let while_it_goes = attempts.poisoned(&engine, &view(&all), now);
        assert!(
            while_it_goes.is_empty(),
            "those that were there beside it are none after it: {while_it_goes:?}"
        );
        attempts.evicted(&doubt(7), "b", &uids(&["b", "c", "a2"]), now);
        let next = attempts.poisoned(&engine, &view(&[("a2", 7), ("c", 7), ("d", 9)]), now);
        assert_eq!(names(&next), ["a2", "c"], "who is in doubt elsewhere is another matter");
        let said = &next["a2"];
        assert_eq!(said.reason, "Poisoned");
        assert!(said.message.contains("position 7 ") && said.message.contains("2 times"), "{}", said.message);
    }

    #[test]
    fn what_is_allowed_decides_and_one_attempt_is_the_least() {
        let now = Instant::now();
        let first = |most| Attempts::default().poisoned(&engine(most), &view(&[("a", 7)]), now).len();
        assert_eq!((first(0), first(1), first(2)), (1, 1, 0));
        let mut attempts = Attempts::default();
        for (pod, next) in [("a", "b"), ("b", "c"), ("c", "d")] {
            assert!(attempts.poisoned(&engine(4), &view(&[(pod, 7)]), now).is_empty());
            attempts.evicted(&doubt(7), pod, &uids(&[pod]), now);
            assert!(attempts.poisoned(&engine(4), &view(&[(next, 8)]), now).is_empty());
        }
        assert_eq!(attempts.poisoned(&engine(4), &view(&[("d", 7)]), now).len(), 1);
        assert!(attempts.poisoned(&engine(5), &view(&[("d", 7)]), now).is_empty(), "a person may allow more");
    }

    #[test]
    fn the_next_operator_counts_on() {
        let (engine, now, mut attempts) = (engine(3), Instant::now(), Attempts::default());
        attempts.evicted(&doubt(7), "a", &uids(&["a"]), now);
        attempts.evicted(&doubt(7), "b", &uids(&["b"]), now);
        let mut next = Attempts::default();
        next.resume(&attempts.counted(), uids(&["c"]).into_iter(), now);
        assert_eq!(next.counted(), attempts.counted());
        assert!(next.poisoned(&engine, &view(&[("c", 7)]), now).is_empty(), "it may have been there before");
        next.evicted(&doubt(7), "c", &uids(&["c"]), now);
        assert_eq!(names(&next.poisoned(&engine, &view(&[("d", 7)]), now)), ["d"]);
        next.resume(&[], std::iter::empty(), now);
        assert_eq!(next.counted().len(), 1, "and takes over once");
    }

    #[test]
    fn another_log_begins_anew_and_who_only_wants_a_restart_is_no_case_of_it() {
        let (engine, now, mut attempts) = (engine(2), Instant::now(), Attempts::default());
        attempts.evicted(&doubt(7), "a", &uids(&["a"]), now);
        let mut other = view(&[("b", 7)]);
        let heartbeat = other.agents.get_mut("b").unwrap().heartbeat.as_mut().unwrap();
        heartbeat.incarnation = Some(Incarnation("another".into()));
        assert!(attempts.poisoned(&engine, &other, now).is_empty());
        let mut restarts = view(&[("b", 7)]);
        let heartbeat = restarts.agents.get_mut("b").unwrap().heartbeat.as_mut().unwrap();
        heartbeat.calls_for = Some(CallsFor::ContainerRestart);
        assert!(attempts.poisoned(&engine, &restarts, now).is_empty());
    }

    #[test]
    fn a_position_is_forgotten_unless_somebody_stands_there() {
        let (engine, now, mut attempts) = (engine(2), Instant::now(), Attempts::default());
        attempts.evicted(&doubt(7), "a", &uids(&["a"]), now);
        let (standing, day) = (view(&[("b", 7)]), RETENTION - Duration::from_secs(1));
        assert_eq!(attempts.poisoned(&engine, &standing, now + day).len(), 1);
        assert_eq!(attempts.poisoned(&engine, &standing, now + 2 * day).len(), 1);
        assert!(attempts.poisoned(&engine, &view(&[]), now + 4 * day).is_empty());
        assert!(attempts.poisoned(&engine, &standing, now + 4 * day).is_empty(), "it begins anew");
    }
}
