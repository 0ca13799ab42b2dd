//! Compares an OPA that was restored from compacted snapshots with one that never restarted, and checks a replay.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::random::SeededRng;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::session::{Agent, Session};
use super::{problems, restore_second_agent, send, start};

const SEQUENCES_PER_RESTORE: u64 = 25;

/// A method, a path under `/v1/` and a body. `@` is a placeholder for a name that is unique to the sequence.
type Request = (&'static str, String, String);

/// Sequences that a simpler rule gets wrong.
const KNOWN: [&[(&str, &str, &str)]; 4] = [
    &[
        ("PUT", "data/@", r#"{"allow":false}"#),
        ("PUT", "policies/@", "package @\nallow := true"),
        ("PUT", "data/@", "{}"),
    ],
    &[
        ("PUT", "policies/@lib", "package @lib\nf(x) := x"),
        ("PUT", "policies/@use", "package @use\ny := data.@lib.f(1)"),
        ("PUT", "policies/@lib", "package @lib\nf(x) := x + 1"),
    ],
    &[
        ("PUT", "data/@/x", "1"),
        ("PATCH", "data/@", r#"[{"op":"add","path":"/y","value":2}]"#),
        ("PUT", "data/@/x", "3"),
    ],
    &[("PUT", "data/@", r#"["a"]"#), ("PUT", "data/@/0", r#""b""#), ("PUT", "data/@/0", r#""c""#)],
];

fn opa_command() -> Result<Vec<String>> {
    let parts = Parts::locate()?;
    parts.ensure_opa(&Progress::new())?;
    let flags = "run --server --addr=127.0.0.1:{port} --log-level=error --disable-telemetry".split(' ');
    Ok(["--".into(), parts.opa_binary().display().to_string()]
        .into_iter()
        .chain(flags.map(String::from))
        .collect())
}

fn random_request(rng: &mut SeededRng) -> Request {
    let kind = rng.below(20);
    let mut pick = |choices: &[&str]| choices[rng.below(choices.len() as u64) as usize].to_owned();
    let path = pick(&[
        "", "/a", "/a", "/a", "/b", "/b", "/a/a", "/a/b", "/a/b", "/b/a", "/a/0", "/a/-", "/a/0/a", "/a/b/a",
    ]);
    let value = pick(&["1", "2", "{}", r#"{"a":3}"#, r#"{"b":{"a":4}}"#, "[5]", r#"[{"a":6}]"#]);
    match kind {
        0..13 => ("PUT", format!("data/@{path}"), value),
        13..15 => {
            let op = pick(&["add", "remove", "replace"]);
            let below = pick(&["/a", "/b", "/0", "/-"]);
            (
                "PATCH",
                format!("data/@{path}"),
                format!(r#"[{{"op":"{op}","path":"{below}","value":{value}}}]"#),
            )
        }
        15 => ("DELETE", format!("data/@{path}"), String::new()),
        16 => ("DELETE", format!("policies/@{}", pick(&["lib", "use", "rule"])), String::new()),
        17 => {
            ("PUT", "policies/@rule".into(), pick(&["package @\na := 7", "package @.a\nb := 8", "invalid"]))
        }
        18 => ("PUT", "policies/@lib".into(), pick(&["package @lib\nf(x) := x", "package @lib\ng(x) := x"])),
        _ => ("PUT", "policies/@use".into(), "package @use\ny := data.@lib.f(1)".into()),
    }
}

/// The documents, and the source of each policy.
fn state(agent: &Agent) -> Result<Value> {
    let policies = agent.get("/v1/policies")?["result"].take();
    let policies = policies
        .as_array()
        .into_iter()
        .flatten()
        .map(|policy| (policy["id"].to_string(), policy["raw"].clone()));
    Ok(json!([agent.get("/v1/data")?, policies.collect::<serde_json::Map<_, _>>()]))
}

/// The number of PUT requests for documents that this OPA has received.
fn puts(agent: &Agent) -> Result<u64> {
    let metrics = send(&format!("http://{}", agent.application), "GET", "/metrics", &[], "")?.body;
    let is_count =
        |line: &&str| line.contains("seconds_count{") && line.contains(r#"handler="v1/data",method="put""#);
    metrics
        .lines()
        .filter(is_count)
        .map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse::<u64>()?))
        .sum()
}

/// Takes a snapshot, kills the second OPA, and compares its successor with the first.
fn restore_and_compare(session: &Session) -> Result<()> {
    restore_second_agent(session)?;
    let mut agents = session.agents()?;
    let victim = agents.remove(1);
    let live = agents.remove(0);
    let expected = state(&live)?;
    let found = state(&victim)?;
    ensure!(found == expected, "restored: {found}\nlive: {expected}");
    ensure!(problems(&victim)?.is_empty(), "{}", victim.status()?["troubles"]);
    ensure!(puts(&victim)? < puts(&live)?, "nothing was compacted");
    Ok(())
}

#[test]
#[ignore = "needs OPA: cargo verify"]
fn a_restored_opa_equals_a_live_one_after_random_requests() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut engine = guides::example(include_str!("../../../../docs/how-to/snapshots.md"))?;
    engine["spec"]["snapshots"] = json!({"everyCommands": 150});
    let manifest = directory.path().join("engine.json").display().to_string();
    std::fs::write(&manifest, engine.to_string())?;
    let arguments = [vec!["--agents=2".into(), "-f".into(), manifest], opa_command()?].concat();
    let session = start(directory.path(), &arguments.iter().map(String::as_str).collect::<Vec<_>>())?;

    let seed = std::env::var("DECREE_SEED").map_or(Ok(42), |seed| seed.parse())?;
    let sequences = short_or_long(2 * SEQUENCES_PER_RESTORE, 500);
    let mut rng = SeededRng::new(seed);
    let mut refused = 0;
    for sequence in 0..sequences {
        let requests: Vec<Request> = match KNOWN.get(sequence as usize) {
            Some(known) => {
                known.iter().map(|(method, path, body)| (*method, (*path).into(), (*body).into())).collect()
            }
            None => (0..12).map(|_| random_request(&mut rng)).collect(),
        };
        for (index, (method, path, body)) in requests.into_iter().enumerate() {
            let [path, body] = [path, body].map(|text| text.replace('@', &format!("s{sequence}")));
            let (status, _) =
                session.write(method, &format!("/v1/{path}"), &format!("{sequence}-{index}"), &body)?;
            refused += u64::from(status >= 400);
        }
        if (sequence + 1) % SEQUENCES_PER_RESTORE == 0 {
            restore_and_compare(&session)
                .with_context(|| format!("seed {seed}, up to sequence {sequence}"))?;
        }
    }
    ensure!(refused > sequences, "only {refused} requests were refused");
    Ok(())
}

#[test]
#[ignore = "needs OPA: cargo verify"]
fn a_replay_that_loses_a_write_halts_decree_dev_until_it_is_accepted() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let opa = opa_command()?;
    let flags = ["--agents=1", "--replicate=PUT,DELETE /v1/"];
    let arguments: Vec<&str> = flags.into_iter().chain(opa.iter().map(String::as_str)).collect();
    let session = start(directory.path(), &arguments)?;
    // No replay creates this document.
    send(&format!("http://{}", session.agents()?[0].application), "PUT", "/v1/data/generated", &[], "1")?;
    ensure!(session.write("DELETE", "/v1/data/generated", "id", "")?.0 == 204);
    drop(session);

    let mut command = Command::new(std::env::current_exe()?.with_file_name("../decree"));
    command.args(["dev", "--listen=0", "--state-dir"]).arg(directory.path().join("state")).args(&arguments);
    let mut process = command.stdout(Stdio::piped()).spawn()?;
    let mut lines =
        BufReader::new(process.stdout.take().context("find the output")?).lines().map_while(Result::ok);
    let line =
        lines.find(|line| line.contains("has halted") || line.contains("ready on")).unwrap_or_default();
    kill_process(Pid::from_child(&process), Signal::INT)?;
    process.wait()?;
    ensure!(line.contains("(DELETE /v1/data/generated) had status 204, but got 404"), "{line}");

    let position = line.rsplit_once("--accept-replay ").context("find the advice")?.1.trim_end_matches('.');
    drop(start(directory.path(), &[&["--accept-replay", position], &arguments[..]].concat())?);
    let session = start(directory.path(), &arguments)?;
    ensure!(problems(&session.agents()?[0])?.is_empty(), "the acceptance is kept");
    Ok(())
}
