//! The conversations and faults that the tests on loopback and on a cluster share.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Client;
use decree_e2e::util::threads::join;
use decree_e2e::util::wait;
use serde_json::{Value, json};

use super::client::{Answer, TIMEOUT, ask};
use super::services::{Call, Services, TOKENS, TOOLS, node_modules};
use crate::applications::{problems, programs, run, start};

pub(crate) const ENGINE: &str = "assistant";
pub(crate) const AGENT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/applications/streamed_conversation/agent.cjs");
/// The calls of a turn that nothing interrupts.
const STEPS: &[&str] = &["plan", "tool", "tool", "answer"];

/// What a snapshot holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Snapshots {
    /// The commands with their recorded calls, so that a restore replays every stream.
    Commands,
    /// The application's state, which a handover needs.
    State,
}

/// Three copies of `agent.cjs`, on any backend.
pub(crate) trait Deployment {
    /// The base URL for clients.
    fn url(&self) -> &str;
    /// Waits until all copies are ready, have equal digests and report no problem. Returns their states.
    fn states(&self) -> Result<Vec<Value>>;
    /// Sends a GET that only this agent's application serves.
    fn read(&self, agent: &str, path: &str) -> Result<Value>;
    /// Kills an agent's sidecar and application, without a chance to finish anything.
    fn kill(&self, agent: &str) -> Result<()>;
    /// Each agent's name, and a number that changes when its application restarts.
    fn applications(&self) -> Result<BTreeMap<String, u64>>;
    /// Sends SIGTERM to an agent's sidecar alone, runs `meanwhile`, and waits until a new sidecar has started.
    fn restart_sidecar(&self, agent: &str, meanwhile: &mut dyn FnMut() -> Result<()>) -> Result<()>;
    /// Takes a snapshot, and waits until a copy has been rebuilt from it. Returns the position that the copy restored.
    fn restore(&self) -> Result<u64>;
    /// Releases a new revision, and waits until it has begun to take over.
    fn begin_handover(&self) -> Result<()>;
    /// Waits until every copy runs the new revision.
    fn finish_handover(&self) -> Result<()>;
    fn export(&self, file: &Path) -> Result<()>;
}

/// The command that runs `agent.cjs` on this machine.
pub(crate) fn application(services: &Services) -> Result<[String; 5]> {
    let url = format!("SERVICES_URL={}", services.url);
    let modules = format!("NODE_PATH={}", node_modules()?.display());
    Ok(["env".into(), url, modules, "node".into(), AGENT.into()])
}

/// An engine for `agent.cjs` on Raft. The application keeps the URLs of its services.
///
/// With [`Snapshots::State`] it declares no upstream. Otherwise it declares the model, so that the faults also hit the
/// calls of an upstream.
pub(crate) fn engine(services: &Services, snapshots: Snapshots) -> Value {
    let rules = ["/stream/", "/whole/", "/notify/"]
        .map(|prefix| json!({"methods": ["POST"], "pathPrefix": prefix, "key": {"segment": 2}}));
    let mut class = json!({
        "class": ENGINE,
        "app": {"port": 8000, "deterministic": {"runtime": "Node"}},
        "replicate": {"service": {"name": ENGINE}, "concurrency": 8, "rules": rules},
    });
    if snapshots == Snapshots::State {
        class["snapshot"] = json!({"http": {"save": "/state", "load": "/restore"}});
        class["rollout"] = json!({"strategy": "Handover"});
    }
    let mut spec = json!({"consensusGroup": {"name": ENGINE}, "snapshots": {}, "agents": [class]});
    if snapshots == Snapshots::Commands {
        let url = format!("{}/model", services.url);
        spec["upstreams"] = json!([
            {"name": "model", "url": url, "matchUrl": url, "timeout": "5m", "record": true, "stream": true},
        ]);
    }
    json!({"apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": ENGINE}, "spec": spec})
}

/// Holds two conversations through every fault, and compares the copies with the clients' responses after each.
pub(crate) fn converse(deployment: &dyn Deployment, services: &Services, snapshots: Snapshots) -> Result<()> {
    let mut scenario = Scenario { deployment, services, turns: BTreeMap::new(), last_command: 0 };
    scenario.overlap().context("overlap")?;
    scenario.read_at_each_copy().context("the reads")?;
    scenario.break_a_streamed_answer("held-before-restore").context("the first kill")?;
    if snapshots == Snapshots::Commands {
        scenario.break_a_whole_answer("held-and-retried").context("the second kill")?;
    }
    scenario.restore().context("the restore")?;
    if snapshots == Snapshots::State {
        scenario.hand_over().context("the handover")?;
        // An export begins at the handover, and should have a broken stream too.
        scenario.break_a_whole_answer("held-and-retried").context("the second kill")?;
    }
    scenario.complete_turn("ann", "last")?;
    scenario.ensure_equal().context("at the end")?;
    scenario.open_export().context("the export")
}

