//! Installs the hook for `--deterministic`, and explains why it is not loaded.

mod conflicts;

use std::env::{self, VarError};
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, bail};
use decree_wire::hook::{ADDRESSES_VARIABLE, Runtime, quote_for_jvm};

use super::agent::Agent;
use super::spec::LocalSpec;

/// Installs the hook where the agent's sidecar finds it. Returns the variables that make the application load it.
pub(super) fn install(agent: &Agent, runtime: Runtime) -> Result<Vec<(&'static str, String)>> {
    let directory = decree_sidecar::hook::install(&agent.socket_dir, runtime)
        .with_context(|| format!("cannot install the hook in {}", agent.socket_dir.display()))?;
    let directory = directory.to_str().context("the temporary directory's path is not UTF-8. Set TMPDIR.")?;
    let existing = match env::var(runtime.variable()) {
        Err(VarError::NotUnicode(_)) => bail!("{} is not UTF-8", runtime.variable()),
        value => value.unwrap_or_default(),
    };
    let unset = runtime.defaults().iter().filter(|(name, _)| env::var_os(name).is_none());
    let defaults = unset.map(|(name, value)| (*name, (*value).to_owned()));
    let mut value = runtime.value(directory, &existing);
    if runtime == Runtime::Java {
        // The JVM disregards `TMPDIR`.
        let option = quote_for_jvm(format!("-Djava.io.tmpdir={}", agent.temporary_dir().display()));
        value = format!("{option} {value}");
    }
    Ok(defaults.chain([(runtime.variable(), value)]).collect())
}

/// The variable that tells the hook which `addresses` lead to its class. It keeps those of the inherited value.
pub(super) fn class_addresses(addresses: &[SocketAddr]) -> (&'static str, String) {
    let mut listed = Vec::from_iter(env::var(ADDRESSES_VARIABLE).ok());
    for address in addresses {
        listed.push(address.to_string());
        if address.ip().is_unspecified() {
            listed.push(format!("localhost:{}", address.port()));
        }
    }
    (ADDRESSES_VARIABLE, listed.join(","))
}

/// Warnings about the project's own values of the variable that loads the hook.
pub(super) fn warnings(spec: &LocalSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    for (class, agent) in spec.classes.iter().zip(&spec.engine.spec.agents) {
        let Some(hook) = &agent.app.deterministic else { continue };
        let words: Vec<_> = class.program.0.iter().map(|word| word.to_string_lossy()).collect();
        let inherited = env::var(Runtime::from(hook.runtime).variable()).unwrap_or_default();
        let found = conflicts::find(hook, &words.join(" "), &inherited, Path::new("."));
        warnings.extend(found.iter().map(|text| format!("warning: {text}")));
    }
    warnings.sort();
    warnings.dedup();
    warnings
}

/// The flag that turns on the hook for `runtime`.
pub(super) fn flag(runtime: Runtime) -> String {
    format!("--deterministic {}", runtime.to_string().to_ascii_lowercase())
}

/// Rewrites the sidecar's message for `HookNotLoaded`, whose advice is for Kubernetes. `installed` is this run's hook,
/// and `running` is the application's runtime, if it has a hook.
pub(super) fn explain(message: &str, installed: Option<Runtime>, running: Option<Runtime>) -> String {
    match (installed, running) {
        (None, _) => format!(
            "the log has commands that were applied with the hook, so it cannot be replayed without. Run decree dev \
             again with {}, or with --reset to delete the log.",
            running.map_or("--deterministic python, node or java".into(), flag)
        ),
        (Some(installed), Some(running)) if installed != running => {
            format!(
                "the hook is for {installed}, but the application runs on {running}. Use {}.",
                flag(running)
            )
        }
        (Some(_), _) => format!(
            "{}. No command is delivered until the hook responds. To run without it, pass --no-hook in place of \
             --deterministic, or leave out app.deterministic.",
            message.replace("app.deterministic.runtime", "--deterministic").trim_end_matches('.')
        ),
    }
}
