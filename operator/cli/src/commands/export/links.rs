//! Finds the symbolic links that leave a directory. An export holds such a link, but not the data behind it.

use std::path::{Path, PathBuf};

const MAX_LISTED: usize = 20;

/// `root` must be canonical.
pub(super) fn warning(root: &Path) -> Option<String> {
    let links = leaving(root);
    let mut lines: Vec<_> =
        links.iter().take(MAX_LISTED).map(|(link, target)| format!("{link:?} -> {target:?}")).collect();
    lines.extend((links.len() > MAX_LISTED).then(|| format!("and {} more", links.len() - MAX_LISTED)));
    let root = root.to_string_lossy();
    (!links.is_empty()).then(|| {
format!(
            "warning: these links are absolute or leave the directory, so the export has them WITHOUT THEIR DATA:\n  {}\n\
             Unless the pods have the same paths, copy the data with `cp -RLp {} COPY`, and export COPY.",
lines.join("\n  "),
shlex::try_quote(&root).unwrap_or_default()
)
})
}

/// Each link's path within `root`, and its target. The export itself reports what cannot be read.
fn leaving(root: &Path) -> Vec<(PathBuf, PathBuf)> {
    let mut folders = vec![PathBuf::new()];
    let mut links = Vec::new();
    while let Some(folder) = folders.pop() {
        let parent = root.join(&folder);
        // A target that leaves and comes back depends on where the directory is, so every step counts.
        let is_outside =
            |step: &Path| parent.join(step).canonicalize().is_ok_and(|step| !step.starts_with(root));
        for entry in parent.read_dir().into_iter().flatten().flatten() {
            let path = folder.join(entry.file_name());
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(path);
            } else if let Ok(target) = entry.path().read_link()
                && target.ancestors().any(is_outside)
            {
                links.push((path, target));
            }
        }
    }
    links.sort();
    links
}
