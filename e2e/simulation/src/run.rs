//! One run: a period of commands and faults, the recovery from them, and a rebuild of every agent.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::simulation;
use decree_wire::position::Position;
use parking_lot::Mutex;

use crate::administrator::{Administrator, Engine};
use crate::clients::Clients;
use crate::cluster::Cluster;
use crate::events::Topic;
use crate::faults::Faults;
use crate::liveness::{self, Probe};
use crate::operator::Operator;
use crate::pod::Pod;
use crate::scenario::ROLLING;
use crate::scheduler::{Owner, Step};
use crate::voters::{self, Voters};
use crate::workload::Workload;
use crate::world::{Report, World};
use crate::{
    divergence, edits, event_requests, failed_writes, handover_crashes, invariants, log, long_turns, resyncs,
    sharing, sharing_crashes, subscriptions,
};

const FAULT_PERIOD: Duration = Duration::from_secs(30);
/// How long the agents may take to converge without faults, from the last new remedy.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);
/// A run with rollouts has this many times as long for both. Handovers wait for leases, and back off after an abort.
const ROLLOUT_TIME_FACTOR: u32 = 2;
/// Time stands still while any task is ready, so more steps than this between two ticks are a busy loop.
const MAX_STEPS: u32 = 1_000_000;
/// The range of the time between two ticks, in milliseconds. Everything but the sidecars acts at a tick.
const TICK_MS: std::ops::Range<u64> = 100..700;

struct Run {
    cluster: Cluster,
    operator: Operator,
    voters: Voters,
    administrator: Administrator,
    /// The administrator applies no remedy, even if there are no random faults.
    is_unattended: bool,
    faults: Faults,
    workload: Option<Workload>,
    probe: Option<Probe>,
    /// Empty if events are off.
    topics: Vec<Topic>,
}

pub(crate) async fn run(seed: u64) -> Result<Report, String> {
    simulation::begin(seed);
    let mut world = World::new(seed);
    let operator = Operator::new(&mut world)?;
    let topics =
        if world.scenario.has_events { vec![Topic::default(), Topic::default()] } else { Vec::new() };
    let mut cluster = Cluster::new(Arc::new(Mutex::new(world)));
    if cluster.world.lock().scenario.shares_first_start {
        resyncs::configure(&mut cluster);
    }
    let workload = Workload::new(&mut cluster);
    let voters = Voters::new(&cluster.world);
    let factor = if cluster.world.lock().scenario.has_revisions(ROLLING) { ROLLOUT_TIME_FACTOR } else { 1 };
    let mut run = Run {
        cluster,
        workload,
        operator,
        voters,
        administrator: Administrator::default(),
        is_unattended: false,
        faults: Faults::default(),
        topics,
        probe: None,
    };

    let mut clients = Clients::default();
    if run.cluster.world.lock().scenario.fails_writes {
        run.fail_writes(&mut clients).await?;
    }
    if run.cluster.world.lock().scenario.has_long_turns {
        run.serve_long_turns().await?;
    }
    while simulation::now() < FAULT_PERIOD * factor {
        clients.tick(&mut run.cluster);
        run.tick().await?;
    }
    tracing::info!("the faults end");
    run.cluster.world.lock().has_faults = false;
    run.converge(RECOVERY_TIMEOUT * factor).await?;
    if run.cluster.world.lock().scenario.shares_state {
        run.diverge_once_more(&mut clients).await?;
        run.converge(RECOVERY_TIMEOUT * factor).await?;
    }
    if run.cluster.world.lock().scenario.has_voters {
        run.trim_past_an_agent(&mut clients).await?;
    }
    // Not in every run, because a new snapshot spares the last pods the replay of the faults.
    if run.cluster.pods.iter().any(liveness::has_alarm) || run.cluster.once_in(2) {
        run.check_liveness(RECOVERY_TIMEOUT * factor).await?;
    }
    // Only without traffic can the history confirm a whole replay.
    let is_claimed = run.cluster.world.lock().releases.is_claimed;
    if let Some(workload) = &mut run.workload
        && is_claimed
        && run.cluster.once_in(3)
    {
        workload.release_abruptly(&run.cluster);
        run.converge(RECOVERY_TIMEOUT * factor).await?;
    }
    for index in 0..run.cluster.pods.len() {
        run.cluster.replace_pod(index);
    }
    subscriptions::settle(&mut run.cluster.world.lock());
    run.converge(RECOVERY_TIMEOUT).await?;
    for pod in &run.cluster.pods {
        invariants::check_acknowledged(pod);
    }
    run.verdict()?;
    run.edit_and_undo(RECOVERY_TIMEOUT * factor).await?;

    let mut world = run.cluster.world.lock();
    world.count("seeds passed");
    Ok(world.report.clone())
}

