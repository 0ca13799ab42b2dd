//! Keeps Cargo's build output outside the work tree, so that a fresh clone reuses earlier builds.

use std::env;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::Command;

mod claim;
mod copy;
pub mod machine;

/// Name of the checkout's copy in the target directory.
const COPY: &str = "checkout";
/// The script that Cargo runs in place of `rustc` for the workspace's crates, relative to the checkout.
const RUSTC_WRAPPER: &str = "e2e/start/rustc-wrapper.sh";

/// The root directory of the build cache.
///
/// # Errors
/// If none of `DECREE_CACHE`, `XDG_CACHE_HOME` and `HOME` is set.
pub fn cache() -> Result<PathBuf> {
    let variable = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    variable("DECREE_CACHE")
        .or_else(|| variable("XDG_CACHE_HOME").map(|cache| cache.join("decree")))
        .or_else(|| variable("HOME").map(|home| home.join(".cache/decree")))
        .ok_or_else(|| {
            Error::other("find a cache directory: none of DECREE_CACHE, XDG_CACHE_HOME and HOME is set")
        })
}

/// The target directory for a checkout: `CARGO_TARGET_DIR` if set, otherwise one cache directory per compiler
/// version. Cargo's fingerprints decide which artifacts are reused.
///
/// # Errors
/// If `rustc -V` fails.
pub fn target(checkout: &Path, cache: &Path) -> Result<PathBuf> {
    if let Some(chosen) = env::var_os("CARGO_TARGET_DIR").filter(|value| !value.is_empty()) {
        return Ok(chosen.into());
    }
    let output = Command::new("rustc").arg("-V").current_dir(checkout).output()?;
    if !output.status.success() {
        return Err(Error::other("rustc -V failed"));
    }
    let version = String::from_utf8_lossy(&output.stdout);
    Ok(cache.join("target").join(version.split_whitespace().nth(1).unwrap_or("unknown")))
}

/// Configures a Cargo command to build `checkout` in `target`. Returns the directory to run it in, which is
/// the shared copy of the checkout, or `None` if another clone is using `target`. If `checkout` is that copy,
/// it is used as is.
///
/// # Errors
/// If the copy cannot be synced with the checkout.
pub fn prepare(cargo: &mut Command, checkout: &Path, target: &Path) -> Result<Option<PathBuf>> {
    let copy = target.join(COPY);
    if checkout != copy && !claim::claim(target, checkout, &copy)? {
        return Ok(None);
    }
    cargo.env("CARGO_TARGET_DIR", target);
    // The wrapper's path is part of the artifacts' names, so use the copy's. Clippy sets its own wrapper.
    cargo.env("RUSTC_WORKSPACE_WRAPPER", std::path::absolute(copy.join(RUSTC_WRAPPER))?);
    remove_package_variables(cargo);
    Ok(Some(copy))
}

/// Removes the variables inherited from the parent Cargo. They describe another package, and a build script that
/// watches them would run again.
pub fn remove_package_variables(cargo: &mut Command) {
    for (name, _) in env::vars_os() {
        let bytes = name.as_encoded_bytes();
        if bytes.starts_with(b"CARGO_PKG_") || bytes.starts_with(b"CARGO_MANIFEST_") || bytes == b"OUT_DIR" {
            cargo.env_remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrapped(arguments: &[&str]) -> String {
        let wrapper = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(RUSTC_WRAPPER);
        let output = Command::new(wrapper).args(arguments).env("CARGO_BIN_EXE_a-b", "path").output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn the_wrapper_turns_off_optimization_only_for_tests_of_the_dev_profile() {
        assert_eq!(wrapped(&["printf", "%s,", "opt-level=1", "a b", "--test"]), "opt-level=0,a b,--test,");
        assert_eq!(wrapped(&["printf", "%s,", "opt-level=1", "a b"]), "opt-level=1,a b,");
        assert_eq!(wrapped(&["printf", "%s,", "opt-level=3", "--test"]), "opt-level=3,--test,");
    }

    #[test]
    fn the_wrapper_keeps_variables_with_hyphens_in_their_names() {
        assert_eq!(wrapped(&["printenv", "CARGO_BIN_EXE_a-b"]), "path\n");
    }
}
