//! Tests of state hashes that arrive after later entries.

use std::io::Write;
use std::sync::{Arc, mpsc};

use async_trait::async_trait;
use decree_wire::control::Control;
use decree_wire::document::StateCheck;
use decree_wire::entry::Body;
use decree_wire::heartbeat::reason;
use decree_wire::position::EngineName;
use decree_wire::probe::Restart;
use decree_wire::settings::{Dedup, PACING_LEVEL};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::*;
use crate::app::http::state::StateHeaders;
use crate::protocol::note::{Comparison, Content, Note};
use crate::protocol::vote::Vote;
use crate::replica::config::Config;
use crate::replica::core::applied::Applied;
use crate::replica::core::decision::Decider;
use crate::replica::core::tests::{command, decider, outcome};
use crate::replica::history::SharedHistory;
use crate::replica::journal::Journal;
use crate::replica::ports::admission::AlwaysAdmitted;
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::ports::state_endpoints::{StateEndpoints, StateTransfer};
use crate::replica::schema::{ApplyResult, Chain};
use crate::replica::status::publisher::Publisher;
use crate::snapshot::part::PartReader;
use crate::util::sha256::Sha256;

const PATH: &str = "/state";
const LATE_COMMANDS: u64 = 20_000;

/// An application whose state is a number.
#[derive(Clone, Debug, Default)]
struct Counter(Arc<Mutex<u64>>);

#[async_trait]
impl StateEndpoints for Counter {
    async fn open_transfer(&self) -> Result<Box<dyn StateTransfer>, String> {
        Ok(Box::new(self.clone()))
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(3600)
    }
}

#[async_trait]
impl StateTransfer for Counter {
    async fn save(self: Box<Self>, _: &str, out: &mut (dyn Write + Send)) -> Result<StateHeaders, String> {
        let state = self.0.lock().to_string();
        out.write_all(state.as_bytes()).unwrap();
        Ok(StateHeaders { content_type: None, length: state.len() as u64, hook: None })
    }

    async fn load(self: Box<Self>, _: &str, _: StateHeaders, _: PartReader) -> Result<(), String> {
        Err("it has no import".into())
    }
}

fn vote_for(state: u64) -> Vote {
    let hash = hex::encode(Sha256::of(&[state.to_string().as_bytes()]));
    Vote::with_state(&Vote::of_prefix(Chain::default().prefix()).0, PATH, &hash)
}

struct Agent {
    checks: Checks,
    app: Counter,
    decider: Decider,
    position: Position,
    history: Arc<SharedHistory>,
    findings: Writer<Findings>,
    is_live: bool,
    _state: TempDir,
}

/// A check whose hash waits until `gate` is dropped.
struct HeldCheck {
    position: Position,
    gate: mpsc::Sender<()>,
    concluded: oneshot::Receiver<()>,
}

impl Agent {
    /// An agent that has applied one command.
    fn new() -> Self {
        let state = tempfile::tempdir().unwrap();
        let config = Config {
            engine: EngineName { namespace: "shop".into(), name: "policy".into() },
            cluster: watch::channel(String::new()).1,
            class: "a".into(),
            version: 1,
            replicates: false,
            restart: Restart::Container,
            pod: "a-0".into(),
            state: state.path().into(),
            expected: watch::channel(None).1,
            skips: watch::channel(Default::default()).1,
        };
        let journal = Arc::new(Journal::open_directory(state.path(), "boot", "a-0", None).unwrap().0);
        let history = Arc::new(SharedHistory::default());
        let findings = Publisher::new().1.findings;
        let app = Counter::default();
        let check = watch::channel(Some(StateCheck { path: PATH.into(), every_ms: 1000 })).1;
        let checks = Checks {
            replay: ReplayCheck::new(
                &config,
                "a-0".into(),
                Arc::new(AlwaysAdmitted),
                watch::channel(None).1,
                history.clone(),
                journal.clone(),
                findings.clone(),
            ),
            peers: PeerCheck::new(
                "a-0".into(),
                config.skips,
                history.clone(),
                journal.clone(),
                findings.clone(),
            ),
            state: StateChecks::new(Some(StateChecker::new(Arc::new(app.clone()), check)), findings.clone()),
            pacing: PacingTracker::new(history.clone(), journal),
        };
        let decider = decider(Dedup::default(), Position(0));
        let mut agent = Self {
            checks,
            app,
            decider,
            position: Position(0),
            history,
            findings,
            is_live: true,
            _state: state,
        };
        agent.ignore(&[]);
        agent.apply_commands(1);
        agent
    }

    fn apply(&mut self, body: Option<Body>, result: Option<ApplyResult>, note: Option<Note>) -> Applied {
        self.position = self.position.next();
        let mut stored = command(self.position.0, self.position.0);
        if let Some(body) = body {
            stored.entry.body = body;
        }
        let entry = Arc::new(self.decider.decide_without_deduplication(stored));
        let chain = Chain::default();
        let applied =
            Applied { entry, result, note, chain, response: None, is_redelivery: false, is_overtaken: false };
        self.checks.peers.applied(&applied, self.is_live).unwrap();
        self.checks.state.applied(&applied, self.is_live).unwrap();
        applied
    }

    fn apply_commands(&mut self, count: u64) {
        for _ in 0..count {
            self.checks.state.delivering();
            *self.app.0.lock() += 1;
            self.apply(None, Some(ApplyResult::Applied(outcome(200))), None);
        }
    }

