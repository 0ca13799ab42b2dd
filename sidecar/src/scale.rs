//! How many commands this sidecar may overlap. Its other limits grow with that number.
//!
//! The fixed limits suffice for [`BASE_CONCURRENCY`] commands. Each *extra* command adds:
//!
//! | To the limit on | Amount |
//! | --- | --- |
//! | Pending proposals, those being enriched, and connections to the proxy | 1 |
//! | Connections to the local API | 2, for the proposal and for a call |
//! | Calls to one upstream, and handlers with open calls | 1 |
//! | Slots in the hook's handler table | 4 |
//! | The distance by which delivery runs ahead of the oldest command | 128 entries and 64 KiB |
//!
//! The number follows the class's `concurrency` in the log, as far as the sidecar's memory and open files allow. It never
//! falls while the process runs. Otherwise a replay of older settings could leave waiting clients with all connections, and
//! none for the recorded calls. Replicas may differ in it, because overlapping changes no result.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::key::{BASE_CONCURRENCY, MAX_CONCURRENCY};
use decree_wire::pod::{BASE_MEMORY, MEMORY_PER_COMMAND};
use parking_lot::Mutex;

/// The open file limit that the fixed limits need.
pub(crate) const BASE_FILES: u64 = 4096;
/// For its client, its delivery, its proposal and its call on each listener of the local API, and the upstream's old and
/// new connection.
const FILES_PER_COMMAND: u64 = 8;
pub(crate) const MAX_EXTRA: usize = (MAX_CONCURRENCY - BASE_CONCURRENCY) as usize;
/// The open file limit that allows the highest concurrency.
pub(crate) const MAX_FILES: u64 = BASE_FILES + FILES_PER_COMMAND * MAX_EXTRA as u64;

/// What the process may use. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Resources {
    pub(crate) memory: Option<u64>,
    /// The part of the memory that a raised limit on bodies needs.
    pub(crate) memory_for_bodies: u64,
    pub(crate) files: Option<u64>,
}

impl Resources {
    fn extra_in_memory(self) -> u64 {
        let spare = self.memory.unwrap_or(u64::MAX).saturating_sub(BASE_MEMORY + self.memory_for_bodies);
        spare / MEMORY_PER_COMMAND
    }

    fn extra_in_files(self) -> u64 {
        self.files.unwrap_or(u64::MAX).saturating_sub(BASE_FILES) / FILES_PER_COMMAND
    }
}

/// Cheap to clone. By default, the resources are unlimited.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scale(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    inputs: Mutex<Inputs>,
    extra: AtomicUsize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Inputs {
    resources: Resources,
    /// The extra commands that the class's settings ask for.
    wanted: u64,
}

impl Scale {
    /// The commands that may overlap beyond [`BASE_CONCURRENCY`].
    pub(crate) fn extra(&self) -> usize {
        self.0.extra.load(Ordering::Relaxed)
    }

    /// The most commands that may overlap, whatever the class's `concurrency` is.
    pub(crate) fn commands(&self) -> usize {
        BASE_CONCURRENCY as usize + self.extra()
    }

    pub(crate) fn set_resources(&self, resources: Resources) {
        self.update(|inputs| inputs.resources = resources);
    }

    /// Takes the class's `concurrency` at the replica's position.
    pub(crate) fn set_concurrency(&self, limit: u32) {
        self.update(|inputs| {
            inputs.wanted = limit.min(MAX_CONCURRENCY).saturating_sub(BASE_CONCURRENCY).into()
        });
    }

    fn update(&self, change: impl FnOnce(&mut Inputs)) {
        let mut inputs = self.0.inputs.lock();
        change(&mut inputs);
        let Inputs { resources, wanted } = *inputs;
        let extra = wanted.min(resources.extra_in_memory()).min(resources.extra_in_files());
        self.0.extra.fetch_max(extra as usize, Ordering::Relaxed);
    }

    /// Set while fewer commands may overlap than the class's settings allow.
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        let inputs = self.0.inputs.lock();
        let Inputs { resources, wanted } = *inputs;
        if wanted <= self.extra() as u64 {
            return None;
        }
        let mut needs = Vec::new();
        if resources.extra_in_memory() < wanted {
            let memory = BASE_MEMORY + resources.memory_for_bodies + wanted * MEMORY_PER_COMMAND;
            needs.push(format!("a memory limit of {}Mi", memory.div_ceil(1 << 20)));
        }
        if resources.extra_in_files() < wanted {
            needs.push(format!("a hard limit of {} open files", BASE_FILES + wanted * FILES_PER_COMMAND));
        }
        let message = format!(
            "This sidecar overlaps at most {} commands, although concurrency is {}. Restart it with {}, or lower \
             concurrency.",
            self.commands(),
            u64::from(BASE_CONCURRENCY) + wanted,
            needs.join(" and ")
        );
        Some(Trouble { reason: reason::CONCURRENCY_REDUCED.into(), message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn scale(concurrency: u32, resources: Resources) -> Scale {
        let scale = Scale::default();
        scale.set_resources(resources);
        scale.set_concurrency(concurrency);
        scale
    }

    fn with_memory(mib: u64) -> Resources {
        Resources { memory: Some(mib * MIB), ..Resources::default() }
    }

    #[test]
    fn the_base_concurrency_is_never_reduced() {
        let scale = scale(128, Resources { files: Some(1024), ..with_memory(64) });
        assert_eq!((scale.commands(), scale.trouble()), (128, None));
    }

    #[test]
    fn the_scarcer_resource_limits_the_overlap() {
        for (resources, commands) in [
            (Resources::default(), 1024),
            (with_memory(128), 128),
            (with_memory(224), 384),
            (Resources { memory_for_bodies: 96 * MIB, ..with_memory(224) }, 128),
            (Resources { files: Some(4896), ..with_memory(224) }, 228),
            (Resources { files: Some(MAX_FILES), ..with_memory(464) }, 1024),
        ] {
            let scale = scale(1024, resources);
            assert_eq!(scale.commands(), commands, "{resources:?}");
            assert_eq!(scale.trouble().is_some(), commands < 1024, "{resources:?}");
        }
    }

    #[test]
    fn the_report_names_what_is_missing_and_clears_with_either_remedy() {
        let scale = scale(1024, Resources { files: Some(4096), ..with_memory(128) });
        let message = scale.trouble().unwrap().message;
        assert!(
            message.contains("a memory limit of 464Mi and a hard limit of 11264 open files"),
            "{message}"
        );
        scale.set_concurrency(128);
        assert_eq!(scale.trouble(), None);
        scale.set_concurrency(1024);
        scale.set_resources(Resources { files: Some(11_264), ..with_memory(464) });
        assert_eq!((scale.commands(), scale.trouble()), (1024, None));
    }

    #[test]
    fn a_replay_of_older_settings_lowers_no_limit() {
        let scale = scale(1000, Resources::default());
        scale.set_concurrency(0);
        assert_eq!(scale.commands(), 1000);
    }
}
