//! Programs that are compiled from crates.io, for a machine without conda-forge's packages.

use std::process::Command;

use anyhow::{Context, Result};

use super::cache::{BuildContext, Recipe};

/// Compiles the crate that `recipe` names, with the recipe's flags, and keeps its program of the same name.
pub(super) fn install(context: &BuildContext<'_>, recipe: &Recipe) -> Result<()> {
    let program = recipe.name;
    let mut cargo = Command::new("cargo");
    cargo.args(["install", program, "--version", recipe.version]).args(&recipe.flags);
    cargo.arg("--root").arg(context.source);
    cargo.env("CARGO_TARGET_DIR", context.source.join("target")).env("CARGO_PROFILE_DEV_DEBUG", "false");
    context.run(cargo.env_remove("RUSTC_WORKSPACE_WRAPPER"))?;
    std::fs::rename(context.source.join("bin").join(program), context.output.join(program))
        .with_context(|| format!("move {program} into the part"))
}
