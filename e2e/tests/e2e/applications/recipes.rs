//! The recipes for agent frameworks, A2A, MCP and Drools, started with the commands in their README.

mod a2a;
mod agents;
mod chat;
mod conversations;
mod java;
mod mcp;
mod model;
mod stop;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use tempfile::TempDir;

use super::session::{Session, until};
use super::{programs, run};

/// Importing a framework takes seconds of CPU time in each copy, so several groups at once start too slowly.
static RUNNING: Mutex<()> = Mutex::new(());

/// A copy of the recipes' folder, beside one of the example `conversation`.
struct Recipes {
    path: PathBuf,
    _examples: TempDir,
}

impl Recipes {
    /// `link` is where the README installs `packages`.
    fn new(link: &str, packages: &Path) -> Result<Self> {
        let examples = tempfile::tempdir()?;
        for folder in ["conversation", "recipes"] {
            let copy = examples.path().join(folder);
            fs::create_dir(&copy)?;
            for entry in
                Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples").join(folder).read_dir()?
            {
                let entry = entry?;
                if entry.file_type()?.is_file() {
                    fs::copy(entry.path(), copy.join(entry.file_name()))?;
                }
            }
        }
        let path = examples.path().join("recipes");
        std::os::unix::fs::symlink(packages, path.join(link))?;
        Ok(Self { path, _examples: examples })
    }

    fn python() -> Result<Self> {
        Self::new(".venv", &Parts::locate()?.ensure_python_frameworks(&Progress::new())?)
    }

    fn node() -> Result<Self> {
        Self::new("node_modules", &Parts::locate()?.ensure_node_frameworks(&Progress::new())?)
    }

    fn java() -> Result<Self> {
        Self::new("lib", &Parts::locate()?.ensure_java_frameworks(&Progress::new())?)
    }

    fn read(&self, file: &str) -> Result<String> {
        Ok(fs::read_to_string(self.path.join(file))?)
    }

    fn remove_lines(&self, file: &str, containing: &str) -> Result<()> {
        let text = self.read(file)?;
        ensure!(text.contains(containing), "{file} lacks {containing}");
        let kept: String = text.split_inclusive('\n').filter(|line| !line.contains(containing)).collect();
        Ok(fs::write(self.path.join(file), kept)?)
    }

    fn replace(&self, file: &str, from: &str, to: &str) -> Result<()> {
        let text = self.read(file)?;
        ensure!(text.contains(from), "{file} lacks {from}");
        Ok(fs::write(self.path.join(file), text.replace(from, to))?)
    }

    fn start(&self, heading: &str) -> Result<Session> {
        self.run_dev(guides::commands(&self.read("README.md")?, heading)?)
    }

    /// Runs a script that ends with `decree dev`.
    fn run_dev(&self, script: &str) -> Result<Session> {
        let script = script.replace("decree dev", r#"exec "$0" dev --listen=0 --start-timeout=90"#);
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script]);
        shell.arg(programs()?.join("decree")).current_dir(&self.path);
        shell.envs([("LANGSMITH_TRACING_V2", "false"), ("LANGSMITH_TRACING", "false")]);
        // LangChain prefers this variable to the README's.
        shell.env_remove("OPENAI_API_BASE");
        shell.env("JAVA_TOOL_OPTIONS", super::java::OPTIONS);
        Session::of_command(&mut shell, &self.path.join(".decree"), true)?.ready()
    }
}

/// Checks that `decree dev` has reported neither different copies nor a call that was not recorded.
fn ensure_no_finding(session: &Session) -> Result<()> {
    for finding in ["DIVERGED", "DirectCall", "CallRefused"] {
        ensure!(!session.output().contains(finding), "decree dev reported {finding}");
    }
    Ok(())
}

fn wait_output(session: &Session, text: &str) -> Result<()> {
    until(text, || Ok(session.output().contains(text).then_some(())))
}

#[test]
#[ignore = "needs the frameworks, ruff and ESLint: cargo verify --full"]
fn the_recipes_pass_the_linters_and_the_type_checkers() -> Result<()> {
    let parts = Parts::locate()?;
    let python = Recipes::python()?;
    let node = Recipes::node()?;
    parts.ensure_python_tools(&Progress::new())?;
    let ruff = parts.python_tools.join("bin/ruff");
    run(Command::new(&ruff).arg("check").current_dir(&python.path))?;
    run(Command::new(&ruff).args(["format", "--check"]).current_dir(&python.path))?;
    let mut mypy = Command::new(python.path.join(".venv/bin/python"));
    run(mypy.args(["-m", "mypy"]).env("PYTHONPATH", &parts.python_tools).current_dir(&python.path))?;
    for script in ["lint", "typecheck"] {
        run(Command::new("npm").args(["run", script]).current_dir(&node.path))?;
    }
    Ok(())
}