/// Restarts each sidecar during a turn. No turn may break, and no application may need a rebuild.
pub(crate) fn restart_sidecars(deployment: &dyn Deployment, services: &Services) -> Result<()> {
    let mut scenario = Scenario { deployment, services, turns: BTreeMap::new(), last_command: 0 };
    let applications = deployment.applications()?;
    for (agent, question) in applications.keys().zip(["held-first", "held-second", "held-third"]) {
        let mut held = Some(scenario.begin_turn(question)?);
        deployment.restart_sidecar(agent, &mut || {
            // An idle sidecar would have closed its listeners by then.
            std::thread::sleep(Duration::from_secs(4));
            scenario.finish_turn(held.take().context("find the turn")?)
        })?;
        scenario.ensure_equal().with_context(|| format!("after the restart of {agent}"))?;
        scenario.complete_turn("bob", &format!("after-{agent}"))?;
    }
    let later = deployment.applications()?;
    ensure!(later == applications, "the applications were {applications:?}, and are now {later:?}");
    scenario.ensure_equal()
}

struct Scenario<'a> {
    deployment: &'a dyn Deployment,
    services: &'a Services,
    /// The turns that the clients have received, by conversation.
    turns: BTreeMap<&'static str, Vec<Value>>,
    /// The position of the last question that [`ask`] has sent.
    last_command: u64,
}

