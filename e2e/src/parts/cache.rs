//! Build cache for parts. Entries are keyed by their inputs, created atomically, and built by one process at
//! a time.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::fs::{FlockOperation, flock};
use sha2::{Digest, Sha256};

use super::progress::Progress;
use crate::util::command::run_uncaptured;
use crate::util::log_file::tail;

/// Ten times the longest build, to allow for a slow network and a busy machine.
const BUILD_TIMEOUT: Duration = Duration::from_secs(90 * 60);

/// The inputs of a part. Changing any of them changes the cache key.
#[derive(Debug)]
pub(super) struct Recipe {
    pub(super) name: &'static str,
    pub(super) version: &'static str,
    pub(super) files: Vec<(&'static str, &'static str)>,
    pub(super) flags: Vec<String>,
}

impl Recipe {
    pub(super) fn directory(&self) -> String {
        let mut hash = Sha256::new();
        let inputs = self.files.iter().flat_map(|(name, content)| [*name, *content]);
        for input in inputs.chain(self.flags.iter().map(String::as_str)) {
            hash.update((input.len() as u64).to_le_bytes());
            hash.update(input);
        }
        let key: String = hash.finalize().iter().take(6).map(|byte| format!("{byte:02x}")).collect();
        format!("{}-{}-{key}", self.name, self.version)
    }
}

/// The source directory, output directory and log of a running build.
#[derive(Debug)]
pub(super) struct BuildContext<'a> {
    pub(super) source: &'a Path,
    pub(super) output: &'a Path,
    log: &'a Path,
}

/// Builds a part unless it is cached.
pub(super) fn ensure(
    cache: &Path,
    recipe: &Recipe,
    progress: &Progress,
    build: impl FnOnce(&BuildContext<'_>) -> Result<()>,
) -> Result<()> {
    let parts = cache.join("parts");
    let target = parts.join(recipe.directory());
    if target.exists() {
        return Ok(());
    }
    fs::create_dir_all(&parts).with_context(|| format!("create {}", parts.display()))?;
    let _lock = lock(&parts.join(format!("{}.lock", recipe.name)), recipe.name, progress)?;
    if target.exists() {
        return Ok(());
    }

    // Build in a temporary directory and rename it, so that an interrupted build is never mistaken for a
    // part.
    let prefix = format!("building-{}-", recipe.name);
    remove_interrupted(&parts, &prefix)?;
    let work = tempfile::Builder::new().prefix(&prefix).tempdir_in(&parts)?;
    let source = work.path().join("source");
    let output = work.path().join("output");
    fs::create_dir(&source)?;
    fs::create_dir(&output)?;
    for (name, content) in &recipe.files {
        fs::write(source.join(name), content)?;
    }
    let logs = cache.join("logs");
    fs::create_dir_all(&logs)?;
    let log = logs.join(format!("{}.log", recipe.directory()));
    File::create(&log).with_context(|| format!("create {}", log.display()))?;

    let context = BuildContext { source: &source, output: &output, log: &log };
    progress.step(&format!("building {} {}", recipe.name, recipe.version), Some(&log), || build(&context))?;
    fs::rename(&output, &target).with_context(|| format!("move {} into the cache", recipe.name))
}

/// Removes leftovers of killed builds. The caller holds the part's lock, so no other build is running.
fn remove_interrupted(parts: &Path, prefix: &str) -> Result<()> {
    for entry in fs::read_dir(parts)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(prefix) {
            fs::remove_dir_all(entry.path()).with_context(|| format!("remove {}", entry.path().display()))?;
        }
    }
    Ok(())
}

fn lock(path: &Path, part: &str, progress: &Progress) -> Result<File> {
    let file = File::create(path).with_context(|| format!("create {}", path.display()))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        progress.step(&format!("waiting for another process to finish building {part}"), None, || {
            flock(&file, FlockOperation::LockExclusive).with_context(|| format!("lock {}", path.display()))
        })?;
    }
    Ok(file)
}

impl BuildContext<'_> {
    /// Runs a build command and logs its output. On failure, the error includes the last log lines.
    pub(super) fn run(&self, command: &mut Command) -> Result<()> {
        run_logged(command, self.log)
    }
}

/// Runs a command and appends its output to `log`. On failure, the error includes the last log lines.
pub(super) fn run_logged(command: &mut Command, log: &Path) -> Result<()> {
    run_within(command, log, BUILD_TIMEOUT)
}

fn run_within(command: &mut Command, log: &Path, timeout: Duration) -> Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = File::options().create(true).append(true).open(log)?;
    let status = run_uncaptured(&program, command.stdout(output.try_clone()?).stderr(output), timeout)
        .with_context(|| {
            format!("build with {program}; last lines of {}:\n{}", log.display(), tail(log, 40))
        })?;
    if !status.success() {
        bail!("{program} failed ({status}); last lines of {}:\n{}", log.display(), tail(log, 40));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recipe(content: &'static str, flag: &str) -> Recipe {
        let files = vec![("input", content)];
        Recipe { name: "thing", version: "1", files, flags: vec![flag.to_owned()] }
    }

    fn built(context: &BuildContext<'_>) -> Result<()> {
        context.run(Command::new("cp").arg(context.source.join("input")).arg(context.output.join("result")))
    }

    #[test]
    fn a_part_is_built_once_for_the_same_input() {
        let cache = tempfile::tempdir().unwrap();
        let progress = Progress::new();
        let recipe = recipe("one", "");
        ensure(cache.path(), &recipe, &progress, built).unwrap();
        ensure(cache.path(), &recipe, &progress, |_| panic!("built twice")).unwrap();
        let result = cache.path().join("parts").join(recipe.directory()).join("result");
        assert_eq!(fs::read_to_string(result).unwrap(), "one");
    }

    #[test]
    fn different_inputs_or_flags_change_the_cache_key() {
        let one = recipe("one", "-a").directory();
        assert_ne!(one, recipe("two", "-a").directory());
        assert_ne!(one, recipe("one", "-b").directory());
    }

    #[test]
    fn a_failed_build_is_not_cached_and_reports_the_end_of_its_log() {
        let cache = tempfile::tempdir().unwrap();
        let progress = Progress::new();
        let recipe = recipe("one", "");
        let fail =
            |context: &BuildContext<'_>| context.run(Command::new("sh").args(["-c", "echo why >&2; exit 3"]));
        let error = ensure(cache.path(), &recipe, &progress, fail).unwrap_err();
        assert!(error.to_string().contains("why"), "{error}");
        ensure(cache.path(), &recipe, &progress, built).unwrap();
    }

    #[test]
    fn a_hung_build_times_out_and_reports_its_output() {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo so far; exec sleep 600"]);
        let error =
            run_within(&mut command, &directory.path().join("log"), Duration::from_secs(5)).unwrap_err();
        let message = format!("{error:#}");
        assert!(message.contains("so far") && message.contains("timed out after 5 s"), "{message}");
    }

    #[test]
    fn leftovers_of_an_interrupted_build_are_removed() {
        let cache = tempfile::tempdir().unwrap();
        let progress = Progress::new();
        let leftover = cache.path().join("parts/building-thing-left/output");
        fs::create_dir_all(&leftover).unwrap();
        ensure(cache.path(), &recipe("one", ""), &progress, built).unwrap();
        assert!(!leftover.exists());
    }
}
