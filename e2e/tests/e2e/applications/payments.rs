//! The payments example, started with its own script.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Client;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::workload::payments::{Payments, copy_example, write_audit_manifest};
use rustix::process::{Pid, Signal, kill_process};

use super::session::Session;
use super::{programs, run};

/// Runs `run.py` with the compiled `decree` command and these folders on `PATH`.
fn start(example: &Path, python: &mut Command, folders: &[PathBuf], flags: &[&str]) -> Result<Session> {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let path = [programs()?].into_iter().chain(folders.to_vec()).chain(std::env::split_paths(&inherited));
    python.env("PATH", std::env::join_paths(path)?).arg(example.join("run.py")).arg("--listen=0").args(flags);
    Session::of_command(python, &example.join(".decree"), true)?.ready()
}

fn python(packages: &[&Path]) -> Result<Command> {
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", std::env::join_paths(packages)?);
    Ok(python)
}

fn client(session: &Session) -> Result<Payments> {
    Ok(Payments::new(Client::new(session.front("rules")?), Client::new(session.front("learner")?)))
}

fn webhook(session: &Session) -> Result<Client> {
    let output = session.output();
    let address = output.lines().find_map(|line| Some(line.split_once("upstream payouts on ")?.1));
    Ok(Client::new(format!("http://{}", address.context("find the webhook")?)))
}

fn learners(session: &Session) -> Result<Vec<Client>> {
    let agents = session.agents()?.into_iter().filter(|agent| agent.name.starts_with("learner-"));
    Ok(agents.map(|agent| Client::new(format!("http://{}", agent.application))).collect())
}

#[test]
#[ignore = "needs OPA, scikit-learn and River: cargo verify"]
fn payments_are_decided_paid_and_learned_through_outages_and_a_restart_that_adds_a_class() -> Result<()> {
    let parts = Parts::locate()?;
    let directory = tempfile::tempdir()?;
    parts.ensure_opa(&Progress::new())?;
    let example = copy_example(directory.path())?;
    let packages = parts.ensure_payments(&Progress::new())?;
    let start =
        |flags: &[&str]| start(&example, &mut python(&[&packages])?, std::slice::from_ref(&parts.opa), flags);
    let mut session = start(&[])?;
    let mut payments = client(&session)?;
    payments.check_decisions()?;

    let signal_upstreams = |signal: Signal| {
        for name in ["anomaly", "payouts"] {
            kill_process(Pid::from_raw(session.upstream_pid(name)?).context("find the upstream")?, signal)?;
        }
        anyhow::Ok(())
    };
    signal_upstreams(Signal::STOP)?;
    payments.check_without_anomaly_model()?;
    signal_upstreams(Signal::CONT)?;
    payments.check_with_both_models()?;
    payments.check_expiry()?;
    payments.check_payouts(&webhook(&session)?, 0)?;
    let learned = payments.check_learning(&learners(&session)?)?;
    ensure!(!session.output().contains("DIVERGED") && session.interrupt()?, "{}", session.output());

    write_audit_manifest(&example)?;
    let session = start(&["--audit"])?;
    session.settled()?;
    for learner in learners(&session)? {
        ensure!(learner.get_json("/model")? == learned, "the replay did not learn {learned}");
    }
    let earlier = payments.decisions.len();
    let decisions = payments.decisions;
    let mut payments = client(&session)?;
    payments.decisions = decisions;
    payments.check_audit(&Client::new(session.front("audit")?))?;
    // The webhook has restarted too, so it would list a repeated payout.
    payments.check_payouts(&webhook(&session)?, earlier)?;
    payments.check_learning(&learners(&session)?)?;

    let table =
        run(python(&[])?.arg(example.join("traffic.py")).arg("--count=20").args(["--rules", &session.url]))?;
    ensure!(
        table.split_whitespace().filter_map(|word| word.parse::<u32>().ok()).sum::<u32>() == 20,
        "{table}"
    );
    let replicas = session.settled()?;
    for (class, count) in [("learner-", 2), ("rules-", 3)] {
        let of_class = replicas.iter().filter(|(agent, _)| agent.name.starts_with(class));
        let digests: Vec<_> = of_class.map(|(_, replica)| &replica["digest"]).collect();
        ensure!(digests == vec![digests[0]; count], "{digests:?}");
    }
    Ok(())
}

#[test]
#[ignore = "installs OPA, scikit-learn and River: cargo verify --full"]
fn the_script_installs_what_the_example_needs() -> Result<()> {
    let directory = tempfile::tempdir()?;
    // Without conda, the script builds OPA from this module of the checkout.
    std::os::unix::fs::symlink(env!("CARGO_MANIFEST_DIR"), directory.path().join("e2e"))?;
    std::fs::create_dir_all(directory.path().join("docs/examples"))?;
    let example = copy_example(&directory.path().join("docs/examples"))?;
    // The installation can take longer than a session waits, so it comes first.
    let path = format!("{}:{}", programs()?.display(), std::env::var("PATH")?);
    run(Command::new("timeout")
        .args(["900", "python3"])
        .arg(example.join("run.py"))
        .arg("--help")
        .env("PATH", path))?;
    let session = start(&example, &mut Command::new("python3"), &[], &[])?;
    client(&session)?.check_decisions()
}

#[test]
#[ignore = "needs OPA, ruff and mypy: cargo verify"]
fn the_example_passes_the_linters_and_the_type_checker() -> Result<()> {
    let parts = Parts::locate()?;
    let directory = tempfile::tempdir()?;
    let progress = Progress::new();
    parts.ensure_opa(&progress)?;
    parts.ensure_python_tools(&progress)?;
    let example = copy_example(directory.path())?;
    let packages = parts.ensure_payments(&progress)?;
    let ruff = parts.python_tools.join("bin/ruff");
    let opa = parts.opa_binary();
    for check in [
        Command::new(&ruff).arg("check"),
        Command::new(&ruff).args(["format", "--check"]),
        python(&[&parts.python_tools, &packages])?.args(["-m", "mypy"]).envs(parts.mypy_cache("payments")),
        Command::new(&opa).args(["check", "--strict", "policy.rego"]),
        Command::new(&opa).args(["fmt", "--fail", "policy.rego"]),
    ] {
        run(check.current_dir(&example))?;
    }
    Ok(())
}