impl Scenario<'_> {
    /// While the model holds one answer after its first token, another conversation completes a turn.
    fn overlap(&mut self) -> Result<()> {
        let held = self.begin_turn("held-beside-another")?;
        self.complete_turn("bob", "first")?;
        self.finish_turn(held)?;
        self.ensure_equal()
    }

    /// A read uses up a request ID in one copy's MCP client. Each copy in turn serves another number of reads, so that no two
    /// number the next turn's calls alike, whichever of them makes those.
    fn read_at_each_copy(&mut self) -> Result<()> {
        for (reads, agent) in (1..).zip(self.deployment.applications()?.into_keys()) {
            for _ in 0..reads {
                let tools = self.deployment.read(&agent, "/tools")?;
                ensure!(tools == json!(TOOLS), "{agent} lists {tools}");
            }
            let sessions = self.services.sessions()?;
            let own = sessions.iter().rfind(|session| session.owner == agent).context("find the session")?;
            ensure!(own.listings == reads && own.is_listening, "{own:?} after {reads} reads");
            self.complete_turn("bob", &format!("after-reads-at-{agent}"))?;
        }
        self.ensure_equal()
    }

    /// The application keeps the token that it has passed on, so every copy must see the stream break after it.
    fn break_a_streamed_answer(&mut self, question: &'static str) -> Result<()> {
        let held = self.begin_turn(question)?;
        self.kill_caller(question)?;
        // The client may have been connected to the killed agent.
        let (turn, position) = ask(self.deployment.url(), "/stream/ann", question)?;
        self.last_command = position;
        ensure!(turn["isComplete"] == false && turn["tokens"] == json!([held.first_token]), "{turn}");
        self.accept("ann", turn, STEPS)?;
        self.ensure_equal()
    }

    /// The application responds with 503, so the next attempt repeats the broken call, and no other.
    fn break_a_whole_answer(&mut self, question: &'static str) -> Result<()> {
        let url = self.deployment.url();
        let (turn, position) = std::thread::scope(|scope| {
            let client = scope.spawn(|| ask(url, "/whole/bob", question));
            wait::until("the first token in an application", TIMEOUT, || {
                Ok((Client::new(url).get_json(&format!("/answering/{question}"))? == true).then_some(()))
            })?;
            self.kill_caller(question)?;
            join(client)?
        })?;
        self.last_command = position;
        ensure!(is_complete(&turn), "{turn}");
        self.accept("bob", turn, &[STEPS, &["answer"]].concat())?;
        self.ensure_equal()
    }

    /// The snapshot must include the last command, or the copy would replay it from the log. Notes can follow that command,
    /// so the snapshot may have a later position.
    fn restore(&self) -> Result<()> {
        let restored = self.deployment.restore()?;
        ensure!(restored >= self.last_command, "snapshot {restored} lacks command {}", self.last_command);
        self.ensure_equal()
    }

    /// A stream that is open when the handover begins reaches its end.
    fn hand_over(&mut self) -> Result<()> {
        let held = self.begin_turn("held-during-handover")?;
        self.deployment.begin_handover()?;
        self.finish_turn(held)?;
        self.deployment.finish_handover()?;
        self.ensure_equal()
    }

    /// Replays an export, and starts a new engine from it. Neither calls the model or a tool.
    fn open_export(&self) -> Result<()> {
        let directory = tempfile::tempdir()?;
        let file = directory.path().join("assistant.decree");
        self.deployment.export(&file)?;
        let calls = self.services.calls()?;
        let command = application(self.services)?;
        let application =
            [&["--start-timeout=90", "--"][..], &command.each_ref().map(String::as_str)].concat();

        run(Command::new(programs()?.join("decree")).arg("replay").arg(&file).args(&application))?;
        let from = format!("--from={}", file.display());
        let flags = [from.as_str(), "--agents=2", "--no-reorder"];
        let session = start(directory.path(), &[&flags[..], &application].concat())?;
        for (agent, _) in session.settled()? {
            self.ensure_state(&agent.get("/state")?)?;
            ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
        }
        let later = self.services.calls()?;
        ensure!(later == calls, "the calls were {calls:?}, and are now {later:?}");
        Ok(())
    }

    /// Starts a turn of `ann`. Returns once the client has the first token, which is all that the model has sent.
    fn begin_turn(&self, question: &'static str) -> Result<HeldTurn> {
        let mut answer = Answer::request(self.deployment.url(), "/stream/ann", question)?;
        let first_token = answer.next_event()?.context("find the first token")?;
        let call = self.last_call(question)?;
        ensure!(json!(call.sent) == json!([first_token["text"]]), "the client got {first_token} of {call:?}");
        Ok(HeldTurn { question, answer, first_token })
    }

    fn finish_turn(&mut self, held: HeldTurn) -> Result<()> {
        self.services.release(held.question)?;
        let mut tokens = [vec![held.first_token], held.answer.finish()?].concat();
        let turn = tokens.pop().context("find the turn")?;
        ensure!(is_complete(&turn) && turn["tokens"] == json!(tokens), "{turn} after {tokens:?}");
        self.accept("ann", turn, STEPS)
    }

    fn complete_turn(&mut self, conversation: &'static str, question: &str) -> Result<()> {
        let (turn, position) = ask(self.deployment.url(), &format!("/stream/{conversation}"), question)?;
        self.last_command = position;
        ensure!(is_complete(&turn), "{turn}");
        self.accept(conversation, turn, STEPS)
    }

    fn kill_caller(&self, question: &str) -> Result<()> {
        self.deployment.kill(&self.last_call(question)?.caller.context("find the caller")?)
    }

    fn last_call(&self, question: &str) -> Result<Call> {
        self.services.calls_for(question)?.pop().with_context(|| format!("find a call for {question}"))
    }

    /// Checks that the turn caused exactly the calls in `steps` and has their results, and adds it to its conversation.
    fn accept(&mut self, conversation: &'static str, turn: Value, steps: &[&str]) -> Result<()> {
        let calls = self.services.calls_for(turn["question"].as_str().context("find the question")?)?;
        ensure!(calls.iter().map(|call| &call.step).eq(steps), "expected {steps:?}: {calls:?}");
        let texts: Vec<&Value> =
            turn["tokens"].as_array().into_iter().flatten().map(|token| &token["text"]).collect();
        let receipts: BTreeSet<String> = serde_json::from_value(turn["receipts"].clone())?;
        let issued: BTreeSet<String> =
            calls[1..=TOOLS.len()].iter().map(|call| call.sent[0].clone()).collect();
        ensure!(receipts == issued, "{turn} lacks the receipts in {calls:?}");
        ensure!(json!(texts) == json!(calls[calls.len() - 1].sent), "{turn} lacks the answer in {calls:?}");
        self.turns.entry(conversation).or_default().push(turn);
        Ok(())
    }

    /// Checks that every copy has exactly the clients' turns, that each tool has run once for each, and that no copy has
    /// used another's MCP session.
    fn ensure_equal(&self) -> Result<()> {
        for state in self.deployment.states()? {
            self.ensure_state(&state)?;
        }
        let calls = self.services.calls()?;
        let turns: usize = self.turns.values().map(Vec::len).sum();
        for tool in TOOLS {
            let runs =
                calls.iter().filter(|call| call.step == "tool" && call.sent[0].starts_with(tool)).count();
            ensure!(runs == turns, "{runs} runs of {tool} for {turns} turns: {calls:?}");
        }
        for session in self.services.sessions()? {
            ensure!(session.callers == [session.owner.as_str()], "{session:?}");
        }
        Ok(())
    }

    fn ensure_state(&self, state: &Value) -> Result<()> {
        let expected = json!(self.turns);
        ensure!(*state == expected, "a copy has {state}, but the clients got {expected}");
        Ok(())
    }
}

/// A turn whose answer the model holds.
struct HeldTurn {
    question: &'static str,
    answer: Answer,
    first_token: Value,
}

fn is_complete(turn: &Value) -> bool {
    turn["isComplete"] == true && turn["tokens"].as_array().map(Vec::len) == Some(TOKENS)
}
