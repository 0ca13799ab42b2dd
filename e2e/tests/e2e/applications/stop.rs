//! Stopping a turn, resuming its answer, and its tokens.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client;
use decree_e2e::util::threads::join;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::session::{Session, until};
use super::{problems, programs, restore_second_agent, run, send};

const TIMEOUT: Duration = Duration::from_secs(90);
const ANN: (&str, &str) = ("x-api-key", "ann");
const BOB: (&str, &str) = ("x-api-key", "bob");

/// The model and the bank.
struct Services {
    process: Child,
    url: String,
}

impl Drop for Services {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

struct Engine {
    session: Session,
    services: Services,
    directory: TempDir,
    proxies: Vec<String>,
}

/// The data of each event.
type Events = Box<dyn Iterator<Item = String>>;

impl Engine {
    fn start() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join("app.py"), include_str!("stop.py"))?;
        let mut python = Command::new("python3");
        python.args(["app.py", "model"]).env("PORT", "0").current_dir(&directory).stdout(Stdio::piped());
        let mut services = Services { process: python.spawn()?, url: "http://127.0.0.1:".into() };
        let output = services.process.stdout.as_mut().context("read the port")?;
        services.url += &BufReader::new(output).lines().next().context("read the port")??;
        fs::write(directory.path().join("engine.json"), manifest().to_string())?;
        let mut dev = Command::new(programs()?.join("decree"));
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let approvals = format!("http://{address}/approved/");
        dev.args(["dev", "--listen", &address.to_string(), "--record", &approvals]);
        dev.args(["--no-reorder", "--check-replay", "-f", "engine.json", "--", "python3", "app.py"]);
        fs::write(directory.path().join("approvals"), &approvals)?;
        dev.env("SERVICES", &services.url).current_dir(&directory);
        let session = Session::of_command(&mut dev, &directory.path().join(".decree"), true)?.ready()?;
        let mut engine = Self { session, services, directory, proxies: Vec::new() };
        engine.proxies = engine.addresses("proxy")?;
        Ok(engine)
    }

    fn addresses(&self, kind: &str) -> Result<Vec<String>> {
        let listed: Vec<Value> =
            serde_json::from_slice(&fs::read(self.directory.path().join(".decree/agents.json"))?)?;
        Ok(listed.iter().filter_map(|agent| Some(format!("http://{}", agent[kind].as_str()?))).collect())
    }

    /// Returns the calls that the services have got. The path `/release` or `/hold` also controls their streams.
    fn services(&self, path: &str) -> Result<Vec<String>> {
        Ok(serde_json::from_str(&send(&self.services.url, "GET", path, &[], "")?.body)?)
    }

    fn wait_for_calls(&self, calls: &[&str]) -> Result<()> {
        until("the calls", || {
            let seen = self.services("/")?;
            ensure!(seen == calls, "{seen:?}");
            Ok(Some(()))
        })
    }

    /// Sends a request with the ID `path` as Ann, and returns at the response's headers.
    fn open(&self, pod: usize, path: &str, headers: &[(&str, &str)], body: &str) -> Result<Events> {
        let proxy = &self.proxies[pod];
        let mut request = client::http(proxy, TIMEOUT).post(format!("{proxy}{path}"));
        for (name, value) in [ANN, ("idempotency-key", path)].iter().chain(headers) {
            request = request.header(*name, *value);
        }
        let response = request.send(body)?;
        ensure!(response.status() == 200, "{response:?}");
        let lines = BufReader::new(response.into_body().into_reader()).lines();
        Ok(Box::new(
            lines.map_while(Result::ok).filter_map(|line| line.strip_prefix("data: ").map(str::to_owned)),
        ))
    }

    /// Like [`Self::open`], and reads the words that precede the model's pause.
    fn begin(&self, pod: usize, path: &str, body: &str) -> Result<Events> {
        let mut events = self.open(pod, path, &[], body)?;
        ensure!(events.by_ref().take(2).eq(["one", "two"]));
        Ok(events)
    }

    fn stop(&self, path: &str, caller: (&'static str, &str)) -> Result<()> {
        let reply = send(&self.proxies[1], "POST", path, &[caller], "")?;
        ensure!(reply.status == 200, "{reply:?}");
        Ok(())
    }

    fn decree(&self, arguments: &[&str]) -> Result<String> {
        run(Command::new(programs()?.join("decree")).args(arguments).current_dir(&self.directory))
    }

    /// Checks every copy, also after a restore from a snapshot of commands, and a replay.
    fn finish(mut self, expected: &Value) -> Result<()> {
        let calls = self.services("/")?;
        restore_second_agent(&self.session)?;
        for (agent, _) in self.session.settled()? {
            ensure!(agent.get("/")? == *expected, "{}: {}", agent.name, agent.get("/")?);
            ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
        }
        self.decree(&["export", "--state-dir", ".decree", "--since", "earliest", "-o", "chat.decree"])?;
        let mut replay = Command::new(programs()?.join("decree"));
        replay.args(["replay", "chat.decree", "--", "python3", "app.py"]);
        run(replay.env("SERVICES", &self.services.url).current_dir(&self.directory))?;
        ensure!(self.session.interrupt()?, "the replay check failed");
        ensure!(self.services("/")? == calls, "a replay has made a call");
        Ok(())
    }
}

