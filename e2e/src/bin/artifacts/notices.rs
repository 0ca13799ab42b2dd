//! Collects the license and notice files of the dependencies, including those of the code that they bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::dependencies::{Package, Program};

/// How the names of license files and their directories start, in lower case.
const PREFIXES: [&str; 6] = ["license", "licence", "unlicense", "copying", "copyright", "notice"];
/// Parts of a crate that are not compiled, and the alternative to zstd's BSD license.
const SKIPPED: [&str; 9] =
    [".github", "contrib", "debian", "examples", "packaging", "programs", "tests", "zlib-ng", "zstd/COPYING"];
/// A shorter file only refers to a license, as a broken symbolic link does.
const MIN_LICENSE_BYTES: usize = 100;

/// Writes the notices of the crates and of the standard library to `out`, and returns their names.
pub(crate) fn write(
    programs: &[Program],
    rust_documents: &Path,
    version: &str,
    out: &Path,
) -> Result<[String; 2]> {
    let packages: BTreeSet<&Package> = programs.iter().flat_map(|program| program.graph.keys()).collect();
    let mut notices =
        format!("The programs of Decree {version} contain these crates. Their license texts follow.\n\n");
    let mut origins_by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in packages.into_iter().filter(|package| package.source.is_some()) {
        let title = format!("{} {}", package.name, package.version);
        writeln!(notices, "{title}: {}", package.license()?)?;
        if !package.authors.is_empty() {
            writeln!(notices, "    by {}", package.authors.join(", "))?;
        }
        for (origin, text) in texts(package, rust_documents)? {
            origins_by_text.entry(text).or_default().push(format!("{title}, {origin}"));
        }
    }
    let rule = "=".repeat(80);
    for (text, origins) in origins_by_text {
        writeln!(notices, "\n{rule}\n{}\n{rule}\n\n{text}", origins.join("\n"))?;
    }

    let names = [format!("decree-{version}-notices.txt"), format!("decree-{version}-notices-rust.html")];
    for (name, content) in names.iter().zip([notices, read(&rust_documents.join("COPYRIGHT-library.html"))?])
    {
        fs::write(out.join(name), content).with_context(|| format!("write {name}"))?;
    }
    Ok(names)
}

/// A crate's license texts, by origin. If it ships none for its own code, the declared license's standard text is added.
fn texts(package: &Package, rust_documents: &Path) -> Result<BTreeMap<String, String>> {
    let directory = package.directory();
    let license = package.license()?;
    let mut texts = BTreeMap::new();
    for path in license_files(&directory, false)? {
        texts.insert(path.strip_prefix(&directory)?.display().to_string(), read(&path)?);
    }
    let has_own = texts.iter().any(|(path, text)| is_license(path) && text.len() >= MIN_LICENSE_BYTES);
    // 0BSD requires no notice.
    if !has_own && license != "0BSD" {
        let standard = license.split(" OR ").map(|id| rust_documents.join(format!("licenses/{id}.txt")));
        let path = standard.filter(|path| path.exists()).min().with_context(|| {
            format!(
                "{} has no license file, and {} has no text for {license}",
                package.name,
                rust_documents.display()
            )
        })?;
        texts.insert("standard text of the declared license".to_owned(), read(&path)?);
    }
    Ok(texts)
}

/// Searches recursively. In a directory such as `LICENSES`, `all` files count.
fn license_files(directory: &Path, all: bool) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("list {}", directory.display()))? {
        let entry = entry?;
        let path = entry.path();
        let matches = all || is_license(&entry.file_name().to_string_lossy());
        if SKIPPED.iter().any(|skipped| path.ends_with(skipped)) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            files.extend(license_files(&path, matches)?);
        } else if matches && path.extension().is_none_or(|extension| extension != "rs") {
            files.push(path);
        }
    }
    Ok(files)
}

fn is_license(name: &str) -> bool {
    let name = name.to_lowercase();
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn read(path: &Path) -> Result<String> {
    let content = fs::read(path).with_context(|| format!("read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&content).trim_end().to_owned())
}
