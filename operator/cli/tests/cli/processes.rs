//! Finds the processes that a test has left running.

use std::path::Path;

/// The command lines of the live processes that have `directory` in their arguments or environment.
pub(crate) fn processes(directory: &Path) -> Vec<String> {
    let read = |process: &Path, file| {
        String::from_utf8_lossy(&std::fs::read(process.join(file)).unwrap_or_default()).into()
    };
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    let all = all.map(|entry| [read(&entry.path(), "cmdline"), read(&entry.path(), "environ")]);
    let mentions = |texts: &[String; 2]| texts.iter().any(|text| text.contains(directory.to_str().unwrap()));
    all.filter(mentions).map(|[command, _]| command).collect()
}
