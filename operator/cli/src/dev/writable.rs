//! Decides which files a copy's commands may write.
//!
//! Every copy and every replay applies each command. Only a copy's own directories are reset for that, so a write to any
//! other data file would happen several times. The hook gets these rules as one regular expression.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use decree_wire::shown::{truncate, with_wildcards};
use regex::{Regex, RegexBuilder};

use super::agent::Agent;
use crate::util::output::escape;

/// Devices, the files of runtimes and their packages, and logs and locks with the usual names.
const ANYWHERE: [&str; 4] = [
    "^/(dev|proc|sys)/",
    "/(__pycache__|node_modules|site-packages|hsperfdata_[^/]*)/",
    "/logs?/[^/]*$",
    r"[/._-](log|lock|lck|pid)([._-][0-9][0-9._-]*)?(\.(txt|gz))?$",
];
/// The caches of tools, below the project or the home directory.
const CACHES: &str = r"(\.?caches?|\.[a-z]+_cache|\.gradle|\.m2|\.next|\.npm)/";
/// An allowed path covers what is below it, and its journals and temporary versions, such as `shop.db-wal`.
const BELOW_OR_BESIDE: &str = "([/.~-]|$)";

#[derive(Debug)]
pub(super) struct Writable(Regex);

impl Writable {
    /// `allowed` are the values of `--allow-shared`.
    pub(super) fn new(agent: &Agent, allowed: &[PathBuf]) -> Result<Self> {
        let project = std::env::current_dir()?;
        Self::of_paths(
            &[agent.files_dir(), agent.socket_dir.clone()],
            allowed,
            &project,
            std::env::home_dir().as_deref(),
        )
    }

    /// The files that are no state of any copy.
    pub(super) fn of_project(project: &Path, allowed: &[PathBuf]) -> Result<Self> {
        Self::of_paths(&[], allowed, project, None)
    }

    fn of_paths(own: &[PathBuf], allowed: &[PathBuf], project: &Path, home: Option<&Path>) -> Result<Self> {
        let literal = |path: &Path| {
            let resolved = path.canonicalize().or_else(|_| std::path::absolute(path));
            regex::escape(resolved.as_deref().unwrap_or(path).to_string_lossy().trim_end_matches('/'))
        };
        let mut patterns = ANYWHERE.map(String::from).to_vec();
        patterns.extend(own.iter().map(|path| format!("^{}(/|$)", literal(path))));
        patterns.extend(allowed.iter().map(|path| format!("^{}{BELOW_OR_BESIDE}", literal(path))));
        patterns.push(format!("^{}/(.*/)?{CACHES}", literal(project)));
        if let Some(home) = home {
            let caches = format!("^{}/{CACHES}", literal(home));
            // The project itself may be in such a directory.
            if !compile(&caches)?.is_match(&project.join("file").to_string_lossy()) {
                patterns.push(caches);
            }
        }
        Ok(Self(compile(&patterns.join("|"))?))
    }

    pub(super) fn pattern(&self) -> &str {
        self.0.as_str()
    }

    pub(super) fn allows(&self, file: &Path) -> bool {
        self.0.is_match(&file.to_string_lossy())
    }
}

fn compile(pattern: &str) -> Result<Regex> {
    RegexBuilder::new(pattern).case_insensitive(true).build().context("--allow-shared has too many paths")
}

/// Explains the first line of the hook's `list` of refused writes, if it has one.
pub(super) fn explain_refusal(list: &str) -> Option<String> {
    let mut fields = list.split_once('\n')?.0.splitn(3, ' ');
    let route = format!("{} {}", fields.next()?, truncate(&with_wildcards(fields.next()?)));
    let file = Path::new(fields.next()?);
    let name = escape(&file.to_string_lossy());
    Some(format!("{} was stopped before it wrote {name}. {}", escape(&route), advice(file)))
}

/// Explains why a run does not continue with this `file` open.
pub(super) fn explain_open(file: &Path) -> String {
    format!("the application has opened {} for writing. {}", escape(&file.to_string_lossy()), advice(file))
}

/// Explains why a run does not start beside this `database`.
pub(super) fn explain_database(database: &Path) -> String {
    format!("the application may write to {}. {}", escape(&database.to_string_lossy()), advice(database))
}

fn advice(file: &Path) -> String {
    let project = std::env::current_dir().unwrap_or_default();
    // New files in a folder usually have ever new names.
    let is_folder = |parent: &&Path| !file.exists() && parent.starts_with(&project) && *parent != project;
    let path = file.parent().filter(is_folder).unwrap_or(file);
    let path = path.strip_prefix(&project).unwrap_or(path).to_string_lossy();
    let quoted = shlex::try_quote(path.trim_end_matches(".tmp")).unwrap_or_default();
    format!(
        "Every copy and every replay would apply each command to it. Keep the application's data in {{dir}} or \
         $DECREE_DIR. If no command changes it, or it holds no state, run again with:\n  --allow-shared {}",
        escape(&quoted)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writable(project: &str) -> Writable {
        let own = [Path::new(project).join(".decree/agent-1/files")];
        let allowed = ["/srv/a+b.db", "/srv/out/"].map(PathBuf::from);
        Writable::of_paths(&own, &allowed, Path::new(project), Some(Path::new("/home/ann"))).unwrap()
    }

    #[test]
    fn only_own_and_allowed_files_logs_locks_devices_and_caches_are_writable() {
        let writable = writable("/home/ann/shop");
        let allows = |file: &str| writable.allows(&Path::new("/home/ann/shop").join(file));
        let accepted = ".decree/agent-1/files/a.db /srv/a+b.db /srv/a+b.db-wal /srv/out/1.pdf /dev/null app.LOG \
            app.log.2027-01-05 log.txt logs/today.jsonl uv.lock server.pid a/__pycache__/b.pyc cache/1 .next/a \
            /home/ann/.cache/models/a /tmp/hsperfdata_ann/7";
        for file in accepted.split_whitespace() {
            assert!(allows(file), "{file}");
        }
        let refused = ".decree/agent-0/files/a.db .decree/agent-1/files2/a shop.db audit-log.db catalog blog.txt \
            orders.jsonl uploads/1.png logs/old/a.db /tmp/session.json /srv/aab.db /srv/outbox/1 /var/cache/a";
        for file in refused.split_whitespace() {
            assert!(!allows(file), "{file}");
        }
    }

    #[test]
    fn a_project_in_a_cache_is_no_cache() {
        assert!(!writable("/home/ann/.cache/shop").allows(Path::new("/home/ann/.cache/shop/shop.db")));
    }

    #[test]
    fn a_refusal_is_explained_once_its_line_is_complete() {
        assert_eq!(explain_refusal("POST /orders/17 /srv/my sh"), None);
        let text = explain_refusal("POST /orders/17 /srv/my shop.json.tmp\nPUT / /other\n").unwrap();
        assert!(
            text.starts_with("POST /orders/* was stopped before it wrote /srv/my shop.json.tmp."),
            "{text}"
        );
        assert!(text.ends_with("\n  --allow-shared '/srv/my shop.json'"), "{text}");
    }
}
