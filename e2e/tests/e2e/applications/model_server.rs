//! A Python model server on gunicorn.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use rustix::process::{Pid, Signal, kill_process};

use super::session::{Session, until};
use super::{problems, send, start, state_hashes, take_snapshot_on, wait_state_changed};

const APPLICATION: &str = include_str!("../../../../docs/examples/model-server/app.py");
const ENGINE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/model-server/engine.yaml");
const SAMPLE: &str = r#"{"customer": "a", "features": {"late": 1}, "label": 1}"#;

pub(super) fn python_tools() -> Result<std::path::PathBuf> {
    let parts = Parts::locate()?;
    parts.ensure_python_tools(&Progress::new())?;
    Ok(parts.python_tools)
}

/// Runs the example with `options` for `decree dev`.
fn serve(directory: &Path, options: &[&str]) -> Result<Session> {
    std::fs::write(directory.join("app.py"), APPLICATION)?;
    let path = format!("{}:{}", python_tools()?.display(), directory.display());
    let script = format!(r#"PYTHONPATH="$PYTHONPATH:{path}" exec python3 -m gunicorn "$@""#);
    let command = ["--", "sh", "-c", &script, "sh", "--workers=1", "--threads=4"];
    start(directory, &[options, &command, &["--bind=127.0.0.1:{port}", "app:application"]].concat())
}

#[test]
#[ignore = "needs gunicorn: cargo verify"]
fn an_exhausted_quota_does_not_block_other_customers_and_a_killed_worker_is_detected() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let options = ["-f", ENGINE];
    let mut session = serve(directory.path(), &options)?;
    let train =
        |session: &Session, sample: &str| Ok(send(&session.url, "POST", "/train", &[], sample)?.status);
    let statuses = (0..101).map(|_| train(&session, SAMPLE)).collect::<Result<Vec<_>>>()?;
    ensure!(statuses[..100] == [200; 100] && statuses[100] == 429, "{statuses:?}");
    ensure!(train(&session, &SAMPLE.replace("\"a\"", "\"b\""))? == 200 && train(&session, "{")? == 400);
    let prediction = send(&session.url, "POST", "/predict", &[], SAMPLE)?;
    ensure!(prediction.json()?["probability"].as_f64() > Some(0.9), "{prediction:?}");

    let (agent, _) = session.settled()?.remove(0);
    take_snapshot_on(&agent)?;
    let hashes = state_hashes(&session)?;
    ensure!(hashes.iter().all(|hash| *hash == hashes[0]) && session.interrupt()?, "{hashes:?}");
    let session = serve(directory.path(), &options)?;
    ensure!(state_hashes(&session)? == hashes, "the restored state differs");

    let damaged = session.agents()?.remove(1);
    let master = damaged.application_pid.context("find gunicorn")?;
    let worker = std::fs::read_to_string(format!("/proc/{master}/task/{master}/children"))?;
    let worker = Pid::from_raw(worker.trim().parse()?).context("find the worker")?;
    // `decree dev` looks for replaced workers itself, and would rebuild the copy before its sidecar's next state check.
    let dev = Pid::from_child(&session.process);
    kill_process(dev, Signal::STOP)?;
    let killed = kill_process(worker, Signal::KILL);
    let detected = wait_state_changed(&session, &damaged);
    kill_process(dev, Signal::CONT)?;
    killed?;
    detected?;

    let rebuilding = format!("{}: the application replaced its worker process", damaged.name);
    until("the rebuild", || Ok(session.output().contains(&rebuilding).then_some(())))?;
    until("the original state", || Ok((state_hashes(&session)? == hashes).then_some(())))
}

#[test]
#[ignore = "needs gunicorn: cargo verify"]
fn gunicorn_without_a_state_check_gets_a_warning() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let session = serve(directory.path(), &["--agents=1", "--no-hook", "--replicate", "post /train"])?;
    session.write("POST", "/train", "first", SAMPLE)?;
    let found = problems(&session.agents()?[0])?;
    ensure!(found == ["PreForkServer"], "{found:?}");
    Ok(())
}

#[test]
#[ignore = "needs gunicorn: cargo verify"]
fn generator_5_ends_the_warning_that_older_commands_raise() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let manifest = directory.path().join("engine.json").display().to_string();
    for (generator, expected) in [(4, &["PreForkServer"][..]), (5, &[])] {
        let engine = serde_json::json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "model"},
            "spec": {"consensusGroup": {"name": "model"}, "agents": [{
                "class": "app",
                "app": {"port": 8000, "deterministic": {"runtime": "Python", "generator": generator}},
                "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/train"}]},
            }]},
        });
        std::fs::write(&manifest, engine.to_string())?;
        let session = serve(directory.path(), &["--agents=1", "-f", &manifest])?;
        session.write("POST", "/train", &generator.to_string(), SAMPLE)?;
        until("the generator's warnings", || {
            Ok((problems(&session.agents()?[0])? == expected).then_some(()))
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "needs ruff and mypy: cargo verify"]
fn the_example_passes_the_linter_and_the_type_checker() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let tools = python_tools()?;
    let source = directory.path().join("app.py");
    std::fs::write(&source, APPLICATION)?;
    let mut ruff = Command::new(tools.join("bin/ruff"));
    let mut mypy = Command::new("python3");
    mypy.envs(Parts::locate()?.mypy_cache("model-server"));
    for check in [ruff.arg("check"), mypy.args(["-m", "mypy", "--strict"]).env("PYTHONPATH", &tools)] {
        let output = check.arg(&source).current_dir(directory.path()).output()?;
        ensure!(
            output.status.success(),
            "{check:?}: {}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }
    Ok(())
}
