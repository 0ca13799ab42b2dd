//! The manual's agent uses the official `openai` client against a model that answers at random.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use anyhow::{Context, Result, anyhow, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::workload::during_reads;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tiny_http::{Header, Request, Response, Server};

use super::session::{Session, until};
use super::{problems, readers, start};

const GUIDE: &str = include_str!("../../../../docs/how-to/upstreams.md");
const APPLICATION: &str = include_str!("../../../../docs/examples/conversation/app.py");
const KEY: &str = "Bearer only-for-the-sidecar";
const QUESTIONS: usize = 10;

/// Starts the model. Returns its URL and the number of completions.
fn serve_model() -> Result<(String, Arc<AtomicUsize>)> {
    let server = Server::http("127.0.0.1:0").map_err(|error| anyhow!(error))?;
    let url = format!("http://{}/v1", server.server_addr());
    let completions = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&completions);
    std::thread::spawn(move || {
        for request in server.incoming_requests() {
            drop(answer(request, &counted));
        }
    });
    Ok((url, completions))
}

fn answer(mut request: Request, completions: &AtomicUsize) -> Result<()> {
    if !request.headers().iter().any(|header| header.field.equiv("authorization") && header.value == KEY) {
        return Ok(request.respond(Response::empty(401))?);
    }
    let (content_type, body) = if request.url() == "/v1/models" {
        ("application/json", json!({"data": [{"id": "small"}]}).to_string())
    } else {
        completions.fetch_add(1, SeqCst);
        let words = [(); 3].map(|()| uuid::Uuid::new_v4().to_string());
        if serde_json::from_reader::<_, Value>(request.as_reader())?["stream"] == true {
            let event = |word| format!("data: {}\n\n", json!({"choices": [{"delta": {"content": word}}]}));
            ("text/event-stream", words.map(event).concat() + "data: [DONE]\n\n")
        } else {
            ("application/json", json!({"choices": [{"message": {"content": words.concat()}}]}).to_string())
        }
    };
    let header = Header::from_bytes("content-type", content_type).map_err(|()| anyhow!("invalid header"))?;
    Ok(request.respond(Response::from_string(body).with_header(header).with_chunked_threshold(0))?)
}

/// Checks that every replica has exactly these answers, and reports no problem.
fn ensure_answers(session: &Session, answers: &[Value]) -> Result<()> {
    for (agent, _) in session.settled()? {
        let messages = agent.get("/")?;
        let stored = messages.as_array().into_iter().flatten().skip(1).step_by(2);
        ensure!(stored.map(|message| &message["content"]).eq(answers), "{}: {messages}", agent.name);
        ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
    }
    Ok(())
}

#[test]
#[ignore = "needs the openai package: cargo verify"]
fn each_request_makes_one_call_and_a_rebuild_or_restart_makes_none() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let python = Parts::locate()?.ensure_python_hook_tools(&Progress::new())?;
    let [engine, app] =
        ["engine.yaml", "app.py"].map(|name| directory.path().join(name).display().to_string());
    std::fs::write(&engine, guides::block(guides::after(GUIDE, "Record calls")?, "yaml")?)?;
    std::fs::write(&app, APPLICATION)?;
    let (url, completions) = serve_model()?;
    let flags = [
        format!("-f{engine}"),
        format!("--upstream=llm={url}"),
        format!("--upstream-header=llm=Authorization: {KEY}"),
    ];
    let command = [
        "--",
        "env",
        "OPENAI_BASE_URL=http://{api}/v1/upstreams/llm",
        python.to_str().context("a path")?,
        &app,
    ];
    let arguments: Vec<&str> = flags.iter().map(String::as_str).chain(command).collect();
    let mut session = start(directory.path(), &arguments)?;

    let ask = |number: usize| {
        let (status, body) =
            session.write("POST", ["/ask", "/stream"][number % 2], &number.to_string(), "Why?")?;
        ensure!(status == 200 && body.len() > 100, "{status} {body}");
        if number.is_multiple_of(2) {
            return Ok(serde_json::from_str(&body)?);
        }
        let mut answer = String::new();
        for event in body.lines().filter_map(|line| line.strip_prefix("data: ")) {
            answer += serde_json::from_str::<Value>(event)?["delta"].as_str().context("find the token")?;
        }
        Ok(json!(answer))
    };
    // These reads call the same upstream, and must pass through.
    let answers: Vec<Value> =
        during_reads(&readers(&session)?, "/models", || (0..QUESTIONS).map(ask).collect())?;
    ensure_answers(&session, &answers)?;

    let victim = session.agents()?.remove(1);
    kill_process(
        victim.application_pid.and_then(Pid::from_raw).context("find the application")?,
        Signal::KILL,
    )?;
    until("the rebuild", || {
        Ok((victim.get("/")?.as_array().map(Vec::len) == Some(2 * QUESTIONS)).then_some(()))
    })?;
    ensure_answers(&session, &answers)?;
    ensure!(session.interrupt()?);
    ensure_answers(&start(directory.path(), &arguments)?, &answers)?;
    ensure!(completions.load(SeqCst) == QUESTIONS, "{completions:?} completions");
    Ok(())
}

#[test]
#[ignore = "needs ruff, mypy and the openai package: cargo verify"]
fn the_example_passes_the_linter_and_the_type_checker() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let parts = Parts::locate()?;
    let python = parts.ensure_python_hook_tools(&Progress::new())?;
    std::fs::write(directory.path().join("app.py"), APPLICATION)?;
    for check in [["ruff", "check"], ["mypy", "--strict"]] {
        let mut command = Command::new(&python);
        command.arg("-m").args(check).arg("app.py").envs(parts.mypy_cache("recorded-calls"));
        let output = command.current_dir(&directory).output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }
    Ok(())
}
