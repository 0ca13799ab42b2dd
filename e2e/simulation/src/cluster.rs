//! Kubernetes: starts containers, restarts and replaces what a sidecar asks for, and refreshes the mounted Secret.

use decree_sidecar::simulation;
use decree_wire::document::Document;
use decree_wire::document::skips::Skips;
use decree_wire::heartbeat::CallsFor;
use decree_wire::position::Position;
use decree_wire::rollout::Rollout;

use crate::model::Revision;
use crate::pod::Pod;
use crate::scenario::{ClassId, ROLLING};
use crate::scheduler::{Owner, Scheduler};
use crate::world::Shared;

pub(crate) struct Cluster {
    pub(crate) world: Shared,
    pub(crate) scheduler: Scheduler,
    pub(crate) pods: Vec<Pod>,
    /// The skips in the engine's Secret.
    pub(crate) secret: Skips,
    /// The accepted replay and the unaffected classes in that Secret.
    pub(crate) document: Document,
    /// The rollout in that Secret.
    pub(crate) rollout: Rollout,
    pods_created: usize,
}

impl Cluster {
    pub(crate) fn new(world: Shared) -> Self {
        let (classes, rng) = {
            let mut world = world.lock();
            (world.scenario.classes.clone(), world.rng.fork())
        };
        let classes =
            classes.iter().enumerate().flat_map(|(id, class)| std::iter::repeat_n(id, class.agents));
        let pods: Vec<_> = classes
            .enumerate()
            .map(|(number, class)| Pod::new(&world, class, Revision::default(), number))
            .collect();
        Self {
            world,
            scheduler: Scheduler::new(rng),
            pods_created: pods.len(),
            pods,
            secret: Skips::default(),
            document: Document::default(),
            rollout: Rollout::default(),
        }
    }

    /// Whether something that happens in about one of `ticks` ticks happens in this one.
    pub(crate) fn once_in(&self, ticks: u32) -> bool {
        self.world.lock().rng.u32(..ticks) == 0
    }

    pub(crate) fn random_pod(&self) -> usize {
        self.world.lock().rng.usize(..self.pods.len())
    }

