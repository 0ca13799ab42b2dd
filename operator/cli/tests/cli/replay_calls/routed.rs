//! An application keeps its URL through restarts, snapshots, exports and backtests, with or without `--record URL`.

use std::path::Path;
use std::sync::mpsc::{Receiver, sync_channel};

use serde_json::{Value, json};
use tiny_http::{Response, Server};

use crate::session::Session;
use crate::support::{
    ASSISTANT, assert_succeeds, engine_with_generator_7, run, start, take_snapshot, write_manifest,
};

/// Repeats its prompt.
struct Model {
    address: String,
    calls: Receiver<String>,
}

impl Model {
    fn start() -> Self {
        let server = Server::http("127.0.0.1:0").unwrap();
        let address = server.server_addr().to_string();
        let (sender, calls) = sync_channel(100);
        std::thread::spawn(move || {
            for mut request in server.incoming_requests() {
                let prompt = std::io::read_to_string(request.as_reader()).unwrap();
                sender.send(format!("{} {prompt}", request.url())).unwrap();
                request.respond(Response::from_string(prompt)).unwrap();
            }
        });
        Self { address, calls }
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// The name that `--record` gives its upstream, and by which a backtest replaces it.
    fn name(&self) -> String {
        self.address.replace(['.', ':'], "-")
    }

    /// The path and prompt of each call since this was last asked.
    fn take_calls(&self) -> Vec<String> {
        self.calls.try_iter().collect()
    }
}

/// Starts two copies of an application that calls `model` at `/v1/chat`.
fn start_assistant(directory: &Path, model: &Model, flags: &[&str]) -> Session {
    let url = model.url("/v1/chat");
    start(directory, &[flags, &["--agents=2", "--", "python3", ASSISTANT, "old", &url]].concat())
}

fn assert_answers(session: &Session, expected: &[&str]) {
    for (agent, _) in session.settled().unwrap() {
        assert_eq!(agent.get("/state").unwrap(), json!(expected), "{}", agent.name);
    }
}

fn replay(directory: &Path, model: &Model, flags: &[&str], prompt: &str) -> Value {
    let url = model.url("/v1/chat");
    let command = ["--", "python3", ASSISTANT, prompt, &url];
    let (_, report, error) =
        run(directory, &[&["replay", "chat.decree", "-o=json"], flags, &command].concat());
    serde_json::from_str(&report).unwrap_or_else(|_| panic!("{error}"))
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn with_generator_7_every_replay_routes_what_the_original_did_after_the_setting_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let model = Model::start();
    let file = write_manifest(directory, &(engine_with_generator_7() + "  snapshots: {}\n"));
    let unrouted = [file.as_str()];
    let record = format!("--record={}", model.url("/v1"));

    let session = start_assistant(directory, &model, &[&unrouted[..], &[&record]].concat());
    session.write("POST", "/ask", "a", "a").unwrap();
    take_snapshot(&session);
    session.write("POST", "/ask", "b", "b").unwrap();
    assert_answers(&session, &["old a", "old b"]);
    assert_eq!(model.take_calls(), ["/v1/chat old a", "/v1/chat old b"]);
    drop(session);

    let session = start_assistant(directory, &model, &unrouted);
    assert_answers(&session, &["old a", "old b"]);
    assert!(session.agents().unwrap()[0].status().unwrap()["snapshots"]["restored"].is_number());
    assert_succeeds(directory, &["export", "-o=chat.decree", "--state-dir=state"]);
    assert_eq!(model.take_calls(), [""; 0]);
    session.write("POST", "/ask", "c", "c").unwrap();
    assert_answers(&session, &["old a", "old b", "old c"]);
    assert_eq!(model.take_calls(), ["/v1/chat old c"; 2]);
    drop(session);

    assert_eq!(replay(directory, &model, &[], "old")["differences"], 0);
    let stand_in = Model::start();
    let upstream = format!("--upstream={}={}", model.name(), stand_in.url("/other"));
    assert_eq!(replay(directory, &model, &[&upstream], "new")["calls"]["program"], 2);
    assert_eq!(stand_in.take_calls(), ["/other/chat new a", "/other/chat new b"]);
    assert_eq!(model.take_calls(), [""; 0]);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_stand_in_gets_the_calls_and_a_run_from_an_export_lacks_the_real_url() {
    let [original, imported] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [model, stand_in] = [(); 2].map(|()| Model::start());
    let record = format!("--record={}", model.url("/v1"));
    let upstream = format!("--upstream={}={}", model.name(), stand_in.url("/other"));

    let session = start_assistant(original.path(), &model, &[&record, &upstream]);
    session.write("POST", "/ask", "a", "a").unwrap();
    assert_answers(&session, &["old a"]);
    assert_succeeds(original.path(), &["export", "-o=chat.decree", "--state-dir=state"]);
    drop(session);

    let from = format!("--from={}", original.path().join("chat.decree").display());
    let session = start_assistant(imported.path(), &model, &[&from]);
    assert_answers(&session, &["old a"]);
    let configuration = std::fs::read(imported.path().join("state/agent-0/config/document.json")).unwrap();
    let configuration: Value = serde_json::from_slice(&configuration).unwrap();
    assert_eq!(configuration["upstreams"][0]["url"], "http://127.0.0.1:9");
    assert_eq!(stand_in.take_calls(), ["/other/chat old a"]);
    assert_eq!(model.take_calls(), [""; 0]);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn without_an_upstream_a_changed_call_reaches_only_the_stand_in_that_is_named_after_its_host() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let [model, stand_in] = [(); 2].map(|()| Model::start());
    let session = start_assistant(directory, &model, &[]);
    session.write("POST", "/ask", "a", "a").unwrap();
    assert_answers(&session, &["old a"]);
    assert_succeeds(directory, &["export", "-o=chat.decree", "--state-dir=state"]);
    drop(session);
    assert_eq!(model.take_calls(), ["/v1/chat old a"]);

    let upstream = format!("--upstream={}={}", model.name(), stand_in.url("/other"));
    assert_eq!(replay(directory, &model, &[&upstream], "old")["differences"], 0);
    let report = replay(directory, &model, &[], "new");
    assert_eq!(report["counts"][0]["kind"], "status 200 -> 502", "{report}");
    assert_eq!(stand_in.take_calls(), [""; 0]);

    assert_eq!(replay(directory, &model, &[&upstream], "new")["calls"]["program"], 1);
    assert_eq!(stand_in.take_calls(), ["/other/v1/chat new a"]);
    assert_eq!(model.take_calls(), [""; 0]);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn explain_shows_the_method_the_url_and_the_prompt_of_a_call_but_not_its_query() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let model = Model::start();
    let url = model.url("/v1/chat/completions");
    let session =
        start(directory, &["--agents=1", "python3", ASSISTANT, "Explain", &format!("{url}?key=hunter2")]);
    session.write("POST", "/ask", "a", "tides").unwrap();
    assert_succeeds(directory, &["export", "-o=chat.decree", "--state-dir=state"]);
    assert!(model.take_calls()[0].starts_with("/v1/chat/completions?key=hunter2 "));

    for source in ["--state-dir=state", "--export=chat.decree"] {
        let (code, story, error) = run(directory, &["explain", source, "a"]);
        assert_eq!(code, 0, "{error}");
        assert!(story.contains(&format!("Call 1 (POST {url}, ")), "{story}");
        assert!(story.contains("Prompt:\n    | user: Explain tides\n"), "{story}");
        assert!(!story.contains("hunter2"), "{story}");
    }
}
