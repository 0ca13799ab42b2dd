//! Provides the Java hook's jar: a prebuilt one, or else the embedded sources compiled with this machine's JDK.
//!
//! The program embeds sources instead of a jar, so that building it needs no JDK. The sidecar's image has a prebuilt
//! jar, because it has no JDK and the application's image may have only a JRE.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use decree_wire::hook::JAVA_JAR;
use sha2::{Digest, Sha256};

/// The path below `src/main` and the content of each file.
const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/java_hook_files.rs"));
const MANIFEST: &str = "resources/META-INF/MANIFEST.MF";
/// The variable that names a prebuilt jar.
const PREBUILT: &str = "DECREE_JAVA_HOOK";
/// These variables are meant for the application. The JDK's tools would obey them too.
const APPLICATION_VARIABLES: [&str; 4] =
    ["JAVA_TOOL_OPTIONS", "_JAVA_OPTIONS", "JDK_JAVAC_OPTIONS", "CLASSPATH"];
/// How much of a failed tool's output an error quotes.
const QUOTED_LINES: usize = 10;

/// The content of the Java hook's jar, from the first of these sources:
///
/// 1. The file that `DECREE_JAVA_HOOK` names.
/// 2. `decree-hook.jar` in this program's directory.
/// 3. The user's cache directory, if these sources were compiled before.
/// 4. The compiler in `JAVA_HOME`, or else on `PATH`. This blocks for several seconds.
///
/// # Errors
/// Fails if a prebuilt jar cannot be read, or if there is neither a jar nor a JDK of version 17 or later.
pub fn java_jar() -> io::Result<Vec<u8>> {
    match prebuilt() {
        Some(path) => fs::read(&path).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot read the Java hook {}: {error}", path.display()))
        }),
        None => cached(cache_file(SOURCES).as_deref(), || compile(&Jdk::locate(), SOURCES)),
    }
}

fn prebuilt() -> Option<PathBuf> {
    path_variable(PREBUILT).or_else(|| {
        let beside_program = env::current_exe().ok()?.with_file_name(JAVA_JAR);
        beside_program.exists().then_some(beside_program)
    })
}

