//! Builds the manual with mdBook, and checks the links in it and to it. External links are never requested.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;

use super::tools;

/// The directories whose messages and comments link to the manual.
const SOURCE_DIRECTORIES: [&str; 4] = ["charts", "crds", "operator", "sidecar"];
const SOURCE_EXTENSIONS: [&str; 5] = ["json", "rs", "tpl", "txt", "yaml"];

/// Links that the previous release's programs and charts have in their messages, `--help` and CRDs.
const RELEASED_LINKS: &str = include_str!("released_links.txt");

#[test]
#[ignore = "needs lychee: cargo verify"]
fn the_links_in_the_pages_resolve() -> Result<()> {
    let mut pages = files(&tools::path("docs"), &["md"])?;
    pages.extend(["CHANGELOG.md", "README.md", "SECURITY.md"].map(tools::path));
    check_links(&pages)
}

#[test]
#[ignore = "needs mdBook, lychee and Python: cargo verify"]
fn the_book_has_every_page_and_its_links_resolve() -> Result<()> {
    let docs = tools::path("docs");
    // The book's links to source files expect it to be in the root of a checkout.
    let checkout = tempfile::tempdir()?;
    for entry in fs::read_dir(tools::path(""))? {
        let entry = entry?;
        if entry.file_name() != "book" {
            symlink(entry.path(), checkout.path().join(entry.file_name()))?;
        }
    }
    let book = checkout.path().join("book");
    let mdbook = Parts::locate()?.ensure_mdbook(&Progress::new())?;
    tools::run(Command::new(mdbook).arg("build").arg(&docs).arg("--dest-dir").arg(&book))?;

    let mut built = Vec::new();
    for page in files(&docs, &["md"])? {
        let relative = page.strip_prefix(&docs)?;
        if relative != Path::new("SUMMARY.md") {
            let html = book.join(relative).with_extension("html");
            ensure!(html.exists(), "docs/SUMMARY.md does not list {}", relative.display());
            built.push(html);
        }
    }
    built.extend(files(&book.join("project"), &["html"])?);
    check_links(&built)
}

#[test]
#[ignore = "needs lychee: cargo verify"]
fn the_links_in_messages_and_charts_resolve() -> Result<()> {
    let mut links: BTreeSet<_> = RELEASED_LINKS.lines().map(String::from).collect();
    for directory in SOURCE_DIRECTORIES {
        for file in files(&tools::path(directory), &SOURCE_EXTENSIONS)? {
            let text = String::from_utf8_lossy(&fs::read(file)?).into_owned();
            links.extend(links_to_the_manual(&text).into_iter().map(String::from));
        }
    }

    let directory = tempfile::tempdir()?;
    symlink(tools::path("docs"), directory.path().join("docs"))?;
    let list: Vec<String> = links.iter().map(|link| format!("- [link]({link})\n")).collect();
    let page = directory.path().join("links.md");
    fs::write(&page, list.concat())?;
    check_links(&[page])
}

#[test]
#[ignore = "needs ruff and mypy: cargo verify"]
fn the_books_preprocessor_passes_the_linter_and_the_type_checker() -> Result<()> {
    let parts = Parts::locate()?;
    parts.ensure_python_tools(&Progress::new())?;
    let script = tools::path("docs/root_pages.py");
    tools::run(Command::new(parts.python_tools.join("bin/ruff")).args(["check", "--no-cache"]).arg(&script))?;
    let mut mypy = Command::new("python3");
    mypy.args(["-m", "mypy", "--strict"]).arg(&script).env("PYTHONPATH", &parts.python_tools);
    tools::run(mypy.envs(parts.mypy_cache("book"))).map(drop)
}

#[test]
fn a_link_to_the_manual_ends_before_punctuation() {
    let text = "See docs/README.md. Or (docs/how-to/raft.md#storage), docs/concepts.md#{}, not docs/ui.png.";
    let links = ["docs/README.md", "docs/how-to/raft.md#storage", "docs/concepts.md"];
    assert_eq!(links_to_the_manual(text), links);
}

/// Fails if a link in one of the Markdown or HTML `pages` leads to a missing file or anchor.
fn check_links(pages: &[PathBuf]) -> Result<()> {
    let lychee = Parts::locate()?.ensure_lychee(&Progress::new())?;
    let options = ["--offline", "--include-fragments", "--no-progress"];
    tools::run(Command::new(lychee).args(options).args(pages)).map(drop)
}

/// The paths of the manual's pages in `text`, with their anchors.
fn links_to_the_manual(text: &str) -> Vec<&str> {
    text.split(|character: char| !character.is_ascii_alphanumeric() && !"/.#-_".contains(character))
        .map(|word| word.trim_end_matches(['.', '#']))
        .filter(|word| word.starts_with("docs/") && word.contains(".md"))
        .collect()
}

/// The files below `directory` that have one of the `extensions`, without hidden files, builds and dependencies.
fn files(directory: &Path, extensions: &[&str]) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("list {}", directory.display()))? {
        let path = entry?.path();
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        if name.starts_with('.') || ["node_modules", "target"].contains(&name) {
            continue;
        }
        let extension = path.extension().and_then(OsStr::to_str).unwrap_or_default();
        if path.is_dir() {
            found.extend(files(&path, extensions)?);
        } else if extensions.contains(&extension) {
            found.push(path);
        }
    }
    Ok(found)
}
