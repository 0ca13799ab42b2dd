//! An engine on the in-memory log, with real sessions, minimal replicas and a scripted endpoint.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::command::{Command, Request};
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::{EngineName, Position};
use decree_wire::settings::Settings;
use decree_wire::subscription::{self, Action, Subscription, SubscriptionReport};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::app::Outcome;
use crate::features::events::outbox::AppliedCommand;
use crate::features::events::records::Origin;
use crate::features::subscriptions::requests::{self, Accepted, Requests};
use crate::features::subscriptions::session::Session;
use crate::features::subscriptions::{AgentFacts, Host, Response, Subscriptions};
use crate::inspect::{EventList, list_events};
use crate::log::memory::MemoryLog;
use crate::log::{Log, NewEntry};
use crate::protocol::note::DigestVote;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::protocol::subscriptions::record::Event;
use crate::util::ambient;
use crate::util::test_settings;

pub(super) const CLASS: &str = "rules";
pub(super) const NAME: &str = "pay";

fn engine_name() -> EngineName {
    EngineName { namespace: "shop".into(), name: "payments".into() }
}

/// Settings with one subscription to the events of [`CLASS`].
pub(super) fn settings(subscription: Value) -> Control {
    class_settings(PROTOCOL_LEVEL, json!({NAME: subscription}), 0)
}

pub(super) fn class_settings(level: u32, subscriptions: Value, digest_generation: u64) -> Control {
    let mut settings = Settings {
        engine: engine_name(),
        cluster: "test".into(),
        level: Some(level),
        ..test_settings::settings(&[CLASS])
    };
    let class = settings.classes.get_mut(CLASS).unwrap();
    class.extensions.subscriptions = serde_json::from_value(subscriptions).unwrap();
    class.digest_generation = digest_generation;
    Control::Settings(settings)
}

pub(super) async fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

#[derive(Debug, Default)]
pub(super) struct Endpoint {
    /// The next responses.
    pub(super) responses: VecDeque<Response>,
    /// After those, the status for every event, or else for the events of some commands. Any other gets 200.
    pub(super) status: Option<u16>,
    pub(super) statuses: BTreeMap<Position, u16>,
    /// The cause of each event that got 200.
    pub(super) accepted: Vec<Position>,
    pub(super) request: Option<subscription::Request>,
    pub(super) requests: Vec<(Instant, Event)>,
    pub(super) is_paused: bool,
    pub(super) is_disputed: bool,
    pub(super) held: Option<Position>,
}

#[async_trait]
impl Host for Mutex<Endpoint> {
    fn facts(&self) -> AgentFacts {
        let Endpoint { held, is_disputed, .. } = *self.lock();
        AgentFacts { can_vote: true, held, is_disputed, ..AgentFacts::default() }
    }

    fn may_have_delivered(&self, _: Range<Position>) -> bool {
        true
    }

    fn is_paused(&self, _: &str) -> bool {
        self.lock().is_paused
    }

    fn request(&self, _: &str) -> Option<subscription::Request> {
        self.lock().request.clone()
    }

    async fn post(&self, _: &str, event: &Event) -> Result<Response, String> {
        let mut endpoint = self.lock();
        endpoint.requests.push((Instant::now(), event.clone()));
        let status = endpoint.status.or(endpoint.statuses.get(&event.at.cause).copied()).unwrap_or(200);
        let usual = Response { status, excerpt: format!("because of {status}"), ..Response::default() };
        let response = endpoint.responses.pop_front().unwrap_or(usual);
        if response.status == 200 {
            endpoint.accepted.push(event.at.cause);
        }
        Ok(response)
    }
}

/// How an agent's application responds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Application {
    /// The first byte of every response. It also decides the digest.
    pub(super) answer: u8,
    /// The number of further bytes.
    pub(super) padding: usize,
    /// It receives every command twice, and responds with 208 instead of 200.
    pub(super) redelivers: bool,
}

struct Replica {
    subscriptions: Arc<Subscriptions>,
    application: Application,
    /// The outcomes before this position are lost, as after a restart of the sidecar.
    checkpoint: Position,
    settings: BTreeMap<String, Subscription>,
    digest_generation: u64,
    ledger: Ledger,
    digest: u32,
}

impl Replica {
    async fn run(mut self, log: &MemoryLog) {
        let incarnation = log.incarnation().await.unwrap();
        let mut reader = log.read(Position(0)).await.unwrap();
        self.subscriptions.change(|state| state.set_log(CLASS, &incarnation));
        loop {
            for stored in reader.next(Duration::from_secs(60)).await.unwrap().entries {
                while self.subscriptions.state().pending.is_full() {
                    sleep(Duration::from_millis(100)).await;
                }
                self.apply(stored.entry);
            }
        }
    }

    fn apply(&mut self, entry: Entry) {
        let position = entry.position;
        let change = self.ledger.observe(&entry);
        let delivery = change.and_then(|change| change.delivery).filter(|(class, _)| class == CLASS);
        let command = match entry.body {
            Body::Command(command) if !command.is_subscription_record() => Some(command),
            Body::Control(Control::Settings(mut settings)) => {
                let class = settings.classes.remove(CLASS).unwrap();
                self.settings = class.extensions.subscriptions;
                if std::mem::replace(&mut self.digest_generation, class.digest_generation)
                    < class.digest_generation
                {
                    self.digest = 0;
                }
                None
            }
            _ => delivery.map(|(_, command)| command),
        };
        let Application { answer, padding, redelivers } = self.application;
        self.digest += command.as_ref().map_or(0, |_| u32::from(answer));
        let vote = DigestVote { next: position.next(), digest: self.digest };
        self.subscriptions.change(|state| {
            if position < self.checkpoint {
                return state.restart(vote, self.checkpoint, &self.ledger);
            }
            state.advance(vote, Some(&self.ledger));
            let Some(command) = command else { return };
            let status = if redelivers { 208 } else { 200 };
            let outcome = Outcome {
                status,
                headers: Vec::new(),
                body: vec![answer; 1 + padding].into(),
                omitted: None,
            };
            let origin = Origin { engine: engine_name(), class: CLASS.into() };
            let identity = command.proposed_identity(&origin.engine).unwrap();
            let mut applied = AppliedCommand::new(position, 0, PROTOCOL_LEVEL, identity, &command, &outcome);
            applied.is_redelivery = redelivers;
            state.add_command(position);
            let candidates =
                self.settings.iter().filter(|(_, subscription)| subscription.selects_request(&command));
            state.add_events(&candidates.collect::<Vec<_>>(), &origin, &command, &applied);
        });
    }
}

