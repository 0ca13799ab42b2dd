//! Python packages: a standard Kafka client, Django, and what runs and checks the Python hook and the manual's examples.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::cache::{BuildContext, Recipe};
use super::conda;

/// A Kafka client, and the CloudEvents SDK with its dependencies.
const CLIENT: [&str; 5] =
    ["--no-deps", "kafka-python==3.0.12", "cloudevents==1.12.0", "deprecation==2.1.0", "packaging==25.0"];
/// gunicorn, and the linter and type checker.
const TOOLS: [&str; 3] = ["gunicorn==27.0.1", "ruff==0.17.8", "mypy==2.5.0"];

const DJANGO: [&str; 1] = ["django==5.2.20"];

pub(super) fn django_recipe() -> Recipe {
    Recipe { name: "django", version: "5.2.20", files: Vec::new(), flags: DJANGO.map(String::from).into() }
}

pub(super) fn build_django(context: &BuildContext<'_>) -> Result<()> {
    install(context, &DJANGO)
}

pub(super) fn payments_recipe() -> Recipe {
    let files = vec![("requirements.txt", include_str!("../../../docs/examples/payments/requirements.txt"))];
    Recipe { name: "payments-example", version: "1", files, flags: Vec::new() }
}

pub(super) fn build_packages(context: &BuildContext<'_>) -> Result<()> {
    install(context, &["--requirement", &context.source.join("requirements.txt").to_string_lossy()])
}

pub(super) fn refunds_recipe() -> Recipe {
    let files = vec![("requirements.txt", include_str!("../../../docs/examples/refunds/requirements.txt"))];
    Recipe { name: "refunds-example", version: "1", files, flags: Vec::new() }
}

pub(super) fn triage_recipe() -> Recipe {
    let files = vec![("requirements.txt", include_str!("../../../docs/examples/triage/requirements.txt"))];
    Recipe { name: "triage-example", version: "1", files, flags: Vec::new() }
}

pub(super) fn build_triage(context: &BuildContext<'_>) -> Result<()> {
    let packages = context.output.join("packages");
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "install", "--quiet", "--only-binary=:all:", "--requirement=requirements.txt"]);
    context.run(pip.arg("--target").arg(&packages).current_dir(context.source))?;
    let mut download = Command::new(packages.join("bin/hf"));
    download.args(["download", "Xenova/all-MiniLM-L6-v2", "tokenizer.json", "onnx/model.onnx"]);
    download.arg("--local-dir").arg(context.output.join("minilm")).env("PYTHONPATH", &packages);
    context.run(&mut download).context("download the model from Hugging Face")
}

pub(super) fn frameworks_recipe() -> Recipe {
    let files = vec![("requirements.txt", include_str!("../../../docs/examples/recipes/requirements.txt"))];
    Recipe { name: "python-frameworks", version: "1", files, flags: Vec::new() }
}

pub(super) fn stores_recipe() -> Recipe {
    let files = vec![("requirements.txt", include_str!("../../tests/e2e/applications/stores.txt"))];
    Recipe { name: "python-stores", version: "1", files, flags: Vec::new() }
}

pub(super) fn hook_tools_recipe() -> Recipe {
    let files = vec![("requirements.txt", include_str!("../../../sidecar/hooks/python/requirements.txt"))];
    Recipe { name: "python-hook-tools", version: "2", files, flags: Vec::new() }
}

pub(super) fn newest_hook_tools_recipe() -> Recipe {
    let flags = vec![conda::NEWEST_PYTHON.recipe().directory()];
    Recipe { name: "hook-tools-on-newest-python", flags, ..hook_tools_recipe() }
}

/// Creates a virtual environment, for programs that set `PYTHONPATH` themselves.
pub(super) fn build_environment(context: &BuildContext<'_>) -> Result<()> {
    build_environment_of(context, Path::new("python3"))
}

/// Like [`build_environment`], with another interpreter.
pub(super) fn build_environment_of(context: &BuildContext<'_>, python: &Path) -> Result<()> {
    context.run(Command::new(python).args(["-m", "venv", "--without-pip"]).arg(context.output))?;
    let mut pip = Command::new(python);
    pip.args(["-m", "pip", "--python"]).arg(context.output.join("bin/python"));
    pip.args(["install", "--quiet", "--only-binary=:all:", "--requirement=requirements.txt"]);
    context
        .run(pip.current_dir(context.source))
        .context("install Python packages (requires Python 3.11 and pip)")
}

pub(super) fn tools_recipe() -> Recipe {
    Recipe { name: "python-tools", version: "1", files: Vec::new(), flags: TOOLS.map(String::from).into() }
}

pub(super) fn build_tools(context: &BuildContext<'_>) -> Result<()> {
    install(context, &TOOLS)
}

pub(super) fn recipe() -> Recipe {
    Recipe {
        name: "kafka-python",
        version: "3.0.12",
        files: Vec::new(),
        flags: CLIENT.map(String::from).into(),
    }
}

pub(super) fn build(context: &BuildContext<'_>) -> Result<()> {
    install(context, &CLIENT)
}

fn install(context: &BuildContext<'_>, packages: &[&str]) -> Result<()> {
    let mut install = Command::new("python3");
    install.args(["-m", "pip", "install", "--quiet", "--only-binary=:all:", "--target"]);
    context
        .run(install.arg(context.output).args(packages))
        .context("install Python packages (requires python3 and pip; on Debian, python3-pip)")
}
