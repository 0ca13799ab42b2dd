//! What the name of a file or a directory says about its part in a project.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::dev::runtime;
use crate::dev::state::is_state_dir;

const SOURCE_EXTENSIONS: &str = "py pyx so js cjs mjs jsx ts cts mts tsx vue svelte node wasm java kt scala groovy clj \
    class jar war properties go rs c cc cpp h cs dll rb php pl lua ex exs rego";
const RESOURCE_EXTENSIONS: &str = "txt md prompt j2 jinja jinja2 hbs ejs mustache tmpl html sql graphql json yaml yml toml ini cfg conf xml sh";
const DATA_EXTENSIONS: &str = "db sqlite sqlite3 duckdb rdb aof dat data csv tsv jsonl ndjson parquet";
/// An application usually loads the files in these by a computed name.
const RESOURCE_DIRECTORIES: &str = "config migrations policies prompts resources rules skills templates";
const TEST_DIRECTORIES: &str = "test tests __tests__ e2e";
const DEPENDENCY_DIRECTORIES: &str = "__pycache__ node_modules site-packages";
/// These hold a build's output if they are beside one of the [`BUILD_FILES`].
const OUTPUT_DIRECTORIES: &str = "build dist out target";
const BUILD_FILES: &str = "package.json pom.xml build.gradle build.gradle.kts Cargo.toml";
/// Native programs that run or build a project's sources, besides the runtimes that have a hook.
const LAUNCHERS: &str = "bun cargo deno dotnet go make php pnpm ruby uv uvx uwsgi";
const SYSTEM_DIRECTORIES: [&str; 4] = ["/bin", "/sbin", "/usr/bin", "/usr/sbin"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A module in source or compiled form.
    Source,
    /// A prompt, a template, a script or configuration.
    Resource,
    Data,
    Other,
}

pub(super) fn of(file: &Path) -> Kind {
    let extension = extension(file);
    match extension {
        _ if is_listed(SOURCE_EXTENSIONS, extension) => Kind::Source,
        _ if is_listed(DATA_EXTENSIONS, extension) => Kind::Data,
        _ if stem(file).eq_ignore_ascii_case("readme") => Kind::Other,
        _ if is_listed(RESOURCE_EXTENSIONS, extension) => Kind::Resource,
        _ => Kind::Other,
    }
}

fn extension(file: &Path) -> &str {
    file.extension().and_then(|extension| extension.to_str()).unwrap_or_default()
}

pub(super) fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

pub(super) fn stem(path: &Path) -> &str {
    path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default()
}

/// Whether the name follows a convention for tests. A module such as `ab_test.py` does so by accident.
pub(super) fn looks_like_test(file: &Path) -> bool {
    let stem = stem(file);
    is_only_test(file)
        || stem.starts_with("test_")
        || ["_test", ".test", ".spec", "Test", "Tests"].iter().any(|suffix| stem.ends_with(suffix))
}

/// Whether the name is one that no application imports, although its code may contain the word.
pub(super) fn is_only_test(file: &Path) -> bool {
    is_listed("test tests conftest", stem(file))
}

pub(super) fn is_in_resource_directory(relative: &Path) -> bool {
    relative.ancestors().skip(1).any(|directory| is_resource_directory(name(directory)))
}

pub(super) fn is_resource_directory(name: &str) -> bool {
    is_listed(RESOURCE_DIRECTORIES, name)
}

/// Whether `source` is in Python or JavaScript. In Java, for example, a class uses its neighbors without an import.
pub(super) fn has_explicit_imports(source: &Path) -> bool {
    is_listed("py js cjs mjs jsx ts cts mts tsx vue svelte", extension(source))
}

pub(super) fn is_dependency(file: &Path) -> bool {
    file.ancestors().any(|directory| is_listed(DEPENDENCY_DIRECTORIES, name(directory)))
}

/// Whether a search leaves `directory` out, unless the command names something in it.
pub(super) fn is_skipped(directory: &Path) -> bool {
    let name = name(directory);
    let is_beside_build_file =
        || BUILD_FILES.split_whitespace().any(|file| directory.with_file_name(file).exists());
    name.starts_with('.')
        || is_foreign(directory)
        || is_listed(OUTPUT_DIRECTORIES, name) && is_beside_build_file()
}

/// Whether `directory` holds tests, installed packages or a run's state.
pub(super) fn is_foreign(directory: &Path) -> bool {
    is_listed(TEST_DIRECTORIES, name(directory))
        || is_listed(DEPENDENCY_DIRECTORIES, name(directory))
        || directory.join("pyvenv.cfg").exists()
        || is_state_dir(directory)
}

/// Whether `file` is an interpreter, a build tool or a program of the system, and so not the application.
pub(super) fn is_tool(file: &Path) -> bool {
    let is_runner = runtime::of_file(file).is_some() || is_listed(LAUNCHERS, name(file));
    SYSTEM_DIRECTORIES.iter().any(|directory| file.starts_with(directory))
        || is_runner && of(file) == Kind::Other
}

pub(super) fn is_native(file: &Path) -> bool {
    let mut magic = [0; 4];
    File::open(file).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic == *b"\x7fELF"
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split_ascii_whitespace().any(|listed| listed == word)
}