    pub(crate) fn members(&self, class: ClassId) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(move |pod| pod.class() == class)
    }

    /// Sets the annotation `decree.dev/accept-replay`.
    pub(crate) fn accept_replay(&mut self, position: Position) {
        self.document.accept_replay = Some(position);
        self.world.lock().releases.accepted_replay = Some(position);
    }

    pub(crate) fn kill_sidecar(&mut self, index: usize) {
        if self.pods[index].application.in_flight.has_overlap() {
            self.world.lock().count("sidecar crashes during an overlap");
        }
        self.scheduler.kill(Owner::Pod(index));
        self.pods[index].sidecar = None;
    }

    pub(crate) fn kill_application(&mut self, index: usize) {
        tracing::info!(parent: &self.pods[index].span, "the application is killed");
        self.world.lock().count("application restarts");
        self.pods[index].application.container.lock().running = None;
    }

    pub(crate) fn replace_pod(&mut self, index: usize) {
        tracing::info!(parent: &self.pods[index].span, "the pod is replaced");
        self.world.lock().count("pods replaced");
        self.record_deletion(index);
        self.scheduler.kill(Owner::Pod(index));
        let pod = &mut self.pods[index];
        if pod.is_terminating() {
            pod.sidecar = None;
        } else {
            *pod = Pod::new(&self.world, pod.class(), pod.revision(), self.pods_created);
            self.pods_created += 1;
        }
    }

    pub(crate) fn replace_pods(&mut self, is_selected: impl Fn(&Pod) -> bool) {
        for index in 0..self.pods.len() {
            if is_selected(&self.pods[index]) {
                self.replace_pod(index);
            }
        }
    }

    pub(crate) fn add_pod(&mut self, class: ClassId, revision: Revision) {
        let pod = Pod::new(&self.world, class, revision, self.pods_created);
        tracing::info!(parent: &pod.span, "the pod is created");
        self.pods.push(pod);
        self.pods_created += 1;
    }

    pub(crate) fn terminate_pod(&mut self, index: usize) {
        let pod = &mut self.pods[index];
        tracing::info!(parent: &pod.span, "the pod shuts down");
        self.scheduler.spawn(Owner::Pod(index), pod.span.clone(), pod.terminate());
    }

    /// Changes the indices of the later pods.
    pub(crate) fn remove_pod(&mut self, index: usize) {
        tracing::info!(parent: &self.pods[index].span, "the pod is gone");
        self.record_deletion(index);
        self.scheduler.remove_pod(index);
        self.pods.remove(index);
    }

    fn record_deletion(&self, index: usize) {
        let pod = &self.pods[index];
        let (class, name) = (pod.class(), pod.name().to_owned());
        self.world.lock().damage[class].deleted_pods.insert(name);
    }

    /// Once the faults end, only the operator evicts, so that it counts the attempts at a command.
    pub(crate) fn tick(&mut self) {
        let has_faults = self.world.lock().has_faults;
        for index in 0..self.pods.len() {
            let remediation = self.pods[index].sidecar.as_ref().and_then(|sidecar| sidecar.calls_for());
            let is_due = remediation.is_some() && self.once_in(2);
            match remediation {
                Some(CallsFor::ContainerRestart) if is_due => self.kill_application(index),
                Some(CallsFor::Eviction) if is_due && has_faults => self.replace_pod(index),
                Some(CallsFor::ContainerRestart | CallsFor::Eviction) | None => self.run_pod(index),
            }
        }
    }

    fn refresh_rollout(&mut self, index: usize) {
        let Some(rollouts) = self.world.lock().scenario.rollouts else { return };
        let pod = &self.pods[index];
        let hands_over = pod.class() == ROLLING && !self.world.lock().scenario.are_handovers_off;
        let is_stale = hands_over && pod.sidecar.is_some() && pod.rollout.as_ref() != Some(&self.rollout);
        if is_stale && self.once_in(rollouts.configuration_delay) {
            let pod = &mut self.pods[index];
            tracing::info!(parent: &pod.span, "the pod gets {:?}", self.rollout);
            self.world.lock().count("delayed rollout configurations");
            pod.rollout = Some(self.rollout.clone());
            if let Some(sidecar) = &pod.sidecar {
                sidecar.set_rollout(self.rollout.clone());
            }
        }
    }

    fn run_pod(&mut self, index: usize) {
        let [starts_sidecar, starts_application, refreshes, reports] =
            [2, 3, 3, 2].map(|ticks| self.once_in(ticks));
        self.refresh_rollout(index);
        let pod = &mut self.pods[index];
        let may_start = !pod.is_terminating() && simulation::now() >= pod.starts_at;
        let [starts_sidecar, starts_application] =
            [starts_sidecar, starts_application].map(|starts| starts && may_start);
        if refreshes
            && pod.skips.as_ref().is_some_and(|skips| *skips != self.secret || pod.document != self.document)
        {
            tracing::info!(parent: &pod.span, "the Secret is refreshed");
            pod.skips = Some(self.secret.clone());
            pod.document = self.document.clone();
            if let Some(sidecar) = &pod.sidecar {
                sidecar.set_document(&self.document);
                sidecar.set_skips(&self.secret);
            }
        }
        // A native sidecar starts before the application.
        if starts_application && pod.skips.is_some() && pod.application.container.lock().running.is_none() {
            tracing::info!(parent: &pod.span, "the application starts");
            let mut world = self.world.lock();
            let draws_secret = world.scenario.shares_first_start && pod.class() == ROLLING;
            pod.application.container.lock().start(if draws_secret { world.rng.u64(..) } else { 0 });
        }
        if reports {
            pod.send_heartbeat();
        }
        if starts_sidecar && pod.sidecar.is_none() {
            for task in pod.start_sidecar(&self.secret, &self.document, &self.rollout) {
                self.scheduler.spawn(Owner::Pod(index), pod.span.clone(), task);
            }
        }
    }
}
