//! The commands of the manual's two first pages, and what the README shows of the same application.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::fixtures::tutorial::{self, Step, Terminal};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;

use super::session::{Session, until};
use super::{programs, run};

const README: &str = include_str!("../../../../README.md");
const TRY: &str = include_str!("../../../../docs/getting-started.md");
const CHECK: &str = include_str!("../../../../docs/how-to/run-locally.md");
/// The tests have compiled the command that the first page installs.
const SETUP: &str = "cargo() { :; }\nexport no_proxy=127.0.0.1";

/// Starts a page's `decree dev` line on a free port, because 8080 may be taken.
fn start(terminal: &Terminal, script: &str) -> Result<Session> {
    let script = script.replace("decree dev", "exec decree dev --listen=0");
    let mut command = terminal.command(Command::new("sh"), &script);
    Session::of_command(&mut command, &terminal.example().join(".decree"), true)?.ready()
}

#[test]
#[ignore = "needs Python and curl: cargo verify"]
fn the_application_is_run_and_checked_as_the_pages_say() -> Result<()> {
    let mut terminal = Terminal::new(&programs()?, SETUP)?;
    let mut session: Option<Session> = None;
    let mut output = String::new();
    for step in [TRY, CHECK].into_iter().flat_map(tutorial::steps) {
        match step {
            Step::Run(script) if script.starts_with("decree dev ") => {
                session = Some(start(&terminal, script)?)
            }
            Step::Run(script) => {
                let url = session.as_ref().map_or("", |session| &session.url);
                let run = terminal.run(Command::new("sh"), &script.replace("localhost:8080", url))?;
                ensure!(run.code == Some(0), "{run:?}");
                output = run.stdout;
            }
            Step::Expect(shown) if shown.starts_with("decree  |") => {
                let session = session.as_ref().context("find decree dev")?;
                until("the page's output", || tutorial::ensure_shown(shown, &session.output()).map(Some))?;
            }
            Step::Expect(shown) => tutorial::ensure_shown(shown, &output)?,
            Step::Interrupt => {
                let session = session.as_mut().context("find decree dev")?;
                ensure!(session.interrupt()?, "{}", session.output());
            }
        }
    }
    Ok(())
}

#[test]
fn the_page_shows_the_example_s_engine() -> Result<()> {
    assert_eq!(
        guides::block(CHECK, "yaml")?,
        include_str!("../../../../docs/examples/approvals/engine.yaml")
    );
    Ok(())
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_readme_s_command_and_engine_run_the_example() -> Result<()> {
    let line = guides::commands(README, "What you write")?;
    ensure!(tutorial::steps(TRY).contains(&Step::Run(line)), "the first page does not run {line}");

    let terminal = Terminal::new(&programs()?, &format!("cd {}", tutorial::EXAMPLE))?;
    fs::write(terminal.example().join("readme.yaml"), guides::block(README, "yaml")?)?;
    run(&mut terminal.command(Command::new("sh"), "decree validate -f readme.yaml"))?;
    let session = start(&terminal, "decree dev -f readme.yaml -- python3 app.py")?;
    let (status, _) = session.write("POST", "/payments", "pay-1", r#"{"account": "ann", "amount": 800}"#)?;
    ensure!(status == 201, "status {status}");
    let states =
        session.settled()?.iter().map(|(agent, _)| agent.get("/state")).collect::<Result<Vec<_>>>()?;
    ensure!(states[0][0]["amount"] == 800 && states == vec![states[0].clone(); 3], "{states:?}");
    Ok(())
}

#[test]
#[ignore = "needs ruff and mypy: cargo verify"]
fn the_example_passes_the_linter_and_the_type_checker() -> Result<()> {
    let parts = Parts::locate()?;
    parts.ensure_python_tools(&Progress::new())?;
    let terminal = Terminal::new(&parts.python_tools.join("bin"), &format!("cd {}", tutorial::EXAMPLE))?;
    let mut checks = terminal.command(Command::new("sh"), "ruff check\nruff format --check\npython3 -m mypy");
    run(checks.env("PYTHONPATH", &parts.python_tools).envs(parts.mypy_cache("tutorial"))).map(drop)
}
