//! The application in a pod. It fails on poison commands, and checks that no instance receives a command twice.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_sidecar::app::instance::{self, InstanceDetector, InstanceId};
use decree_sidecar::app::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, Outcome};
use decree_sidecar::simulation::{self, RecordedUpstreams};
use decree_wire::attributes::header::ABORTED;
use decree_wire::position::Position;
use parking_lot::Mutex;

use crate::instance::Instance;
use crate::model::{self, Revision};
use crate::overlap::{self, InFlight};
use crate::process::Process;
use crate::scenario::{CLASSES, ClassId, FAILED_WRITE, LONG_TURN_CLASS, ROLLING, SAVE_PATH, response};
use crate::turns::Turn;
use crate::world::{HandoverStep, Reply, TakenStep, World};
use crate::{differing_calls, handovers, long_turns, sharing, turns, upstream};

/// The payload of a command that kills the applications of the classes named after it.
pub(crate) const KILL: &str = "kill";
/// The same for a command that they reject.
pub(crate) const REJECT: &str = "reject";

/// The status of an idempotent command's second delivery. Subscriptions select only the first.
const ALREADY_APPLIED: u16 = 208;

#[derive(Debug, Default)]
pub(crate) struct Container {
    pub(crate) running: Option<Instance>,
    /// The state check responds with 500 until then.
    pub(crate) check_outage_end: Duration,
    /// Changes the rules of every instance, as an edited Secret or a mutable tag does.
    pub(crate) edit: u64,
    starts: u32,
}

impl Container {
    pub(crate) fn start(&mut self, secret: u64) {
        self.starts += 1;
        self.running =
            Some(Instance { number: self.starts, secret, drift: self.edit, ..Instance::default() });
    }

    fn number(&self) -> Option<u32> {
        self.running.as_ref().map(|instance| instance.number)
    }

    fn instance(&mut self, number: Option<u32>) -> Option<&mut Instance> {
        self.running.as_mut().filter(|instance| Some(instance.number) == number)
    }
}

/// The application, as one of the sidecar's connections reaches it.
#[derive(Clone, Debug)]
pub(crate) struct Application {
    pub(crate) pod: String,
    pub(crate) class: ClassId,
    pub(crate) revision: Revision,
    /// See [`World::build`].
    pub(crate) build: usize,
    pub(crate) process: Arc<Process>,
    pub(crate) container: Arc<Mutex<Container>>,
    /// The instance that the connection leads to. Siblings share everything else.
    pub(crate) connection: Arc<Mutex<Option<u32>>>,
    pub(crate) in_flight: Arc<InFlight>,
    /// The current sidecar's endpoint, if the class makes calls.
    pub(crate) upstreams: Arc<Mutex<Option<RecordedUpstreams>>>,
}

fn outcome(status: u16, body: Bytes) -> Outcome {
    Outcome { status, headers: Vec::new(), body: body.into(), omitted: None }
}

