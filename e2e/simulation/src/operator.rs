//! Runs the operator's planners, and plays a hasty administrator while the faults last.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_operator::simulation::{Agent, LogState, Planner, Trim};
use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::simulation;
use decree_wire::control::Control;
use decree_wire::position::Position;

use crate::cluster::Cluster;
use crate::scenario::{CLASSES, ClassId, Level, ROLLING, Scenario};
use crate::world::World;
use crate::{disputes, log, subscriptions};

/// The age at which a heartbeat no longer shows that its agent is alive.
const SUSPECT_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Operator {
    pub(crate) planner: Planner,
    /// The position of the last settings entry.
    settings: Position,
    /// The value of the skip annotation.
    pub(crate) annotation: Option<Position>,
    is_skip_refused: bool,
    /// The classes of which an agent has reported a snapshot.
    classes_with_snapshot: BTreeSet<ClassId>,
}

fn append_settings(world: &mut World) -> Position {
    log::append(world, &NewEntry::Control(Control::Settings(world.scenario.settings())))
}

impl Operator {
    /// Creates the engine's log.
    pub(crate) fn new(world: &mut World) -> Result<Self, String> {
        let spec = serde_json::from_value(world.scenario.spec()).map_err(|error| error.to_string())?;
        let planner = Planner::new(spec)?;
        let mut first = world.scenario.settings();
        if let Some(class) = first.classes.get_mut(CLASSES[ROLLING]) {
            class.extensions.awaits_origin = world.scenario.shares_first_start;
        }
        let settings = log::append(world, &NewEntry::Control(Control::Settings(first)));
        Ok(Self {
            planner,
            settings,
            annotation: None,
            is_skip_refused: false,
            classes_with_snapshot: BTreeSet::new(),
        })
    }

    pub(crate) async fn tick(&mut self, cluster: &mut Cluster) {
        let has_faults = cluster.world.lock().has_faults;
        if has_faults {
            self.administer(cluster);
            self.raise_level(cluster);
        }
        if cluster.once_in(2) {
            self.reconcile(cluster).await;
            if !has_faults {
                let evicted = self.planner.evict(simulation::now());
                cluster.replace_pods(|pod| evicted.iter().any(|name| name == pod.name()));
            }
        }
    }

    /// Changes the rollout strategy between `Handover` and `Replay`.
    pub(crate) fn set_handovers(&mut self, world: &mut World, are_on: bool) {
        world.scenario.are_handovers_off = !are_on;
        world.releases.is_claimed = false;
        self.settings = append_settings(world);
    }

    /// Raises the annotation `decree.dev/reset-digests`. It spares the other class, whose disputes must last.
    pub(crate) fn reset_digests(&mut self, world: &mut World, class: ClassId) {
        world.scenario.classes[class].digest_generation += 1;
        self.settings = append_settings(world);
    }

    fn raise_level(&mut self, cluster: &mut Cluster) {
        let is_pending = cluster.world.lock().scenario.level == Level::Rising;
        if is_pending && cluster.once_in(40) {
            let mut world = cluster.world.lock();
            world.count("raises of the level");
            world.scenario.level = Level::Newest;
            self.settings = append_settings(&mut world);
        }
    }

    /// What the planner, which knows only the Kafka backend, is told about the log.
    fn log_state(&mut self, cluster: &Cluster) -> LogState {
        for pod in &cluster.pods {
            if pod.heartbeat.as_ref().is_some_and(|(heartbeat, _)| heartbeat.snapshot.is_some()) {
                self.classes_with_snapshot.insert(pod.class());
            }
        }
        let world = cluster.world.lock();
        let mut start = world.log_start.0;
        // Voters do not announce a trim, so a group's operator assumes one as soon as every class has a snapshot.
        if world.scenario.has_voters && self.classes_with_snapshot.len() == CLASSES.len() {
            start = start.max(1);
        }
        // A Raft log keeps the last purged settings entry for the operator, which therefore never renews it.
        LogState { incarnation: Scenario::incarnation(), start, settings: self.settings.0.max(start) }
    }

    async fn reconcile(&mut self, cluster: &mut Cluster) {
        let now = simulation::now();
        let state = self.log_state(cluster);
        let agents = cluster.pods.iter().map(|pod| Agent {
            name: pod.name().into(),
            class: CLASSES[pod.class()].into(),
            heartbeat: pod.heartbeat.as_ref().map(|(heartbeat, _)| heartbeat.clone()),
            live: pod.heartbeat.as_ref().is_some_and(|(_, sent)| now - *sent < SUSPECT_AFTER),
        });
        let log = cluster.world.lock().log.clone();
        let plan = self.planner.reconcile(now, &state, &agents.collect::<Vec<_>>(), self.annotation);
        let trimmed = match plan.trim {
            Some(Trim::Delete(before)) => log.trim(Position(before)).await.ok().map(|()| Position(before)),
            _ => None,
        };
        let mut world = cluster.world.lock();
        if plan.trim == Some(Trim::RenewSettings) {
            self.settings = append_settings(&mut world);
        }
        if let Some(start) = trimmed {
            tracing::info!(%start, "the operator trimmed the log");
            log::observe_trim(&mut world, start);
        }
        let is_refused = plan.alerts.iter().any(|reason| reason == "SkipRefused");
        if !std::mem::replace(&mut self.is_skip_refused, is_refused) && is_refused {
            world.count("skips refused");
        }
        if plan.skips != cluster.secret {
            tracing::info!(alerts = ?plan.alerts, "the operator wrote {:?}", plan.skips);
            for place in plan.skips.skipped.iter().filter(|place| !cluster.secret.skipped.contains(place)) {
                world.count("commands skipped");
                subscriptions::check_skip(&mut world, place.position);
                disputes::observe_skip(&mut world, place.position);
                for model in &mut world.models {
                    model.skip(place.position);
                }
                if world.models[ROLLING].receives(place.position) {
                    // A skip may change every later decision, so those are no longer checked.
                    world.releases.acknowledged.retain(|at, _| *at < place.position);
                } else if world.models[ROLLING].active_from() > place.position {
                    world.count("skips behind another class's handover");
                }
                world.has_lost_data = true;
            }
            cluster.secret = plan.skips;
        }
        cluster.document.unaffected_by_skips = self.planner.unaffected().clone();
    }

    /// Asks for the skip of a command that halts an agent. If that is refused, sometimes deletes the pods that have
    /// applied the command, as the condition's message offers.
    fn administer(&mut self, cluster: &mut Cluster) {
        let heartbeats =
            cluster.pods.iter().map(|pod| pod.heartbeat.as_ref().map(|(heartbeat, _)| heartbeat));
        let has_no_fix = |at: &Position| !cluster.world.lock().releases.bugs.contains_key(at);
        let poisoned =
            heartbeats.flatten().filter_map(|heartbeat| heartbeat.poisoned).filter(has_no_fix).min();
        if self.is_skip_refused && cluster.once_in(6) {
            cluster.replace_pods(|pod| {
                let report = pod.heartbeat.as_ref().and_then(|(heartbeat, _)| heartbeat.withheld);
                report.is_some_and(|report| report.applied)
            });
        }
        if poisoned != self.annotation && cluster.once_in(10) {
            tracing::info!(position = ?poisoned, "the administrator sets the skip annotation");
            self.annotation = poisoned;
        }
    }
}
