//! Tests of state hashes that arrive after later entries, and of what raises and clears their warnings.

use std::io::Write;
use std::sync::{Arc, mpsc};

use async_trait::async_trait;
use decree_wire::control::Control;
use decree_wire::document::StateCheck;
use decree_wire::entry::Body;
use decree_wire::heartbeat::reason;
use decree_wire::position::EngineName;
use decree_wire::probe::Restart;
use decree_wire::settings::Dedup;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::*;
use crate::app::http::state::StateHeaders;
use crate::protocol::note::{Comparison, Content, Note};
use crate::protocol::vote::{CheckContext, Standing, Vote};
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
    directory: TempDir,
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
            batch: None,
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
            state: StateChecks::new(
                Some(StateChecker::new(Arc::new(app.clone()), check)),
                journal.clone(),
                findings.clone(),
            ),
            limiter: LimiterCheck::new(None, findings.clone()),
            recorded: None,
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
            directory: state,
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
        self.checks.limiter.applied(&applied, self.is_live).unwrap();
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
        settings.classes.entry("a".into()).or_default().extensions.state_ignore = pointers.into();
        self.apply(Some(Body::Control(Control::Settings(settings))), None, None);
    }

    fn reset_digests(&mut self) {
        let mut settings = self.apply(None, None, None).entry.settings.log.clone();
        settings.classes.entry("a".into()).or_default().digest_generation += 1;
        self.apply(Some(Body::Control(Control::Settings(settings))), None, None);
    }

    fn read_vote(&mut self, agent: &str, position: Position, state: u64) {
        self.read_vote_with(agent, position, state, None);
    }

    /// Reads the votes of both peers on the current position.
    fn read_peers(&mut self, state: u64, standings: [Option<Standing>; 2]) {
        for (agent, standing) in ["a-1", "a-2"].into_iter().zip(standings) {
            self.read_vote_with(agent, self.position, state, standing);
        }
        self.checks.poll(self.position).unwrap();
    }

    fn read_vote_with(&mut self, agent: &str, position: Position, state: u64, standing: Option<Standing>) {
        let check = standing.map(|standing| CheckContext { since: position, standing, schema: 0 });
        let content =
            Content::Comparison(Comparison { position, vote: vote_for(state).0, asks: false, check });
        self.apply(None, None, Some(Note { agent: agent.into(), class: "a".into(), content }));
    }

    async fn begin_check(&mut self) -> HeldCheck {
        self.begin_check_for(Occasion::Interval).await
    }

    async fn begin_check_for(&mut self, occasion: Occasion) -> HeldCheck {
        let position = self.position;
        let reading = self.checks.state.read(InstanceId::unidentified(), position, occasion, None, None);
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

    async fn check_states(&mut self, states: &[u64]) {
        for state in states {
            *self.app.0.lock() = *state;
            self.check().await;
        }
    }

    async fn compare_replay(&mut self, state: u64, schema: u32) {
        if self.checks.state.compare_with(RecordedHash {
            position: self.position,
            vote: vote_for(state),
            schema,
        }) {
            let held = self.begin_check_for(Occasion::Replay).await;
            self.finish(held).await;
        }
        self.checks.poll(self.position).unwrap();
    }

    fn is_not_deterministic(&self) -> bool {
        self.findings.lock().has_warning(reason::NOT_DETERMINISTIC)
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
        let standing = if is_outvoted { Standing::Disputed } else { Standing::Sound };
        let check = Some(CheckContext { since: position, standing, schema: 0 });
        assert_eq!(announced, Some(Comparison { position, vote: vote_for(1).0, asks: false, check }));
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

#[tokio::test]
async fn a_change_and_its_dispute_end_if_the_earlier_hash_returns_before_the_next_command() {
    let mut agent = Agent::new();
    agent.check_states(&[1, 7, 8]).await;
    assert!(agent.has_changed() && agent.findings.lock().is_disputed);
    agent.check_states(&[1]).await;
    assert!(!agent.has_changed() && !agent.findings.lock().is_disputed);

    agent.check_states(&[0]).await;
    agent.apply_commands(1);
    agent.check_states(&[1, 7, 1]).await;
    assert!(agent.has_changed() && agent.findings.lock().is_disputed);
}

#[tokio::test]
async fn altered_data_is_accepted_only_if_a_majority_without_a_warning_has_it() {
    let [sound, changed] = [Standing::Sound, Standing::Changed].map(Some);
    for (state, standings, clears) in [
        (0, [sound, sound], true),
        (0, [sound, changed], false),
        (0, [changed, changed], false),
        (0, [None, None], false),
        (1, [sound, sound], false),
    ] {
        let mut agent = Agent::new();
        agent.check().await;
        agent.read_peers(1, [sound; 2]);
        agent.check_states(&[0]).await;
        agent.read_peers(state, standings);
        assert_eq!(agent.has_changed(), !clears, "{standings:?}");
        assert_eq!(agent.findings.lock().has_altered_state, !clears, "{standings:?}");
    }
}

#[tokio::test]
async fn a_change_outlasts_the_sidecar() {
    let mut agent = Agent::new();
    agent.check_states(&[1, 0]).await;
    drop(agent.checks);
    let (_, recovered) = Journal::open(agent.directory.path(), "boot", "a-0").unwrap();
    let mut restarted = Agent::new();
    restarted.checks.state.warnings.resume(recovered.doubts);
    restarted.check_states(&[0, 7, 0]).await;
    assert!(restarted.has_changed() && restarted.findings.lock().has_altered_state);
}

#[tokio::test]
async fn a_replay_with_another_state_is_only_reported_until_a_sound_majority_has_it() {
    let mut agent = Agent::new();
    agent.read_peers(7, [Some(Standing::Sound); 2]);
    agent.compare_replay(7, 0).await;
    assert!(agent.is_not_deterministic());
    let findings = agent.findings.lock().clone();
    assert!(!findings.is_disputed && !findings.has_altered_state && findings.suspicion.is_none());

    agent.apply_commands(1);
    agent.check().await;
    agent.read_peers(2, [Some(Standing::NotReproduced); 2]);
    assert!(agent.is_not_deterministic());
    agent.read_peers(2, [Some(Standing::Sound); 2]);
    assert!(!agent.is_not_deterministic());
}

#[tokio::test]
async fn a_late_write_new_rules_or_a_reset_end_the_report_of_a_replay() {
    for remedy in ["write", "rules", "reset"] {
        let mut agent = Agent::new();
        agent.compare_replay(7, 0).await;
        assert!(agent.is_not_deterministic());
        match remedy {
            "write" => agent.check_states(&[7]).await,
            "rules" => agent.ignore(&["/time".into()]),
            _ => agent.reset_digests(),
        }
        agent.check().await;
        agent.checks.poll(agent.position).unwrap();
        assert!(!agent.is_not_deterministic() && !agent.has_changed(), "{remedy}");
    }
}

#[tokio::test]
async fn a_replay_is_not_compared_after_a_change_at_start_up_or_with_other_schemas() {
    for (at_start, schema) in [([1, 5], 0), ([1, 1], 9)] {
        let mut agent = Agent::new();
        agent.check_states(&at_start).await;
        agent.apply_commands(1);
        agent.compare_replay(7, schema).await;
        assert!(!agent.is_not_deterministic(), "{at_start:?}");
    }
}

#[test]
fn a_snapshot_that_was_requested_for_a_limiter_is_not_replaced_again_and_a_reset_ends_the_warning() {
    for (restored, may_ask) in [(1, true), (9, false)] {
        let mut agent = Agent::new();
        agent.checks.limiter.replaceable = Some(Position(restored));
        let content = Content::LimiterLost { refused: Position(4), snapshot: Position(9) };
        agent.apply(None, None, Some(Note { agent: "gone".into(), class: "a".into(), content }));
        assert_eq!(agent.checks.limiter.take_attempt(), may_ask);
        assert!(!agent.checks.limiter.take_attempt());
        assert!(agent.findings.lock().has_warning(reason::LIMITER_NOT_RESTORED));
        agent.reset_digests();
        assert!(!agent.findings.lock().has_warning(reason::LIMITER_NOT_RESTORED));
    }
}
