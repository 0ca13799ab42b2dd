//! A class in which one pod, and each of its replacements, has half the speed of the others. The failure detector and the
//! planners run on simulated time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_wire::heartbeat::{CallsFor, Heartbeat};

use crate::kubernetes::pods;
use crate::model::spec::{self, Engine};
use crate::remediation::detector::suspect::{self, Detector, ExpectedPod};
use crate::remediation::evict::{self, Decision};
use crate::remediation::history::EvictionHistory;

const STEP_MS: u64 = 10_000;
const MAX_LAG_MS: u64 = 5000;
/// Loads and a speed, in percent of the other pods' speed.
const HIGH_LOAD: u64 = 75;
const LOW_LOAD: u64 = 5;
const SLOW_SPEED: u64 = 50;

struct Class {
    engine: Engine,
    detector: Detector,
    history: EvictionHistory,
    now: Instant,
    sequence: u64,
    evictions: usize,
    lag_ms: u64,
}

impl Class {
    fn new() -> Self {
        let engine = Engine { max_lag: Some(Duration::from_millis(MAX_LAG_MS)), ..spec::example() };
        let mut detector = Detector::new(Duration::from_millis(STEP_MS), 3);
        detector.set_max_lag(engine.max_lag);
        let history = EvictionHistory::default();
        Self { engine, detector, history, now: Instant::now(), sequence: 0, evictions: 0, lag_ms: 0 }
    }

    fn run(&mut self, minutes: u64, load: u64) {
        for _ in 0..minutes * 60_000 / STEP_MS {
            self.step(load, |_| {});
        }
    }

    /// `edit` changes the heartbeats, of which the first is the slow pod's.
    fn step(&mut self, load: u64, edit: fn(&mut [Heartbeat])) -> Decision {
        self.now += Duration::from_millis(STEP_MS);
        self.sequence += 1;
        self.lag_ms = (self.lag_ms + STEP_MS).saturating_sub(STEP_MS * SLOW_SPEED / load);
        let slow = format!("slow-{}", self.evictions);
        let agents = [(slow.as_str(), self.lag_ms), ("b", 0), ("c", 0)];
        let all_pods = agents.map(|(name, lag_ms)| Arc::new(pods::example(name, lag_ms <= MAX_LAG_MS)));
        let mut heartbeats = agents.map(|(name, lag_ms)| Heartbeat {
            sequence: self.sequence,
            lag_ms: Some(lag_ms),
            ..suspect::example(&format!("uid-{name}"))
        });
        edit(&mut heartbeats);
        let expected =
            |Heartbeat { uid, pod, class, .. }| ExpectedPod { uid, pod, class, image: None, runs: true };
        self.detector.expect(heartbeats.clone().map(expected).into(), self.now);
        for heartbeat in heartbeats {
            self.detector.record_heartbeat(heartbeat, self.now);
        }
        let view = self.detector.view(self.now);
        self.history.observe(&all_pods, self.now);
        self.history.slow_pods.observe(super::slow_agents(&self.engine, &view), &all_pods, self.now);
        let mut causes = super::evictions(&self.engine, &view, true);
        causes.extend(evict::eviction_requests(&view));
        let decision = evict::decide(&self.engine, &all_pods, &causes, &self.history, self.now);
        if let Some(next) = decision.next.as_ref().filter(|next| next.cause.lag.is_some()) {
            self.history.record_lag_eviction(&next.uid, &next.owner, self.now);
            self.evictions += 1;
            self.lag_ms = 0;
        }
        decision
    }
}

#[test]
fn a_slow_pod_is_evicted_twice_and_then_reported_until_it_catches_up() {
    let mut class = Class::new();
    class.run(180, HIGH_LOAD);
    assert_eq!(class.evictions, 2);
    let decision = class.step(HIGH_LOAD, |_| {});
    assert!(decision.outstanding[0].hindrance.as_ref().unwrap().contains("did not help"), "{decision:?}");

    class.run(10, LOW_LOAD);
    assert_eq!(class.step(LOW_LOAD, |_| {}), Decision::default());
    class.run(10, HIGH_LOAD);
    assert_eq!(class.evictions, 2, "a short break changes nothing");
    class.run(61, LOW_LOAD);
    class.run(10, HIGH_LOAD);
    assert_eq!(class.evictions, 4);
}

#[test]
fn sparing_a_slow_pod_prevents_no_other_eviction() {
    let mut class = Class::new();
    class.run(10, HIGH_LOAD);
    let mut evicted = |edit: fn(&mut [Heartbeat])| class.step(HIGH_LOAD, edit).next.unwrap().pod;
    assert_eq!(evicted(|agents| agents[1].calls_for = Some(CallsFor::Eviction)), "b");
    assert_eq!(evicted(|agents| agents[0].calls_for = Some(CallsFor::Eviction)), "slow-2");
    assert_eq!(evicted(|agents| agents[0].delivery_ms = Some(60_000)), "slow-2", "it hangs");
}
