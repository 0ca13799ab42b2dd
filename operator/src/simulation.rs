//! Lets a deterministic simulation drive the skip and trim planners without a cluster. Not a stable API.
//!
//! [`Planner`] runs the controller's own planners, failure detector, reconcile cache and status builder. It
//! evicts only the pods that ask for it, without a limit, and it assumes that the log's settings equal the spec.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::status::{SettingsStatus, TopicStatus};
use decree_crds::{DecisionEngine, labels};
use decree_wire::document::skips::{Skips, UnaffectedClasses};
use decree_wire::heartbeat::{Heartbeat, Trouble};
use decree_wire::position::{Incarnation, Position};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use crate::controller::cache::engines::{EngineCache, ObservedTopics};
use crate::controller::engine::fetch::Fetched;
use crate::controller::engine::plan::{self, Action, skip, trim};
use crate::controller::engine::status::{self, StatusInputs};
use crate::model::spec::{Backend, Engine};
use crate::model::validate::validate;
use crate::remediation::detector::digests::Agreement;
use crate::remediation::detector::suspect::{Detector, ExpectedPod, Liveness, View};
use crate::remediation::evict::eviction_requests;
use crate::remediation::poison::Attempts;

/// A running pod with a sidecar.
#[derive(Clone, Debug)]
pub struct Agent {
    /// The pod's name, which is also its UID.
    pub name: String,
    /// The agent's class.
    pub class: String,
    /// The last heartbeat that the operator received, regardless of its age. `None` after an earlier `Some`
    /// means that the pod was replaced.
    pub heartbeat: Option<Heartbeat>,
    /// Whether that heartbeat is within the failure detector's timeout.
    pub live: bool,
}

/// The state of the log topic.
#[derive(Clone, Debug)]
pub struct LogState {
    /// The topic ID.
    pub incarnation: Incarnation,
    /// The first retained position.
    pub start: u64,
    /// The position of the last settings entry.
    pub settings: u64,
}

/// A change that the caller must make to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trim {
    /// Append the effective settings again.
    RenewSettings,
    /// Delete the entries before this position.
    Delete(u64),
}

/// The result of one reconcile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The skip state in the sidecar configuration.
    pub skips: Skips,
    /// The next step in trimming the log, if one is due.
    pub trim: Option<Trim>,
    /// The reasons of the planners' warnings, such as `SkipPending` and `SkipRefused`.
    pub alerts: Vec<String>,
}

/// The operator of one engine on the Kafka backend.
#[derive(Debug)]
pub struct Planner {
    engine: Engine,
    /// The observed state, which includes the stored status.
    fetched: Fetched,
    /// The skip state in the Secret.
    skips: Skips,
    unaffected: UnaffectedClasses,
    attempts: Attempts,
    /// The agents that have used up their class's attempts in successive pods, by name.
    poisoned: BTreeMap<String, Trouble>,
    warnings: Vec<Trouble>,
    cache: EngineCache,
    detector: Detector,
    /// The origin of simulated time. Only differences between instants affect a plan.
    origin: Instant,
}

impl Planner {
    /// Creates the operator of a new engine.
    ///
    /// # Errors
    /// Returns the validation errors if the spec is invalid or selects another backend than Kafka.
    pub fn new(spec: DecisionEngineSpec) -> Result<Self, String> {
        let mut object = DecisionEngine::new("engine", spec);
        object.metadata.namespace = Some("simulation".into());
        let engine = validate(&object).map_err(|problem| problem.message)?;
        if !matches!(engine.order, Backend::Kafka(_)) {
            return Err("only the Kafka backend can be simulated".into());
        }
        Ok(Self {
            fetched: Fetched::empty(object),
            skips: Skips::default(),
            unaffected: UnaffectedClasses::default(),
            attempts: Attempts::default(),
            poisoned: BTreeMap::new(),
            warnings: Vec::new(),
            cache: EngineCache::default(),
            detector: Detector::new(engine.heartbeat, engine.suspect_after),
            origin: Instant::now(),
            engine,
        })
    }

    /// Restarts the operator, which keeps only the Secret and the status.
    pub fn restart(&mut self) {
        self.cache = EngineCache::default();
        self.detector = Detector::new(self.engine.heartbeat, self.engine.suspect_after);
    }

