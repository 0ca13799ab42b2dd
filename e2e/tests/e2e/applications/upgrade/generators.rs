//! Logs that earlier releases wrote with generators 1 to 7 replay with their values and their recorded calls, also once
//! the upstream's calls are streamed and every other call is recorded too.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::parts::{Parts, Release};
use decree_wire::hook::{Capability, DEFAULT_GENERATOR};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::applications::session::Session;
use crate::applications::streamed_conversation::services::Services;
use crate::applications::{problems, programs, run};

/// For each POST, stores random values and the time from before and after a call, and the call's streamed response. The
/// call goes to the URL in the body, or else to the upstream `model`.
const NODE: &str = "
const draw = () => [Math.random(), require('node:crypto').randomUUID(), Date.now()];
const notes = [];
require('node:http').createServer(async (request, response) => {
  if (request.method === 'POST') {
    const url = await require('node:stream/consumers').text(request);
    const before = draw();
    const body = JSON.stringify({ step: 'answer', question: request.url, before });
    const answer = await fetch(url || 'http://' + process.env.DECREE_API + '/v1/upstreams/model/', { method: 'POST', body });
    notes.push([before, await answer.text(), draw()]);
  }
  response.end(JSON.stringify(notes));
}).listen(Number(process.env.PORT), '127.0.0.1');";

/// The same in Python.
const PYTHON: &str = "
import http.server, json, os, random, time, urllib.request, uuid
notes: list[object] = []
def draw() -> list[object]:
    return [random.random(), str(uuid.uuid4()), time.time()]
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        url = self.rfile.read(int(self.headers.get('Content-Length', 0))).decode()
        before = draw()
        body = json.dumps({'step': 'answer', 'question': self.path, 'before': before}).encode()
        answer = urllib.request.urlopen(url or 'http://' + os.environ['DECREE_API'] + '/v1/upstreams/model/', body)
        notes.append([before, answer.read().decode(), draw()])
        self.do_GET()
    def do_GET(self) -> None:
        body = json.dumps(notes).encode()
        self.send_response(200)
        self.send_header('Content-Length', str(len(body)))
        self.end_headers()
        self.wfile.write(body)
http.server.ThreadingHTTPServer(('127.0.0.1', int(os.environ['PORT'])), Handler).serve_forever()
";

#[test]
#[ignore = "needs release 0.2.0 and Node: cargo verify --full"]
fn release_0_2_replays_with_generator_1() -> Result<()> {
    replay(Release::V0_2, &Project::create("Node", "node", NODE)?, &[1])
}

#[test]
#[ignore = "needs release 0.6.0 and Node: cargo verify --full"]
fn release_0_6_replays_with_generators_2_to_6_in_node() -> Result<()> {
    replay(Release::V0_6, &Project::create("Node", "node", NODE)?, &[2, 3, 4, 5, 6])
}

#[test]
#[ignore = "needs release 0.6.0 and Python: cargo verify --full"]
fn release_0_6_replays_with_generators_2_to_6_in_python() -> Result<()> {
    replay(Release::V0_6, &Project::create("Python", "python3", PYTHON)?, &[2, 3, 4, 5, 6])
}

#[test]
#[ignore = "needs release 0.7.0 and Node: cargo verify --full"]
fn release_0_7_replays_with_generator_7_in_node() -> Result<()> {
    replay(Release::V0_7, &Project::create("Node", "node", NODE)?, &[7])
}

#[test]
#[ignore = "needs release 0.7.0 and Python: cargo verify --full"]
fn release_0_7_replays_with_generator_7_in_python() -> Result<()> {
    replay(Release::V0_7, &Project::create("Python", "python3", PYTHON)?, &[7])
}

