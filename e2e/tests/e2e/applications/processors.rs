//! Copies whose NumPy computes as on different processors.

#![cfg(target_arch = "x86_64")]

use std::process::Command;

use anyhow::{Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;

use super::session::until;
use super::{keep_alives, run, start};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/applications/processors.py");
const PITFALLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../operator/cli/tests/cli/pitfalls.py");

fn check_advice(path: &str) -> Result<()> {
    let python = Parts::locate()?.ensure_python_hook_tools(&Progress::new())?;
    let directory = tempfile::tempdir()?;
    let session = start(directory.path(), &["--state-in-dir", "--", &python.to_string_lossy(), SCRIPT])?;
    ensure!(session.write("POST", path, "1", "")?.0 == 200);
    until("the advice", || Ok(session.output().contains("The numbers are nearly equal").then_some(())))?;
    let output = session.output();
    ensure!(["DIVERGED", "enrich", "node affinity"].iter().all(|text| output.contains(text)), "{output}");
    ensure!(!output.contains("secret") && !output.contains("--digest-ignore"), "{output}");
    Ok(())
}

#[test]
#[ignore = "needs pytest and Python servers: cargo verify"]
fn nearly_equal_scores_in_a_response_point_to_the_processor() -> Result<()> {
    check_advice("/return")
}

#[test]
#[ignore = "needs pytest and Python servers: cargo verify --full"]
fn nearly_equal_scores_in_a_stored_vector_point_to_the_processor() -> Result<()> {
    check_advice("/store")
}

#[test]
#[ignore = "needs ruff and mypy: cargo verify --full"]
fn the_applications_for_testing_advice_pass_the_linter_and_the_type_checker() -> Result<()> {
    let parts = Parts::locate()?;
    parts.ensure_python_tools(&Progress::new())?;
    let scripts = [SCRIPT, PITFALLS, keep_alives::SCRIPT];
    run(Command::new(parts.python_tools.join("bin/ruff")).args(["check", "--no-cache"]).args(scripts))?;
    let mut mypy = Command::new("python3");
    mypy.args(["-m", "mypy", "--strict"]).args(scripts).env("PYTHONPATH", &parts.python_tools);
    run(mypy.envs(parts.mypy_cache("advice"))).map(drop)
}