    /// Runs one round at the simulated time `now`, which must not decrease. `agents` lists every pod.
    ///
    /// A trim is recorded in the status in one round and returned as [`Trim::Delete`] in a later one.
    pub fn reconcile(
        &mut self,
        now: Duration,
        log: &LogState,
        agents: &[Agent],
        skip_annotation: Option<Position>,
    ) -> Plan {
        self.observe(now, log, agents, skip_annotation);
        let engine = &self.engine;
        let instant = self.origin + now;
        let mut plan = plan::Plan { topic: Some(self.topic_status(log)), ..plan::Plan::default() };
        trim::plan(engine, &self.fetched, log.start, Some(engine.settings(&self.fetched.cluster)), &mut plan);
        let epoch = skip::Log { own: &log.incarnation, ancestors: &[] };
        self.skips = skip::plan(engine, &self.fetched, &self.skips, Some(epoch), &mut plan);
        let stored = std::mem::take(&mut self.unaffected);
        self.unaffected = skip::record_unaffected(engine, &self.fetched, Some(epoch), &self.skips, stored);
        self.poisoned = self.attempts.poisoned(engine, &self.fetched.view, instant);
        self.poisoned.retain(|uid, _| !skip::in_doubt_is_skipped(&self.fetched, uid));
        let alerts = plan
            .alerts
            .iter()
            .map(|alert| Trouble { reason: alert.reason.into(), message: alert.message.clone() });
        self.warnings = alerts.chain(self.poisoned.values().cloned()).collect();
        let trim = match plan.actions.first() {
            Some(Action::TrimLog { before, .. }) => {
                self.cache.record_trim(&engine.name, Ok(*before), instant);
                Some(Trim::Delete(*before))
            }
            _ if plan.renews_settings => {
                self.cache.record_renewal(&engine.name, instant);
                Some(Trim::RenewSettings)
            }
            _ => None,
        };
        self.write_status(&plan, instant);
        let alerts = plan.alerts.iter().map(|alert| alert.reason.to_owned()).collect();
        Plan { skips: self.skips.clone(), trim, alerts }
    }

    /// The classes that the sidecar configuration lists as unaffected by a skip.
    pub fn unaffected(&self) -> &UnaffectedClasses {
        &self.unaffected
    }

    /// What the last round tells the administrator.
    pub fn warnings(&self) -> &[Trouble] {
        &self.warnings
    }

    /// Whether the last round found different digests or states in `class`.
    pub fn agents_differ(&self, class: &str) -> bool {
        matches!(self.fetched.view.agreement.get(class), Some(Agreement::Diverged { .. }))
    }

    /// The pods to evict after the last round. Each counts as an attempt at the command that it is in doubt about.
    pub fn evict(&mut self, now: Duration) -> Vec<String> {
        let existing: BTreeSet<String> = self.fetched.view.agents.keys().cloned().collect();
        let mut requests = eviction_requests(&self.fetched.view);
        requests.retain(|pod, _| !self.poisoned.contains_key(pod));
        for (pod, cause) in &requests {
            if let Some(delivery) = &cause.doubt {
                self.attempts.record_eviction(delivery, pod, &existing, self.origin + now);
            }
        }
        requests.into_keys().collect()
    }

    fn observe(&mut self, now: Duration, log: &LogState, agents: &[Agent], skip: Option<Position>) {
        let instant = self.origin + now;
        self.cache.observe_generation(&self.engine.name, &(self.engine.uid.clone(), 1));
        self.fetched.view = self.view(agents, instant);
        self.fetched.pods = agents.iter().map(pod).collect();
        self.fetched.trims = self.cache.trims(&self.engine.name, instant);
        self.fetched.now = Timestamp::UNIX_EPOCH.checked_add(now).unwrap_or(Timestamp::MAX);
        let start = log.start;
        let mirrored = BTreeMap::new();
        let topics = ObservedTopics { brokers: 1, start, log: None, heartbeats: None, mirrored };
        self.fetched.topics = Some(Ok(topics));
        let annotation = skip.map(|position| (labels::SKIP.to_owned(), position.to_string()));
        *self.fetched.object.annotations_mut() = annotation.into_iter().collect();
    }

    /// Feeds the failure detector. The caller decides liveness, because it does not simulate every heartbeat.
    fn view(&mut self, agents: &[Agent], now: Instant) -> View {
        let expected = |agent: &Agent| {
            let uid = agent.name.clone();
            let pod = agent.name.clone();
            let class = agent.class.clone();
            ExpectedPod { uid, pod, class, image: None, runs: true }
        };
        // The first call removes the predecessor of a pod that was replaced under the same name.
        let reporting = agents.iter().filter(|agent| agent.heartbeat.is_some());
        self.detector.expect(reporting.map(expected).collect(), now);
        self.detector.expect(agents.iter().map(expected).collect(), now);
        for agent in agents {
            if let Some(heartbeat) = agent.heartbeat.clone() {
                self.detector.record_heartbeat(Heartbeat { uid: agent.name.clone(), ..heartbeat }, now);
            }
        }
        let mut view = self.detector.view(now);
        for agent in agents.iter().filter(|agent| !agent.live) {
            view.agents.entry(agent.name.clone()).and_modify(|agent| agent.liveness = Liveness::Suspect);
        }
        view
    }

