//! Explain benchmark: the time to open the list of commands and to explain one, in a running engine with a long log.
//!
//! `cargo bench -p decree-e2e --bench explain` runs `decree dev` on loopback. Pass `-- --decree PATH` for another binary,
//! which is the sidecar too.

#[path = "../../operator/cli/examples/quickstart/session.rs"]
#[allow(dead_code)] // the quickstart uses the rest
mod session;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Parser, value_parser};
use decree_bench::counter;
use decree_bench::dev_arguments::DevArguments;
use decree_e2e::client::{Client, Request};
use decree_wire::attributes::header::POSITION;
use serde_json::json;

use session::Session;

const CLIENTS: usize = 64;
/// The positions in the deduplication window. An older command is not found by its ID.
const WINDOW: u64 = 1_000_000;
const REPETITIONS: usize = 5;
/// Longer than the page keeps the agents' statuses.
const PAUSE: Duration = Duration::from_millis(1100);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Benchmarks the web page and `decree explain`.
#[derive(Debug, Parser)]
struct Arguments {
    /// The number of commands in the log
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(100..))]
    commands: u64,
    /// The number of agents
    #[arg(long, default_value_t = 1)]
    agents: u8,
    #[command(flatten)]
    dev: DevArguments,
}

fn main() -> Result<()> {
    let Arguments { commands, agents, dev } = Arguments::parse();
    if let Some(port) = dev.serve {
        return counter::serve(port, Path::new("."));
    }
    let decree = dev.prepare()?;
    let state = tempfile::tempdir()?;
    let program = std::env::current_exe()?.display().to_string();
    let agents = format!("--agents={agents}");
    let flags = [agents.as_str(), "--replicate=POST /", "--", program.as_str(), "--serve", "{port}"];
    let session = Session::start(&decree, state.path(), &flags, false)?;

    let mut measured = Vec::new();
    let mut next = 0;
    for (name, number) in [("First", 0), ("After 10%", commands / 10), ("Last", commands - 1)] {
        eprintln!("Writing up to command {} of {commands}", number + 1);
        fill(&session.url, next, number)?;
        measured.push((name, number, write(&Client::new(session.url.as_str()), number)?));
        next = number + 1;
    }
    let (agent, replica) = session.settled()?.remove(0);
    let last = replica["position"].as_u64().context("find the last position")?;
    let output = session.output();
    let status = agent.status()?;
    let engine = status["engine"].as_str().context("find the engine")?;
    let base =
        output.lines().find_map(|line| Some(line.split_once("web page at ")?.1)).context("find the page")?;
    let open = |view: &str, query: &str| -> Result<String> {
        let mut response = session::client().get(format!("{base}{view}?engine={engine}&{query}")).call()?;
        ensure!(response.status().is_success(), "status {}", response.status());
        Ok(response.body_mut().read_to_string()?)
    };
    let explain = |command: &str| -> Result<String> {
        let output =
            Command::new(&decree).args(["explain", command, "--state-dir"]).arg(state.path()).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8(output.stdout)?)
    };

    println!("| Command | Work | First run | Median |\n| --- | --- | --- | --- |");
    let mut failures = 0_u32;
    for (name, number, position) in measured.into_iter().rev() {
        let mut report = |work: &str, run: &dyn Fn() -> Result<String>| match measure(run, &path(number)) {
            Ok((first, median)) => println!("| {name} | {work} | {first:.1?} | {median:.1?} |"),
            Err(error) => {
                failures += 1;
                println!("| {name} | {work} | Failed: {error:#} | |");
            }
        };
        let page = if number + 1 == commands { String::new() } else { format!("before={}", position + 1) };
        report("Open its page of the list", &|| open("commands", &page));
        if last - position < WINDOW {
            report("`decree explain ID`", &|| explain(&id(number)));
        } else {
            println!("| {name} | `decree explain ID` | Outside the deduplication window | |");
        }
        report("`decree explain POSITION`", &|| explain(&position.to_string()));
        report("Open its timeline", &|| open("command", &format!("position={position}")));
    }
    ensure!(failures == 0, "{failures} measurements failed");
    Ok(())
}

/// Returns the first and the median time. Every result must contain `expected`.
fn measure(run: &dyn Fn() -> Result<String>, expected: &str) -> Result<(Duration, Duration)> {
    let mut times = Vec::new();
    for _ in 0..REPETITIONS {
        std::thread::sleep(PAUSE);
        let started = Instant::now();
        ensure!(run()?.contains(expected), "the result lacks {expected}");
        times.push(started.elapsed());
    }
    let first = times[0];
    times.sort_unstable();
    Ok((first, times[REPETITIONS / 2]))
}

/// Writes the commands from `start` to just before `end`.
fn fill(url: &str, start: u64, end: u64) -> Result<()> {
    let send = move |client: usize| {
        let front = Client::new(url);
        (start..end).skip(client).step_by(CLIENTS).try_for_each(|number| write(&front, number).map(drop))
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || send(client))).collect();
        clients.into_iter().try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
    })
}

/// Returns the command's position.
fn write(front: &Client, number: u64) -> Result<u64> {
    let body = json!({"amount": number, "note": "x".repeat(173)}).to_string();
    let reply = front
        .send_acknowledged(&Request { body, ..Request::post_token(&path(number), &id(number)) }, TIMEOUT)?;
    Ok(reply.headers.get(POSITION).context("find the position")?.to_str()?.parse()?)
}

fn id(number: u64) -> String {
    format!("payment-{number}")
}

fn path(number: u64) -> String {
    format!("/payments/{number}/decision")
}