fn count_readiness_with_blocked_key(pod: &Pod) {
    let Some(sidecar) = &pod.sidecar else { return };
    let head = sidecar.replica().progress().borrow().start_head;
    if sidecar.serving_before().is_some_and(|next| Some(next) < head) {
        pod.application.process.world.lock().count("ticks at which a pod is ready despite a blocked key");
    }
}

impl Run {
    /// Lets the surroundings act once, and then the sidecars until the next tick.
    async fn tick(&mut self) -> Result<(), String> {
        self.faults.tick(&mut self.cluster, &mut self.operator);
        if let Some(probe) = &mut self.probe {
            probe.tick(&mut self.cluster.world.lock());
        }
        if let Some(workload) = &mut self.workload {
            workload.tick(&mut self.cluster);
        }
        if !self.cluster.world.lock().has_faults && !self.is_unattended {
            let workload = self.workload.as_mut();
            self.administrator.tick(Engine {
                cluster: &mut self.cluster,
                operator: &mut self.operator,
                workload,
            });
        }
        let is_releasing =
            self.workload.as_ref().is_some_and(|workload| workload.is_releasing(&self.cluster));
        divergence::tick(&mut self.cluster);
        failed_writes::tick(&self.cluster);
        resyncs::tick(&mut self.cluster, is_releasing);
        self.cluster.tick();
        self.operator.tick(&mut self.cluster).await;
        self.voters.tick(&mut self.cluster).await;
        event_requests::tick(&self.cluster);
        if !self.faults.are_events_down {
            for (class, topic) in self.topics.iter_mut().enumerate() {
                topic.tick(&self.cluster, class);
            }
        }
        for pod in &self.cluster.pods {
            invariants::check_replica(pod);
            invariants::check_reports(pod);
            count_readiness_with_blocked_key(pod);
            if pod.sidecar.as_ref().is_some_and(|sidecar| sidecar.paced().check_ms.is_some()) {
                self.cluster.world.lock().count("ticks at which a pod's checks are paced");
            }
        }
        self.verdict()?;
        let length = Duration::from_millis(self.cluster.world.lock().rng.u64(TICK_MS));
        let mut next_tick = pin!(tokio::time::sleep(length));
        let mut steps = 0;
        while let Some(Step { task, owner, failure }) = self.cluster.scheduler.step(next_tick.as_mut()).await
        {
            steps += 1;
            if steps > MAX_STEPS {
                let name = match owner {
                    Owner::Pod(index) => self.cluster.pods[index].name(),
                    Owner::Voter(_) => "a voter",
                };
                return Err(self.explain(format!("{name} is in a busy loop")));
            }
            self.cluster.world.lock().fingerprint(&task.to_be_bytes());
            if !self.kill_if_crashed(owner)
                && let Some(failure) = failure
            {
                self.cluster.world.lock().fail(&failure);
            }
            if let Owner::Pod(index) = owner {
                invariants::check_replica(&self.cluster.pods[index]);
            }
            handover_crashes::inject(&mut self.cluster, &mut self.operator);
            sharing_crashes::inject(&mut self.cluster);
            self.verdict()?;
        }
        Ok(())
    }

    /// Returns whether the process has crashed at an effect in its last step.
    fn kill_if_crashed(&mut self, owner: Owner) -> bool {
        match owner {
            Owner::Pod(index) if self.cluster.pods[index].application.process.take_crash() => {
                self.cluster.kill_sidecar(index);
            }
            Owner::Voter(index) if self.voters.take_crash(index) => {
                self.voters.kill(&mut self.cluster, index)
            }
            Owner::Pod(_) | Owner::Voter(_) => return false,
        }
        true
    }