    fn topic_status(&self, log: &LogState) -> TopicStatus {
        let id = log.incarnation.0.clone();
        let stored = self.fetched.recorded_topic();
        let trimmed = stored.filter(|stored| stored.id == id).and_then(|stored| stored.trimmed);
        let position = i64::try_from(log.settings).unwrap_or(i64::MAX);
        let settings = Some(SettingsStatus { position, ..SettingsStatus::default() });
        TopicStatus { id, trimmed, settings, ..TopicStatus::default() }
    }

    /// Stores the status. As in a cluster, `passed` and the snapshots are refreshed only periodically.
    fn write_status(&mut self, plan: &plan::Plan, now: Instant) {
        let name = &self.engine.name;
        let fetched = &self.fetched;
        let progress_due = self.cache.is_progress_due(name, now);
        let attempts = self.attempts.to_status();
        let status = Some(status::status(&StatusInputs {
            previous: fetched.object.status.as_ref(),
            generation: None,
            problems: &plan.problems,
            alerts: &plan.alerts,
            waiting: None,
            order: "kafka",
            topic: plan.topic.clone(),
            log: None,
            pods: &fetched.pods,
            view: &fetched.view,
            poisoned: &self.poisoned,
            attempts: Some(&attempts),
            skipped: plan.skipped.as_deref(),
            passed: plan.passed.as_ref(),
            broker_quota_pods: None,
            numbers: progress_due,
            now: fetched.now,
        }));
        if progress_due && status != fetched.object.status {
            self.cache.record_progress_write(name, now);
        }
        self.fetched.object.status = status;
    }
}

fn pod(agent: &Agent) -> Arc<Pod> {
    let name = Some(agent.name.clone());
    let sidecar = Container { name: decree_wire::pod::CONTAINER.into(), ..Container::default() };
    Arc::new(Pod {
        metadata: ObjectMeta { uid: name.clone(), name, ..ObjectMeta::default() },
        spec: Some(PodSpec { init_containers: Some(vec![sidecar]), ..PodSpec::default() }),
        status: None,
    })
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::{State, Withheld};
    use decree_wire::snapshot::SnapshotReport;
    use serde_json::json;

    use super::*;
    use crate::remediation::detector::suspect;

    fn planner() -> Planner {
        let spec = json!({
            "kafka": {"bootstrapServers": ["kafka:9092"]},
            "snapshots": {"trimLog": true, "s3": {"bucket": "bucket"}},
            "agents": [{
                "class": "opa", "app": {"port": 8181},
                "replicate": {"rules": [{"methods": ["PUT"], "pathPrefix": "/"}]},
            }],
        });
        Planner::new(serde_json::from_value(spec).unwrap()).unwrap()
    }

    fn log(settings: u64) -> LogState {
        LogState { incarnation: Incarnation("one".into()), start: 0, settings }
    }

    fn agents(heartbeat: Heartbeat) -> [Agent; 1] {
        let heartbeat = Some(Heartbeat { incarnation: Some(log(0).incarnation), ..heartbeat });
        [Agent { name: "a".into(), class: "opa".into(), heartbeat, live: true }]
    }

    #[test]
    fn a_command_is_held_and_then_skipped() {
        let mut planner = planner();
        let position = Position(7);
        let halted = Heartbeat { state: State::Halted, poisoned: Some(position), ..suspect::example("a") };
        let held = planner.reconcile(Duration::ZERO, &log(0), &agents(halted.clone()), Some(position));
        assert_eq!(held.alerts, ["SkipPending"]);
        let withheld =
            held.skips.withheld.map(|hold| Withheld { position, asked: hold.asked, applied: false });
        let confirmed = agents(Heartbeat { withheld, ..halted });
        let skipped = planner.reconcile(Duration::from_secs(1), &log(0), &confirmed, Some(position));
        assert!(skipped.skips.skips(&log(0).incarnation, position));
    }

    #[test]
    fn a_trim_renews_the_settings_and_is_recorded_before_it_deletes() {
        let mut planner = planner();
        let report = SnapshotReport {
            position: Position(90),
            bytes: 1,
            time: 0,
            trim_before: Some(Position(70)),
            erased_before: None,
        };
        let agents = agents(Heartbeat {
            position: Some(Position(100)),
            snapshot: Some(report),
            ..suspect::example("a")
        });
        let trims = [0, 101, 101].map(|settings| {
            planner.restart();
            planner.reconcile(Duration::ZERO, &log(settings), &agents, None).trim
        });
        assert_eq!(trims, [Some(Trim::RenewSettings), None, Some(Trim::Delete(70))]);
    }
}
