//! Finds the files that a command can load, without running it.
//!
//! A trace of the running program would need support in every runtime, and would not yet know a module that only a
//! later command imports. The search follows names instead:
//!
//! 1. It starts at the files and directories that the command names. If none of them is the program, as with `npm start`,
//!    it starts at all sources of the project.
//! 2. A source that imports another source or a directory, or has its name in a string, leads to that. One that imports a
//!    computed name, or is part of a Python package, leads to its own directory.
//! 3. A source that quotes the name of a resource, such as `prompt.txt`, leads to that, unless it writes the file.
//!
//! The search prefers a file too many, which costs a question, to one too few, which could change past decisions.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

use super::kinds::{self, Kind};
use crate::dev::defaults::program_in;
use crate::dev::writable::Writable;

#[cfg(test)]
mod tests;

/// Limit on the entries that are read below one directory, the shallowest first.
const MAX_ENTRIES: usize = 20_000;
/// A larger file is not searched for names.
const MAX_TEXT_BYTES: u64 = 2 << 20;
/// What separates the paths in a class path, an option or a shell's command line.
const SEPARATORS: [char; 12] = [' ', '\n', '=', ':', ',', ';', '&', '|', '"', '\'', '(', ')'];
const QUOTES: [char; 3] = ['"', '\'', '`'];

/// An import statement of Python, or a string such as `./rules` or `shop.settings`.
static MODULE_REFERENCE: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r#"(import|from) +[\w.][\w., ]*|['"`][\w.@#~$][\w./:@-]*['"`{$]"#).ok());
static COMPUTED_IMPORT: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let function = r"(?-u:\b)(import_module|__import__|iter_modules|walk_packages|require|import|forName)";
    Regex::new(&format!(r#"{function}\(\s*([^'"\s)]|['"][^'"]*['"]\s*[+%.])"#)).ok()
});
static WRITE: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let functions =
        r"write_text|write_bytes|writeFile|appendFile|WriteStream|FileWriter|FileOutputStream|Files\.write";
    Regex::new(&format!(r#"{functions}|open(Sync)?\(.*['"][wax][bt+]*['"]"#)).ok()
});

/// `project` is the working directory, as a canonical path. `writable` has the logs, caches and shared files.
pub(super) fn find(project: &Path, command: &[String], writable: &Writable) -> BTreeSet<PathBuf> {
    let (mut directories, mut files): (Vec<_>, Vec<_>) =
        named_paths(project, command).into_iter().partition(|path| path.is_dir());
    files.retain(|file| file.is_file() && kinds::of(file) != Kind::Data);
    files.retain(|file| !kinds::is_tool(file) && !kinds::is_dependency(file));
    // A word such as `env` or `test` names a directory by accident.
    directories.retain(|directory| directory == project || !kinds::is_foreign(directory));

    let mut search = Search::default();
    let sources = files.iter().filter(|file| is_source(file));
    let mut roots = BTreeSet::from([project]);
    roots.extend(sources.filter_map(|file| file.parent()));
    roots.extend(directories.iter().map(PathBuf::as_path));
    for root in roots {
        search.index(root, project);
    }

    let has_program = files.iter().any(|file| is_source(file) || kinds::is_native(file))
        || directories.iter().any(|directory| search.has_java_classes(directory));
    if !has_program {
        search.add_directory(project);
    }
    for directory in &directories {
        search.add_directory(directory);
    }
    for file in files {
        search.add(file);
    }
    while let Some(file) = search.unread.pop() {
        search.read(&file);
    }

    let Search { mut found, written, .. } = search;
    let variables = project.join(".env");
    if variables.is_file() {
        found.insert(variables);
    }
    found.retain(|file| is_source(file) || !written.contains(file) && !writable.allows(file));
    found
}

fn is_source(file: &Path) -> bool {
    kinds::of(file) == Kind::Source
}

/// The existing paths in `command`, including its program and Python's modules, such as `shop.main:app`.
fn named_paths(project: &Path, command: &[String]) -> BTreeSet<PathBuf> {
    let words = || command.iter().map(String::as_str);
    let program = program_in(words()).filter(|name| !name.contains('/'));
    // A link such as `cargo` can lead to a program with another name.
    let mut paths =
        Vec::from_iter(program.and_then(|name| which::which(name).ok()).filter(|path| !kinds::is_tool(path)));
    let values = words().filter_map(|word| Some(word.split_once('=')?.1));
    for part in words().chain(values).chain(words().flat_map(|word| word.split(SEPARATORS))) {
        let part = part.trim_end_matches('*');
        // `flask run` does not load `run.py`.
        if part.is_empty() || part == "run" {
            continue;
        }
        paths.push(project.join(part));
        if !part.contains('/') && !part.starts_with('.') {
            let module = project.join(part.replace('.', "/"));
            paths.extend([module.with_extension("py"), module.join("__init__.py")]);
        }
    }
    // An argument such as `/` or `/tmp` is a URL's path or a place for data.
    let is_specific = |path: &PathBuf| path.components().count() > 2 || path == project;
    paths.into_iter().filter_map(|path| path.canonicalize().ok()).filter(is_specific).collect()
}

#[derive(Default)]
struct Search {
    /// The files that count if a directory above them does.
    members: BTreeSet<PathBuf>,
    /// The sources and resources, and the directories, each by the first word of its name.
    files: BTreeMap<String, BTreeSet<PathBuf>>,
    directories: BTreeMap<String, BTreeSet<PathBuf>>,
    added_directories: BTreeSet<PathBuf>,
    found: BTreeSet<PathBuf>,
    unread: Vec<PathBuf>,
    written: BTreeSet<PathBuf>,
}