impl Application {
    /// Handles one request over the sidecar's connection.
    fn handle(&self, batch: &[Delivery<'_>]) -> Result<Vec<Outcome>, DeliveryError> {
        let mut world = self.process.world.lock();
        let mut container = self.container.lock();
        let connected = *self.connection.lock();
        let rate = world.scenario.delivery_failure_rate;
        let mut outcomes = Vec::new();
        let is_lost = world.injects(rate);
        let processed = if is_lost { world.rng.usize(..=batch.len()) } else { batch.len() };
        for Delivery { command, place, .. } in &batch[..processed] {
            let event = world.event_payloads.get(&(self.class, place.position)).cloned();
            // The commands of clients have no type.
            if event != command.kind.as_ref().map(|_| command.payload.clone()) {
                let pod = &self.pod;
                let position = place.position;
                world
                    .fail(&format!("{pod} received {command:?} at {position}, where the event is {event:?}"));
            }
            let payload = str::from_utf8(&command.payload).unwrap_or_default();
            let is_bug =
                self.class == ROLLING && world.releases.bugs.get(&place.position) == Some(&self.revision);
            let is_poison_event =
                event.is_some() && world.scenario.has_poison_events && place.position.0.is_multiple_of(29);
            let is_fixed =
                world.fixes.get(&(self.class, place.position)).is_some_and(|first| self.build >= *first);
            let is_poison = !is_fixed && (is_bug || is_poison_event || payload.contains(CLASSES[self.class]));
            if is_poison && (payload.starts_with(KILL) || is_bug && place.position.0.is_multiple_of(3)) {
                tracing::info!(position = %place.position, "the command kills the application");
                container.running.take_if(|instance| Some(instance.number) == connected);
            }
            let Some(instance) = container.instance(connected) else { break };
            if is_poison || !turns::is_turn(&world, place.position) && world.injects(rate) {
                outcomes.push(outcome(if is_poison { 500 } else { 429 }, Bytes::new()));
                break;
            }
            outcomes.push(self.apply(&mut world, instance, place.position));
        }
        if is_lost || container.instance(connected).is_none() {
            world.count("deliveries in doubt");
            if self.in_flight.has_overlap() {
                world.count("overlapping deliveries in doubt");
            }
            *self.connection.lock() = None;
            return Err(DeliveryError::Lost("the connection was reset".into()));
        }
        Ok(outcomes)
    }

    fn apply(&self, world: &mut World, instance: &mut Instance, position: Position) -> Outcome {
        let class = world.scenario.classes[self.class].clone();
        tracing::info!(%position, "the application applies a command");
        if self.class == ROLLING {
            handovers::check_delivery(world, &self.pod, self.revision, position);
            sharing::check_delivery(world, &self.pod, instance, position);
        }
        self.note_rebuild(world, instance);
        if instance.fails_at.take_if(|at| *at == position).is_some() {
            fail_write(world, &self.pod, instance, position);
            return outcome(FAILED_WRITE, Bytes::new());
        }
        let revision = Revision { rules: self.revision.rules ^ instance.drift, ..self.revision };
        let model = &world.models[self.class];
        let damage = &mut world.damage[self.class];
        let is_new =
            !instance.applied.range(position..).any(|later| model.keys.share_state(*later, position));
        let hash = if is_new {
            if instance.drift != 0 {
                instance.defect.get_or_insert_with(|| damage.add_defect(&self.pod, position));
            }
            instance.applied.insert(position);
            model::apply(&mut instance.state, position, revision, &model.keys)
        } else {
            instance.state.iter().find(|(at, _)| *at == position).map_or(0, |(_, hash)| *hash)
        };
        let body = response(&class, hash);
        if let Some(id) = instance.last_defect() {
            damage.responses.entry((position, body.clone())).or_default().insert(id);
            if class.digest_covers_state_at(position) && model.hash_at(position) != Some(hash) {
                damage.defects[id].wrong_digest_from.get_or_insert(position);
            }
        }
        let may_repeat = class.idempotent && instance.applied.contains(&position);
        if !is_new && !may_repeat {
            world.fail(&format!(
                "an instance in {} received position {position} again or out of order",
                self.pod
            ));
        }
        outcome(if is_new || class.aborts_at(position) { 200 } else { ALREADY_APPLIED }, body)
    }

    /// A sidecar that gives an intact instance its state has discarded the outcomes of any earlier one.
    fn note_rebuild(&self, world: &mut World, instance: &Instance) {
        let damage = &mut world.damage[self.class];
        if instance.defect.is_none()
            && let Some(id) = damage.held.remove(&self.pod)
        {
            damage.defects[id].discarded_at = Some(simulation::now());
        }
    }

    async fn deliver_all(&self, batch: &[Delivery<'_>]) -> Result<Vec<Outcome>, DeliveryError> {
        let upstreams = self.upstreams.lock().clone();
        let mut effect = None;
        if let Some(upstreams) = upstreams {
            for delivery in batch {
                let position = delivery.place.position;
                let rules = self.revision.rules;
                if !upstream::consult(&self.process, &upstreams, self.class, position, rules).await
                    && !upstream::accepts_failure(
                        &self.process.world.lock(),
                        self.class,
                        position,
                        self.build,
                    )
                {
                    return Ok(vec![outcome(503, Bytes::new())]);
                }
                differing_calls::make(&self.process, &upstreams, self.class, position).await;
                if turns::is_turn(&self.process.world.lock(), position) {
                    let turn = Turn {
                        process: &self.process,
                        upstreams: &upstreams,
                        id: (self.class, position, rules),
                    };
                    let Some(replies) = turn.run().await else { return Ok(vec![outcome(503, Bytes::new())]) };
                    effect = Some((turn.id, replies));
                }
            }
        }
        let mut outcomes = self.process.perform("crashes at a delivery", || self.handle(batch)).await?;
        if let Some((id, replies)) = effect {
            let is_canceled = replies.iter().any(Reply::is_canceled);
            if outcomes.iter().all(|outcome| outcome.status == 200) {
                turns::check_effect(&mut self.process.world.lock(), id, replies);
            }
            for outcome in outcomes.iter_mut().filter(|_| is_canceled) {
                outcome.status = 503;
            }
        }
        Ok(outcomes)
    }

    /// Closes the connection before the end of `response`.
    fn abort(&self, response: Outcome) -> Outcome {
        *self.connection.lock() = None;
        Outcome { headers: vec![(ABORTED.into(), "true".into())], ..response }
    }

    fn unreachable() -> HealthError {
        HealthError::Unreachable { port: 8000, detail: "connection refused".into() }
    }

    /// Runs `transfer` on the instance that is running now, unless that has exited by the time the request arrives.
    async fn transfer<T>(&self, transfer: impl FnOnce(&mut World, &mut Instance) -> T) -> Result<T, String> {
        let number = self.container.lock().number();
        let transferring = self.process.perform("crashes at a state transfer", || {
            let mut world = self.process.world.lock();
            let mut container = self.container.lock();
            self.in_flight.check_quiet(&mut world, &self.pod);
            Ok(transfer(&mut world, container.instance(number).ok_or("the connection was reset")?))
        });
        transferring.await
    }
}

#[async_trait]
impl App for Application {
    async fn connect(&self) -> Result<Connected, HealthError> {
        let number = self.container.lock().number();
        match std::mem::replace(&mut *self.connection.lock(), number) {
            _ if number.is_none() => Err(Self::unreachable()),
            before if before == number => Ok(Connected::Kept),
            _ => Ok(Connected::Fresh),
        }
    }

    async fn disconnect(&self) {
        *self.connection.lock() = None;
    }

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let position = delivery.place.position;
        let _in_flight = self.in_flight.begin(&self.process.world, &self.pod, self.class, position);
        let always_aborts = {
            let mut world = self.process.world.lock();
            let always_aborts = world.scenario.classes[self.class].aborts_at(position);
            let rate = world.scenario.delivery_failure_rate / 4.0;
            // The command is not applied, so a replica that took this for its outcome would differ from the model.
            if !always_aborts && world.injects(rate) && world.accidental_aborts.insert(position) {
                world.count("accidental aborts");
                return Ok(self.abort(outcome(200, Bytes::new())));
            }
            always_aborts
        };
        if self.class == LONG_TURN_CLASS && self.process.world.lock().long_turns.slow.contains(&position) {
            tokio::time::sleep(long_turns::TURN).await;
        }
        overlap::work(&self.process.world, self.class, position).await;
        let response = self.deliver_all(&[*delivery]).await?.remove(0);
        if (200..300).contains(&response.status) {
            overlap::work(&self.process.world, self.class, position).await;
        }
        if always_aborts && response.status == 200 {
            self.process.world.lock().count("aborted responses");
            return Ok(self.abort(response));
        }
        Ok(response)
    }

    async fn deliver_batch(&self, batch: &[Delivery<'_>]) -> Result<BatchResponse, DeliveryError> {
        if batch.len() > 1 {
            self.process.world.lock().count("batches delivered");
        }
        self.deliver_all(batch).await.map(BatchResponse::Outcomes)
    }

    fn sibling(&self) -> Option<Arc<dyn App>> {
        Some(Arc::new(Self { connection: Arc::default(), ..self.clone() }))
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        self.container.lock().number().map(drop).ok_or_else(Self::unreachable)
    }

    fn overdue_after(&self) -> Duration {
        let has_long_turns = self.process.world.lock().scenario.has_long_turns;
        if has_long_turns { 2 * long_turns::TURN } else { Duration::from_secs(30) }
    }
}

impl InstanceDetector for Application {
    fn current(&self) -> Result<Option<InstanceId>, instance::Error> {
        Ok(self
            .container
            .lock()
            .number()
            .map(|number| InstanceId { boot: "boot".into(), listeners: [number].into() }))
    }

    fn boot(&self) -> Result<String, instance::Error> {
        Ok("boot".into())
    }
}

#[async_trait]
impl simulation::Application for Application {
    async fn export(&self, path: &str) -> Result<Vec<u8>, String> {
        let is_check_down = simulation::now() < self.container.lock().check_outage_end;
        let exporting = self.transfer(|world, instance| {
            overlap::check_export(world, &self.pod, self.class, &instance.applied);
            if path == SAVE_PATH {
                return Ok(instance.save(world, &self.pod, self.revision));
            }
            if is_check_down || world.injects(world.scenario.transfer_failure_rate) {
                world.count("state checks that fail");
                return Err("the application responded with status 500".into());
            }
            Ok(instance.check(world, &self.pod, self.revision))
        });
        exporting.await?
    }

    async fn import(&self, export: Vec<u8>) -> Result<(), String> {
        let importing = self.transfer(|world, instance| {
            let from = world.models[self.class].active();
            if from != self.revision {
                world.releases.steps.push(TakenStep {
                    step: HandoverStep::Load,
                    from,
                    pods: vec![self.pod.clone()],
                });
            }
            self.note_rebuild(world, instance);
            instance.load(world, &self.pod, self.revision, &export)
        });
        importing.await?
    }
}

/// Lets the application in `pod` receive the command at `position` without applying it.
fn fail_write(world: &mut World, pod: &str, instance: &mut Instance, position: Position) {
    tracing::info!(%position, "the application fails a write");
    world.count("failed writes");
    let damage = &mut world.damage[ROLLING];
    let id = damage.add_defect(pod, position);
    damage.responses.entry((position, Bytes::new())).or_default().insert(id);
    let defect = &mut damage.defects[id];
    defect.is_failed_write = true;
    if world.scenario.classes[ROLLING].idempotent {
        // No comparison will find it, so it must not pass on a wrong result from the start.
        defect.disputed_since = Some(simulation::now());
    } else {
        defect.wrong_digest_from = Some(position);
    }
    instance.applied.insert(position);
    instance.defect = Some(id);
}