fn manifest() -> Value {
    let rule = |prefix: &str, mut rule: Value| {
        rule["methods"] = json!(["POST"]);
        rule["pathPrefix"] = json!(prefix);
        rule["key"] = json!({"segment": if prefix == "/approve/" { 1 } else { 2 }});
        rule
    };
    let rules = [
        rule("/stop/", json!({"cancels": true})),
        rule("/stop-any/", json!({"cancels": true, "cancelsAnyCaller": true})),
        rule("/watched/", json!({"cancelOnDisconnect": "3s"})),
        rule("/approve/", json!({})),
        rule("/chat/", json!({})),
    ];
    let class = json!({
        "class": "app", "app": {"port": 8000, "deterministic": {"runtime": "Python"}},
        "replicate": {"concurrency": 8, "storeHeaders": ["X-Api-Key"], "rules": rules},
    });
    json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "chat"},
        "spec": {"consensusGroup": {"name": "chat"}, "snapshots": {}, "agents": [class]},
    })
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_stop_cuts_the_model_of_its_own_callers_turn_and_refuses_later_calls() -> Result<()> {
    let engine = Engine::start()?;
    let stopped = engine.begin(0, "/chat/stopped", "")?;
    let foreign = engine.begin(0, "/chat/foreign", "")?;
    let tool = engine.begin(2, "/chat/tool", "tool")?;
    std::thread::scope(|scope| {
        let stop = |path, caller| {
            let proxy = &engine.proxies[1];
            scope.spawn(move || send(proxy, "POST", path, &[caller], ""))
        };
        let waiting = [stop("/stop/foreign", BOB), stop("/stop/tool", ANN)];
        until("both requests in the log", || {
            let log = engine.decree(&["log"])?;
            Ok((log.contains("/stop/foreign") && log.contains("/stop/tool")).then_some(()))
        })?;
        engine.stop("/stop/stopped", ANN)?;
        ensure!(stopped.eq(["broken", "refused 410"]));
        engine.wait_for_calls(&["completions", "completions", "slow", "cut"])?;
        engine.services("/release")?;
        ensure!(foreign.eq(["three", "paid"]), "Bob has stopped Ann's turn");
        ensure!(tool.eq(["three", "refused 410"]), "the tool's call was cut");
        for request in waiting {
            ensure!(join(request)??.status == 200);
        }
        Ok(())
    })?;

    engine.services("/hold")?;
    let moderated = engine.begin(0, "/chat/moderated", "")?;
    engine.stop("/stop-any/moderated", BOB)?;
    ensure!(moderated.eq(["broken", "refused 410"]));
    let story = engine.decree(&["explain", "/chat/stopped"])?;
    ensure!(story.contains("status 200, canceled") && story.contains("status 410, canceled"), "{story}");

    std::thread::scope(|scope| {
        let before = engine.services("/")?.iter().filter(|call| *call == "completions").count();
        let proxy = &engine.proxies[0];
        let request = client::http(proxy, TIMEOUT).post(format!("{proxy}/chat/whole"));
        let turn =
            scope.spawn(|| request.header(ANN.0, ANN.1).header("idempotency-key", "whole").send("whole"));
        until("the call", || {
            Ok((engine.services("/")?.iter().filter(|call| *call == "completions").count() > before)
                .then_some(()))
        })?;
        until("the first words", || Ok(engine.session.agents()?[0].get("/")?["whole"].get(1).map(drop)))?;
        ensure!(engine.decree(&["cancel", "whole"])?.starts_with("Canceled the command"));
        let mut reply = join(turn)??;
        ensure!(reply.status() == 503, "{reply:?}");
        ensure!(reply.body_mut().read_json::<Value>()? == json!(["one", "two", "broken"]));
        Ok(())
    })?;
    let error = engine.decree(&["cancel", "unknown"]).unwrap_err().to_string();
    ensure!(error.contains("no unfinished command has this ID"), "{error}");

    let cut = ["one", "two", "broken", "refused 410"];
    engine.finish(&json!({
        "stopped": cut, "moderated": cut, "whole": cut[..3],
        "foreign": ["one", "two", "three", "paid"], "tool": ["one", "two", "three", "refused 410"],
    }))
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_retry_joins_the_running_answer_at_any_pod_and_only_a_client_that_stays_away_cancels_it() -> Result<()> {
    let engine = Engine::start()?;
    drop(engine.begin(0, "/chat/resumed", "")?);
    let resumed = [engine.begin(0, "/chat/resumed", "")?, engine.begin(1, "/chat/resumed", "")?];
    let mut skipping = engine.open(2, "/chat/resumed", &[("last-event-id", "one")], "")?;
    ensure!(skipping.next().as_deref() == Some("two"));
    let foreign = [BOB, ("idempotency-key", "/chat/resumed"), ("prefer", "wait=1")];
    let reply = send(&engine.proxies[1], "POST", "/chat/resumed", &foreign, "")?;
    ensure!(reply.status == 504 && !reply.body.contains("data: "), "{reply:?}");

    drop(engine.begin(0, "/watched/back", "")?);
    drop(engine.begin(1, "/watched/back", "")?);
    let back = engine.begin(0, "/watched/back", "")?;
    // Its grace period ends after the other two.
    drop(engine.begin(2, "/watched/gone", "")?);
    engine.wait_for_calls(&["completions", "completions", "completions", "cut"])?;
    engine.services("/release")?;
    for events in resumed.into_iter().chain([skipping, back]) {
        ensure!(events.eq(["three", "paid"]));
    }
    ensure!(engine.open(1, "/chat/resumed", &[("last-event-id", "two")], "")?.eq(["three", "paid"]));

    let story = engine.decree(&["explain", "/chat/resumed"])?;
    ensure!(story.contains("Model: small-1, tokens: 1234 input, 3 output"), "{story}");
    let mut tokens = 0.0;
    for health in engine.addresses("health")? {
        let metrics = send(&health, "GET", "/metrics", &[], "")?.body;
        let is_wanted =
            |line: &&str| line.starts_with("gen_ai_client_token_usage_sum") && line.contains("\"input\"");
        let sums =
            metrics.lines().filter(is_wanted).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        tokens += sums.sum::<f64>();
    }
    ensure!(tokens.to_string() == "2468", "the pods have counted {tokens} tokens for two answers");

    let whole = ["one", "two", "three", "paid"];
    engine.finish(&json!({"resumed": whole, "back": whole, "gone": ["one", "two", "broken", "refused 410"]}))
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_turn_waits_for_an_approval_with_a_recorded_poll() -> Result<()> {
    let engine = Engine::start()?;
    std::thread::scope(|scope| {
        let proxy = &engine.proxies[0];
        let turn =
            scope.spawn(|| send(proxy, "POST", "/chat/ann", &[ANN, ("idempotency-key", "turn")], "ask"));
        until("two polls", || Ok(engine.decree(&["explain", "turn"])?.contains("Call 2").then_some(())))?;
        ensure!(engine.decree(&["explain", "turn"])?.contains("Upstream: 127-0-0-1-"));
        ensure!(engine.services("/")?.is_empty());
        ensure!(send(&engine.proxies[1], "POST", "/approve/ann", &[BOB], "")?.status == 200);
        ensure!(join(turn)??.json()? == json!(["paid"]));
        Ok(())
    })?;
    engine.wait_for_calls(&["pay"])?;
    engine.finish(&json!({"ann": ["paid"]}))
}