/// Dropping it kills the agent.
pub(super) struct Agent {
    pub(super) subscriptions: Arc<Subscriptions>,
    _task: AbortOnDropHandle<()>,
}

impl Agent {
    pub(super) fn report(&self) -> SubscriptionReport {
        self.subscriptions.state().reports().remove(0)
    }
}

#[derive(Default)]
pub(super) struct Engine {
    pub(super) log: MemoryLog,
    pub(super) endpoint: Arc<Mutex<Endpoint>>,
    pub(super) agents: Vec<Agent>,
}

impl Engine {
    pub(super) async fn with_endpoint(answers: &[u8]) -> Self {
        Self::start(json!({"maxBacklog": 3}), answers).await
    }

    pub(super) async fn start(subscription: Value, answers: &[u8]) -> Self {
        let applications: Vec<_> =
            answers.iter().map(|&answer| Application { answer, ..Application::default() }).collect();
        Self::with_settings(settings(subscription), &applications).await
    }

    /// Starts an agent for each application, one after the other. The first is therefore the sender.
    pub(super) async fn with_settings(settings: Control, applications: &[Application]) -> Self {
        // Rounds are counted in log time.
        ambient::simulate(0);
        let mut engine = Self::default();
        engine.log.append(&NewEntry::Control(settings)).await.unwrap();
        for application in applications {
            engine.spawn(*application, Position(0));
            wait(10).await;
        }
        engine
    }

    pub(super) fn add_agent(&mut self, answer: u8, checkpoint: Position) {
        self.spawn(Application { answer, ..Application::default() }, checkpoint);
    }

    fn spawn(&mut self, application: Application, checkpoint: Position) {
        let log = self.log.clone();
        let host = self.endpoint.clone();
        let name = ambient::random_id().to_string();
        let subscriptions = Arc::new(Subscriptions::default());
        let shared = subscriptions.clone();
        let task = tokio::spawn(async move {
            let replica = Replica {
                subscriptions: shared.clone(),
                application,
                checkpoint,
                settings: BTreeMap::new(),
                digest_generation: 0,
                ledger: Ledger::default(),
                digest: 0,
            };
            let session = Session { subscriptions: &shared, log: &log, host: &*host, agent: &name };
            tokio::join!(biased; replica.run(&log), Box::pin(session.run()));
        });
        self.agents.push(Agent { subscriptions, _task: AbortOnDropHandle::new(task) });
    }

    pub(super) async fn propose(&self) -> Position {
        self.post("/").await
    }

    pub(super) async fn post(&self, target: &str) -> Position {
        let request = Some(Request { method: "POST".into(), target: target.into(), headers: Vec::new() });
        let command = Command { id: Some(ambient::random_id().to_string()), request, ..Command::default() };
        self.log.append(&NewEntry::Command(command)).await.unwrap()
    }

    /// Proposes `count` commands, and returns their positions.
    pub(super) async fn propose_many(&self, count: usize) -> Vec<Position> {
        let mut positions = Vec::new();
        for _ in 0..count {
            positions.push(self.propose().await);
        }
        positions
    }

    /// Submits a request at the last agent.
    pub(super) async fn submit(&self, action: Action) -> Result<Accepted, requests::Error> {
        let subscriptions = &self.agents.last().unwrap().subscriptions;
        Requests { subscriptions, log: &self.log, agent: "pod", name: NAME }.submit(action).await
    }

    /// The list according to the first agent.
    pub(super) async fn list(&self) -> EventList {
        let (active, failure) = {
            let state = self.agents[0].subscriptions.state();
            let active = state.ledger.get(NAME).unwrap();
            (active.clone(), state.send_failure(NAME, active))
        };
        list_events(&self.log, NAME, &active, failure).await.unwrap()
    }

    pub(super) fn accepted(&self) -> Vec<Position> {
        self.endpoint.lock().accepted.clone()
    }

    pub(super) async fn head(&self) -> Position {
        self.log.head().await.unwrap()
    }

    pub(super) fn respond(&self, statuses: &[u16], retry_after: Option<Duration>) {
        self.endpoint.lock().responses.extend(statuses.iter().map(|&status| Response {
            status,
            retry_after,
            ..Response::default()
        }));
    }

    /// The cause of each request's event.
    pub(super) fn posted(&self) -> Vec<Position> {
        self.endpoint.lock().requests.iter().map(|(_, event)| event.at.cause).collect()
    }

    pub(super) async fn assert_idle(&self) {
        let head = self.head().await;
        wait(60).await;
        let reports: Vec<_> = self.agents.iter().map(Agent::report).collect();
        assert_eq!(self.head().await, head, "the log keeps growing: {reports:?}");
        assert!(reports.iter().all(|report| report.drained && report.problem.is_none()), "{reports:?}");
        assert_eq!(reports.iter().filter(|report| report.sender).count(), 1, "{reports:?}");
    }
}