    /// Amid the other faults, a restart ends most divergences before their resync does, and few meet a release.
    async fn diverge_once_more(&mut self, clients: &mut Clients) -> Result<(), String> {
        if self.cluster.once_in(3)
            && let Some(index) = self.cluster.pods.iter().position(|pod| pod.class() == ROLLING)
        {
            divergence::lose_state(&self.cluster, index);
        } else {
            divergence::diverge(&self.cluster);
        }
        self.cluster.world.lock().shared.late_faults = 2;
        let is_claimed = self.cluster.world.lock().releases.is_claimed;
        if let Some(workload) = &mut self.workload
            && is_claimed
            && !self.cluster.once_in(3)
        {
            workload.release_gradually(&self.cluster);
        }
        self.serve(clients, 20).await
    }

    /// Lets one pod or all of them fail a write, sometimes around a handover, and leaves them so for a while.
    async fn fail_writes(&mut self, clients: &mut Clients) -> Result<(), String> {
        self.converge(RECOVERY_TIMEOUT).await?;
        self.is_unattended = true;
        self.serve(clients, 10).await?;
        if let Some(workload) = &mut self.workload {
            workload.release_gradually(&self.cluster);
        }
        let ticks = self.cluster.world.lock().rng.u32(..12);
        self.serve(clients, ticks).await?;
        for victim in failed_writes::choose_victims(&self.cluster) {
            failed_writes::inject(&mut self.cluster, &victim);
            self.serve(clients, 10).await?;
        }
        self.serve(clients, 15).await?;
        failed_writes::disturb(&mut self.cluster);
        self.serve(clients, 60).await?;
        self.is_unattended = false;
        Ok(())
    }

    async fn serve_long_turns(&mut self) -> Result<(), String> {
        self.converge(RECOVERY_TIMEOUT).await?;
        self.is_unattended = true;
        for number in 0..long_turns::COMMANDS {
            let position = log::append(&mut self.cluster.world.lock(), &long_turns::command(number));
            if number.is_multiple_of(2) {
                self.cluster.world.lock().long_turns.slow.push(position);
            }
            self.wait(long_turns::INTERVAL).await?;
        }
        self.converge(RECOVERY_TIMEOUT).await?;
        long_turns::finish(&mut self.cluster.world.lock());
        self.is_unattended = false;
        self.verdict()
    }

    /// Serves without one agent, so that the voters trim the entries that it needs.
    async fn trim_past_an_agent(&mut self, clients: &mut Clients) -> Result<(), String> {
        let Some(returns_at) = voters::leave_agent_behind(&mut self.cluster) else { return Ok(()) };
        while simulation::now() < returns_at {
            self.serve(clients, 1).await?;
        }
        self.converge(RECOVERY_TIMEOUT).await
    }

    /// Restarts one pod or a whole class with other code under the same revision, and then with the original again.
    async fn edit_and_undo(&mut self, timeout: Duration) -> Result<(), String> {
        let Some(class) = edits::choose_class(&self.cluster) else { return Ok(()) };
        let commands = edits::append_commands(&mut self.cluster.world.lock());
        self.converge(timeout).await?;
        self.wait(edits::AGREEMENT_TIME).await?;
        self.converge(timeout).await?;
        self.is_unattended = true;
        edits::edit(&mut self.cluster, class);
        let end = simulation::now() + edits::REPLAY_TIME;
        while simulation::now() < end {
            self.tick().await?;
            edits::check(&self.cluster, &commands);
        }
        edits::undo(&mut self.cluster);
        self.is_unattended = false;
        self.converge(timeout).await
    }

    async fn wait(&mut self, time: Duration) -> Result<(), String> {
        let end = simulation::now() + time;
        while simulation::now() < end {
            self.tick().await?;
        }
        Ok(())
    }

    async fn serve(&mut self, clients: &mut Clients, ticks: u32) -> Result<(), String> {
        for _ in 0..ticks {
            clients.tick(&mut self.cluster);
            self.tick().await?;
        }
        Ok(())
    }

    async fn check_liveness(&mut self, timeout: Duration) -> Result<(), String> {
        tracing::info!("snapshots and events must resume");
        self.probe = Some(Probe::default());
        let paced =
            self.cluster.pods.iter().filter_map(|pod| pod.sidecar.as_ref()?.paced().snapshot_ms).max();
        self.converge(timeout + Duration::from_millis(paced.unwrap_or(0))).await?;
        if let Some(probe) = self.probe.take() {
            probe.finish(&self.cluster);
        }
        Ok(())
    }

