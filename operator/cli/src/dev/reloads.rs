//! Stops a copy whose own reloader, such as `node --watch`, restarts it with edited code.
//!
//! The supervisor sees no exit then, but the sidecar sees a new application, and would replay the log into it.

use std::collections::BTreeMap;

use super::agent::{Agent, Duty};
use super::class::Class;
use crate::client::sidecar::status::Status;

/// The last sighting of each agent's application, by the agent's name.
#[derive(Debug, Default)]
pub(super) struct ReloadDetector(BTreeMap<String, Sighting>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sighting {
    /// The process that the supervisor has started.
    pid: u32,
    /// `None` while nothing listens.
    instance: Option<u32>,
}

impl ReloadDetector {
    /// Call it before `statuses` are published, so that no client is sent to such a copy.
    pub(super) async fn stop_edited(&mut self, classes: &[Class<'_>], statuses: &mut [Option<Status>]) {
        let agents = classes.iter().flat_map(|class| class.agents.iter().map(move |agent| (class, agent)));
        for ((class, agent), status) in agents.zip(statuses) {
            let Some(status) = status else { continue };
            if self.has_reloaded(agent, status) && class.code.restart_if_edited(agent).await {
                status.ready = false;
                agent.lost_worker.notify_waiters();
            }
        }
    }

    fn has_reloaded(&mut self, agent: &Agent, status: &Status) -> bool {
        let is_running = agent.duty.get() == Duty::Copy && !agent.is_starting.get();
        let Some(pid) = agent.application_pid.get().filter(|_| is_running) else { return false };
        let is_unreachable = status.troubles.iter().any(|trouble| trouble.reason == "ApplicationUnreachable");
        let sighting = Sighting { pid, instance: if is_unreachable { None } else { status.instance } };
        let is_known = self.0.get(&agent.name).is_some_and(|last| last.pid == pid);
        // Until the copy is ready, the status may still describe its previous process.
        if !is_known && !status.ready {
            return false;
        }
        self.0.insert(agent.name.clone(), sighting).is_some_and(|last| is_known && last != sighting)
    }
}
