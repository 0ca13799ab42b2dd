//! The operations, each of which runs once.

use std::io::{self, BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use decree_bench::agents::Process;
use decree_bench::numbers::time;
use decree_e2e::client::http;
use decree_e2e::util::wait;

use crate::engine::{self, Engine, POLL_INTERVAL, TIMEOUT};

const EXPORT: &str = "bench.decree";

/// Each operation's name, and its time or why it has none.
#[derive(Default)]
struct Times(Vec<(String, String)>);

impl Times {
    fn add(&mut self, name: &str, operation: impl FnOnce() -> Result<()>) {
        let started = Instant::now();
        let cell = match operation() {
            Ok(()) => time(started.elapsed().as_secs_f64()),
            Err(error) => {
                eprintln!("  {name}: {error:#}");
                format!("Fails after {}", time(started.elapsed().as_secs_f64()))
            }
        };
        eprintln!("  {name}: {cell}");
        self.0.push((name.to_owned(), cell));
    }
}

pub(crate) fn time_all(mut engine: Engine) -> Result<Vec<(String, String)>> {
    let mut times = Times::default();
    let middle = format!("c{}", engine.size.commands / 2);
    let last = format!("c{}", engine.size.commands - 1);
    // A snapshot trims the log, so it follows everything that reads commands.
    time_routes(&engine, &middle, &last, &mut times)?;
    let page = engine.session.output();
    let page =
        page.split_once("web page at ").and_then(|(_, rest)| rest.lines().next()).context("find the page")?;
    time_views("Page", page, &middle, &mut times)?;
    for line in ["validate -f engine.json", "status", "log", "log --status 5xx", "log --id ID", "explain ID"]
    {
        times.add(&format!("`decree {line}`"), || run(&engine, &line.replace("ID", &middle), &[]));
    }
    match engine.size.state_mib {
        Some(_) => times.add("A snapshot", || take_snapshot(&engine)),
        None => times.0.push(("A snapshot".into(), String::new())),
    }
    times.add("`POST /v1/export`", || request(&engine, "POST", "/v1/export"));
    times.add("`decree export`", || {
        // The state is only in the newest snapshot.
        let since = if engine.size.state_mib.is_some() { "" } else { " --since earliest" };
        run(&engine, &format!("export --state-dir .decree -o {EXPORT}{since}"), &[])
    });
    times.add("Baseline: copy and hash that file", || {
        let script = format!("cp {EXPORT} copy && sync copy && sha256sum copy && rm copy");
        finish(Command::new("sh").args(["-c", &script]).current_dir(&engine.files))
    });
    match engine.size.state_mib {
        Some(_) => times.add("`decree erase`", || run(&engine, "erase --yes --timeout 1800", &[])),
        None => times.0.push(("`decree erase`".into(), String::new())),
    }
    times.add("Stop `decree dev`", || engine.session.interrupt().map(drop));
    let mut session = None;
    times.add("Restart `decree dev`", || {
        session = Some(engine::start(&engine.decree, engine.files.path(), ".decree", &[])?);
        Ok(())
    });
    drop(session.take());
    let export = engine.files.path().join(EXPORT).display().to_string();
    times.add("Import with `decree dev --from`", || {
        session = Some(engine::start(&engine.decree, engine.files.path(), "imported", &["--from", &export])?);
        Ok(())
    });
    drop(session);
    time_export(&engine, &middle, &mut times)?;
    Ok(times.0)
}

fn time_routes(engine: &Engine, middle: &str, last: &str, times: &mut Times) -> Result<()> {
    let position = (engine.size.commands / 2).to_string();
    for route in [
        "GET /v1/status",
        "POST /v1/barrier",
        "GET /v1/commands/ID",
        "GET /v1/inspect/commands",
        "GET /v1/inspect/commands?id=ID",
        "GET /v1/inspect/commands?status=5xx",
        "GET /v1/inspect/story?id=ID",
        "GET /v1/inspect/story?position=N",
        "GET /v1/inspect/history",
    ] {
        let (method, target) = route.split_once(' ').context("split a route")?;
        let target = target.replace("ID", middle).replace("=N", &format!("={position}"));
        times.add(&format!("`{route}`"), || request(engine, method, &target));
    }
    times.add("`GET /v1/decisions`, to the last command", || {
        let base = format!("http://{}", engine.agent.api);
        let request = http(&base, TIMEOUT).get(format!("{base}/v1/decisions?from=0"));
        let response = request.header("authorization", &engine.agent.authorization).call()?;
        let mut lines = BufReader::new(response.into_body().into_reader()).lines().map_while(Result::ok);
        lines.find(|line| line.contains(&format!("\"{last}\""))).map(drop).context("the stream has ended")
    });
    Ok(())
}

fn time_views(title: &str, page: &str, middle: &str, times: &mut Times) -> Result<()> {
    let client = http(page, TIMEOUT);
    let first = client.get(page).call()?.body_mut().read_to_string()?;
    let engine = first.split_once("?engine=").and_then(|(_, rest)| rest.split(['"', '&']).next());
    let engine = engine.context("find the engine's link")?;
    for view in ["engine?", "commands?", "commands?status=5xx&", "command?id=ID&", "divergence?"] {
        let url = format!("{page}{}engine={engine}", view.replace("ID", middle));
        times.add(&format!("{title}: `{}`", view.trim_end_matches(['?', '&'])), || {
            let mut response = client.get(&url).call()?;
            response.body_mut().read_to_string()?;
            ensure!(response.status() == 200, "status {}", response.status());
            Ok(())
        });
    }
    Ok(())
}

/// What reads an export instead of an engine.
fn time_export(engine: &Engine, middle: &str, times: &mut Times) -> Result<()> {
    for line in ["inspect FILE", "status --export FILE", "log --export FILE", "explain --export FILE ID"] {
        times.add(&format!("`decree {line}`"), || {
            run(engine, &line.replace("FILE", EXPORT).replace("ID", middle), &[])
        });
    }
    times.add("`decree replay FILE`", || run(engine, &format!("replay {EXPORT}"), &engine::application()?));
    let mut ui = Command::new(&engine.decree);
    ui.args(["ui", "--export", EXPORT]).current_dir(&engine.files).stdout(Stdio::piped());
    let mut page = String::new();
    let mut process = None;
    times.add("Start `decree ui --export FILE`", || {
        let output = process.insert(Process(ui.spawn()?)).0.stdout.as_mut().context("read the address")?;
        Ok(BufReader::new(output).read_line(&mut page).map(drop)?)
    });
    let page = page.split_whitespace().find(|word| word.starts_with("http://")).context("find the page")?;
    time_views("Page of an export", page, middle, times)
}

fn request(engine: &Engine, method: &str, target: &str) -> Result<()> {
    let base = format!("http://{}", engine.agent.api);
    let request = ureq::http::Request::builder().method(method).uri(format!("{base}{target}"));
    let response =
        http(&base, TIMEOUT).run(request.header("authorization", &engine.agent.authorization).body("")?)?;
    let status = response.status();
    io::copy(&mut response.into_body().into_reader(), &mut io::sink())?;
    ensure!(status.is_success(), "status {status}");
    Ok(())
}

fn take_snapshot(engine: &Engine) -> Result<()> {
    request(engine, "POST", "/v1/snapshots")?;
    wait::until_every(POLL_INTERVAL, "the snapshot", TIMEOUT, || {
        let position = engine.agent.status()?["snapshots"]["newest"]["position"].as_u64();
        Ok((position >= Some(engine.size.commands as u64)).then_some(()))
    })
}

fn run(engine: &Engine, line: &str, rest: &[String]) -> Result<()> {
    finish(Command::new(&engine.decree).args(line.split(' ')).args(rest).current_dir(&engine.files))
}

fn finish(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).stdout(Stdio::null()).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
