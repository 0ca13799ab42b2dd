//! Chooses the settings for `decree dev -- COMMAND`, which has no manifests.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use decree_wire::hook::Runtime;

use super::options::{Options, parse_rule};
use super::runtime;

const UNSAFE_METHODS: &str = "POST,PUT,PATCH,DELETE /";
/// Programs that start an application in a known runtime, whatever they are written in.
const LAUNCHERS: [(&[&str], Runtime); 3] = [
    (&["uv", "uvx", "poetry", "pipenv", "pdm", "hatch"], Runtime::Python),
    (&["npm", "npx", "pnpm", "yarn"], Runtime::Node),
    (&["mvn", "mvnw", "gradle", "gradlew"], Runtime::Java),
];
const MAX_SHEBANG_BYTES: u64 = 512;

/// Completes `options`, and returns the flags that would have the same effect.
pub(super) fn choose(options: &mut Options) -> Vec<String> {
    let mut flags = Vec::new();
    if !options.filename.is_empty() || options.from.is_some() {
        return flags;
    }
    if options.replicate.is_empty() {
        options.replicate.extend(parse_rule(UNSAFE_METHODS));
        flags.extend(["--replicate".into(), UNSAFE_METHODS.into()]);
    }
    if options.fields.deterministic.is_none()
        && !options.no_hook
        && let Some(runtime) = runtime_of(&options.command)
    {
        options.fields.deterministic = Some(runtime);
        flags.extend(["--deterministic".into(), runtime.to_string().to_ascii_lowercase()]);
    }
    if options.stores_usual_credentials() {
        options.fields.store_usual_credentials(&[]);
    }
    flags
}

/// The runtime that a command line starts, if its program shows that.
fn runtime_of(command: &[OsString]) -> Option<Runtime> {
    let program = which::which(program_in(command.iter().filter_map(|word| word.to_str()))?).ok()?;
    let mut start = Vec::new();
    File::open(&program).ok()?.take(MAX_SHEBANG_BYTES).read_to_end(&mut start).ok()?;
    of_name(&program).or_else(|| of_shebang(&String::from_utf8_lossy(&start)))
}

/// The first word that is not `env`, or one of its options or variables.
pub(super) fn program_in<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    words.find(|word| !Path::new(word).ends_with("env") && !word.starts_with('-') && !word.contains('='))
}

fn of_name(program: &Path) -> Option<Runtime> {
    let name = program.file_name()?.to_str()?;
    let launcher = LAUNCHERS.into_iter().find(|(names, _)| names.contains(&name));
    launcher.map(|(_, runtime)| runtime).or_else(|| runtime::of_file(program))
}

fn of_shebang(script: &str) -> Option<Runtime> {
    let line = script.lines().next()?.strip_prefix("#!")?;
    of_name(Path::new(program_in(line.split_whitespace())?))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_runtime_is_found_from_a_name_or_a_shebang() {
        let directory = tempfile::tempdir().unwrap();
        for (name, content, expected) in [
            ("python3.12", "", Some(Runtime::Python)),
            ("uvicorn", "#!/srv/.venv/bin/python3\n", Some(Runtime::Python)),
            ("tsx", "#!/usr/bin/env -S node --no-warnings\n", Some(Runtime::Node)),
            ("gradlew", "#!/bin/sh\n", Some(Runtime::Java)),
            ("start.sh", "#!/bin/sh\nexec python app.py\n", None),
            ("node_exporter", "\x7fELF", None),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, content).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
            assert_eq!(
                runtime_of(&["env".into(), "KEY=a".into(), path.into(), "serve".into()]),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn only_its_own_flag_or_a_manifest_turns_the_hook_off() {
        let chosen = |flags: &[&str]| choose(&mut Options::of(flags).unwrap());
        assert_eq!(chosen(&["--", "sh"]), ["--replicate", UNSAFE_METHODS]);
        assert_eq!(chosen(&["--replicate=PUT /", "--", "python3"]), ["--deterministic", "python"]);
        assert_eq!(chosen(&["--replicate=PUT /", "--no-hook", "--", "python3"]), [""; 0]);
        assert_eq!(chosen(&["-f=engine.yaml", "--", "python3"]), [""; 0]);
    }

    #[test]
    fn a_hook_stores_the_credentials_that_are_not_dropped() {
        let stored = |flags: &[&str]| {
            let mut options = Options::of(flags).unwrap();
            choose(&mut options);
            ["Authorization", "Cookie"].map(|name| options.fields.store_header.contains(&name.to_owned()))
        };
        assert_eq!(stored(&["--drop-header=cookie", "python3"]), [true, false]);
        assert_eq!(stored(&["--no-hook", "python3"]), [false, false]);
    }
}
