//! Raises the open file limit, so that client connections cannot starve the log and the journal of file
//! descriptors.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::scale::{BASE_FILES, MAX_FILES};
use crate::server::file_budget::FileBudget;

/// Twice the peak demand of the listeners, application connections, log and journal combined.
const TARGET_OPEN_FILES: u64 = 2 * MAX_FILES;

/// Raises the soft limit, capped at the hard limit. Some container runtimes start processes with 1024.
pub fn raise() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.map_or(TARGET_OPEN_FILES, |maximum| maximum.min(TARGET_OPEN_FILES));
    if current.is_none_or(|current| current >= wanted) {
        return;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }) {
        Ok(()) => tracing::debug!(wanted, "raised the open file limit"),
        Err(error) => tracing::warn!(%error, wanted, "cannot raise the open file limit"),
    }
}

pub(super) fn warn_if_low() {
    if let Some(limit) = getrlimit(Resource::Nofile).maximum.filter(|limit| *limit < BASE_FILES) {
        let connections = FileBudget::of_process().connections;
        tracing::warn!(
            "the open file limit is only {limit}, so the proxy accepts at most {connections} connections; raise the \
             hard limit to {BASE_FILES} or more"
        );
    }
}