impl Search {
    fn index(&mut self, root: &Path, project: &Path) {
        let base = if root.starts_with(project) { project } else { root.parent().unwrap_or(root) };
        let manual = project.join("docs");
        let mut queue = VecDeque::from([root.to_owned()]);
        let mut remaining = MAX_ENTRIES;
        while let Some(directory) = queue.pop_front() {
            let entries =
                Vec::from_iter(directory.read_dir().into_iter().flatten().flatten().take(remaining));
            remaining -= entries.len();
            for entry in entries {
                let path = entry.path();
                let word = words(kinds::name(&path)).next().unwrap_or_default().to_owned();
                if entry.file_type().is_ok_and(|file_type| file_type.is_dir()) {
                    if path != manual && !kinds::is_skipped(&path) {
                        self.directories.entry(word).or_default().insert(path.clone());
                        queue.push_back(path);
                    }
                    continue;
                }
                let is_member = match kinds::of(&path) {
                    // An editor's lock or backup has a name such as `.#app.py`.
                    _ if kinds::name(&path).starts_with('.') || kinds::is_only_test(&path) => continue,
                    Kind::Source => !kinds::looks_like_test(&path),
                    Kind::Resource => path.strip_prefix(base).is_ok_and(kinds::is_in_resource_directory),
                    Kind::Data | Kind::Other => continue,
                };
                if is_member {
                    self.members.insert(path.clone());
                }
                self.files.entry(word).or_default().insert(path);
            }
        }
    }

    fn members_of<'a>(&'a self, directory: &'a Path) -> impl Iterator<Item = &'a PathBuf> {
        self.members.range(directory.to_owned()..).take_while(move |file| file.starts_with(directory))
    }

    fn has_java_classes(&self, directory: &Path) -> bool {
        self.members_of(directory).any(|file| file.extension().is_some_and(|extension| extension == "class"))
    }

    fn add(&mut self, file: PathBuf) {
        if self.found.insert(file.clone()) {
            self.unread.push(file);
        }
    }

    fn add_directory(&mut self, directory: &Path) {
        if self.added_directories.insert(directory.to_owned()) {
            let members: Vec<_> = self.members_of(directory).cloned().collect();
            for file in members {
                self.add(file);
            }
        }
    }

    fn read(&mut self, file: &Path) {
        if !file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() <= MAX_TEXT_BYTES) {
            return;
        }
        let Ok(bytes) = std::fs::read(file) else { return };
        if bytes.contains(&0) {
            return;
        }
        let text = String::from_utf8_lossy(&bytes);
        let is_source = is_source(file);
        let modules = is_source.then(|| self.module_names(file, &text));
        self.follow_names(&text, modules.as_ref());
        let has_computed_import = COMPUTED_IMPORT.as_ref().is_some_and(|import| import.is_match(&text));
        let is_in_package = file.with_file_name("__init__.py").exists();
        if is_source
            && (has_computed_import || is_in_package)
            && let Some(directory) = file.parent()
        {
            self.add_directory(directory);
        }
    }

    /// The words in `source` that may be the name of a module or a package.
    fn module_names<'a>(&self, file: &Path, source: &'a str) -> HashSet<&'a str> {
        let Some(reference) = MODULE_REFERENCE.as_ref().filter(|_| kinds::has_explicit_imports(file)) else {
            return words(source).collect();
        };
        let mut names = HashSet::new();
        let paths = reference.find_iter(source).flat_map(|found| found.as_str().split([' ', ',']));
        for path in paths.filter(|path| !path.contains("://")) {
            // `http.client` is not the project's `client.py`.
            let is_own = path.contains('/')
                || words(path).next().is_some_and(|first| self.directories.contains_key(first));
            names.extend(words(path).take(if is_own { usize::MAX } else { 1 }));
        }
        names
    }

    /// `modules` are set if `text` is a source. Any other text must have a file's whole name.
    fn follow_names(&mut self, text: &str, modules: Option<&HashSet<&str>>) {
        let is_source = modules.is_some();
        for word in words(text).collect::<HashSet<_>>() {
            let is_module = modules.is_some_and(|modules| modules.contains(word));
            for file in self.files.get(word).cloned().unwrap_or_default() {
                let name = kinds::name(&file);
                let is_resource = kinds::of(&file) == Kind::Resource;
                let is_imported = is_module && !is_resource && text.contains(kinds::stem(&file));
                let is_named = text.split(name).skip(1).any(|rest| !is_source || rest.starts_with(QUOTES));
                if is_named && is_source && is_resource && writes(text, name) {
                    self.written.insert(file);
                } else if is_named || is_imported {
                    self.add(file);
                }
            }
            if is_module || is_source && kinds::is_resource_directory(word) {
                for directory in self.directories.get(word).cloned().unwrap_or_default() {
                    self.add_directory(&directory);
                }
            }
        }
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric() && character != '_')
        .filter(|word| !word.is_empty())
}

/// Whether `source` writes the file `name`, directly or through a variable that holds its path.
fn writes(source: &str, name: &str) -> bool {
    let is_path = |line: &&str| {
        line.contains(name) && !["open(", "read", "load"].iter().any(|call| line.contains(call))
    };
    let assignments = source.lines().filter(is_path).filter_map(|line| line.split_once('='));
    let variables: Vec<_> = assignments.filter_map(|(target, _)| words(target).last()).collect();
    let mut writing = source.lines().filter(|line| WRITE.as_ref().is_some_and(|write| write.is_match(line)));
    writing.any(|line| line.contains(name) || words(line).any(|word| variables.contains(&word)))
}