fn path_variable(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn cache_file(sources: &[(&str, &str)]) -> Option<PathBuf> {
    let cache = path_variable("DECREE_CACHE")
        .or_else(|| Some(path_variable("XDG_CACHE_HOME")?.join("decree")))
        .or_else(|| Some(path_variable("HOME")?.join(".cache/decree")))?;
    Some(cache.join("java-hook").join(format!("{}.jar", hash(sources))))
}

fn hash(sources: &[(&str, &str)]) -> String {
    let mut hash = Sha256::new();
    for text in sources.iter().flat_map(|(path, content)| [path, content]) {
        hash.update(text.len().to_le_bytes());
        hash.update(text);
    }
    hex::encode(&hash.finalize()[..16])
}

/// The content of `file`, which `build` supplies if it is missing. Without a usable cache, every call builds.
fn cached(file: Option<&Path>, build: impl FnOnce() -> io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
    let Some(file) = file else { return build() };
    if let Ok(jar) = fs::read(file) {
        return Ok(jar);
    }
    let jar = build()?;
    if let Err(error) = store(file, &jar) {
        tracing::warn!(%error, file = %file.display(), "cannot cache the Java hook");
    }
    Ok(jar)
}

/// Neither another process nor a crash can expose half a file.
fn store(file: &Path, content: &[u8]) -> io::Result<()> {
    let directory = file.parent().unwrap_or(file);
    fs::create_dir_all(directory)?;
    let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
    temporary.write_all(content)?;
    temporary.as_file().sync_all()?;
    temporary.persist(file)?;
    Ok(())
}

fn compile(jdk: &Jdk, sources: &[(&str, &str)]) -> io::Result<Vec<u8>> {
    let work = tempfile::tempdir()?;
    for (path, content) in sources {
        let path = work.path().join(path);
        fs::create_dir_all(path.parent().unwrap_or(work.path()))?;
        fs::write(path, content)?;
    }
    let mut arguments = vec!["--release", "17", "-encoding", "UTF-8", "-proc:none", "-d", "classes"];
    arguments.extend(sources.iter().map(|(path, _)| *path).filter(|path| path.ends_with(".java")));
    jdk.run("javac", &arguments, work.path())?;
    jdk.run(
        "jar",
        &["--create", "--file", JAVA_JAR, "--manifest", MANIFEST, "-C", "classes", "."],
        work.path(),
    )?;
    fs::read(work.path().join(JAVA_JAR))
}

/// The directory of a JDK's tools, or none to search `PATH`.
struct Jdk(Option<PathBuf>);

impl Jdk {
    fn locate() -> Self {
        let tools = path_variable("JAVA_HOME").and_then(|home| home.join("bin").canonicalize().ok());
        Self(tools.filter(|tools| tools.join("javac").exists()))
    }

    fn run(&self, tool: &str, arguments: &[&str], directory: &Path) -> io::Result<()> {
        let program: OsString = self.0.as_ref().map_or(tool.into(), |tools| tools.join(tool).into());
        let mut command = Command::new(&program);
        // The optimizing compiler costs such a short run more than it saves.
        command.arg("-J-XX:TieredStopAtLevel=1").args(arguments).current_dir(directory).stdin(Stdio::null());
        for name in APPLICATION_VARIABLES {
            command.env_remove(name);
        }
        let advice =
            format!("Set JAVA_HOME to a JDK of version 17 or later, or {PREBUILT} to a prebuilt {JAVA_JAR}");
        let program = program.display();
        let output = command.output().map_err(|error| {
            io::Error::other(match error.kind() {
                ErrorKind::NotFound => {
                    format!("the Java hook must be compiled once, but {program} was not found. A JRE lacks it. {advice}.")
                }
                _ => format!("cannot run {program} to compile the Java hook: {error}. {advice}."),
            })
        })?;
        if output.status.success() {
            return Ok(());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        let errors: Vec<_> = errors.lines().take(QUOTED_LINES).collect();
        Err(io::Error::other(format!(
            "{program} cannot compile the Java hook. {advice}.\n{}",
            errors.join("\n")
        )))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn the_manifest_names_an_embedded_class() {
        let source = |wanted: &str| SOURCES.iter().find(|(path, _)| *path == wanted).map(|(_, text)| *text);
        let manifest = source(MANIFEST).unwrap();
        let class = manifest.lines().find_map(|line| line.strip_prefix("Premain-Class: ")).unwrap();
        assert!(source(&format!("java/{}.java", class.replace('.', "/"))).is_some(), "{class}");
    }

    #[test]
    fn only_a_successful_build_is_cached() {
        let cache = tempfile::tempdir().unwrap();
        let file = cache.path().join("java-hook/a.jar");
        cached(Some(&file), || Err(io::Error::other("no JDK"))).unwrap_err();
        assert_eq!(cached(Some(&file), || Ok(b"first".into())).unwrap(), b"first");
        assert_eq!(cached(Some(&file), || Ok(b"second".into())).unwrap(), b"first");
    }

    #[test]
    fn a_cache_that_cannot_be_written_is_no_error() {
        let not_a_directory = tempfile::NamedTempFile::new().unwrap();
        let file = not_a_directory.path().join("a.jar");
        assert_eq!(cached(Some(&file), || Ok(b"jar".into())).unwrap(), b"jar");
    }

    #[test]
    fn any_change_to_the_sources_changes_the_hash() {
        let original = hash(&[("A.java", "a")]);
        for changed in [("A.java", "b"), ("B.java", "a"), ("A.jav", "aa")] {
            assert_ne!(hash(&[changed]), original);
        }
    }

    #[test]
    fn a_missing_or_failing_compiler_is_explained() {
        let tools = tempfile::tempdir().unwrap();
        let error = || compile(&Jdk(Some(tools.path().into())), SOURCES).unwrap_err().to_string();
        assert!(error().contains("javac was not found. A JRE lacks it. Set JAVA_HOME"), "{}", error());
        symlink("/bin/false", tools.path().join("javac")).unwrap();
        assert!(error().contains("javac cannot compile the Java hook. Set JAVA_HOME"), "{}", error());
    }
}