/// The release applies one command with each generator. This version then opens its directory and its export.
fn replay(release: Release, project: &Project, generators: &[u32]) -> Result<()> {
    let old = Parts::locate()?.released(release).join("decree");
    let new = programs()?.join("decree");
    let mut released = Vec::new();
    for &generator in generators {
        let session = project.start(&old, "original", generator, &[])?;
        released = project
            .add_note(&session, generator, &released)
            .with_context(|| format!("generator {generator}"))?;
        let export = ["export", "--state-dir=original", "-o", &format!("{generator}.decree")];
        run(Command::new(&old).args(export).current_dir(&project.directory))?;
    }
    let last = *generators.last().context("find a generator")?;
    let from = format!("--from={last}.decree");

    let imported = project.start(&new, "imported", DEFAULT_GENERATOR, &[&from])?;
    project.add_note(&imported, DEFAULT_GENERATOR, &released).context("the export")?;
    drop(imported);
    let mut notes = released;
    // The last start replays commands from before and after the rise.
    for generator in [last, DEFAULT_GENERATOR, DEFAULT_GENERATOR] {
        let session = project.start(&new, "original", generator, &[])?;
        notes = project
            .add_note(&session, generator, &notes)
            .with_context(|| format!("the directory with {generator}"))?;
    }
    Ok(())
}

struct Project {
    directory: TempDir,
    runtime: &'static str,
    interpreter: &'static str,
    services: Services,
}

impl Project {
    fn create(runtime: &'static str, interpreter: &'static str, source: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        std::fs::write(directory.path().join("application"), source)?;
        Ok(Self { directory, runtime, interpreter, services: Services::start_on_loopback()? })
    }

    /// An engine whose new commands have this generator.
    fn engine(&self, generator: u32) -> Value {
        let url = format!("{}/model", self.services.url);
        let mut upstream = json!({"name": "model", "url": url, "record": true});
        let mut class = json!({
            "class": "notes",
            "app": {"port": 8080, "deterministic": {"runtime": self.runtime}},
            "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/"}]},
        });
        match generator {
            // It cannot be named, and is the only one in its release.
            1 => {}
            // It replaces generator 2 in a class with keys.
            3 => {
                class["app"]["deterministic"]["generator"] = json!(2);
                class["replicate"]["concurrency"] = json!(8);
                class["replicate"]["rules"][0]["key"] = json!({"segment": 1});
            }
            _ => class["app"]["deterministic"]["generator"] = json!(generator),
        }
        if Capability::StreamedCalls.is_in(generator) {
            upstream["matchUrl"] = json!(url);
            upstream["stream"] = json!(true);
        }
        json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "notes"},
            "spec": {"consensusGroup": {"name": "notes"}, "upstreams": [upstream], "agents": [class]},
        })
    }

    fn start(&self, decree: &Path, state: &str, generator: u32, flags: &[&str]) -> Result<Session> {
        std::fs::write(self.directory.path().join("engine.json"), self.engine(generator).to_string())?;
        let mut dev = Command::new(decree);
        dev.current_dir(&self.directory);
        dev.args(["dev", "-f", "engine.json", "--listen=0", "--agents=2", "--state-dir", state]).args(flags);
        if generator == 3 {
            dev.arg("--no-reorder");
        }
        dev.args(["--start-timeout=90", "--", self.interpreter, "application"]);
        Session::of_command(&mut dev, &self.directory.path().join(state), true)?.ready()
    }

    /// Adds a note to the `earlier` ones, which every copy must have replayed. Returns all of them.
    fn add_note(&self, session: &Session, generator: u32, earlier: &[Value]) -> Result<Vec<Value>> {
        let id = uuid::Uuid::new_v4().to_string();
        // Every copy would repeat a call to this URL if the command still had an earlier generator.
        let undeclared = format!("{}/undeclared", self.services.url);
        let url = if Capability::AllCalls.is_in(generator) { undeclared.as_str() } else { "" };
        let (status, body) = session.write("POST", &format!("/notes/{id}"), &id, url)?;
        ensure!(status == 200, "{status} {body}");
        let notes: Vec<Value> = serde_json::from_str(&body)?;
        ensure!(
            notes.len() == earlier.len() + 1 && notes.starts_with(earlier),
            "{notes:?} after {earlier:?}"
        );
        for (agent, _) in session.settled()? {
            let state = agent.get("/")?;
            ensure!(state == json!(notes), "{} has {state} instead of {notes:?}", agent.name);
            ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
        }
        let calls = self.services.calls()?;
        let questions: BTreeSet<&String> = calls.iter().map(|call| &call.question).collect();
        ensure!(questions.len() == calls.len(), "a call was repeated: {calls:?}");
        let answer = notes[earlier.len()][1].as_str().context("find the answer")?;
        let sent = &calls.last().context("find the call")?.sent;
        ensure!(sent.iter().all(|token| answer.contains(token)), "{answer} instead of {sent:?}");
        Ok(notes)
    }
}