    fn verdict(&self) -> Result<(), String> {
        invariants::check_rebuilds(&mut self.cluster.world.lock());
        let violation = self.cluster.world.lock().violation.take();
        violation.map_or(Ok(()), |message| Err(self.explain(message)))
    }

    /// Adds what each agent knows about the subscriptions, if there are any.
    fn explain(&self, mut message: String) -> String {
        if self.cluster.world.lock().scenario.has_subscriptions() {
            for pod in &self.cluster.pods {
                let state = pod.sidecar.as_ref().map(|sidecar| sidecar.describe_subscriptions());
                message += &format!("\n  {}: {}", pod.name(), state.as_deref().unwrap_or("no sidecar"));
            }
        }
        message
    }

    /// Runs until the rollout is finished, every agent is Ready after the last command, and every event is emitted.
    async fn converge(&mut self, timeout: Duration) -> Result<(), String> {
        let mut deadline = simulation::now() + timeout;
        while let Some(laggard) = self.laggard().or_else(|| self.probe.as_ref()?.laggard(&self.cluster)) {
            if simulation::now() > deadline {
                let warnings = self.operator.planner.warnings();
                return Err(self.explain(format!(
                    "{timeout:?} after the last fault or remedy, {laggard}. Warnings: {warnings:?}"
                )));
            }
            let remedies = self.administrator.remedies();
            self.tick().await?;
            if self.administrator.remedies() > remedies {
                deadline = simulation::now() + timeout;
            }
        }
        Ok(())
    }

    /// Whether the pod has a state from before a resync, or a defect that the history or another pod shows.
    fn needs_repair(&self, pod: &Pod) -> bool {
        let defect = pod.defect();
        let world = self.cluster.world.lock();
        let class = &world.scenario.classes[pod.class()];
        let is_visible = defect.is_some_and(|defect| {
            !defect.is_adopted
                && class.agents > 1
                && (class.has_state_check || defect.is_failed_write || defect.wrong_digest_from.is_some())
        });
        is_visible
            || pod.class() == ROLLING
                && pod.has_instance(|instance| sharing::missed_resync(&world, instance).is_some())
    }

    /// Describes a rollout, an agent, a topic or a subscription that has not converged.
    fn laggard(&self) -> Option<String> {
        let unfinished = self.workload.as_ref().filter(|workload| !workload.is_finished(&self.cluster));
        if let Some(workload) = unfinished {
            let heartbeats = self.cluster.pods.iter().filter_map(|pod| pod.heartbeat.as_ref());
            let troubles: Vec<_> =
                heartbeats.map(|(heartbeat, _)| (&heartbeat.pod, &heartbeat.troubles)).collect();
            return Some(format!("the rollout of {workload:?} is not finished: {troubles:?}"));
        }
        if let Some(pod) = self.cluster.pods.iter().find(|pod| self.needs_repair(pod)) {
            let reports =
                self.cluster.pods.iter().filter_map(|pod| pod.heartbeat.as_ref()?.0.rollout.as_ref());
            let failures: Vec<_> = reports.filter_map(|report| report.resync_failure.as_ref()).collect();
            return Some(format!("{} is still diverged: {failures:?}, {:?}", pod.name(), pod.troubles()));
        }
        let world = self.cluster.world.lock();
        let laggard = self.cluster.pods.iter().find_map(|pod| {
            let end = world.models[pod.class()].state().last().map_or(Position(0), |(last, _)| last.next());
            let cursor = self.topics.get(pod.class()).map(|topic| topic.cursor);
            if pod.sidecar.as_ref().and_then(|sidecar| sidecar.serving_before()) < Some(end) {
                let troubles = pod.heartbeat.as_ref().map(|(heartbeat, _)| &heartbeat.troubles);
                Some(format!("{} is not Ready at position {end}: {troubles:?}", pod.name()))
            } else if let Some(cursor) = cursor.filter(|cursor| *cursor < end) {
                Some(format!("the events of {} end at {cursor}", pod.name()))
            } else {
                subscriptions::unfinished(&world, pod.class(), pod.sidecar.as_ref()?)
                    .map(|what| format!("{what} in {}", pod.name()))
            }
        });
        laggard
            .or_else(|| subscriptions::are_busy(&world).then(|| "idle subscriptions keep appending".into()))
    }
}
