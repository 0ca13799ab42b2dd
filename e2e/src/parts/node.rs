//! npm packages: real Node applications, Azurite, and what checks and tests the Node hook and the web page.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::cache::{BuildContext, Recipe};

const OLDEST_VERSION: u32 = 20;

/// The `node` on `PATH`, if the hook supports it.
pub(super) fn program() -> Result<PathBuf> {
    let advice = || format!("the tests need Node.js {OLDEST_VERSION} or later, with npm, on PATH");
    let script = "process.versions.node.split('.')[0] + ' ' + process.execPath";
    let output = Command::new("node").args(["--print", script]).output().with_context(advice)?;
    let output = String::from_utf8_lossy(&output.stdout);
    let (version, path) = output.trim_end().split_once(' ').with_context(advice)?;
    ensure!(version.parse::<u32>()? >= OLDEST_VERSION, "{}, not version {version}", advice());
    Ok(path.into())
}

pub(super) fn pouchdb_recipe() -> Recipe {
    let manifest = r#"{"private": true, "dependencies": {"pouchdb-server": "4.2.0"}}"#;
    Recipe {
        name: "pouchdb-server",
        version: "4.2.0",
        files: vec![("package.json", manifest)],
        flags: Vec::new(),
    }
}

pub(super) fn mcp_sdk_recipe() -> Recipe {
    let manifest = r#"{"private": true, "dependencies": {"@modelcontextprotocol/sdk": "1.32.3"}}"#;
    Recipe { name: "mcp-sdk", version: "1.32.3", files: vec![("package.json", manifest)], flags: Vec::new() }
}

pub(super) fn next_js_recipe() -> Recipe {
    let manifest =
        r#"{"private": true, "dependencies": {"next": "16.5.3", "react": "19", "react-dom": "19"}}"#;
    Recipe { name: "next-js", version: "16.5.3", files: vec![("package.json", manifest)], flags: Vec::new() }
}

/// Later versions need Node.js 22.
pub(super) fn azurite_recipe() -> Recipe {
    let manifest = r#"{"private": true, "dependencies": {"azurite": "3.35.0"}}"#;
    Recipe { name: "azurite", version: "3.35.0", files: vec![("package.json", manifest)], flags: Vec::new() }
}

pub(super) fn frameworks_recipe() -> Recipe {
    let files = vec![
        ("package.json", include_str!("../../../docs/examples/recipes/package.json")),
        ("package-lock.json", include_str!("../../../docs/examples/recipes/package-lock.json")),
    ];
    Recipe { name: "node-frameworks", version: "1", files, flags: Vec::new() }
}

pub(super) fn hook_tools_recipe() -> Recipe {
    let files = vec![
        ("package.json", include_str!("../../../sidecar/hooks/node/package.json")),
        ("package-lock.json", include_str!("../../../sidecar/hooks/node/package-lock.json")),
    ];
    Recipe { name: "node-hook-tools", version: "1", files, flags: Vec::new() }
}

pub(super) fn browser_tools_recipe() -> Recipe {
    let files = vec![
        ("package.json", include_str!("../../browser/package.json")),
        ("package-lock.json", include_str!("../../browser/package-lock.json")),
    ];
    Recipe { name: "browser-tools", version: "1", files, flags: Vec::new() }
}

/// Installs the recipe's packages in the part's `node_modules`.
pub(super) fn build(context: &BuildContext<'_>) -> Result<()> {
    program()?;
    let mut install = Command::new("npm");
    install.args(["install", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]);
    context.run(install.current_dir(context.source)).context("install npm packages")?;
    std::fs::rename(context.source.join("node_modules"), context.output.join("node_modules"))
        .context("move node_modules into the part")
}
