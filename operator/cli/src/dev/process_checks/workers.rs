//! Notices that a server has replaced the process that serves requests, while another process kept the socket open.
//!
//! `uvicorn --reload`, `flask run --debug` and a pre-fork server that recycles its worker all do that. The sidecar
//! identifies an application by its listening socket, so without a hook it sees no restart. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::open_files::OpenFiles;

/// By the name of the copy.
#[derive(Debug, Default)]
pub(super) struct Workers(BTreeMap<String, Instance>);

#[derive(Debug)]
struct Instance {
    listeners: BTreeSet<u64>,
    /// The processes that held a listener when the copy was first ready. Empty once it has been reported.
    servers: BTreeSet<i32>,
}

impl Workers {
    pub(super) fn record(&mut self, copy: &OpenFiles) {
        let instance = Instance { listeners: copy.listeners.clone(), servers: copy.servers.clone() };
        self.0.insert(copy.target.name.clone(), instance);
    }

    /// Returns `true` once for an application instance. A helper process that inherits the socket later does not count.
    pub(super) fn was_replaced(&mut self, copy: &OpenFiles, is_ready: bool) -> bool {
        let name = &copy.target.name;
        let Some(known) = self.0.get_mut(name).filter(|known| !known.listeners.is_disjoint(&copy.listeners))
        else {
            if is_ready {
                self.record(copy);
            }
            return false;
        };
        let has_lost_one = !known.servers.is_subset(&copy.servers);
        let has_new_one = !copy.servers.is_subset(&known.servers);
        if has_lost_one && has_new_one {
            known.servers.clear();
        }
        has_lost_one && has_new_one
    }
}

pub(super) fn explain(name: &str, has_process_check: bool) -> String {
    let fact = format!(
        "{name} has lost state that was in memory: its server replaced the worker process and kept the socket open, as \
         it does for --reload, --debug or a limit on a worker's requests. Such a copy is rebuilt from the log."
    );
    if has_process_check {
        return fact;
    }
    format!(
        "{fact} Until then, it may have given wrong responses, and on a cluster only a state check would notice. Turn \
         that off, or use --deterministic with generator 5."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each observation is a listener and its processes, in a copy that is ready.
    fn reports(observations: &[(u64, &[i32])]) -> Vec<usize> {
        let mut workers = Workers::default();
        let was_replaced = |index: &usize| {
            let (listener, servers) = observations[*index];
            let servers = servers.iter().copied().collect();
            workers.was_replaced(
                &OpenFiles { listeners: [listener].into(), servers, ..OpenFiles::default() },
                true,
            )
        };
        (0..observations.len()).filter(was_replaced).collect()
    }

    #[test]
    fn a_replaced_worker_is_reported_once_for_each_instance() {
        assert_eq!(reports(&[(7, &[1, 2]), (7, &[1]), (7, &[1, 3]), (7, &[1, 4])]), [2]);
        assert_eq!(reports(&[(7, &[1, 2]), (7, &[1, 3]), (8, &[4, 5]), (8, &[4, 6])]), [1, 3]);
    }

    #[test]
    fn a_restart_a_shutdown_and_later_helpers_are_not_reported() {
        assert!(reports(&[(7, &[1, 2]), (8, &[3, 4]), (8, &[3])]).is_empty());
        assert!(reports(&[(7, &[1]), (7, &[1, 2]), (7, &[1, 3])]).is_empty());
    }
}
