//! Keeps a state directory out of the project's images. `COPY . .` disregards `.gitignore`, and would copy the log and the
//! private keys.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const IGNORE_FILE: &str = ".dockerignore";

/// Lists `state` in the ignore files of `project`, if it is inside that. Returns the files that were changed. Both paths
/// must be canonical.
pub(super) fn exclude(project: &Path, state: &Path) -> io::Result<Vec<PathBuf>> {
    let Some(relative) = state.strip_prefix(project).ok().and_then(Path::to_str) else {
        return Ok(Vec::new());
    };
    // A service often starts in the root directory, which is no project.
    if relative.is_empty() || project.parent().is_none() {
        return Ok(Vec::new());
    }
    let pattern = escape(relative);
    let mut changed = Vec::new();
    for file in ignore_files(project)? {
        let mut writer = OpenOptions::new().append(true).create(true).open(&file)?;
        let text = String::from_utf8_lossy(&fs::read(&file)?).into_owned();
        if text.lines().any(|line| line.trim().trim_start_matches("**").trim_matches('/') == pattern) {
            continue;
        }
        let line_break = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
        writeln!(writer, "{line_break}{pattern}")?;
        changed.push(file);
    }
    Ok(changed)
}

/// `.dockerignore`, and the existing files that Podman or BuildKit would read in its place.
fn ignore_files(project: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = vec![project.join(IGNORE_FILE)];
    for entry in fs::read_dir(project)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name != IGNORE_FILE && (name.ends_with(IGNORE_FILE) || name.ends_with(".containerignore")) {
            files.push(path);
        }
    }
    Ok(files)
}

/// A pattern that matches only this path.
fn escape(path: &str) -> String {
    let mut pattern = String::new();
    for character in path.chars() {
        if "\\*?[]!#".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_ignore_file_gets_the_directory_once_and_keeps_its_lines() {
        let directory = tempfile::tempdir().unwrap();
        let project = directory.path();
        fs::write(project.join(".containerignore"), "target").unwrap();
        fs::write(project.join("Dockerfile.dockerignore"), "**/.decree/\r\n").unwrap();
        assert_eq!(exclude(project, &project.join(".decree")).unwrap().len(), 2);
        assert_eq!(exclude(project, &project.join(".decree")).unwrap().len(), 0);
        let text = |name: &str| fs::read_to_string(project.join(name)).unwrap();
        assert_eq!(text(".dockerignore"), ".decree\n");
        assert_eq!(text(".containerignore"), "target\n.decree\n");
        assert_eq!(text("Dockerfile.dockerignore"), "**/.decree/\r\n");

        exclude(project, &project.join("runs/[1]")).unwrap();
        assert_eq!(text(".dockerignore"), ".decree\nruns/\\[1\\]\n");
    }

    #[test]
    fn a_directory_outside_the_project_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let project = directory.path().join("project");
        fs::create_dir(&project).unwrap();
        exclude(&project, &directory.path().join("state")).unwrap();
        exclude(&project, &project).unwrap();
        assert_eq!(fs::read_dir(project).unwrap().count(), 0);
    }
}
