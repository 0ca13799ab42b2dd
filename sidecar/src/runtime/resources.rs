//! Reads the limits that the container's runtime has set for this process.

use std::fs;

use decree_wire::pod::memory_for_bodies;
use rustix::process::{Resource, getrlimit};

use crate::scale::Resources;

/// The container's memory limit in cgroup v2 and v1. Without a limit, they have `max` and a huge number.
const MEMORY_LIMIT_FILES: [&str; 2] =
    ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];

/// `max_body` is the class's limit on the body of a command.
pub(super) fn read(max_body: usize) -> Resources {
    let limit = MEMORY_LIMIT_FILES.iter().find_map(|path| fs::read_to_string(path).ok());
    Resources {
        memory: limit.and_then(|limit| limit.trim().parse().ok()),
        memory_for_bodies: memory_for_bodies(max_body),
        // The sidecar raises the soft limit itself.
        files: getrlimit(Resource::Nofile).maximum,
    }
}
