//! An engine on the in-memory log, with real sessions, minimal replicas and a scripted endpoint.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::{EngineName, Position};
use decree_wire::settings::{SUBSCRIPTIONS_LEVEL, Settings};
use decree_wire::subscription::{Subscription, SubscriptionReport};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::app::Outcome;
use crate::events::outbox::AppliedCommand;
use crate::events::records::Origin;
use crate::events::subscriptions::ledger::Ledger;
use crate::events::subscriptions::record::Event;
use crate::events::subscriptions::session::Session;
use crate::events::subscriptions::{AgentFacts, Host, Response, Subscriptions};
use crate::log::memory::MemoryLog;
use crate::log::note::DigestVote;
use crate::log::{Log, NewEntry};
use crate::util::ambient;

pub(super) const CLASS: &str = "rules";
pub(super) const NAME: &str = "pay";

fn engine_name() -> EngineName {
    EngineName { namespace: "shop".into(), name: "payments".into() }
}

/// Settings with one subscription to the events of [`CLASS`].
pub(super) fn settings(subscription: Value) -> Control {
    let mut settings = Settings {
        engine: engine_name(),
        cluster: "test".into(),
        version: None,
        level: Some(SUBSCRIPTIONS_LEVEL),
        totals: None,
        events: None,
        dedup: Default::default(),
        classes: Default::default(),
    };
    let class = settings.classes.entry(CLASS.into()).or_default();
    class.extensions.subscriptions.insert(NAME.into(), serde_json::from_value(subscription).unwrap());
    Control::Settings(settings)
}

pub(super) async fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

#[derive(Debug, Default)]
pub(super) struct Endpoint {
    /// The next responses. Later ones have the status 200.
    pub(super) responses: VecDeque<Response>,
    pub(super) requests: Vec<(Instant, Event)>,
    pub(super) is_paused: bool,
    pub(super) held: Option<Position>,
}

#[async_trait]
impl Host for Mutex<Endpoint> {
    fn facts(&self) -> AgentFacts {
        AgentFacts { can_vote: true, held: self.lock().held, ..AgentFacts::default() }
    }

    fn may_have_delivered(&self, _: Range<Position>) -> bool {
        true
    }

    fn is_paused(&self, _: &str) -> bool {
        self.lock().is_paused
    }

    async fn post(&self, _: &str, event: &Event) -> Result<Response, String> {
        let mut endpoint = self.lock();
        endpoint.requests.push((Instant::now(), event.clone()));
        Ok(endpoint.responses.pop_front().unwrap_or(Response { status: 200, retry_after: None }))
    }
}

struct Replica {
    subscriptions: Arc<Subscriptions>,
    /// The body of every response. It also decides the digest.
    answer: u8,
    /// The outcomes before this position are lost, as after a restart of the sidecar.
    checkpoint: Position,
    ledger: Ledger,
    digest: u32,
}

impl Replica {
    async fn run(mut self, log: &MemoryLog) {
        let (incarnation, mut reader) =
            (log.incarnation().await.unwrap(), log.read(Position(0)).await.unwrap());
        self.subscriptions.change(|state| state.set_log(CLASS, &incarnation));
        loop {
            for stored in reader.next(Duration::from_secs(60)).await.unwrap().entries {
                self.apply(stored.entry);
            }
        }
    }

    fn apply(&mut self, entry: Entry) {
        let (position, change) = (entry.position, self.ledger.observe(&entry));
        let command = match entry.body {
            Body::Command(command) if !command.is_subscription_record() => Some(command),
            _ => change.and_then(|change| change.delivery).map(|(_, command)| command),
        };
        self.digest += command.as_ref().map_or(0, |_| u32::from(self.answer));
        let vote = DigestVote { next: position.next(), digest: self.digest };
        self.subscriptions.change(|state| {
            if position < self.checkpoint {
                return state.restart(vote, self.checkpoint, &self.ledger);
            }
            state.advance(vote, Some(&self.ledger));
            let Some(command) = command else { return };
            let outcome =
                Outcome { status: 200, headers: Vec::new(), body: vec![self.answer].into(), omitted: None };
            let origin = Origin { engine: engine_name(), class: CLASS.into() };
            let identity = command.proposed_identity(&origin.engine).unwrap();
            let applied =
                AppliedCommand::new((position, 0), SUBSCRIPTIONS_LEVEL, identity, &command, &outcome);
            state.add_command(position);
            state.add_events(&[(&NAME.to_owned(), &Subscription::default())], &origin, &command, &applied);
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

    /// Starts an agent for each answer, one after the other. The first is therefore the sender.
    pub(super) async fn start(subscription: Value, answers: &[u8]) -> Self {
        // Rounds are counted in log time.
        ambient::simulate(0);
        let mut engine = Self::default();
        engine.log.append(&NewEntry::Control(settings(subscription))).await.unwrap();
        for answer in answers {
            engine.add_agent(*answer, Position(0));
            wait(10).await;
        }
        engine
    }

    pub(super) fn add_agent(&mut self, answer: u8, checkpoint: Position) {
        let (log, host, name) = (self.log.clone(), self.endpoint.clone(), ambient::random_id().to_string());
        let subscriptions = Arc::new(Subscriptions::default());
        let shared = subscriptions.clone();
        let task = tokio::spawn(async move {
            let replica = Replica {
                subscriptions: shared.clone(),
                answer,
                checkpoint,
                ledger: Ledger::default(),
                digest: 0,
            };
            let session = Session { subscriptions: &shared, log: &log, host: &*host, agent: &name };
            tokio::join!(biased; replica.run(&log), Box::pin(session.run()));
        });
        self.agents.push(Agent { subscriptions, _task: AbortOnDropHandle::new(task) });
    }

    pub(super) async fn propose(&self) -> Position {
        let command = Command { id: Some(ambient::random_id().to_string()), ..Command::default() };
        self.log.append(&NewEntry::Command(command)).await.unwrap()
    }

    pub(super) async fn head(&self) -> Position {
        self.log.head().await.unwrap()
    }

    pub(super) fn respond(&self, statuses: &[u16], retry_after: Option<Duration>) {
        self.endpoint
            .lock()
            .responses
            .extend(statuses.iter().map(|&status| Response { status, retry_after }));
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