    /// Applies settings with these pointers in `stateCheckIgnore`.
    fn ignore(&mut self, pointers: &[String]) {
        let mut settings = self.apply(None, None, None).entry.settings.log.clone();
        settings.level = Some(PACING_LEVEL);
        settings.classes.entry("a".into()).or_default().extensions.state_ignore = pointers.into();
        self.apply(Some(Body::Control(Control::Settings(settings))), None, None);
    }

    fn read_vote(&mut self, agent: &str, position: Position, state: u64) {
        let content = Content::Comparison(Comparison { position, vote: vote_for(state).0, asks: false });
        self.apply(None, None, Some(Note { agent: agent.into(), class: "a".into(), content }));
    }

    async fn begin_check(&mut self) -> HeldCheck {
        let position = self.position;
        let reading =
            self.checks.state.read(InstanceId::unidentified(), position, Occasion::Interval, None, None);
        let mut check = reading.await.unwrap();
        self.checks.peers.begin_check();
        let (gate, opened) = mpsc::channel();
        let hashing = check.hashing.unwrap();
        check.hashing = Ok(Box::new(move || {
            opened.recv().unwrap_err();
            hashing()
        }));
        let (conclude, concluded) = oneshot::channel();
        self.checks.finish_late(Some(check), Duration::ZERO, None, |_| conclude.send(()).unwrap()).await;
        HeldCheck { position, gate, concluded }
    }

    /// Returns whether the agent would have voted.
    async fn finish(&mut self, held: HeldCheck) -> bool {
        drop(held.gate);
        self.checks.drain().await.unwrap();
        held.concluded.await.is_ok()
    }

    async fn check(&mut self) {
        let held = self.begin_check().await;
        assert!(self.finish(held).await);
    }

    fn published(&self) -> Option<Position> {
        Some(self.findings.lock().state_hash.as_ref()?.position)
    }

    fn has_changed(&self) -> bool {
        self.findings.lock().has_warning(reason::STATE_CHANGED)
    }
}

#[tokio::test]
async fn a_hash_that_is_20000_commands_late_is_compared_at_its_own_position() {
    for (state_of_peers, is_outvoted) in [(1, false), (7, true)] {
        let mut agent = Agent::new();
        let held = agent.begin_check().await;
        let position = held.position;
        agent.read_vote("a-1", position, state_of_peers);
        agent.apply_commands(LATE_COMMANDS);
        // This peer has already checked a later position.
        agent.read_vote("a-1", agent.position, 1 + LATE_COMMANDS);
        agent.checks.settle().unwrap();
        assert_eq!(agent.published(), None);

        assert!(agent.finish(held).await);
        assert_eq!(agent.published(), Some(position));
        let announced = agent.history.comparison.lock().clone();
        assert_eq!(announced, Some(Comparison { position, vote: vote_for(1).0, asks: false }));
        assert_eq!(agent.findings.lock().is_disputed, is_outvoted);

        agent.apply_commands(LATE_COMMANDS);
        agent.read_vote("a-2", position, state_of_peers);
        assert_eq!(agent.findings.lock().is_outvoted, is_outvoted);

        agent.check().await;
        for peer in ["a-1", "a-2"] {
            agent.read_vote(peer, agent.position, 1 + 2 * LATE_COMMANDS);
        }
        assert!(!agent.findings.lock().is_disputed);
    }
}

#[tokio::test]
async fn commands_during_a_hash_neither_cause_nor_hide_a_changed_state() {
    let mut agent = Agent::new();
    let held = agent.begin_check().await;
    agent.apply_commands(1);
    agent.finish(held).await;
    agent.check().await;
    assert!(!agent.has_changed());

    *agent.app.0.lock() = 0;
    let held = agent.begin_check().await;
    agent.apply_commands(1);
    agent.finish(held).await;
    assert!(agent.has_changed());
}

#[tokio::test]
async fn an_idle_agent_publishes_a_late_hash_where_its_peers_do() {
    let mut agent = Agent::new();
    let held = agent.begin_check().await;
    agent.read_vote("a-1", held.position, 1);
    agent.finish(held).await;
    assert_eq!(agent.published(), Some(agent.position));
}

#[tokio::test]
async fn a_hash_with_earlier_settings_is_a_vote_but_is_not_published() {
    let mut agent = Agent::new();
    let held = agent.begin_check().await;
    agent.ignore(&["/time".into()]);
    assert!(agent.finish(held).await);
    assert_eq!(agent.published(), None);
}

#[tokio::test]
async fn the_hash_of_an_earlier_instance_is_dropped() {
    let mut agent = Agent::new();
    let held = agent.begin_check().await;
    agent.checks.state.reset(Reset::Empty);
    assert!(!agent.finish(held).await);
    assert_eq!(agent.published(), None);
}

#[tokio::test]
async fn a_rebuilt_agent_asks_for_new_votes_if_its_state_differs_from_a_replayed_one() {
    for (state_of_peer, asks) in [(1, false), (7, true)] {
        let mut agent = Agent::new();
        agent.is_live = false;
        agent.read_vote("a-1", agent.position, state_of_peer);
        agent.check().await;
        agent.checks.peers.poll(agent.position, true);
        assert_eq!(agent.history.comparison.lock().as_ref().unwrap().asks, asks);
        assert!(!agent.findings.lock().is_disputed);
    }
}
