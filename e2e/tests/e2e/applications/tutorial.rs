//! The commands of the manual's two first pages and of its guide to web applications, and those in the README.

use std::fs;
use std::path::{Path, PathBuf};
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
const CONNECT: &str = include_str!("../../../../docs/how-to/connect-an-application.md");
const NOTES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/notes");
/// The Python hook's tools replace this installation, because they have the same packages.
const INSTALL_NOTES: &str = "python3 -m venv .venv && .venv/bin/pip install -r requirements.txt";
const HOOK_REQUIREMENTS: &str = include_str!("../../../../sidecar/hooks/python/requirements.txt");
/// The tests have compiled the command that the first page installs.
const SETUP: &str = "cargo() { :; }\nexport no_proxy=127.0.0.1";

/// Starts a page's `decree dev` line on a free port, because 8080 may be taken.
fn start(terminal: &Terminal, example: &Path, script: &str) -> Result<Session> {
    let script = script.replace("decree dev", "exec decree dev --listen=0");
    let mut command = terminal.command(Command::new("sh"), &script);
    Session::of_command(&mut command, &example.join(".decree"), true)?.ready()
}

/// Does what `pages` say. They run `decree dev` in the directory `example`.
fn follow(mut terminal: Terminal, example: &Path, pages: &[&str]) -> Result<()> {
    let mut session: Option<Session> = None;
    let mut output = String::new();
    for step in pages.iter().copied().flat_map(tutorial::steps) {
        match step {
            Step::Run(script) if script.starts_with("decree dev ") => {
                session = Some(start(&terminal, example, script)?)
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

/// Copies the web application into the terminal's checkout, with a virtual environment, and returns its directory.
fn install_notes(terminal: &Terminal) -> Result<PathBuf> {
    let notes = terminal.example().with_file_name("notes");
    fs::create_dir(&notes)?;
    for file in ["app.py", "kubernetes.yaml", "pyproject.toml"] {
        fs::copy(Path::new(NOTES).join(file), notes.join(file))?;
    }
    for requirement in fs::read_to_string(Path::new(NOTES).join("requirements.txt"))?.lines() {
        ensure!(HOOK_REQUIREMENTS.lines().any(|line| line == requirement), "the tools lack {requirement}");
    }
    let python = Parts::locate()?.ensure_python_hook_tools(&Progress::new())?;
    let environment = python.ancestors().nth(2).context("find the virtual environment")?;
    std::os::unix::fs::symlink(environment, notes.join(".venv"))?;
    Ok(notes)
}

#[test]
#[ignore = "needs Python and curl: cargo verify"]
fn the_application_is_run_and_checked_as_the_pages_say() -> Result<()> {
    let terminal = Terminal::new(&programs()?, SETUP)?;
    let example = terminal.example();
    follow(terminal, &example, &[TRY, CHECK])
}

#[test]
#[ignore = "needs Python and curl: cargo verify --full"]
fn the_web_application_is_connected_as_its_guide_says() -> Result<()> {
    let terminal = Terminal::new(&programs()?, SETUP)?;
    let notes = install_notes(&terminal)?;
    ensure!(CONNECT.contains(INSTALL_NOTES), "the guide installs the packages in another way");
    follow(terminal, &notes, &[&CONNECT.replace(INSTALL_NOTES, "")])
}

#[test]
#[ignore = "needs ruff and mypy: cargo verify --full"]
fn the_web_application_passes_the_linter_and_the_type_checker() -> Result<()> {
    let terminal = Terminal::new(&programs()?, SETUP)?;
    let notes = install_notes(&terminal)?;
    for check in ["ruff check", "ruff format --check", "mypy"] {
        let mut command = Command::new(notes.join(".venv/bin/python"));
        command.arg("-m").args(check.split(' ')).arg("app.py");
        run(command.current_dir(&notes).envs(Parts::locate()?.mypy_cache("notes")))?;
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
    for line in guides::commands(README, "What you write")?.lines() {
        ensure!(TRY.lines().any(|shown| shown == line), "the first page does not run {line}");
    }

    let terminal = Terminal::new(&programs()?, &format!("cd {}", tutorial::EXAMPLE))?;
    fs::write(terminal.example().join("readme.yaml"), guides::block(README, "yaml")?)?;
    run(&mut terminal.command(Command::new("sh"), "decree validate -f readme.yaml"))?;
    let session = start(&terminal, &terminal.example(), "decree dev -f readme.yaml -- python3 app.py")?;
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
